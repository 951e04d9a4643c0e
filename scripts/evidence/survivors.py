"""Runs the simulations and the end-to-end tests on the mutants that survived their crate's tests.

One run of these tests takes half an hour, so all survivors share it. They are compiled in behind switches, and each
test runs with all switches on. If it fails, a bisection finds the mutant. Mutants that hide each other count as missed.
"""

import json
import os
import signal
import subprocess
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import mutant
from measured import ROOT
from mutant import Mutant, Outcome

# A simulation gets little CPU time until the other tests have ended.
TIMEOUT_SECONDS: dict[Outcome, int] = {"sim": 2400, "e2e": 300}
# The test binaries, by the directory of their crate and their name. Those of `etcdutl` run the program.
SUITES: dict[tuple[str, str], Outcome] = {
    ("sim", "simulation"): "sim",
    ("testkit", "e2e"): "e2e",
    ("etcd", "quick"): "e2e",
    **{("etcdutl", name): "e2e" for name in ["bbolt", "crash", "integration"]},
}


@dataclass(frozen=True)
class Test:
    suite: Outcome
    program: Path
    directory: Path
    name: str


def build(mutants: dict[int, Mutant], environment: dict[str, str]) -> list[Test]:
    """Adds the switches to the sources, builds the programs, and returns their tests."""
    for file in {it.file for it in mutants.values()}:
        in_file = {number: it for number, it in mutants.items() if it.file == file}
        (ROOT / file).write_text(mutant.with_switches((ROOT / file).read_text("utf-8"), in_file), "utf-8")
    command = ["cargo", "build", "--locked", "--message-format=json-render-diagnostics", "--bins"]
    command += [f"--package={it}" for it in ["sim", "testkit", "etcd", "etcdctl", "etcdutl", "manual"]]
    command += [f"--test={name}" for _, name in SUITES]
    tests = []
    for message in map(json.loads, subprocess.check_output(command, env=environment).splitlines()):
        directory = Path(message.get("manifest_path", "")).parent
        if message.get("executable") and (suite := SUITES.get((directory.name, message["target"]["name"]))):
            program = Path(message["executable"])
            names = subprocess.check_output([program, "--list", "--format=terse"], text=True).splitlines()
            tests += [Test(suite, program, directory, it.removesuffix(": test")) for it in names]
    return tests


def fails(test: Test, environment: dict[str, str], numbers: list[int]) -> bool:
    """Runs a test in its own process, with the given mutants switched on."""
    priority = ["nice", "-n", "19"] if test.suite == "sim" else []
    with (
        tempfile.TemporaryDirectory() as scratch,
        subprocess.Popen(
            [*priority, str(test.program), "--exact", test.name],
            cwd=test.directory,
            env=environment | {mutant.SWITCHES: " ".join(map(str, numbers)), "TMPDIR": scratch},
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            # A new session would get its own share of the CPU, whatever its priority.
            process_group=0,
        ) as process,
    ):
        try:
            process.wait(TIMEOUT_SECONDS[test.suite])
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
    if process.returncode != 0 and not numbers:
        print(f"{test.name} fails without a mutant", flush=True)
    return process.returncode != 0


def culprit(is_failing: Callable[[list[int]], bool], numbers: list[int]) -> int | None:
    """Returns a mutant that fails a test on its own, if the test passes without it."""
    if not numbers or not is_failing(numbers) or is_failing([]):
        return None
    while len(numbers) > 1:
        first, second = numbers[: len(numbers) // 2], numbers[len(numbers) // 2 :]
        numbers = first if is_failing(first) else second
    # A flaky test is unlikely to fail twice more.
    return numbers[0] if is_failing(numbers) and is_failing(numbers) else None


def try_test(mutants: dict[int, Mutant], environment: dict[str, str], test: Test) -> None:
    def remaining() -> list[int]:
        return [number for number, it in mutants.items() if it.outcome == "missed"]

    while (number := culprit(partial(fails, test, environment), remaining())) is not None:
        mutants[number].outcome, mutants[number].test = test.suite, test.name
        print(f"{test.name} catches {mutants[number].name}", flush=True)


def judge(survivors: list[Mutant], environment: dict[str, str]) -> None:
    """Sets the outcome of each survivor that a test catches. The caller restores the sources."""
    mutants = dict(enumerate(it for it in survivors if it.can_be_switched()))
    tests = build(mutants, environment) if mutants else []
    # As in scripts/test.sh, the simulations use the CPU time that the other tests leave.
    with (
        ThreadPoolExecutor(os.cpu_count()) as simulations,
        ThreadPoolExecutor(int(environment["RUST_TEST_THREADS"])) as others,
    ):
        runs = [
            (simulations if it.suite == "sim" else others).submit(try_test, mutants, environment, it) for it in tests
        ]
        for run in runs:
            run.result()
