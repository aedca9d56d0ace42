"""Turns the exit code and the output of a test into checks. There is one parser for each kind of test program."""

import json
import os
import re

from .model import Check, Status


def crashed(code: int, output: str) -> Check:
    return Check(Status.FAILED, "\n".join([f"exit code {code}:", *output.strip().splitlines()[-5:]]))


def skips(output: str) -> list[Check]:
    """Returns one check if the testkit's `skipped` or `missing` has written a line, else none. In CI, a missing program is a failure."""
    if missing := re.search(r"(?:^|\.\.\. )MISSING (.*)", output, re.MULTILINE):
        return [Check(Status.FAILED if os.environ.get("CI") else Status.SKIPPED, f"missing: {missing[1]}")]
    reasons = re.findall(r"^(?:SKIPPED|package test skipped:) (.*)", output, re.MULTILINE)
    return [Check(Status.SKIPPED, "; ".join(dict.fromkeys(reasons)))] if reasons else []


def script(code: int, output: str) -> list[Check]:
    """Parses a script that is one check: it passes with exit code 0, unless it reports a skip."""
    return [crashed(code, output)] if code else skips(output) or [Check(Status.PASSED)]


def cases(code: int, output: str) -> list[Check]:
    """Parses a script that names its cases in a line CASES, and ends each with a line PASSED or FAILED."""
    named = re.search(r"^CASES (.+)", output, re.MULTILINE)
    if not named:
        return (not code and skips(output)) or [crashed(code, output)]
    checks = []
    for case in named[1].split():
        if failure := re.search(rf"^FAILED {case}: (.*)", output, re.MULTILINE):
            checks.append(Check(Status.FAILED, failure[1], case))
        elif f"PASSED {case}" in output.splitlines():
            checks.append(Check(Status.PASSED, title=case))
        else:
            checks.append(Check(Status.FAILED, f"it did not end; {crashed(code, output).detail}", case))
    return checks + ([crashed(code, output)] if code and all(check.status is Status.PASSED for check in checks) else [])


def unittest(code: int, output: str) -> list[Check]:
    """Parses a module of Python's unittest: one check for each failure, or else one for the module. Running no test is a failure."""
    if code or not re.search(r"^Ran [1-9]\d* tests? ", output, re.MULTILINE):
        failures = re.findall(r"^(?:FAIL|ERROR): (\S+).*?^Traceback.*?^(\S[^\n]*)", output, re.MULTILINE | re.DOTALL)
        return [Check(Status.FAILED, error, title) for title, error in failures] or [crashed(code, output)]
    reasons = re.findall(r"\bskipped (['\"].*)", output)
    return skips(output) or [Check(Status.SKIPPED, "; ".join(reasons)) if reasons else Check(Status.PASSED)]


def libtest(code: int, output: str) -> list[Check]:
    """Parses one Rust test. A conformance case that does not apply to its engine gives no check."""
    if code or "test result: ok. 1 passed" not in output:
        panics = re.findall(
            r"^thread '[^\n]* panicked at (.*?)(?=^(?:note: run with|stack backtrace|thread '|FAILED|failures:)|\Z)", output, re.M | re.S
        )
        error = re.findall(r"\bError: .*", output)
        # The last panic ended the test. An earlier one may be its cause, or may have been caught.
        details = [text.strip() for text in reversed(panics or error)]
        return [Check(Status.FAILED, "\n".join(details)) if details else crashed(code, output)]
    return skips(output) or ([] if "NOT-APPLICABLE" in output.splitlines() else [Check(Status.PASSED)])


def vitest(code: int, output: str) -> list[Check]:
    """Parses the JSON report in Vitest's output: one check for each test, and one for each file that fails as a whole."""
    report = re.search(r'^\{"numTotalTestSuites".*', output, re.MULTILINE)
    if not report:
        return [crashed(code, output)]
    checks = []
    for file in json.loads(report[0])["testResults"]:
        if file["message"]:
            checks.append(Check(Status.FAILED, file["message"], os.path.basename(file["name"])))
        for test in file["assertionResults"]:
            title = test["fullName"]
            if test["status"] == "passed":
                # A line about a skip does not name its test, so it counts for the whole file.
                checks += skips(output) or [Check(Status.PASSED, title=title)]
            elif test["status"] == "failed":
                checks.append(Check(Status.FAILED, "\n".join(test["failureMessages"]), title))
            else:
                checks += skips(output) or [Check(Status.SKIPPED, f"not run: {title}")]
    if not checks or (code and all(check.status is not Status.FAILED for check in checks)):
        # Errors of nested hooks and unhandled rejections are only in the text.
        error = re.search(r"^\w*Error: .*", output, re.MULTILINE)
        checks.append(Check(Status.FAILED, error[0]) if error else crashed(code, output.replace(report[0], "")))
    return checks
