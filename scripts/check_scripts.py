#!/usr/bin/env python3
"""Runs ruff and mypy on Python, and shellcheck on shell: on every script that scripts/exempt.txt does not list."""

import argparse
import os
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
TOOLS = ROOT / ".deps" / "linters" / "bin"


def is_script(path: Path, suffix: str, interpreter: bytes) -> bool:
    with path.open("rb") as file:
        return path.suffix == suffix or bool(re.match(rb"#!.*\b" + interpreter + rb"\b", file.readline(200)))


def main() -> int:
    argparse.ArgumentParser(description=__doc__).parse_args()
    os.chdir(ROOT)
    listed = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], text=True)
    files = {path for path in map(Path, listed.split("\0")) if path.is_file()}
    exempt = {Path(line) for line in Path("scripts/exempt.txt").read_text().splitlines() if line and not line.startswith("#")}
    failed = [f"scripts/exempt.txt lists {path}, which does not exist" for path in sorted(exempt - files)]
    python = [path for path in sorted(files - exempt) if is_script(path, ".py", rb"python3?")]
    shell = [path for path in sorted(files - exempt) if is_script(path, ".sh", rb"(ba|da)?sh")]
    typed = [path for path in python if "tests" not in path.parts and not path.name.startswith("test_")]
    typed += [path for path in python if path.is_relative_to("tests/cloud") or path.is_relative_to("tests/machine")]
    mypy = ["--strict", "--scripts-are-modules", "--follow-imports=silent", "--no-error-summary", "--cache-dir=target/mypy"]
    # The benchmarks' common module is exempt, and has no annotations.
    mypy += [f"--untyped-calls-exclude={module}" for module in ("common", "backup", "peers")]
    checks: dict[str, list[str | Path]] = {
        "ruff check": [TOOLS / "ruff", "check", "--quiet", *python],
        "ruff format (to apply it: .deps/linters/bin/ruff format FILE)": [TOOLS / "ruff", "format", "--quiet", "--diff", *python],
        "mypy": [TOOLS / "mypy", *mypy, *typed],
        "shellcheck": ["shellcheck", *shell],
    }
    failed += [name for name, command in checks.items() if subprocess.run(command, check=False).returncode]
    print(f"scripts: {len(python) + len(shell)} checked, {len(exempt)} exempt" + "".join(f"\nFAILED {name}" for name in failed))
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
