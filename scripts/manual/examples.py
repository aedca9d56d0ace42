"""Finds the example commands in the manual. As a program, it prints their arguments for the test of the argument parser."""

import json
import re
import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
REFERENCE = ROOT / "docs/reference/commands.md"
BLOCK = re.compile(r"^ *```(\w*)\n(.*?)^ *```", re.MULTILINE | re.DOTALL)
# Lines that begin with one of these use what Mainstay has made, so they are examples too.
CLIENTS = ("psql ", "pg_dump ", "pg_restore ", "mariadb-dump ", "redis-cli ", "curl ")
ASSIGNMENT = re.compile(r'([a-z]+)="(.*)"')
# The parser checks the form of these placeholders. It takes the others as they are.
SAMPLES = {"IP": "192.0.2.1", "LOCAL_IP": "192.0.2.2", "N": "1", "NUMBER": "1", "URL": "https://example.com"}


@dataclass(frozen=True)
class Example:
    page: str
    line: int
    text: str
    # The prose also names commands without their values, such as `mainstay cluster show`. They are parsed, but cannot be run.
    is_mention: bool = False

    @property
    def place(self) -> str:
        return f"{self.page}:{self.line}"


def pages() -> list[Path]:
    """Returns the pages with examples: all but the generated reference, the decisions and the architecture."""
    others = {REFERENCE, ROOT / "docs/ARCHITECTURE.md", *ROOT.glob("docs/decisions/*")}
    return [ROOT / "README.md", ROOT / "SECURITY.md", *sorted(set(ROOT.glob("docs/**/*.md")) - others)]


def calls(text: str) -> list[list[str]]:
    """The arguments of each call of `mainstay` in a line of the shell."""
    if not re.search(r"\bmainstay\b", text):
        return []
    lexer = shlex.shlex(re.sub(r"\b(?:sudo|podman exec \S+) ", "", text), posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    commands = [list(words) for _, words in groupby(lexer, lambda word: bool(re.fullmatch(r"[|&;()<>]+", word)))]
    return [words[1:] for words in commands if words[0] == "mainstay" and words[1:]]


def in_blocks(page: str, text: str) -> Iterator[Example]:
    """Yields the examples in fenced code blocks. In a `console` block, only lines after the prompt `$` are commands.

    A backslash continues a command. A trailing comment is removed, but one with `or: mainstay ...` gives a second example.
    """
    for block in BLOCK.finditer(text):
        if block[1] == "hcl":
            continue
        prompt = r"\$ " if block[1] == "console" else " *"
        for found in re.finditer(rf"^{prompt}((?:.*\\\n)*.+)", block[2], re.MULTILINE):
            line = text.count("\n", 0, block.start(2) + found.start()) + 1
            command, _, comment = re.sub(r" *\\\n *", " ", found[1]).partition("  # ")
            for each in [command.strip(), *re.findall(r"\bor: (mainstay .*)", comment)]:
                if calls(each) or each.startswith(CLIENTS) or ASSIGNMENT.fullmatch(each):
                    yield Example(page, line, each)


def in_prose(page: str, text: str) -> Iterator[Example]:
    """Yields the code spans that start with `mainstay`, or with one of its commands such as `cluster`.

    A span can be run only if it starts with `mainstay`, omits nothing, and has a value after the command and the subcommand.
    """
    nouns = re.findall(r"^## ([a-z-]+)$", REFERENCE.read_text(), re.MULTILINE)
    prose = BLOCK.sub(lambda block: "\n" * block[0].count("\n"), text)
    for found in re.finditer(r"`([^`]+)`", prose):
        words = found[1].split()
        line = prose.count("\n", 0, found.start()) + 1
        if len(words) > 1 and words[0] == "mainstay":
            has_values = any(not word.startswith("-") for word in words[3:])
            yield Example(page, line, " ".join(words), is_mention="…" in words or not has_values)
        elif len(words) > 1 and words[0] in nouns:
            yield Example(page, line, " ".join(["mainstay", *words]), is_mention=True)


def in_page(page: str, text: str) -> list[Example]:
    return sorted([*in_blocks(page, text), *in_prose(page, text)], key=lambda example: example.line)


def in_manual() -> list[Example]:
    return [example for page in pages() for example in in_page(str(page.relative_to(ROOT)), page.read_text())]


def for_parser(examples: list[Example]) -> Iterator[dict[str, object]]:
    """Yields the arguments of each call, with variables and placeholders filled in. Without `is_whole`, some may be missing."""
    variables: dict[str, str] = {}
    for example in examples:
        if assignment := ASSIGNMENT.fullmatch(example.text):
            variables[assignment[1]] = assignment[2]
        text = re.sub(r"\$(\w+)", lambda found: variables.get(found[1], found[0]), example.text)
        text, omissions = re.subn(r" …(?= |$)", "", text)
        for call in calls(text):
            arguments = [SAMPLES.get(word, word) for word in call]
            yield {"place": example.place, "arguments": arguments, "is_whole": not example.is_mention and not omissions}


if __name__ == "__main__":
    print(json.dumps(list(for_parser(in_manual()))))
