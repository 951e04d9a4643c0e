"""Tests of the parts of `just coverage` and `just mutants` that decide the published figures."""

import itertools
import tempfile
import unittest
from pathlib import Path

import line_coverage
import mutant
import page
import survivors
from mutant import Mutant

SOURCE = """/// Returns the larger of {
fn larger(a: u8, b: u8) -> u8 {
    if a > b { a } else { b }
}

#[cfg(test)]
mod tests {
    fn helper() {}
}
"""


def span(first, last):
    return {"start": {"line": first[0], "column": first[1]}, "end": {"line": last[0], "column": last[1]}}


def comparison(replacement):
    listed = {
        "name": replacement,
        "file": "lib.rs",
        "function": {"span": span((1, 1), (4, 2))},
        "span": span((3, 10), (3, 11)),
        "replacement": replacement,
    }
    return Mutant.of(listed, SOURCE)


class Coverage(unittest.TestCase):
    def test_only_the_product_lines_of_measured_crates_count(self):
        names = ["storage/wal/src/lib.rs", "storage/wal/src/snap/tests.rs", "wire/tls/src/client.rs"]
        with tempfile.TemporaryDirectory() as root:
            report = ""
            for name in names:
                path = Path(root, "crates", name)
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text(SOURCE)
                report += f"SF:{path}\nDA:2,10\nDA:3,0\nDA:8,1\nend_of_record\n"
            files = line_coverage.parse(report, Path(root))
        self.assertEqual(files, {"crates/storage/wal/src/lib.rs": {2: True, 3: False}})

    def test_a_result_just_below_the_goal_is_not_rounded_up(self):
        self.assertEqual(page.percent(9499, 10000), "94.9%")


class Switches(unittest.TestCase):
    def test_mutants_of_one_function_each_get_a_branch_before_the_original(self):
        source = mutant.with_switches(SOURCE, {3: comparison("<"), 4: comparison("==")})
        marks = ["fn larger", mutant.switch(3), "a < b", mutant.switch(4), "a == b", "a > b", "mod tests"]
        positions = [source.index(it) for it in marks]
        self.assertEqual(positions, sorted(positions))

    def test_a_constant_has_no_switch(self):
        self.assertTrue(comparison("<").can_be_switched())
        self.assertFalse(Mutant("", "", "", "").can_be_switched())
        self.assertFalse(Mutant("", "", "const fn one() -> u8 {\n1\n}", "").can_be_switched())


class Bisection(unittest.TestCase):
    def test_finds_the_mutant_that_fails_the_test(self):
        for number in range(5):
            self.assertEqual(survivors.culprit(lambda on, it=number: it in on, list(range(5))), number)

    def test_a_test_that_always_fails_catches_nothing(self):
        self.assertIsNone(survivors.culprit(lambda _: True, [1, 2]))

    def test_a_test_that_fails_once_catches_nothing(self):
        results = itertools.chain([True], itertools.repeat(False))
        self.assertIsNone(survivors.culprit(lambda _: next(results), [1, 2]))

    def test_a_failure_that_needs_two_mutants_catches_neither(self):
        self.assertIsNone(survivors.culprit(lambda on: {1, 2} <= set(on), [1, 2]))
