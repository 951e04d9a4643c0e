name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  dependencies:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: just deny

  failpoints:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: just failpoints
      - run: just faults

  conformance:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      # Each test gets its own network inside a user namespace, which Ubuntu restricts.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: just conformance --rounds 20
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: conformance-logs
          path: target/conformance/logs

  semver:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: just semver

  new-seeds:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: just sim 3600

  twin:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: just twin 3600
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: twin-findings
          path: target/twin

  saved-scenarios:
    runs-on: ubuntu-24.04
    strategy:
      fail-fast: false
      matrix:
        file: [findings, failovers, lasting]
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: just twin-replay crates/dev/bench/scenarios/${{ matrix.file }}.yaml --jobs 4
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: replay-${{ matrix.file }}
          path: target/twin

  fuzz:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: just fuzz 600
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: failing-inputs
          path: fuzz/artifacts

  long:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: just ci-tools
      - run: just long

  soak:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: just soak

  packages:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: just package
      - run: just package-test
      - run: just package-crates

  machines:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: just package
      - run: just machine-test
        env:
          DEBIAN_MIRROR: ${{ vars.DEBIAN_MIRROR }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: machine-logs
          path: target/machine/runs

  arm64:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: just test-arm64
