"""Measures which lines of the core the tests run, and rewrites docs/reference/evidence.md.

The lines that never ran are listed in target/coverage/missed.txt. The command needs the tools of `just ci-tools`, and
`rustup`.

The counters slow the simulator down, so only three of its long tests run. A few small functions that the compiler
inlines are reported as never run, and a server that is killed in the middle of a function can make one of its branches
appear to have run.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import measured
import page
from measured import PARTS, ROOT, Part

TARGET = ROOT / "target/coverage"
PROFILE = TARGET / "merged.profdata"
TESTS = ["cargo", "test", "--workspace", "--locked", "--no-fail-fast"]
# Counters slow the simulator severalfold, and its other seeds add few lines.
SIMULATIONS = ["clusters_survive_the_first_seeds", "backups_restore_the", "every_fault_and_safeguard"]

# For each file, whether each of its lines with code ran.
Lines = dict[str, dict[int, bool]]


def instrumented(counters: Path) -> dict[str, str]:
    """Returns the environment for building and running programs that keep their counters in that directory."""
    return measured.cargo_environment(TARGET) | {
        "RUSTC_WORKSPACE_WRAPPER": str(Path(__file__).with_name("instrument.sh")),
        "CARGO_INCREMENTAL": "0",
        # All processes of one program share a file (%m), which they map (%c).
        "LLVM_PROFILE_FILE": f"{counters}/%m%c.profraw",
    }


def build(environment: dict[str, str]) -> list[str]:
    """Builds the tests and the programs that they run, and returns the paths of both."""
    command = [*TESTS, "--no-run", "--message-format=json-render-diagnostics"]
    messages = map(json.loads, subprocess.check_output(command, env=environment).splitlines())
    return [message["executable"] for message in messages if message.get("executable")]


def run_tests(environment: dict[str, str]) -> bool:
    """Returns whether all tests passed."""
    simulate = ["nice", "-n", "19", *TESTS, "--test", "simulation", "--", *SIMULATIONS]
    with subprocess.Popen(simulate, env=environment) as simulations:
        others = [*TESTS, "--", "--skip=fixed_seeds::", "--skip=injected_bugs::"]
        status = subprocess.run(others, env=environment, check=False).returncode
    # A program that a test starts with an empty environment writes its counters to the current directory.
    for stray in [*ROOT.glob("default_*.profraw"), *ROOT.glob("crates/**/*.profraw")]:
        stray.unlink()
    return status == 0 and simulations.returncode == 0


def share_with_all_users(counters: Path, environment: dict[str, str]) -> None:
    """Creates the counter files of the programs that some tests run as another user."""
    for program, argument in [("etcd", "--version"), ("etcdctl", "version"), ("etcdutl", "version")]:
        subprocess.run([TARGET / "debug" / program, argument], env=environment, check=True)
    for file in counters.iterdir():
        file.chmod(0o666)
    counters.chmod(0o755)


def export(counters: Path, programs: list[str]) -> str:
    """Returns the report in LCOV's format. A function counts only if one of `programs` contains it."""
    libraries = subprocess.check_output(["rustc", "--print=target-libdir"], text=True).strip()
    tools = Path(libraries).with_name("bin")
    subprocess.run([tools / "llvm-profdata", "merge", "--sparse", "-o", PROFILE, *counters.iterdir()], check=True)
    options = ["--format=lcov", "--skip-functions", f"--instr-profile={PROFILE}"]
    objects = [f"--object={program}" for program in programs]
    return subprocess.check_output([tools / "llvm-cov", "export", *options, *objects], text=True)


def first_test_line(source: str) -> int:
    """Returns the line at which a file's unit tests begin. They always come last."""
    before, *_ = re.split(r"^#\[cfg\(test\)\]\nmod tests \{", source, maxsplit=1, flags=re.MULTILINE)
    return before.count("\n") + 1


def parse(report: str, root: Path) -> Lines:
    """Returns the measured lines of a report in LCOV's format."""
    files: Lines = {}
    for record in report.split("end_of_record"):
        name = re.search(r"^SF:(.*)", record, re.MULTILINE)
        path = os.path.relpath(name[1], root) if name else ""
        if measured.part_of(path):
            end = first_test_line((root / path).read_text("utf-8"))
            counts = re.findall(r"^DA:(\d+),(\d+)", record, re.MULTILINE)
            files[path] = {int(line): count != "0" for line, count in counts if int(line) < end}
    return files


def missed(files: Lines) -> Iterator[str]:
    for path, lines in sorted(files.items()):
        source = (ROOT / path).read_text("utf-8").split("\n")
        yield from (f"{path}:{line}:{source[line - 1]}\n" for line, ran in lines.items() if not ran)


def outcomes(files: Lines, parts: list[Part]) -> list[bool]:
    return [ran for path, lines in files.items() if measured.part_of(path) in parts for ran in lines.values()]


def row(name: str, lines: list[bool]) -> list[str]:
    return [name, f"{len(lines):,}", f"{lines.count(False):,}", page.percent(sum(lines), len(lines))]


def table(files: Lines) -> str:
    rows = [row(part.name, outcomes(files, [part])) for part in PARTS]
    return page.table(["Code", "Lines", "Never ran", "Coverage"], "lrrr", [*rows, row("all", outcomes(files, PARTS))])


def publish(files: Lines, commit: str) -> None:
    page.replace(measured.PAGE, "coverage", "lines", f"The tests ran at commit `{commit}`.\n\n{table(files)}")
    lines = outcomes(files, PARTS)
    headline = (
        f"Stele's own tests run {page.percent(sum(lines), len(lines))} of the lines of consensus, storage, the state "
        "machine and certificate verification."
    )
    page.replace(ROOT / "README.md", "coverage", "lines", page.paragraph(headline))


def main() -> None:
    argparse.ArgumentParser(description=__doc__).parse_args()
    os.chdir(ROOT)
    commit = measured.commit()
    subprocess.run(["rustup", "component", "add", "llvm-tools"], check=True)
    with tempfile.TemporaryDirectory() as name:
        counters = Path(name)
        environment = instrumented(counters)
        programs = build(environment)
        share_with_all_users(counters, environment)
        has_passed = run_tests(environment)
        files = parse(export(counters, programs), ROOT)
    (TARGET / "missed.txt").write_text("".join(missed(files)), "utf-8")
    print(table(files))
    if not has_passed:
        sys.exit("Some tests failed, so the manual was not rewritten.")
    publish(files, commit)


if __name__ == "__main__":
    main()
