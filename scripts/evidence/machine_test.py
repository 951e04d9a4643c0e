"""Runs the artifacts of `just package` in emulated guests, and rewrites the evidence page once all suites have run."""

import argparse
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import page
from machine import chart, checklist, debian, engines, host, kubeadm, storage
from machine.artifacts import Artifacts

EVIDENCE = host.REPOSITORY / "docs/reference/evidence.md"
RUNS = host.CACHE / "runs"


@dataclass(frozen=True)
class Suite:
    name: str
    # Returns the counts that the evidence page shows, and raises an exception if a check fails.
    run: Callable[[Artifacts], str]
    guests: int = 1

    def saved(self, name: str) -> str:
        file = RUNS / self.name / name
        return file.read_text("utf-8") if file.exists() else ""

    def counts(self) -> str:
        """Returns the counts of the latest run, or nothing unless it has passed."""
        return self.saved("counts.log")


def disk_faults(name: str, system: str, file_system: str, cuts: int) -> Suite:
    return Suite(name, partial(storage.disk_faults, system=system, file_system=file_system, cuts=cuts))


SUITES = [
    Suite("install", debian.install),
    Suite("takeover", debian.takeover),
    Suite("upgrade", debian.upgrade),
    disk_faults("ext4", "linux-6.1", "ext4", cuts=10),
    disk_faults("xfs", "linux-6.1", "xfs", cuts=10),
    disk_faults("old-kernel", "linux-5.10", "ext4", cuts=3),
    disk_faults("arm64", "linux-6.12-arm64", "ext4", cuts=3),
    Suite("first-start", storage.first_start),
    Suite("memory", storage.memory_limit),
    Suite("docker", partial(engines.containers, engine="docker")),
    Suite("podman", partial(engines.containers, engine="podman")),
    Suite("checklist", checklist.checklist, guests=3),
    Suite("kubeadm", kubeadm.kubeadm, guests=3),
    Suite("chart", chart.chart, guests=3),
]


def run_isolated(suite: Suite, dist: Path, commit: str) -> bool:
    """Runs a suite as the first process of new namespaces, saves its result, and returns whether it has passed."""
    directory, began = RUNS / suite.name, time.monotonic()
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    unshare = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    command = [*unshare, sys.executable, "-B", str(Path(__file__).resolve()), f"--dist={dist}", suite.name]
    environment = {"PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin", "LC_ALL": "C.UTF-8"}
    with (directory / "suite.log").open("w") as log:
        done = subprocess.run(command, cwd=directory, env=environment, stdout=log, stderr=log, check=False)
    for path in directory.iterdir():
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        elif path.suffix != ".log":
            path.unlink()
    (directory / "commit.log").write_text(commit)
    verdict = f"ok: {suite.counts()}" if done.returncode == 0 else f"FAILED; see {directory}/suite.log"
    print(f"{suite.name} ({time.monotonic() - began:.0f} s): {verdict}", flush=True)
    return done.returncode == 0


def run_all(suites: list[Suite], run: Callable[[Suite], bool], jobs: int) -> bool:
    """Runs the suites with one guest side by side, and then each of the others alone."""
    with ThreadPoolExecutor(jobs) as pool:
        passed = list(pool.map(run, [it for it in suites if it.guests == 1]))
    passed += [run(it) for it in suites if it.guests > 1]
    return all(passed)


def publish(commit: str) -> None:
    """Rewrites the evidence page if the latest run of every suite has tested this commit."""
    if any(it.saved("commit.log") != commit for it in SUITES):
        return
    passed = sum(bool(it.counts()) for it in SUITES)
    summary = page.paragraph(f"With the artifacts of commit `{commit}`, {passed} of {len(SUITES)} suites passed.")
    rows = [[f"`{it.name}`", it.counts() or "**failed**"] for it in SUITES]
    page.replace(EVIDENCE, "machine-test", "suites", f"{summary}\n\n{page.table(['Suite', 'Result'], 'll', rows)}")


def main() -> None:
    names = [it.name for it in SUITES]
    parser = argparse.ArgumentParser(prog="just machine-test", description=__doc__)
    parser.add_argument("suites", nargs="*", metavar="SUITE", help=f"runs only some of: {', '.join(names)}")
    parser.add_argument("--dist", type=Path, default=host.REPOSITORY / "dist", help="the directory of the artifacts")
    parser.add_argument("--jobs", type=int, default=len(os.sched_getaffinity(0)), help="the suites that run at once")
    args = parser.parse_args()
    if unknown := set(args.suites) - set(names):
        parser.error(f"there is no suite {min(unknown)}")
    if not (args.dist / "SHA256SUMS").exists():
        parser.error(f"{args.dist} has no artifacts; run `just package` first")
    if os.geteuid() != 0:
        parser.error("this needs root, for namespaces and loop devices")
    suites = [it for it in SUITES if it.name in (args.suites or names)]
    artifacts = Artifacts(args.dist.resolve())
    if os.getpid() == 1 and Path.cwd().parent == RUNS:
        host.create_network()
        Path("counts.log").write_text(suites[0].run(artifacts), "utf-8")
        return
    commit = artifacts.commit()
    have_passed = run_all(suites, partial(run_isolated, dist=args.dist.resolve(), commit=commit), args.jobs)
    publish(commit)
    sys.exit(not have_passed)


if __name__ == "__main__":
    main()
