"""Checks that the verdict reports each kind of difference."""

import unittest

from upstream.verdict import ClassRun, JavaClass, listed_classes

EXAMPLE = JavaClass(
    "curator.Example", 4, 1, {"b": "failed", "c": "racy", "d": "both-fail"}
)
USUAL = {"a": "passed", "b": "failed", "c": "passed", "d": "failed", "e": "left-out"}


class VerdictTest(unittest.TestCase):
    def test_only_the_listed_outcome_is_accepted(self) -> None:
        for test, usual in USUAL.items():
            for outcome in ("passed", "failed", "no-server", "disabled", "unfinished"):
                run = ClassRun(EXAMPLE, USUAL | {test: outcome})
                self.assertEqual(not run.differences(False), outcome == usual)

    def test_a_missing_test_is_reported_and_stays_applicable(self) -> None:
        run = ClassRun(EXAMPLE, {test: USUAL[test] for test in "bcde"})
        self.assertEqual(run.differences(False), ["3 tests instead of 4"])
        self.assertEqual((run.counts()["passed"], run.counts()["applicable"]), (1, 3))

    def test_a_crash_after_the_last_test_is_reported(self) -> None:
        self.assertTrue(ClassRun(EXAMPLE, USUAL, crashes=["exit"]).differences(False))

    def test_only_racy_tests_are_repeated(self) -> None:
        run = ClassRun(EXAMPLE, dict.fromkeys("abcd", "failed"))
        self.assertEqual(run.racy_failures(), ["c"])

    def test_the_lists_use_only_known_outcomes(self) -> None:
        used = {outcome for it in listed_classes() for outcome in it.expected.values()}
        known = "failed both-fail racy varies no-server setup-fails disabled"
        self.assertLessEqual(used, set(known.split()))
