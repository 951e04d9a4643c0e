"""Measures how many of a random sample of mutants the tests catch, and rewrites docs/reference/evidence.md.

This edits the checkout's sources while it runs. The results are saved in target/mutants/SEED.json.

Each mutant first meets the tests of its own crate. The survivors then share one run of the simulator and of the
end-to-end tests of the server and `etcdutl`, in which a variable switches each mutant on or off. A survivor counts as
caught if a test passes without it, and fails twice with that mutant alone. A changed constant cannot be switched, so it
counts as missed if its crate's tests pass.

To look for gaps, run a larger sample with `just mutants --count 100 --crate-tests-only`, and add tests for the kinds of
mutant that survive. Publish only a new sample after that, because the old one is no longer random.
"""

import argparse
import json
import os
import random
import subprocess
import sys
import time
from dataclasses import asdict
from functools import cache
from pathlib import Path
from typing import Any

import measured
import page
import survivors
from measured import PARTS, ROOT, Part
from mutant import Mutant, Outcome

TARGET = ROOT / "target/mutants"
TOOL = ROOT / "target/tools/mutants"
MUTANTS = [str(TOOL / "bin/cargo-mutants"), "mutants"]
# With unified features, all crates share one build of their dependencies.
ENVIRONMENT = measured.cargo_environment(TARGET) | {
    "CARGO_UNSTABLE_FEATURE_UNIFICATION": "true",
    "CARGO_RESOLVER_FEATURE_UNIFICATION": "workspace",
}
# A mutant may allocate without end.
MEMORY_LIMIT = ["prlimit", f"--data={8 << 30}"]
OUTCOMES: dict[str, Outcome] = {
    "Unviable": "unviable",
    "CaughtMutant": "crate",
    "Timeout": "hang",
    "MissedMutant": "missed",
}
CATCHERS: dict[Outcome, str] = {
    "crate": "a failed test of the mutant's crate",
    "hang": "a test of its crate that never ended",
    "sim": "the simulator",
    "e2e": "an end-to-end test",
    "missed": "no test",
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=50, help="the number of mutants that compile")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="repeats a sample of the same commit")
    parser.add_argument("--crate-tests-only", action="store_true", help="leaves the manual unchanged")
    return parser.parse_args()


@cache
def listing() -> dict[str, dict[str, Any]]:
    """Returns the tool's description of every mutant of the parts' crates, by name."""
    command = [*MUTANTS, "--list", "--json", *(f"--package={it.package}" for it in PARTS)]
    return {it["name"]: it for it in json.loads(subprocess.check_output(command))}


def all_mutants() -> list[Mutant]:
    listed = (it for _, it in sorted(listing().items()) if measured.part_of(it["file"]))
    return [Mutant.of(it, Path(it["file"]).read_text("utf-8")) for it in listed]


@cache
def timeout_of(part: Part) -> int:
    """Runs a crate's tests without a mutant, and returns the seconds after which they count as hung."""
    command = [*MEMORY_LIMIT, "cargo", "test", "--quiet", "--locked", "--tests", f"--package={part.package}"]
    subprocess.run([*command, "--no-run"], env=ENVIRONMENT, check=True)
    start = time.monotonic()
    subprocess.run(command, env=ENVIRONMENT, check=True)
    return 30 + round(4 * (time.monotonic() - start))


def run_crate_tests(part: Part, mutants: list[Mutant]) -> None:
    by_name = {it.name: it for it in mutants}
    output = TARGET / part.package / "mutants.out"
    output.mkdir(parents=True, exist_ok=True)
    # The tool's filters do not apply to deleted fields, so --iterate skips all other mutants as already caught.
    for file in output.glob("*.txt"):
        file.unlink()
    (output / "caught.txt").write_text("".join(f"{it}\n" for it in listing() if it not in by_name), "utf-8")
    command = [*MEMORY_LIMIT, *MUTANTS, "--in-place", "--iterate", "--baseline=skip", "--caught", "--unviable"]
    command += [f"--package={part.package}", f"--timeout={timeout_of(part)}", f"--output={output.parent}"]
    command += ["--cargo-arg=--tests", "--", "--", "-Zunstable-options", "--fail-fast"]
    # The statuses 2 and 3 report missed mutants and timeouts.
    if subprocess.run(command, env=ENVIRONMENT, check=False).returncode not in (0, 2, 3):
        sys.exit("cargo-mutants failed.")
    outcomes = json.loads((output / "outcomes.json").read_text("utf-8"))["outcomes"]
    summaries = {it["scenario"]["Mutant"]["name"]: it["summary"] for it in outcomes}
    for name, it in by_name.items():
        it.outcome = OUTCOMES[summaries[name]]


def viable_sample(shuffled: list[Mutant], count: int) -> list[Mutant]:
    """Tests the mutants in their order against their crates' tests, until `count` of them have compiled."""
    sample: list[Mutant] = []
    while shuffled and (missing := count - len(sample)):
        batch, shuffled = shuffled[:missing], shuffled[missing:]
        for part in PARTS:
            if in_part := [it for it in batch if part.contains(it.file)]:
                run_crate_tests(part, in_part)
        sample += (it for it in batch if it.outcome != "unviable")
    return sample


def publish(sample: list[Mutant], population: int, seed: int, commit: str) -> None:
    missed = sorted(it.name for it in sample if it.outcome == "missed")
    score = f"{len(sample) - len(missed)} of {len(sample)}"
    origin = (
        f"At commit `{commit}`, the tests caught **{score}** mutants, which `--seed {seed}` drew from all "
        f"{population:,}."
    )
    rows = [[text, str(sum(it.outcome == outcome for it in sample))] for outcome, text in CATCHERS.items()]
    sections = [page.paragraph(origin), page.table(["Caught by", "Mutants"], "lr", rows)]
    if missed:
        sections += ["These mutants were missed:", "```text\n" + "\n".join(missed) + "\n```"]
    page.replace(measured.PAGE, "mutants", "sample", "\n\n".join(sections))


def main() -> None:
    args = parse_arguments()
    os.chdir(ROOT)
    commit = measured.commit()
    if commit.endswith("-dirty"):
        sys.exit("Commit the changes in crates/ first, because this command edits and then restores those files.")
    subprocess.run(["cargo", "install", "--locked", "--debug", f"--root={TOOL}", "cargo-mutants@27.1.0"], check=True)
    TARGET.mkdir(parents=True, exist_ok=True)
    mutants = all_mutants()
    random.Random(args.seed).shuffle(mutants)
    try:
        sample = viable_sample(mutants, args.count)
        if not args.crate_tests_only:
            survivors.judge([it for it in sample if it.outcome == "missed"], ENVIRONMENT)
    finally:
        # This also removes the cases that property tests saved for mutants.
        subprocess.run(["git", "restore", "crates"], check=True)
        subprocess.run(["git", "clean", "--force", "--quiet", "crates"], check=True)
    (TARGET / f"{args.seed}.json").write_text(json.dumps([asdict(it) for it in sample], indent=1), "utf-8")
    print(f"Missed with seed {args.seed}:", *(it.name for it in sample if it.outcome == "missed"), sep="\n")
    if not args.crate_tests_only:
        publish(sample, len(mutants), args.seed, commit)


if __name__ == "__main__":
    main()
