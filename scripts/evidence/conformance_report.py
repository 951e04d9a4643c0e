"""Writes the results of the upstream suites into the manual and the README."""

import page
import suites
from gotest import Outcome
from suites import ROBUSTNESS, ROOT, Suite
from verdict import Exclusion, Run

PAGE = ROOT / "docs/reference/evidence.md"
OUTCOMES: list[Outcome] = ["pass", "fail", "skip"]
Results = dict[Suite, tuple[Run, Run]]


def publish(results: Results, exclusions: list[Exclusion]) -> None:
    page.replace(PAGE, "conformance", "suites", summary(results))
    page.replace(PAGE, "conformance", "exclusions", excluded(exclusions))
    page.replace(ROOT / "README.md", "conformance", "suites", headline(results))


def summary(results: Results) -> str:
    ours, etcd = results[ROBUSTNESS]
    commits = list(dict.fromkeys(f"`{run.build}`" for run, _ in results.values()))
    builds = f"commit {commits[0]}" if len(commits) == 1 else f"commits {', '.join(commits)}, depending on the suite"
    origin = (
        f"The tests are those of etcd {suites.version('etcd')} and Kubernetes {suites.version('kubernetes')}. "
        f"They ran on etcd {etcd.build}, and on Stele at {builds}."
    )
    rows = [
        [
            f"{suite.project}: `{suite.path}`",
            *(f"{one.count(outcome):,} / {other.count(outcome):,}" for outcome in OUTCOMES),
            f"{len(one.repeated)} / {len(other.repeated)}",
        ]
        for suite, (one, other) in results.items()
    ]
    table = page.table(["Suite", "Passed", "Failed", "Skipped", "Repeated"], "lrrrr", rows)
    decided = f"Robustness histories that were decided from their WALs: {len(ours.decided)} / {len(etcd.decided)}."
    return "\n\n".join([page.paragraph(origin), table, decided])


def excluded(exclusions: list[Exclusion]) -> str:
    rows = []
    for suite, reason in dict.fromkeys((it.suite, it.reason) for it in exclusions):
        tests = [f"`{it.test}`" for it in exclusions if (it.suite, it.reason) == (suite, reason)]
        rows.append([f"`{suite}`", ", ".join(tests), reason])
    return page.table(["Suite", "Tests", "Reason"], "lll", rows) if rows else "No test is excluded."


def headline(results: Results) -> str:
    def score(project: str) -> str:
        runs = [ours for suite, (ours, _) in results.items() if suite.project == project]
        passed, failed = (sum(run.count(outcome) for run in runs) for outcome in OUTCOMES[:2])
        return f"{passed:,} of {passed + failed:,}"

    return page.paragraph(
        f"Stele passes {score('etcd')} cases of etcd's end-to-end and robustness suites, and {score('kubernetes')} "
        "cases of four packages of Kubernetes' integration tests."
    )
