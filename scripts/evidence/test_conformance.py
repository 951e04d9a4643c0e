"""Tests that no failure of an upstream suite can count as a pass."""

import tempfile
import threading
import unittest
from pathlib import Path
from unittest import mock

import conformance
import gotest
import robustness
from gotest import Result
from suites import Suite
from verdict import Exclusion, Run, problems


def outcomes(status, *events):
    events = [dict(zip(["Action", "Test", "Output"], event, strict=False)) for event in events]
    return {name: it.outcome for name, it in gotest.leaves(gotest.parse("T", events, status)).items()}


class Outcomes(unittest.TestCase):
    def test_only_the_innermost_tests_count(self):
        found = outcomes(1, ("pass", "T/a"), ("fail", "T/b"), ("skip", "T/c"), ("fail", "T"))
        self.assertEqual(found, {"T/a": "pass", "T/b": "fail", "T/c": "skip"})

    def test_a_subtest_that_times_out_fails(self):
        self.assertEqual(outcomes(2, ("run", "T"), ("run", "T/a")), {"T/a": "fail"})

    def test_a_skip_after_leaked_goroutines_fails(self):
        leak = ("output", "T/b", "    leak.go:1: Found leaked goroutined BEFORE test\n")
        found = outcomes(0, ("pass", "T/a"), leak, ("skip", "T/b"), ("pass", "T"))
        self.assertEqual(found, {"T/a": "pass", "T/b": "fail"})

    def test_a_failure_after_the_subtests_is_kept(self):
        self.assertEqual(outcomes(1, ("pass", "T/a"), ("pass", "T")), {"T": "fail", "T/a": "pass"})

    def test_a_server_that_is_still_exiting_does_not_fail_the_test(self):
        events = [{"Action": "pass", "Test": "T"}, {"Action": "output", "Output": gotest.LEAK_AT_EXIT}]
        self.assertEqual(gotest.parse("T", events, 1)["T"].outcome, "pass")

    def test_a_test_that_never_starts_fails(self):
        self.assertEqual(outcomes(0), {"T": "fail"})


class Robustness(unittest.TestCase):
    timeout = "    main_test.go:120: linearization: Timeout\n"
    log = "    logger.go:146: ERROR Linearization timed out\n"

    def test_a_timeout_of_the_search_is_undecided_and_is_not_repeated(self):
        result = Result("fail", [self.log, self.timeout])
        self.assertTrue(robustness.is_undecided(result))
        self.assertFalse(robustness.is_inconclusive(result))

    def test_a_timeout_does_not_hide_another_error(self):
        for other in ["    main_test.go:180: hash mismatch\n", "        \tError Trace:\tcluster.go:90\n"]:
            self.assertFalse(robustness.is_undecided(Result("fail", [other, self.timeout])))

    def test_a_failure_without_a_known_error_stays_a_failure(self):
        result = Result("fail", [self.log])
        self.assertFalse(robustness.is_undecided(result) or robustness.is_inconclusive(result))


class Scheduling(unittest.TestCase):
    def test_a_latency_test_runs_alone_and_in_memory(self):
        calls = []

        def record(command, test, *_):
            is_alone = threading.active_count() == 1
            calls.append((test, is_alone, gotest.WITH_DATA_IN_MEMORY[2] in command))
            return {test: Result("pass")}

        with (
            tempfile.TemporaryDirectory() as work,
            mock.patch.multiple(conformance, WORK=Path(work), build_of=str),
            mock.patch.object(gotest, "run", record),
        ):
            runner = conformance.Runner(Suite("etcd", "tests/e2e"), "stele", Path(work))
            run = runner.run_all(["TestWatchDelayForEvent", "TestPut"], 1)
        self.assertEqual(calls, [("TestPut", False, False), ("TestWatchDelayForEvent", True, True)])
        self.assertEqual((run.count("pass"), run.repeated), (2, []))


class Verdict(unittest.TestCase):
    def problems(self, ours, etcd, *excluded):
        exclusions = [Exclusion("s", test, "a reason") for test in excluded]
        return problems("s", Run("", {"ok": "pass", **ours}), Run("", etcd), exclusions, True)

    def test_what_etcd_passes_may_be_neither_skipped_nor_missing(self):
        found = self.problems({"a": "skip", "c": "skip"}, {"a": "pass", "b": "pass", "c": "skip"})
        self.assertEqual(found, ["s a (Stele: skip, etcd: pass)", "s b (Stele: not run, etcd: pass)"])

    def test_a_failure_on_both_servers_needs_a_reason(self):
        self.assertEqual(len(self.problems({"a": "fail"}, {"a": "fail"})), 1)

    def test_an_exclusion_covers_subtests_but_no_longer_names(self):
        found = self.problems({"a/x": "fail", "ab": "fail"}, {}, "a")
        self.assertEqual(found, ["s ab (Stele: fail, etcd: not run)"])

    def test_a_suite_in_which_nothing_ran_fails(self):
        self.assertEqual(problems("s", Run(""), Run(""), [], True), ["s (no test has passed)"])
