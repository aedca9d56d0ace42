"""The runner decides whether a change lands, so it must not turn anything green."""

import json
import os
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from pathlib import Path
from unittest.mock import patch

from runner import execute, outputs, report, suites
from runner.model import Check, Result, RunError, Status, Test
from runner.tiers import Tiers, name_from_path, select

OK = "test result: ok. 1 passed; 0 failed\n"
PANIC = "\nthread 'a' (7) panicked at a.rs:3:5:\nassertion failed\n  left: 1\nnote: run with `RUST_BACKTRACE=1`\n"
TIERS = """
engines = []
alone = ["a::hosts*"]
test.tests = ["a::*"]
full.hosts.tests = ["a::hosts*"]
full.sql.tests = ["a::*mysql"]
soak.long.tests = ["a::hosts*"]
bench.tests = []
"""


def fake(name, **fields):
    return Test(name, [], outputs.script, **fields)


def statuses(checks):
    return " ".join(check.status.value for check in checks)


class Outputs(unittest.TestCase):
    def test_only_a_test_that_ran_whole_passes(self):
        for code, output, ci, wanted in [
            (0, OK, "", "passed"),
            (0, "test result: ok. 0 passed; 0 failed\n", "", "failed"),
            (-9, OK, "", "failed"),
            (0, "SKIPPED no root\n" + OK, "1", "skipped"),
            (0, "MISSING etcd\n" + OK, "", "skipped"),
            (0, "MISSING etcd\nNOT-APPLICABLE\n" + OK, "1", "failed"),
            (0, "NOT-APPLICABLE\n" + OK, "", ""),
            (101, "SKIPPED a part\n" + PANIC, "", "failed"),
        ]:
            with self.subTest(output), patch.dict(os.environ, CI=ci):
                self.assertEqual(statuses(outputs.libtest(code, output)), wanted)

    def test_a_failure_has_its_assertion(self):
        self.assertEqual(outputs.libtest(101, PANIC)[0].detail, "a.rs:3:5:\nassertion failed\n  left: 1")

    def test_each_named_case_counts_and_one_without_an_end_fails(self):
        for code, output, wanted in [
            (0, "CASES a ab\nPASSED a\nPASSED ab\n", "passed passed"),
            (1, "CASES a ab\nFAILED a: wrong\nPASSED ab\n", "failed passed"),
            (0, "CASES a ab\nPASSED ab\n", "failed passed"),
            (1, "CASES a\nPASSED a\n", "passed failed"),
            (0, "SKIPPED no root\n", "skipped"),
            (0, "", "failed"),
        ]:
            with self.subTest(output):
                self.assertEqual(statuses(outputs.cases(code, output)), wanted)

    def test_python_tests_that_skip_or_do_not_run_do_not_pass(self):
        for body, wanted, detail in [
            ("def test(self): pass", "passed", ""),
            ("def test(self): self.skipTest('no root')", "skipped", "no root"),
            ("def test(self): self.assertEqual(1, 2)", "failed", "AssertionError: 1 != 2"),
            ("pass", "failed", "Ran 0 tests"),
        ]:
            code = f"import unittest\nclass Case(unittest.TestCase):\n  {body}\nunittest.main(verbosity=2)"
            ran = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
            checks = outputs.unittest(ran.returncode, ran.stderr)
            self.assertEqual(statuses(checks), wanted)
            self.assertIn(detail, checks[0].detail)

    def test_vitest_counts_each_test_and_errors_outside_of_tests(self):
        for code, message, tests, wanted in [
            (0, "", ["passed", "skipped"], "passed skipped"),
            (1, "", ["passed", "failed"], "passed failed"),
            (1, "a hook failed", ["skipped"], "failed skipped"),
            (1, "", ["passed"], "passed failed"),
            (0, "", [], "failed"),
        ]:
            results = [{"fullName": "t", "status": status, "failureMessages": ["no"]} for status in tests]
            output = json.dumps({"numTotalTestSuites": 1, "testResults": [{"name": "f", "message": message, "assertionResults": results}]})
            self.assertEqual(statuses(outputs.vitest(code, output)), wanted)
            self.assertNotIn("passed", statuses(outputs.vitest(code, "MISSING etcd\n" + output)))


