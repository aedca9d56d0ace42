"""The packages have the manual, checksums, a list of components and their licence texts. A small script stands in for the program."""

import json
import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

import components
from components import ROOT, Component
from test_rendered_manual import dead_links


class Packages(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        subprocess.run(["make", "--silent", "manual"], cwd=ROOT, check=True)
        cls.work = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.dist = cls.work / "dist"
        program = cls.work / "program"
        program.write_text('#!/bin/sh\n# GLIBC_2.34\n[ "$1" = --version ] && echo "mainstay 9.8.7 (0123abc)"\n')
        program.chmod(0o755)
        env = {**os.environ, "MAINSTAY_BINARY": str(program), "MAINSTAY_VERSION": "", "DIST": str(cls.dist)}
        subprocess.run([ROOT / "scripts/package.sh"], env=env, check=True, stdout=subprocess.DEVNULL)
        subprocess.run(["dpkg-deb", "--extract", *cls.dist.glob("*.deb"), cls.work / "deb"], check=True)
        subprocess.run(["tar", "-xf", *cls.dist.glob("*.tar.gz"), "-C", cls.work], check=True)
        (cls.archive,) = cls.work.glob("mainstay-9.8.7-*")
        cls.listing = (cls.archive / "mainstay.cdx.json").read_text()
        cls.licences = (cls.archive / "THIRD-PARTY-LICENSES.txt").read_text()

    def test_checksums_cover_every_file(self) -> None:
        subprocess.run(["dpkg-deb", "--control", *self.dist.glob("*.deb"), self.work / "control"], check=True)
        for folder, tool, sums in (
            (self.dist, "sha256sum", "SHA256SUMS"),
            (self.archive, "sha256sum", "SHA256SUMS"),
            (self.work / "deb", "md5sum", "../control/md5sums"),
        ):
            subprocess.run([tool, "--check", "--quiet", "--strict", sums], cwd=folder, check=True)
            covered = {folder / line.split()[1] for line in (folder / sums).read_text().splitlines()}
            self.assertEqual(covered, {file for file in folder.rglob("*") if file.is_file() and file.name != sums})

    def test_all_copies_are_equal(self) -> None:
        documents = self.work / "deb/usr/share/doc/mainstay"
        self.assertTrue((documents / "THIRD-PARTY-LICENSES.txt").read_text() == self.licences)
        for file in (documents / "mainstay.cdx.json", next(self.dist.glob("*.cdx.json"))):
            self.assertTrue(file.read_text() == self.listing, file)

    def test_the_manual_has_no_dead_link(self) -> None:
        for folder in (self.work / "deb/usr/share/doc/mainstay", self.archive):
            named = re.findall(r"manual/\S+\.html", (folder / "README.txt").read_text())
            self.assertIn("manual/index.html", named)
            self.assertEqual([name for name in named if not (folder / name).is_file()], [])
            self.assertEqual(dead_links(folder / "manual"), [])

    def test_only_what_ships_is_listed(self) -> None:
        document = json.loads(self.listing)
        self.assertEqual(document["metadata"]["component"]["version"], "9.8.7")
        listed = {component["purl"].removeprefix("pkg:").split("@")[0] for component in document["components"]}
        self.assertEqual({"cargo/tokio", "cargo/zstd-sys", "npm/scheduler", "npm/%40mantine/core", "generic/rust-std"} - listed, set())
        self.assertEqual({"npm/minisearch", "npm/%4011ty/eleventy"} & listed, {"npm/minisearch"})
        self.assertEqual({"cargo/proptest", "cargo/cc", "cargo/windows-sys", "cargo/mainstay-model", "npm/vitest"} & listed, set())

    def test_every_component_has_a_text(self) -> None:
        headings = [f"\n{component['name']} {component['version']} (" for component in json.loads(self.listing)["components"]]
        expected = [*headings, "(zstd/LICENSE)", "Copyright (c) Meta Platforms"]
        self.assertEqual([text for text in expected if text not in self.licences], [])

    def test_nothing_names_the_build_machine(self) -> None:
        paths = [f"{ROOT}/web", f"{ROOT}/packaging", str(self.work), "/registry/src/", "node_modules/"]
        self.assertEqual([path for path in paths if path in self.listing + self.licences], [])
        hosts = {component["externalReferences"][0]["url"].split("/")[2] for component in json.loads(self.listing)["components"]}
        self.assertEqual(hosts, {"crates.io", "www.npmjs.com", "static.rust-lang.org"})


class Gaps(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def licences(self, licence: str) -> str:
        return components.licences([Component("cargo", "bare", "1.0.0", licence, "", self.folder, ["Ada"])])

    def test_a_component_without_a_file_gets_the_standard_text(self) -> None:
        (self.folder / "license.rs").touch()
        self.assertRegex(self.licences("MPL-2.0 OR MIT"), "(?s)standard text of MIT; by Ada.*Permission is hereby granted")

    def test_a_missing_text_is_refused(self) -> None:
        for licence in ("", "EUPL-1.2", "(MIT OR Apache-2.0) AND Unicode-3.0"):
            with self.subTest(licence), self.assertRaisesRegex(ValueError, "bare@1.0.0 .* no licence"):
                self.licences(licence)

    def test_a_package_that_is_not_installed_is_refused(self) -> None:
        (self.folder / "package-lock.json").write_text(json.dumps({"packages": {"node_modules/react": {"version": "19.0.0"}}}))
        with self.assertRaisesRegex(ValueError, "run: npm --prefix web ci"):
            list(components.npm_packages(self.folder))
