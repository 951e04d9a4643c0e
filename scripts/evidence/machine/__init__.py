"""The suites of `just machine-test`, and the emulated guests that they run in (docs/internals/machine-tests.md)."""
