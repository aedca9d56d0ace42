"""Joins the examples of each page with what pages.toml says about them."""

import tomllib
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

from .examples import Example, in_manual

# Fixtures set these variables.
PLACEHOLDERS = {"bk_…": '"$backup"'}


@dataclass(frozen=True)
class Step:
    """An example with the rules that apply to it. `command` has its placeholders replaced, and the scripts in `before` run first."""

    example: Example
    command: str
    before: list[str]
    exit_code: int
    skip_reason: str | None


@dataclass(frozen=True)
class Rules:
    """The rules of one page: its table in pages.toml. The header of that file explains the fields."""

    setup: str = "start"
    skip_all: str | None = None
    skip: dict[str, str] = field(default_factory=dict)
    before: dict[str, str] = field(default_factory=dict)
    replace: dict[str, str] = field(default_factory=dict)
    exit: dict[str, int] = field(default_factory=dict)

    def step(self, example: Example) -> Step:
        command = example.text
        for old, new in {**PLACEHOLDERS, **self.replace}.items():
            command = command.replace(old, new)
        return Step(
            example,
            command,
            before=[script for key, script in self.before.items() if matches(key, example)],
            exit_code=next((code for key, code in self.exit.items() if matches(key, example)), 0),
            skip_reason=next((reason for key, reason in self.skip.items() if matches(key, example)), self.skip_all),
        )


@dataclass(frozen=True)
class Page:
    path: str
    rules: Rules
    steps: list[Step]

    @property
    def name(self) -> str:
        return self.path.removeprefix("docs/").removesuffix(".md")

    @property
    def executed(self) -> list[Example]:
        return [step.example for step in self.steps if not step.skip_reason]

    def unused_rules(self) -> list[str]:
        """Returns the keys of the rules that match no example, or the page's path if it has no examples at all."""
        unused = [key for key in self.rules.skip if not any(matches(key, step.example) for step in self.steps)]
        keys = [*self.rules.before, *self.rules.replace, *self.rules.exit]
        unused += [key for key in keys if not any(matches(key, example) for example in self.executed)]
        return [f"{self.path}: {key}" for key in unused] if self.steps else [self.path]


def matches(key: str, example: Example) -> bool:
    """Whether a rule's key is a part of the example. A `$` in the key stands for the example's end."""
    return key in f"{example.text}$"


def join(examples: list[Example], rules: dict[str, Rules]) -> list[Page]:
    """Returns each page that has runnable examples or rules. A page without rules gets the defaults."""
    runnable = [example for example in examples if not example.is_mention]
    tables = {**{example.page: Rules() for example in runnable}, **rules}
    return [Page(path, table, [table.step(each) for each in runnable if each.page == path]) for path, table in tables.items()]


def load() -> list[Page]:
    tables = tomllib.loads(Path(__file__).with_name("pages.toml").read_text())
    return join(in_manual(), {path: Rules(**table) for path, table in tables.items()})


def skip_reasons(pages: list[Page]) -> Counter[str]:
    return Counter(step.skip_reason for page in pages for step in page.steps if step.skip_reason)
