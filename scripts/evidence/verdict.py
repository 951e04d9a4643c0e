"""Compares a suite's results on Stele with those on etcd."""

from dataclasses import dataclass, field
from pathlib import Path

from gotest import Outcome, ancestors


@dataclass
class Run:
    """The results of one suite on one server."""

    # The commit of Stele, or the release of etcd.
    build: str
    outcomes: dict[str, Outcome] = field(default_factory=dict)
    # Top-level tests that failed beside others, and passed when they were repeated alone.
    repeated: list[str] = field(default_factory=list)
    # Histories on which the search timed out, and that their WALs have proven valid.
    decided: list[str] = field(default_factory=list)

    def count(self, outcome: Outcome) -> int:
        return sum(it == outcome for it in self.outcomes.values())


@dataclass(frozen=True)
class Exclusion:
    """A test that Stele need not pass, with its subtests. It runs nevertheless."""

    suite: str
    test: str
    reason: str

    def covers(self, suite: str, test: str) -> bool:
        return suite == self.suite and self.test in [test, *ancestors(test)]


def read_exclusions(path: Path) -> list[Exclusion]:
    lines = [line for line in path.read_text("utf-8").splitlines() if line.strip() and not line.startswith("#")]
    for line in lines:
        if len(line.split()) < 3:
            raise SystemExit(f"{path}: a line needs a suite, a test and a reason: {line}")
    return [Exclusion(*line.split(maxsplit=2)) for line in lines]


def shortfalls(ours: Run, etcd: Run, has_fixed_names: bool) -> dict[str, str]:
    """Returns the tests that Stele fails, or that only etcd passes, each with a description."""
    names = [name for name, outcome in ours.outcomes.items() if outcome == "fail"]
    if has_fixed_names:
        names += [name for name, it in etcd.outcomes.items() if it == "pass" and ours.outcomes.get(name) != "pass"]
    return {
        name: f"Stele: {ours.outcomes.get(name, 'not run')}, etcd: {etcd.outcomes.get(name, 'not run')}"
        for name in names
    }


def problems(suite: str, ours: Run, etcd: Run, exclusions: list[Exclusion], has_fixed_names: bool) -> list[str]:
    """Returns what keeps a suite from counting as passed."""
    found = [
        f"{suite} {name} ({description})"
        for name, description in shortfalls(ours, etcd, has_fixed_names).items()
        if not any(exclusion.covers(suite, name) for exclusion in exclusions)
    ]
    if ours.count("pass") == 0:
        found.append(f"{suite} (no test has passed)")
    return found
