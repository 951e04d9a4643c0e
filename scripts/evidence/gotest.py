"""Runs one top-level Go test in namespaces of its own, and reads the outcomes of it and its subtests.

A process per test keeps a test that times out from affecting the others. In a shared process, it would leak
goroutines, and etcd's framework would then skip every later test and still report success.
"""

import json
import os
import subprocess
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

Outcome = Literal["pass", "fail", "skip"]

# The limit of one top-level test.
TIMEOUT_MINUTES = 15
# Part of the reason with which etcd's framework skips a test after another one has leaked goroutines.
LEAK_SKIP = "BEFORE test"
# What etcd's `TestMain` prints after a test that has passed, but did not wait for the exit of a server that it stopped.
# In upstream's runs, the next test gives that server the time.
LEAK_AT_EXIT = "Unexpected goroutines running after all test(s)"
# The suites use fixed ports. The API server also needs a default route. It leads nowhere, so the rule makes DNS queries
# fail at once instead of at their timeout.
# The shell stays as process 1, so that the kernel kills whatever the test leaves behind.
SET_UP_NETWORK = """set -e
ip link set lo up
ip link add inner type veth peer name outer
ip address add 192.0.2.2/24 dev inner
ip link set inner up
ip link set outer up
ip route add default via 192.0.2.1
ip rule add ipproto udp dport 53 unreachable
"$@"
exit
"""
# Some of etcd's tests create a data directory with a fixed name in the working directory.
IN_EMPTY_DIRECTORY = ["sh", "-c", 'mount -t tmpfs tmpfs "$PWD" && cd "$PWD" && exec "$@"', "sh"]
# Puts the test's temporary directory, and with it the data of its servers, on a tmpfs.
WITH_DATA_IN_MEMORY = ["sh", "-c", 'mount -t tmpfs tmpfs "$TMPDIR" && exec "$@"', "sh"]


@dataclass
class Result:
    """The outcome of a test or subtest, with the lines that it printed itself."""

    outcome: Outcome = "fail"
    output: list[str] = field(default_factory=list)


def run(command: list[str], test: str, cwd: Path, env: Mapping[str, str], log: Path) -> dict[str, Result]:
    """Runs `test` of the test binary in `command`, and writes its output to `log`."""
    unshare = ["unshare", "--net", "--pid", "--mount-proc", "--fork", "--kill-child"]
    if os.geteuid() != 0:
        unshare.append("--map-root-user")
    flags = ["-test.v=test2json", f"-test.run=^{test}$", f"-test.timeout={TIMEOUT_MINUTES}m"]
    # Go's timeout does not cover the set-up and tear-down in `TestMain`.
    limit = ["timeout", "--signal=KILL", f"{TIMEOUT_MINUTES + 2}m"]
    isolated = [*unshare, "sh", "-c", SET_UP_NETWORK, "sh", *limit, *command, *flags]
    with log.open("wb") as out:
        status = subprocess.call(isolated, cwd=cwd, env=env, stdin=subprocess.DEVNULL, stdout=out, stderr=out)
    with log.open("rb") as text:
        events = subprocess.check_output(["go", "tool", "test2json"], stdin=text)
    return parse(test, map(json.loads, events.splitlines()), status)


def parse(test: str, events: Iterable[Mapping[str, str]], status: int) -> dict[str, Result]:
    """Returns the results in the events of `test2json`. A test without a final event has failed."""
    results = {test: Result()}
    for event in events:
        if "Test" not in event:
            if LEAK_AT_EXIT in event.get("Output", ""):
                status = 0
            continue
        result = results.setdefault(event["Test"], Result())
        if event["Action"] == "output":
            result.output.append(event["Output"])
        elif event["Action"] == "pass":
            result.outcome = "pass"
        elif event["Action"] == "skip" and not any(LEAK_SKIP in line for line in result.output):
            result.outcome = "skip"
    if status != 0:
        results[test].outcome = "fail"
    return results


def leaves(results: Mapping[str, Result]) -> dict[str, Result]:
    """Drops the tests that only contain others, unless they have failed for a reason of their own."""
    parents = {parent for name in results for parent in ancestors(name)}
    explained = {parent for name, it in results.items() if it.outcome == "fail" for parent in ancestors(name)}
    return {
        name: result
        for name, result in results.items()
        if name not in parents or (result.outcome == "fail" and name not in explained)
    }


def ancestors(name: str) -> list[str]:
    """Returns the names of the tests that contain a subtest."""
    return [name[:at] for at, char in enumerate(name) if char == "/"]
