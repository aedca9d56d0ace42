"""The manual has no broken link, source files name only pages that exist, and lists in the manual are complete."""

import re
import subprocess
import tempfile
import unittest
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote

ROOT = Path(__file__).resolve().parent.parent


def project_files() -> list[Path]:
    listed = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=ROOT, text=True)
    return [ROOT / name for name in listed.split("\0") if (ROOT / name).is_file()]


def prose(page: Path) -> str:
    """The page without its code blocks."""
    return re.sub(r"^ *```.*?^ *```", "", page.read_text(), flags=re.MULTILINE | re.DOTALL)


def anchors(page: Path) -> set[str]:
    """The anchors of the headings, by GitHub's rules: a repeated one gets a number."""
    headings = re.findall(r"^#+ +(.*)", prose(page), re.MULTILINE)
    slugs = Counter(re.sub(r"\]\(.*?\)|[^\w -]", "", heading.strip().lower()).replace(" ", "-") for heading in headings)
    return {f"{slug}-{n}" if n else slug for slug, count in slugs.items() for n in range(count)}


def exists(file: Path, anchor: str) -> bool:
    return file.exists() and (not anchor or (file.suffix == ".md" and anchor in anchors(file)))


def broken_links(page: Path) -> Iterator[str]:
    text = re.sub(r"`[^`]*`", "", prose(page))
    for inline, defined in re.findall(r"\]\(([^)\s]+)|^\[[^\]]+\]: +(\S+)", text, re.MULTILINE):
        target = inline or defined
        path, _, anchor = unquote(target).partition("#")
        if not re.match(r"[a-z]+:", target) and not exists(page.parent / path if path else page, anchor):
            yield target


def missing_pages(text: str) -> Iterator[str]:
    """Paths of pages from the project's root. A decision may be named by its number alone."""
    for path, anchor in re.findall(r"\b(docs/[\w./-]+\.md)(?:#([\w-]+))?", text):
        if not exists(ROOT / path, anchor):
            yield path
    yield from (path for path in re.findall(r"\bdocs/decisions/\d{4}\b", text) if not any(ROOT.glob(f"{path}-*.md")))


class Links(unittest.TestCase):
    maxDiff = None

    def test_every_relative_link_and_anchor_exists(self) -> None:
        pages = [file for file in project_files() if file.suffix == ".md"]
        self.assertIn(ROOT / "README.md", pages)
        self.assertEqual([f"{page.relative_to(ROOT)}: {link}" for page in pages for link in broken_links(page)], [])

    def test_every_page_that_a_file_names_exists(self) -> None:
        # Archives of earlier releases are not text, and name the pages of their time.
        texts = {file: data.decode(errors="replace") for file in project_files() if b"\0" not in (data := file.read_bytes())}
        self.assertEqual([f"{file.relative_to(ROOT)}: {path}" for file, text in texts.items() for path in missing_pages(text)], [])

    def test_the_readme_links_every_page(self) -> None:
        readme = (ROOT / "README.md").read_text()
        pages = [page.relative_to(ROOT) for page in (ROOT / "docs").rglob("*.md") if page.parent.name != "decisions"]
        self.assertEqual([str(page) for page in pages if f"]({page}" not in readme], [])

    def test_the_newest_release_fits_on_two_screens(self) -> None:
        lines = (ROOT / "CHANGELOG.md").read_text().split("\n## ")[1].splitlines()
        self.assertLessEqual(len(lines), 80)
        self.assertEqual([line for line in lines if len(line) > 120], [])

    def test_broken_links_are_found(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            page = Path(folder, "a.md")
            good = "[a](a.md#mainstays-own-key) [b](#twice-1) [c](https://example.org/x) `[d](code.md)`"
            bad = "[two\nlines](b.md) ![e](c.png) [f](#comment) [g](a.md#twice-2)\n[h]: d.md"
            page.write_text(f"# Mainstay's own `key`\n## Twice\n## Twice\n```\n# comment\n[i](block.md)\n```\n{good}\n{bad}\n")
            self.assertEqual(list(broken_links(page)), ["b.md", "c.png", "#comment", "a.md#twice-2", "d.md"])
        gone = [f"docs/{name}" for name in ("gone.md", "decisions/9999")]
        self.assertEqual(list(missing_pages(" ".join([*gone, "docs/ARCHITECTURE.md#rules", "docs/decisions/0001"]))), gone)


class Contents(unittest.TestCase):
    def test_every_alert_has_a_cause_and_what_to_do(self) -> None:
        body = re.findall(r"pub enum AlertKind \{(.*?)^\}", (ROOT / "crates/model/src/alert.rs").read_text(), re.MULTILINE | re.DOTALL)[0]
        kinds = [re.sub(r"\B([A-Z])", r"_\1", name).lower() for name in re.findall(r"^ +(\w+),", body, re.MULTILINE)]
        rows = re.findall(r"^\| (`[^|]+) \| [^|]+ \| [^|]+ \|$", (ROOT / "docs/run/alerts.md").read_text(), re.MULTILINE)
        self.assertIn("node_down", kinds)
        self.assertCountEqual(re.findall(r"`(\w+)`", " ".join(rows)), kinds)

    def test_quoted_figures_agree_with_their_sources(self) -> None:
        benchmarks = (ROOT / "docs/reference/benchmarks.md").read_text()
        rows = re.findall(r"^\|.*% (?:less|more) time \|$", prose(ROOT / "README.md"), re.MULTILINE)
        self.assertTrue(rows)
        self.assertEqual([row for row in rows if row not in benchmarks], [])

        writes, reads = re.findall(r"^\| (?:writes|reads), [^|]+\|[^|]+\| ([^|]+) \|", benchmarks, re.MULTILINE)
        memory = int(re.findall(r"terabyte.*\| (\d+) MB \|", benchmarks)[0])
        lease = re.findall(r"DEFAULT_LEASE_MS: u64 = (\w+)", (ROOT / "crates/model/src/leader.rs").read_text())[0]
        quotes = [
            ("README.md", f"{writes} writes and {reads} reads"),
            ("README.md", f"cut off {int(lease) / 1000:g} s"),
            ("docs/backups/backup-storage.md", f"about {round(memory, -2)} MB of memory"),
        ]
        self.assertEqual([(page, quote) for page, quote in quotes if quote not in prose(ROOT / page)], [])

    def test_benchmarks_state_figures_and_no_goals(self) -> None:
        for file in [ROOT / "docs/reference/benchmarks.md", *(ROOT / "bench").glob("*.py")]:
            self.assertEqual(re.findall(r"(?i).*\b(?:goals?|missed)\b.*", file.read_text()), [], file)
