"""The rendered manual has every page, GitHub's anchors and no dead link, and the dashboard's links lead into it."""

import os
import re
import subprocess
import tempfile
import unittest
from functools import cache
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote

from test_docs import ROOT, anchors

MANUAL = ROOT / "web/manual/dist"


class Page(HTMLParser):
    def __init__(self, file: Path) -> None:
        super().__init__()
        self.ids: list[str] = []
        self.headings: set[str] = set()
        self.links: list[str] = []
        self.loaded: list[str] = []
        self.text = ""
        self.feed(file.read_text())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if name == "id" and value:
                self.ids.append(value)
                if re.fullmatch(r"h\d", tag):
                    self.headings.add(value)
            elif name in ("href", "src"):
                (self.links if tag == "a" else self.loaded).append(value or "")

    def handle_data(self, data: str) -> None:
        self.text += data


parse = cache(Page)


def dead_links(site: Path, base: str = "/docs/") -> list[str]:
    """A page may link to another server, and must load nothing from one."""

    def is_alive(file: Path, link: str) -> bool:
        path, _, anchor = unquote(link).partition("#")
        target = site / path.removeprefix(base) if path.startswith(base) else file.parent / (path or file.name)
        target = Path(os.path.normpath(target))
        return target.is_relative_to(site) and target.is_file() and (not anchor or anchor in parse(target).ids)

    dead = []
    for file in sorted(site.rglob("*.html")):
        page = parse(file)
        own = [link for link in page.links if not link.startswith(("https://", "http://", "mailto:"))]
        dead += [f"{file.relative_to(site)}: {link}" for link in own + page.loaded if not is_alive(file, link)]
    return dead


def rendered(source: Path) -> Path:
    name = str(source.relative_to(ROOT)).lower().removeprefix("docs/").replace("readme.md", "index.md")
    return (MANUAL / name).with_suffix(".html")


class Rendered(unittest.TestCase):
    maxDiff = None

    @classmethod
    def setUpClass(cls) -> None:
        subprocess.run(["make", "--silent", "manual"], cwd=ROOT, check=True)

    def test_no_link_is_dead(self) -> None:
        self.assertEqual(dead_links(MANUAL), [])

    def test_every_page_has_the_anchors_that_github_gives_it(self) -> None:
        for source in [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")]:
            page = parse(rendered(source))
            self.assertEqual(page.headings, anchors(source), source)
            self.assertCountEqual(page.ids, set(page.ids), source)

    def test_the_navigation_has_every_page(self) -> None:
        pages = {str(file.relative_to(MANUAL)) for file in MANUAL.rglob("*.html") if not file.match("decisions/[0-9]*")}
        linked = {link.removeprefix("/docs/") for link in parse(MANUAL / "404.html").links}
        self.assertEqual(pages - linked, {"404.html"})

    def test_every_route_of_the_dashboard_has_its_section(self) -> None:
        sections = re.findall(r"^  '/.*': '(.*)',$", (ROOT / "web/src/app/manual.ts").read_text(), re.MULTILINE)
        routes = re.findall(r"\bpath: '", (ROOT / "web/src/router.tsx").read_text())
        self.assertEqual(len(sections), len(routes))
        for section in sections:
            path, _, anchor = section.partition("#")
            self.assertIn(anchor, ["", *parse(MANUAL / f"{path or 'index'}.html").ids], section)


class OtherSources(unittest.TestCase):
    """A small repository, rendered as a static site below another address."""

    def test_text_stays_as_it_is_and_dead_links_are_found(self) -> None:
        subprocess.run(["make", "--silent", "web/node_modules/.package-lock.json"], cwd=ROOT, check=True)
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        literal = "Use <name> and {{ .Values }} or {% raw %}. <script>x</script>"
        a, unlisted = (f"docs/{name}" for name in ("run/a.md", "unlisted.md"))
        files = {
            "README.md": f"# Home\n## Documentation\n| topic | page |\n|---|---|\n| Start | [a]({a}#a) |\n",
            a: f"# A\n{literal}\n\n<host>\n\n<!-- hidden -->\n[s](../../.ci/run) [p](gone.md) [h](#gone) [f](../../gone.rs)",
            unlisted: "# Unlisted\n",
            ".ci/run": "source\n",
            **dict.fromkeys(("CHANGELOG.md", "SECURITY.md", "CONTRIBUTING.md"), "# Top\n"),
        }
        for name, text in files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(text)
        site = folder / "site"
        command = ["npm", "run", "--silent", "manual", "--", f"--output={site}", "--pathprefix=/base/"]
        subprocess.run(command, cwd=ROOT / "web", env={**os.environ, "MANUAL_SOURCES": str(folder)}, check=True, stdout=subprocess.DEVNULL)
        page = parse(site / "run/a.html")
        self.assertIn(f"{literal}\n<host>\ns p", page.text)
        self.assertIn("../unlisted.html", page.links)
        self.assertEqual((site / "files/ci/run.txt").read_text(), "source\n")
        self.assertEqual(dead_links(site, "/base/"), [f"run/a.html: {link}" for link in ("gone.html", "#gone", "../files/gone.rs.txt")])
