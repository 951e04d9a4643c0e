"""Classifies the failures of etcd's robustness suite."""

import re
import subprocess
from pathlib import Path

from gotest import Result

# Go marks no line as an error. Two files report the suite's errors, and a failed assertion elsewhere prints a trace.
ERROR = re.compile(r"^\s+(?:(?:main_test|traffic)\.go:\d+: |Error Trace:)(.*)")
UNDECIDED = re.compile(r"linearization: (Timeout|DeadlineExceeded)")
TOO_LITTLE_TRAFFIC = re.compile(r"Requiring minimal [\d.]+ qps")


def fails_only_with(pattern: re.Pattern[str], result: Result) -> bool:
    errors = [match[1] for line in result.output if (match := ERROR.match(line))]
    return result.outcome == "fail" and bool(errors) and all(map(pattern.match, errors))


def is_undecided(result: Result) -> bool:
    """Returns whether the search for a linearization has timed out, and nothing else went wrong."""
    return fails_only_with(UNDECIDED, result)


def is_inconclusive(result: Result) -> bool:
    """Returns whether the history is valid, but has too little traffic to count."""
    return fails_only_with(TOO_LITTLE_TRAFFIC, result)


def is_proven_valid(decide: Path, reports: Path, test: str) -> bool:
    """Decides the history that `test` has saved below `reports`."""
    saved = sorted((reports / test.replace("/", "_")).glob("*"))
    return bool(saved) and subprocess.call([decide, saved[-1]]) == 0