class Assignment(unittest.TestCase):
    def assign(self, *more):
        tiers = Tiers(TIERS)
        tiers.assign([fake("a::one"), fake("a::one_mysql"), fake("a::hosts"), *more])
        return tiers.groups

    def test_the_longest_pattern_wins_and_ignored_tests_are_left_to_soak(self):
        groups = self.assign(fake("a::hosts_long", ignored=True))
        names = [[test.name for test in group.tests] for group in groups]
        self.assertEqual(names, [["a::one"], ["a::hosts"], ["a::one_mysql"], ["a::hosts", "a::hosts_long"], []])
        self.assertEqual([group.tests[0].alone for group in groups[:2]], [False, True])

    def test_mistakes_are_errors(self):
        self.assertRaisesRegex(RunError, "b::new has no tier", self.assign, fake("b::new"))
        self.assertRaisesRegex(RunError, "a::off has no tier", self.assign, fake("a::off", ignored=True))
        self.assertRaisesRegex(RunError, "in full/hosts and full/sql", self.assign, fake("a::hosts_mysql"))
        self.assertRaisesRegex(RunError, "mysql matches no test", Tiers(TIERS).assign, [fake("a::hosts")])
        self.assertRaisesRegex(RunError, "choose from: hosts, sql", Tiers(TIERS).of, "full", ["host"])
        self.assertRaisesRegex(RunError, "no test matches typo", select, self.assign(), ["one", "typo"])

    def test_paths_stand_for_their_tests(self):
        for path, name in [
            ("crates/model/src/allow_list.rs", "model/unit::allow_list"),
            ("./crates/control/src/ops/mod.rs", "control/unit::ops"),
            ("crates/mainstay/tests/e2e/basics/tls.rs", "mainstay/e2e::basics::tls"),
            ("crates/control/tests/all/loops/mod.rs", "control/all::loops"),
            ("crates/gateway/", "gateway/"),
            ("web/e2e/story.test.ts", "web/e2e::story"),
        ]:
            self.assertEqual(name_from_path(path), name)

    def test_only_the_named_suites_are_built(self):
        for words, wanted in [
            (["mainstay/e2e::basics::tls::one"], "-p mainstay --test e2e"),
            (["control/unit::ops", "control/all::loops"], "-p mainstay -p mainstay-control --lib --test all"),
            (["crates/mainstay/src/server/up.rs"], "-p mainstay --bins"),
            (["support/unit"], "-p mainstay -p mainstay-engine-support --lib"),
            (["web/e2e::story"], "-p mainstay --test cli"),
        ]:
            self.assertEqual(" ".join(suites.targets(words)), wanted)
        for words in [[], ["main_job"], ["gateway/"], ["control/al"], ["mainstay/e2e::sql", "backups::*@mysql"]]:
            self.assertEqual(suites.targets(words), suites.EVERYTHING)

    def test_a_whole_name_selects_one_test_once(self):
        for word, wanted in [("a::one", ["a::one"]), ("one", ["a::one", "a::one_mysql"]), ("hosts", ["a::hosts"])]:
            self.assertEqual([test.name for group in select(self.assign(), [word]) for test in group.tests], wanted)


class Execution(unittest.TestCase):
    def run_python(self, code, timeout):
        with tempfile.TemporaryDirectory() as logs:
            return execute.run_test(Test("t", [sys.executable, "-c", code], outputs.script), {}, Path(logs), timeout)

    def test_a_silent_test_is_killed_and_fails(self):
        self.assertEqual(statuses(self.run_python("import time; time.sleep(600)", 0.1).checks), "failed")

    def test_a_detached_server_ends_with_its_test(self):
        start = "subprocess.Popen(['sleep', '600'], cwd=os.environ['TMPDIR'], start_new_session=True)"
        result = self.run_python(f"import os, subprocess; print({start}.pid)", 180)
        self.assertEqual(statuses(result.checks), "passed")
        self.assertRaises(OSError, os.readlink, f"/proc/{int(result.output)}/cwd")

    def test_no_more_run_at_once_than_allowed(self):
        running, pair = set(), threading.Barrier(2, timeout=180)

        def run(test):
            running.add(test.name)
            if not test.alone:
                pair.wait()
            time.sleep(0.02)
            self.assertLessEqual(len(running), 1 if test.alone else 2)
            running.remove(test.name)

        self.assertEqual(len(list(execute.run_all([fake(str(n), alone=n % 3 == 0) for n in range(9)], 2, run))), 9)


class Report(unittest.TestCase):
    def test_the_end_names_each_server_once(self):
        results = [Result(fake(name), [], 0, "\nSERVER Memo 1: a stub\n" * 2) for name in "ab"]
        self.assertEqual(report.servers(results), ["Memo 1: a stub, in 2 of the tests"])

    def test_the_end_names_any_number_of_failures(self):
        for count in (1, 18, 19, 300):
            results = [("run", Result(fake(f"t{n}."), [Check(Status.FAILED, f"wrong\n{n}.")], 0, "")) for n in range(count)]
            text = "\n".join(report.failures(results))
            self.assertLessEqual(len(text.splitlines()), report.FAILURE_LINES)
            for n in range(count):
                self.assertRegex(text, rf"FAILED t{n}\.\s+wrong {n}\.\s+rerun: run t{n}\.")
