"""What a run prints. Its end names every failure, because a shortened log keeps only the end."""

import re
from collections import Counter, defaultdict

from .model import Result, Status

# The most lines for failures. With the totals, and the lines that make and .ci/run add, they fit into the last 60 lines of a log.
FAILURE_LINES = 54
SLOW_SECONDS = 5


def progress(result: Result, done: int, total: int, verbose: bool) -> list[str]:
    """Returns the lines for a finished test, with its output if it failed. In a large run, only every 200th quick test gets a line."""
    status = next((status.value for status in (Status.FAILED, Status.SKIPPED, Status.PASSED) if result.having(status)), "n/a")
    line = f"[{done}/{total}] {status:7} {result.seconds:6.1f} s  {result.test.name}"
    output = [text[:1000] for text in result.output.splitlines() if text.strip() and not text.startswith('{"numTotal')]
    if result.having(Status.FAILED) or verbose:
        return [line, *(f"    {text}" for text in (output if verbose else output[-80:]))]
    return [line] if result.seconds >= SLOW_SECONDS or done % 200 == 0 or total <= 50 else []


def totals(results: list[Result]) -> str:
    return ", ".join(f"{sum(len(result.having(status)) for result in results)} {status.value}" for status in Status)


def suites(results: list[Result]) -> list[str]:
    """Returns a line with the time and the totals of each suite, slowest first."""
    by_suite = defaultdict(list)
    for result in results:
        by_suite[result.test.suite].append(result)
    rows = sorted(((sum(result.seconds for result in its), suite, totals(its)) for suite, its in by_suite.items()), reverse=True)
    lines = [f"{seconds:7.0f} s  {suite}: {counts}" for seconds, suite, counts in rows]
    uncounted = sum(not result.checks for result in results)
    return lines + ([f"not counted: {uncounted} conformance cases that do not apply to their engine"] if uncounted else [])


def servers(results: list[Result]) -> list[str]:
    """Whether the experimental engines ran on their real servers or on stubs, from the lines of `used_server` in the testkit."""
    counts = Counter(server for result in results for server in set(re.findall(r"^SERVER (.*)", result.output, re.MULTILINE)))
    return [f"{server}, in {count} of the tests" for server, count in sorted(counts.items())]


def skips(results: list[Result]) -> list[str]:
    """Returns a line for each reason of a skip, with the first test that gave it and the number of others."""
    skipped = [(check.detail, result.test.name) for result in results for check in result.having(Status.SKIPPED)]
    first, counts = dict(reversed(skipped)), Counter(why for why, _ in skipped)
    return [f"skipped: {first[why]}{f' and {count - 1} more' if count > 1 else ''}: {why}" for why, count in counts.items()]


def failures(results: list[tuple[str, Result]]) -> list[str]:
    """Name, assertion and command of each failure. `results` has each result with the command of its tier."""
    entries = []
    for command, result in results:
        for check in result.having(Status.FAILED):
            detail = " ".join(re.sub(r"\x1b\[[0-9;]*m", "", check.detail).split())
            name = " > ".join(filter(None, [result.test.name, check.title]))
            entries.append([f"FAILED {name}", f"  {detail[:500]}", f"  rerun: {command} {result.test.name}"])
    if 3 * len(entries) <= FAILURE_LINES:
        return [line for entry in entries for line in entry]
    # There are too many for three lines each. They are shortened, and several share a line if necessary (the division rounds up).
    short = [f"{name}{detail[:160]}{rerun}" for name, detail, rerun in entries]
    per_line = -(-len(short) // FAILURE_LINES)
    return [" | ".join(short[at : at + per_line]) for at in range(0, len(short), per_line)]
