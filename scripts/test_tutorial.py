"""Runs the commands of the tutorial as the page has them, with the built program and PostgreSQL, and compares their output."""

import os
import re
import shlex
import subprocess
import tempfile
import unittest
from pathlib import Path

from command_reference import PROGRAM, ROOT

# The test uses a directory and a port of its own in place of these.
DIRECTORY, ADDRESS = "/tmp/mainstay-tutorial", "127.0.0.1:8430"
# No backup starts by the clock, and none starves beside other tests.
FLAGS = ["--disable-task=schedule,self_backup", "--backup-priority=normal"]
END = "exit code of the step:"


def steps(page: str) -> list[tuple[str, str]]:
    """Each command of the `console` blocks, with its expected output."""
    blocks = "".join(re.findall(r"^```console\n(.*?)^```", page, re.MULTILINE | re.DOTALL))
    return re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", blocks, re.MULTILINE)


def matches(expected: str, output: str) -> bool:
    """A line `…` stands for any lines, and `…` in a line for any text. The widths of columns do not count."""
    lines = [" ".join(line.split()) for line in expected.splitlines()]
    pattern = "".join(r"(?:.*\n)*" if line == "…" else re.escape(line).replace("…", ".*") + r"\n" for line in lines)
    return bool(re.fullmatch(pattern, "".join(" ".join(line.split()) + "\n" for line in output.splitlines())))


class Tutorial(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="tutorial-")))
        # PostgreSQL runs as a user of its own.
        self.folder.chmod(0o755)
        (self.folder / "mainstay").symlink_to(PROGRAM)
        self.env = {name: value for name, value in os.environ.items() if name not in ("MAINSTAY_SERVER", "MAINSTAY_TOKEN")}
        self.env["PATH"] = f"{self.folder}{os.pathsep}{os.environ['PATH']}"

    def start(self, command: list[str], **streams: int) -> subprocess.Popen[str]:
        return self.enterContext(subprocess.Popen(command, cwd=self.folder, env=self.env, text=True, stdout=subprocess.PIPE, **streams))

    def read_until(self, process: subprocess.Popen[str], last: str) -> str:
        output = ""
        for line in process.stdout:
            output += line
            if last in line:
                return output
        self.fail(f"{process.args} ended early:\n{output}")

    def assert_output(self, command: str, expected: str, output: str) -> None:
        print(f"$ {command}\n{output}", end="", flush=True)
        self.assertTrue(matches(expected, output), f"`{command}` printed other text than docs/tutorial.md:\n{expected}")

    def test_every_command_prints_what_the_page_shows(self) -> None:
        data = self.folder / "data"
        page = (ROOT / "docs/tutorial.md").read_text().replace(DIRECTORY, str(data))
        up = steps(page.replace(ADDRESS, "127.0.0.1:0"))[0][0]
        self.assertEqual(up, f"mainstay up --data-dir {data} --listen 127.0.0.1:0")
        self.assertEqual(len(steps(page)), len(re.findall(r"^\$ ", page, re.MULTILINE)), "a command is outside of a console block")

        server = self.start([*shlex.split(up), *FLAGS])
        self.addCleanup(server.terminate)
        self.addCleanup(lambda: data.exists() and subprocess.run([PROGRAM, "down", "--engines", "--data-dir", data], check=False))
        output = self.read_until(server, "/welcome#token=")
        (_, expected), *others = steps(page.replace(ADDRESS, re.findall(r"http://([\d.:]+)", output)[0]))
        self.assert_output(up, expected, output)

        shell = self.start(["bash", "-o", "pipefail"], stdin=subprocess.PIPE)
        for command, expected in others:
            print(f"{{ {command}\n}} </dev/null 2>&1; echo {END} $?", file=shell.stdin, flush=True)
            output, _, code = self.read_until(shell, END).rpartition(END)
            self.assertEqual(int(code), 0, f"`{command}` failed:\n{output}")
            self.assert_output(command, expected, output)
        self.assertFalse(data.exists(), "the tutorial leaves its directory behind")

    def test_other_output_is_noticed(self) -> None:
        expected = "…\nstatus  running\nid  bk_…\n"
        self.assertTrue(matches(expected, "a\nb\nstatus     running\nid bk_1\n"))
        for output in ["status failed\nid bk_1\n", "id bk_1\nstatus running\n", "status running\nid bk_1\nerror\n", ""]:
            self.assertFalse(matches(expected, output), output)
        self.assertFalse(matches("", "error\n"))
