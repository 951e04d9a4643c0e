"""Runs etcd's and Kubernetes' own tests on Stele and on etcd (docs/reference/evidence.md).

Results are saved in target/conformance. Once all suites have run, the manual is rewritten.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path

import conformance_report
import gotest
import robustness
import suites
import verdict
from gotest import Result
from suites import ROBUSTNESS, SUITES, WORK, Suite
from verdict import Run

SERVERS = ["stele", "etcd"]
# The prefix of the tests that saturate the CPU with lists, and fail if one watch response is 150 ms late. That includes
# the sync of a put, so another test's use of the CPU or one stall of the disk fails them on either server.
LATENCY_TESTS = "TestWatchDelay"


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    names = [suite.name for suite in SUITES]
    parser.add_argument("--ours", type=Path, required=True, help="the directory with etcd, etcdctl and etcdutl")
    parser.add_argument("--ours-failpoints", type=Path, required=True, help="the server, built with failpoints")
    parser.add_argument("--suites", nargs="+", choices=names, default=names, metavar="SUITE", help=", ".join(names))
    parser.add_argument("--servers", nargs="*", choices=SERVERS, default=SERVERS, help="the others' results are reused")
    parser.add_argument("--rounds", type=int, default=2, help="how often the robustness scenarios run")
    return parser.parse_args()


def concurrency(suite: Suite) -> int:
    """etcd's tests mostly wait, an API server fills a core, and the robustness suite needs a minimum rate."""
    cores = os.cpu_count() or 1
    if suite == ROBUSTNESS:
        return max(cores // 4, 1)
    return 3 * cores if suite.project == "etcd" else cores


def install(server: str, needs_failpoints: bool, args: argparse.Namespace) -> Path:
    if server == "stele":
        tools, binary = args.ours, args.ours_failpoints if needs_failpoints else args.ours / "etcd"
    else:
        tools, binary = suites.real_release("3.7"), suites.real_server("3.7", needs_failpoints)
    return suites.install(server, binary, tools, needs_failpoints)


def build_of(programs: Path) -> str:
    lines = subprocess.check_output([programs / "etcd", "--version"], text=True).splitlines()
    fields = {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}
    return fields.get("Stele Commit", fields["etcd Version"])[:8]


class Runner:
    """Runs the tests of one suite on one server."""

    def __init__(self, suite: Suite, server: str, programs: Path) -> None:
        self.suite, self.server, self.programs = suite, server, programs
        self.logs = WORK / "logs" / server / suite.name
        self.run = Run(build_of(programs))
        shutil.rmtree(self.logs, ignore_errors=True)
        self.logs.mkdir(parents=True)

    def run_all(self, tests: list[str], rounds: int) -> Run:
        jobs = [(test, f" #{number + 1}" if rounds > 1 else "") for number in range(rounds) for test in tests]
        shared = [(test, label) for test, label in jobs if not test.startswith(LATENCY_TESTS)]
        with ThreadPoolExecutor(concurrency(self.suite)) as pool:
            attempts = dict(zip(shared, pool.map(lambda job: self.attempt(*job), shared), strict=True))
        for test, label in jobs:
            results = attempts.get((test, label)) or self.attempt(test, label)
            if self.may_repeat(results):
                results = self.attempt(test, label + " again")
                if all(it.outcome != "fail" for it in results.values()):
                    self.run.repeated.append(test + label)
            self.run.outcomes.update({name + label: it.outcome for name, it in results.items()})
        return self.run

    def may_repeat(self, results: dict[str, Result]) -> bool:
        """The robustness suite is random, so a repetition would hide a violation instead of confirming it."""
        failed = [it for it in results.values() if it.outcome == "fail"]
        return bool(failed) and (self.suite != ROBUSTNESS or all(map(robustness.is_inconclusive, failed)))

    def attempt(self, test: str, label: str) -> dict[str, Result]:
        stem = (test + label).replace(" ", "-").replace("#", "")
        reports = self.logs / stem
        command = [str(self.suite.binary)]
        if self.suite.project == "etcd":
            command = [*gotest.IN_EMPTY_DIRECTORY, *command, f"-bin-dir={self.programs}"]
        if test.startswith(LATENCY_TESTS):
            command = [*gotest.WITH_DATA_IN_MEMORY, *command]
        env = {name: value for name, value in os.environ.items() if not name.startswith(("ETCD", "KUBE"))}
        env.update(PATH=f"{self.programs}:{os.environ['PATH']}", RESULTS_DIR=str(reports))
        with tempfile.TemporaryDirectory(prefix="t") as scratch:
            env["TMPDIR"] = scratch
            results = gotest.leaves(gotest.run(command, test, self.suite.directory, env, self.logs / f"{stem}.log"))
        for name, result in results.items():
            is_undecided = self.suite == ROBUSTNESS and robustness.is_undecided(result)
            if is_undecided and robustness.is_proven_valid(suites.DECIDE, reports, name):
                result.outcome = "pass"
                self.run.decided.append(name + label)
            if result.outcome == "fail":
                print(f"failed on {self.server}: {name}; see {self.logs / stem}.log", flush=True)
            else:
                result.output.clear()
        return results


def saved_path(suite: Suite, server: str) -> Path:
    return WORK / "results" / server / f"{suite.name}.json"


def load(suite: Suite) -> tuple[Run, Run] | None:
    """Returns the saved runs of Stele and etcd, if there are both."""
    paths = [saved_path(suite, server) for server in SERVERS]
    if not all(path.exists() for path in paths):
        return None
    ours, etcd = (Run(**json.loads(path.read_bytes())) for path in paths)
    return ours, etcd


def run_suite(suite: Suite, args: argparse.Namespace) -> None:
    print(f"building {suite.name}", flush=True)
    tests = suites.build(suite)
    for server in args.servers:
        path = saved_path(suite, server)
        path.unlink(missing_ok=True)
        runner = Runner(suite, server, install(server, suite.needs_failpoints, args))
        run = runner.run_all(tests, args.rounds if suite == ROBUSTNESS else 1)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(json.dumps(asdict(run), indent=1), "utf-8")
        counts = f"{run.count('pass')} passed, {run.count('fail')} failed, {run.count('skip')} skipped"
        print(f"{suite.name} on {server}: {counts}", flush=True)


def main() -> int:
    args = parse_arguments()
    exclusions = verdict.read_exclusions(suites.PINS / "exclusions.txt")
    selected = [suite for suite in SUITES if suite.name in args.suites]
    if args.servers:
        for project in {suite.project for suite in selected}:
            suites.lay_out(project)
        for suite in selected:
            run_suite(suite, args)
    saved = {suite: runs for suite in SUITES if (runs := load(suite))}
    problems = [f"{suite.name} (it has not run on both servers)" for suite in selected if suite not in saved]
    for suite in (suite for suite in selected if suite in saved):
        problems += verdict.problems(suite.name, *saved[suite], exclusions, suite != ROBUSTNESS)
    if len(saved) == len(SUITES):
        conformance_report.publish(saved, exclusions)
    for problem in problems:
        print(f"not passed: {problem}")
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(main())
