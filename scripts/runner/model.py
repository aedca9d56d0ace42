"""Tests and their results."""

import os
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LOGS = ROOT / "target" / "tests"
CORES = len(os.sched_getaffinity(0))


class RunError(Exception):
    """The run cannot start. The message says why."""


class Status(Enum):
    PASSED = "passed"
    FAILED = "failed"
    SKIPPED = "skipped"


@dataclass(frozen=True)
class Check:
    """What is counted. A Rust test is one check; a Vitest file has several, each with a title."""

    status: Status
    detail: str = ""
    title: str = ""


@dataclass(frozen=True)
class Test:
    """One process."""

    name: str
    command: list[str]
    parse: Callable[[int, str], list[Check]]
    cwd: Path = ROOT
    env: dict[str, str] = field(default_factory=dict)
    ignored: bool = False
    alone: bool = False

    @property
    def suite(self) -> str:
        return self.name.split("::")[0]


@dataclass(frozen=True)
class Result:
    test: Test
    checks: list[Check]
    seconds: float
    output: str

    def having(self, status: Status) -> list[Check]:
        return [check for check in self.checks if check.status is status]
