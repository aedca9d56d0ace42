"""A release has the intact packages of both processors, of the version that its tag names."""

import subprocess
import tempfile
import unittest
from pathlib import Path

SCRIPT = Path(__file__).resolve().with_name("collect_release.sh")


class Release(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for architecture in ("amd64", "arm64"):
            self.pack(architecture, "FROM debian")

    def pack(self, architecture: str, containerfile: str) -> None:
        dist = self.folder / f"packages-{architecture}"
        dist.mkdir(exist_ok=True)
        files = {f"mainstay_1.2.3_{architecture}.deb": architecture, "Containerfile": containerfile}
        for name, text in files.items():
            (dist / name).write_text(text)
        (dist / "SHA256SUMS").write_bytes(subprocess.check_output(["sha256sum", *files], cwd=dist))

    def is_collected(self, tag: str = "v1.2.3") -> bool:
        return subprocess.run([SCRIPT, tag, ".", "release"], cwd=self.folder, capture_output=True, check=False).returncode == 0

    def test_one_list_has_each_file_once(self) -> None:
        self.assertTrue(self.is_collected())
        listed = (self.folder / "release/SHA256SUMS").read_text().split()[1::2]
        self.assertEqual(listed, ["Containerfile", "mainstay_1.2.3_amd64.deb", "mainstay_1.2.3_arm64.deb"])

    def test_the_tag_of_another_version_is_refused(self) -> None:
        self.assertFalse(self.is_collected("v1.2.4"))

    def test_a_missing_processor_is_refused(self) -> None:
        (self.folder / "packages-arm64").rename(self.folder / "other")
        self.assertFalse(self.is_collected())

    def test_a_damaged_package_is_refused(self) -> None:
        (self.folder / "packages-arm64/mainstay_1.2.3_arm64.deb").write_text("cut")
        self.assertFalse(self.is_collected())

    def test_shared_files_that_differ_are_refused(self) -> None:
        self.pack("arm64", "FROM alpine")
        self.assertFalse(self.is_collected())
