#!/usr/bin/env python3
"""Writes docs/reference/commands.md from the `--help` of the program: target/debug/mainstay, or the one that BIN names."""

import argparse
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PAGE = ROOT / "docs/reference/commands.md"
PROGRAM = Path(os.environ.get("BIN", ROOT / "target/debug/mainstay")).resolve()
INTRODUCTION = """# Commands

<!-- Do not edit: scripts/command_reference.py writes this page from the program's help. -->

`mainstay COMMAND --help` has the same, with notes and examples. An argument without a row of its own, such as `CLUSTER` or `BACKUP`, is
the object's ID, or its name if it has one. Sizes, times and lists have [common formats](input-formats.md).
"""
TABLE = ["| command or option | meaning |", "|---|---|"]
# The heading of a list of commands, also of a group such as `Host commands`.
COMMANDS = "(?:C|[A-Z][a-z ]+ c)ommands"
# Descriptions of arguments that the introduction gives once.
OBVIOUS = re.compile(r"\w+ (name or )?ID")


def read_help(command: list[str]) -> str:
    # The environment is empty, because help would show the values of its variables.
    return subprocess.check_output([PROGRAM, *command, "--help"], env={}, text=True)


def entries(help_text: str, title: str) -> list[tuple[str, str]]:
    """Name and description of each entry of the sections whose heading matches `title`. A description may begin on the next line."""
    sections = "".join(re.findall(rf"^{title}:\n((?: .*\n|\n)*)", help_text, re.MULTILINE))
    # A name is indented by 2 to 6 spaces, and ends at two spaces in a row. Its description continues on lines that are indented further.
    found = re.findall(r"^ {2,6}(\S+(?: \S+)*)(.*(?:\n(?: {7}.*)?$)*)", sections, re.MULTILINE)
    return [(name, description) for name, description in found if name not in ("help", "-h, --help", "-V, --version")]


def one_line(description: str) -> str:
    """Joins the paragraphs of a description into one line of Markdown."""
    line = ""
    for paragraph in filter(None, map(str.strip, re.split(r"\n\s*\n", description))):
        if paragraph.startswith("Possible values:"):
            values = re.findall(r"^\s*- ([^:\s]+)(?:: +(.*))?", paragraph, re.MULTILINE)
            paragraph = "[possible values: " + ", ".join(f"{value} ({text})" if text else value for value, text in values) + "]"
        line += (" " if not line or line.endswith(".") or paragraph.startswith("[") else ". ") + paragraph
    line = re.sub(r"(\[env: \w+)=\]", r"\1]", " ".join(line.split()))
    # Escapes Markdown's special characters, except inside code spans.
    return re.sub(r"(`[^`]*`)|[<*\\]", lambda found: found[1] or "\\" + found[0], line)


def row(name: str, description: str) -> str:
    return "| " + " | ".join(cell.replace("|", "\\|") for cell in (name, one_line(description))) + " |"


def code(usage: str) -> str:
    """Formats a usage or an option as a code span, without angle brackets and `[OPTIONS]`."""
    return "`" + re.sub(r"[<>]| \[OPTIONS\]", "", usage) + "`"


def option_rows(command: str, options: list[tuple[str, str]], first_use: dict[tuple[str, str], str]) -> Iterator[str]:
    """Yields a row for each option. If three or more were first seen at the same earlier command, one row refers to that command instead.

    `first_use` maps an option's name and description to the first command that had it. New options are added to it.
    """
    by_command: dict[str, list[tuple[str, str]]] = {}
    for name, text in options:
        by_command.setdefault(first_use.setdefault((name, one_line(text)), command), []).append((name, text))
    shared = {other: same for other, same in by_command.items() if other != command and len(same) >= 3}
    yield from (row(code(option[0]), option[1]) for option in options if not any(option in same for same in shared.values()))
    yield from (row(", ".join(code(name) for name, _ in same), f"As for `{other}`") for other, same in shared.items())


def rows(command: list[str], first_use: dict[tuple[str, str], str]) -> Iterator[str]:
    """Yields the rows of a command with its arguments and options, and then those of its subcommands."""
    help_text = read_help(command)
    subcommands, arguments, options = (entries(help_text, title) for title in (COMMANDS, "Arguments", "Options"))
    description, usage = re.split(r"^Usage: mainstay ", help_text, maxsplit=1, flags=re.MULTILINE)
    if arguments or options or not subcommands:
        yield row(f"**{code(usage.splitlines()[0])}**", description.split("\n\n")[0])
        yield from (row(code(name), text) for name, text in arguments if not OBVIOUS.fullmatch(text.strip()))
        yield from option_rows(" ".join(command), options, first_use)
    for name, _ in subcommands:
        yield from rows([*command, name], first_use)


def render() -> str:
    help_text = read_help([])
    commands = [name for name, _ in entries(help_text, COMMANDS)]
    lines = [INTRODUCTION, ", ".join(f"[{name}](#{name})" for name in commands), "", "## Common options", ""]
    lines += [*TABLE, *(row(code(name), text) for name, text in entries(help_text, "Common options"))]
    # The last two paragraphs of the help explain how the server is chosen, and the exit codes.
    lines += [line for paragraph in help_text.split("\n\n")[-2:] for line in ("", paragraph.strip())]
    first_use: dict[tuple[str, str], str] = {}
    for name in commands:
        lines += ["", f"## {name}", "", *TABLE, *rows([name], first_use)]
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    argparse.ArgumentParser(description=__doc__).parse_args()
    if not PROGRAM.is_file():
        sys.exit(f"error: {PROGRAM} does not exist; run `cargo build -p mainstay`, or set BIN")
    PAGE.write_text(render())
