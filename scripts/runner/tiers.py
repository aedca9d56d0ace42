"""Reads tests/tiers.toml, which says when each test runs."""

import re
import tomllib
from dataclasses import dataclass, field, replace
from difflib import get_close_matches
from fnmatch import fnmatchcase

from .model import RunError, Test


@dataclass
class Group:
    """`make test`, an area of `make test-full`, a part of `make soak`, or the speed limits of `make bench`."""

    tier: str
    name: str
    patterns: list[str]
    needs: list[str]
    verbose: bool = False
    tests: list[Test] = field(default_factory=list)

    @property
    def title(self) -> str:
        return f"{self.tier}/{self.name}" if self.name else self.tier


def specificity(test: Test, patterns: list[str]) -> int:
    """The length of the longest pattern that matches, or 0."""
    return max((len(pattern) for pattern in patterns if fnmatchcase(test.name, pattern)), default=0)


class Tiers:
    def __init__(self, text: str) -> None:
        config = tomllib.loads(text)
        self.engines: list[str] = config["engines"]
        self.alone: list[str] = config["alone"]
        tables = {"test": {"": config["test"]}, "full": config["full"], "soak": config["soak"], "bench": {"": config["bench"]}}
        self.groups = [
            Group(tier, name, table["tests"], table.get("needs", []), table.get("verbose", False))
            for tier in tables
            for name, table in tables[tier].items()
        ]

    def of(self, tier: str, names: list[str] | None = None) -> list[Group]:
        """Returns the tier's groups with these names, or all its groups if there are no names."""
        groups = {group.name: group for group in self.groups if group.tier == tier}
        if unknown := [name for name in names or [] if name not in groups]:
            raise RunError(f"unknown: {', '.join(unknown)}; choose from: {', '.join(groups)}")
        return [groups[name] for name in names or groups]

    def assign(self, tests: list[Test], is_complete: bool = True) -> None:
        """Adds each test to its groups, in the order of their patterns. Fails if a test has no tier, or if two groups tie for it.

        `is_complete` says that these are all tests of the project. A pattern that matches none is then an error too.
        """
        patterns = self.alone + [pattern for group in self.groups for pattern in group.patterns] if is_complete else []
        faults = [f"{pattern} matches no test" for pattern in patterns if not any(fnmatchcase(test.name, pattern) for test in tests)]
        for test in tests:
            regular = [] if test.ignored else best(test, self.of("test") + self.of("full"))
            soak = best(test, self.of("soak"))
            if not regular and not soak:
                faults.append(f"{test.name} has no tier" + (" (it is #[ignore], so it needs a part of soak)" if test.ignored else ""))
            faults += [f"{test.name} is in {' and '.join(group.title for group in tied)}" for tied in (regular, soak) if len(tied) > 1]
            for group in regular + soak + best(test, self.of("bench")):
                group.tests.append(replace(test, alone=group.tier == "bench" or specificity(test, self.alone) > 0))
        if faults:
            raise RunError("\n".join([*faults, "correct this in tests/tiers.toml"]))
        for group in self.groups:
            group.tests.sort(key=lambda test: next(n for n, pattern in enumerate(group.patterns) if fnmatchcase(test.name, pattern)))


def best(test: Test, groups: list[Group]) -> list[Group]:
    """Returns the groups with the longest pattern that matches the test: none, one, or several if they tie."""
    scores = [specificity(test, group.patterns) for group in groups]
    return [group for group, score in zip(groups, scores, strict=True) if score and score == max(scores)]


def name_from_path(word: str) -> str:
    """Turns a path into the start of its tests' names: `crates/store/src/page.rs` gives `store/unit::page`. Other words stay."""
    if path := re.search(r"crates/([\w-]+)(?:/(src|tests)/?(.*?)(?:/?\b(?:mod|main|lib)\.rs|\.rs)?)?/?$", word):
        return f"{path[1]}/{'unit::' if path[2] == 'src' else ''}{(path[3] or '').replace('/', '::')}"
    return re.sub(r".*e2e/(.*)\.test\.ts$", r"web/e2e::\1", word)


def select(groups: list[Group], words: list[str]) -> list[Group]:
    """Keeps each test that a word names, in the first group that has it. A word is a whole name, or else a part of names."""
    names = {test.name for group in groups for test in group.tests}
    wanted = set() if words else set(names)
    for word in words:
        found = {word} & names or {name for name in names if word and fnmatchcase(name, f"*{name_from_path(word)}*")}
        if not found:
            similar = get_close_matches(word, sorted({part for name in names for part in name.split("::")} - {word}))
            hint = f"did you mean {' or '.join(similar)}? " if similar else ""
            raise RunError(f"no test matches {word} in the chosen tiers; {hint}scripts/test.sh --list NAME searches all tiers")
        wanted |= found
    selected = []
    for group in groups:
        if tests := [test for test in group.tests if test.name in wanted]:
            selected.append(replace(group, tests=tests))
            wanted -= {test.name for test in tests}
    return selected
