"""A real Mainstay, and a directory in which OpenTofu has found the installed provider."""

import json
import os
import re
import subprocess
import tempfile
import threading
import time
import unittest
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
MAINSTAY = os.environ.get("MAINSTAY_BIN", ROOT / "target/debug/mainstay")
TOFU = ROOT / ".deps/opentofu/usr/bin/tofu"
HEADER = 'terraform {\n required_providers {\n mainstay = { source = "mainstay.internal/mainstay/mainstay" }\n }\n}\n'
PLANS = '[small]\ncpus = 1\nmemory = "512MB"\ndisk = "1GB"\n[medium]\ncpus = 1\nmemory = "1GB"\ndisk = "1GB"\n'
APPLY = ("apply", "-auto-approve")
DESTROY = ("destroy", "-auto-approve")


def resource(kind: str, label: str, /, **arguments: object) -> str:
    lines = "".join(f"  {name} = {json.dumps(value)}\n" for name, value in {"name": label, **arguments}.items())
    return f'resource "mainstay_{kind}" "{label}" {{\n{lines}}}\n'


class Receiver(BaseHTTPRequestHandler):
    """It takes notifications, and answers other requests as a wrongly configured proxy does."""

    def do_POST(self) -> None:
        self.send_response(204)
        self.end_headers()

    def do_GET(self) -> None:
        self.send_error(404)


class World(unittest.TestCase):
    project = "default"

    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="tofu-")))
        # Engines run as users of their own.
        self.folder.chmod(0o755)
        # The lock keeps one test from generating the client while another compiles it.
        subprocess.run(["flock", ROOT / "terraform", ROOT / "terraform/install.sh", self.folder / ".terraform.d/plugins"], check=True)
        self.env = {"PATH": os.environ["PATH"], "HOME": str(self.folder), "TF_INPUT": "0"}
        self.start_mainstay()
        receiver = self.enterContext(ThreadingHTTPServer(("127.0.0.1", 0), Receiver))
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        self.addCleanup(receiver.shutdown)
        self.receiver = f"http://127.0.0.1:{receiver.server_port}"
        self.configure()
        self.tofu("init")

    def start_mainstay(self) -> None:
        data = self.folder / "data"
        flags = ["--listen=127.0.0.1:0", "--disable-task=schedule,self_backup", "--backup-priority=normal"]
        command = [MAINSTAY, "up", "--data-dir", data, "--storage-root", self.folder / "backups", *flags]
        (self.folder / "backups").mkdir()
        self.server = self.enterContext(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        self.addCleanup(self.server.terminate)
        self.addCleanup(subprocess.run, [MAINSTAY, "down", "--engines", "--data-dir", data], check=False)
        line = next(line for line in self.server.stdout if "is running at" in line)
        self.env["MAINSTAY_SERVER"] = re.findall(r"http://[\d.]+:\d+", line)[0]
        self.env["MAINSTAY_TOKEN"] = (data / "admin.token").read_text().strip()
        (data / "plans.toml").write_text(PLANS)

    def call(self, *command: str | Path, code: int = 0, **env: str) -> str:
        done = subprocess.run(command, cwd=self.folder, env=self.env | env, text=True, capture_output=True, timeout=300, check=False)
        self.assertEqual(done.returncode, code, f"{command}\n{done.stdout}{done.stderr}")
        return done.stderr if code else done.stdout.strip()

    def mainstay(self, *words: str) -> Any:
        return json.loads(self.call(MAINSTAY, *words, "--project", self.project, "--yes", "--output=json") or "null")

    def names(self, noun: str, *words: str) -> list[str]:
        return sorted(each["name"] for each in self.mainstay(noun, "list", *words))

    def sql(self, url: str, query: str) -> str:
        return self.call("psql", "-XAtc", query, url)

    def tofu(self, verb: str, *words: str, code: int = 0, **env: str) -> str:
        print(time.strftime("%T"), "tofu", verb, *words, flush=True)
        return self.call(TOFU, verb, "-no-color", *words, code=code, **env)

    def configure(self, *blocks: str) -> None:
        (self.folder / "main.tf").write_text(HEADER + "".join(blocks))

    def edit(self, old: str, new: str) -> None:
        """Several spaces in the configuration count as one."""
        file = self.folder / "main.tf"
        text = re.sub(" +", " ", file.read_text())
        self.assertIn(old, text)
        file.write_text(text.replace(old, new))

    def state(self, label: str) -> dict[str, Any]:
        resources = json.loads((self.folder / "terraform.tfstate").read_text())["resources"]
        return next(each["instances"][0]["attributes"] for each in resources if each["name"] == label)

    def planned(self) -> dict[str, object]:
        """Returns the changed attributes of each resource that is updated, and the actions for any other that changes."""
        self.tofu("plan", "-out=plan")
        found = {}
        for each in json.loads(self.tofu("show", "-json", "plan"))["resource_changes"]:
            change = each["change"]
            if change["actions"] == ["update"]:
                found[each["name"]] = {name for name, value in change["after"].items() if change["before"][name] != value}
            elif change["actions"] != ["no-op"]:
                found[each["name"]] = change["actions"]
        return found

    def assert_empty_plan(self) -> None:
        self.assertIn("No changes.", self.tofu("plan"))

    def apply(self) -> str:
        output = self.tofu(*APPLY)
        self.assert_empty_plan()
        return output

    def assert_refused(self, reason: str, *words: str, **env: str) -> None:
        self.assertIn(reason, " ".join(self.tofu(*words, code=1, **env).split()))

    def until(self, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + 120
        while not condition():
            self.assertLess(time.monotonic(), deadline, "the condition did not come true")
            time.sleep(0.05)
