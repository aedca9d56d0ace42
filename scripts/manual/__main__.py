"""Runs the examples of one page of the manual with the built program: target/debug/mainstay, or the one that BIN names."""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from command_reference import PROGRAM

from . import plan, sandbox
from .examples import ROOT

FIXTURES = Path(__file__).with_name("fixtures.sh")
ENGINES = ["valkey", "mariadb", "postgresql17", "postgresql18"]
END = "exit code of the step:"
USAGE_ERROR = 2


class Shell:
    """A bash process that runs all examples of a page, so that variables carry over as they do for the page's reader."""

    def __init__(self, folder: Path) -> None:
        environment = {
            "PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin",
            "HOME": str(folder),
            "LANG": "C.UTF-8",
            "BIN": str(PROGRAM),
            "DEPS": str(ROOT / ".deps"),
            # An engine that is missing is not downloaded.
            "MAINSTAY_ENGINE_MIRROR": "https://localhost",
            "MAINSTAY_ENGINE_DIRS": ":".join(str((ROOT / ".deps" / name).resolve()) for name in ENGINES),
        }
        self.process = subprocess.Popen(
            ["bash", "-o", "pipefail"], cwd=folder, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, errors="replace"
        )

    def run(self, script: str) -> tuple[int, str]:
        """Returns the script's exit code and output. The shell prints the marker END and the code when the script has finished."""
        assert self.process.stdin and self.process.stdout
        print(f"{{ {script}\n}} </dev/null 2>&1; echo {END} $?", file=self.process.stdin, flush=True)
        output = ""
        for line in self.process.stdout:
            text, is_last, code = line.partition(END)
            output += text
            if is_last:
                return int(code), output
        sys.exit(f"{output}\nerror: the shell ended in: {script}")

    def prepare(self, script: str) -> None:
        """Runs a fixture. It ends at the first command that fails."""
        code, output = self.run(f"fixture() {{ trap 'return $?' ERR; {script}\n}}; set -E; fixture; code=$?; trap - ERR; (exit $code)")
        if code:
            sys.exit(f"{output}\nerror: a fixture exited with {code}: {script}")


def run_step(shell: Shell, step: plan.Step) -> None:
    """Runs the step's fixtures and its example, and exits unless the example has the expected exit code."""
    for script in step.before:
        shell.prepare(script)
    print(f"$ {step.command}", flush=True)
    started = time.monotonic()
    code, output = shell.run(step.command)
    # A reader confirms at the terminal. Without one, the program refuses and asks for --yes.
    # fixtures.sh passes $confirmed to the program, and interrupts it after $interrupt_after seconds. Both apply to one step only.
    if code == USAGE_ERROR and "--yes" in output:
        code, output = shell.run(f"confirmed=--yes; {step.command}")
    shell.run("unset confirmed interrupt_after")
    print(f"{output}[{time.monotonic() - started:.1f} s]", flush=True)
    if code != step.exit_code:
        sys.exit(f"error: {step.example.place}: `{step.example.text}` exited with {code}, not {step.exit_code}")


def panics(folder: Path) -> list[str]:
    logs = [folder / "server.log", *(log for place in sandbox.EMPTY for log in place.glob("*/agent/*.log"))]
    return [f"{log}: {line}" for log in logs if log.exists() for line in log.read_text(errors="replace").splitlines() if "panicked" in line]


def run_in_sandbox(page: plan.Page, folder: Path) -> None:
    sandbox.prepare(folder, [ROOT, PROGRAM.parent, *(path.resolve() for path in ROOT.glob(".deps/*/"))])
    shell = Shell(folder)
    try:
        shell.prepare(f"source '{FIXTURES}'")
        shell.prepare(page.rules.setup)
        for step in page.steps:
            if step.skip_reason:
                print(f"not run ({step.skip_reason}): {step.example.text}")
            else:
                run_step(shell, step)
    finally:
        if found := panics(folder):
            print("\n".join(found), flush=True)
    if found:
        sys.exit("error: the log has a panic")


def run_page(page: plan.Page) -> int:
    """Starts this program again in a sandbox, where `--inside` leads to run_in_sandbox. The folder is kept after a failure."""
    if not sandbox.is_possible():
        print("SKIPPED only root can make the namespaces in which the examples run")
        return 0
    folder = Path(tempfile.mkdtemp(prefix="manual-")).resolve()
    # Engines run as users of their own.
    folder.chmod(0o755)
    if code := sandbox.run(sys.executable, "-m", "manual", page.name, f"--inside={folder}"):
        print(f"the server's log is in {folder}")
    else:
        shutil.rmtree(folder)
    return code


def main() -> int:
    pages = plan.load()
    by_name = {page.name: page for page in pages if page.executed}
    parser = argparse.ArgumentParser(prog="python3 -m manual", description=__doc__)
    parser.add_argument("page", nargs="?", choices=by_name, help="without one, the examples that are not run are counted")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.inside:
        run_in_sandbox(by_name[arguments.page], arguments.inside)
    elif arguments.page:
        return run_page(by_name[arguments.page])
    else:
        reasons = plan.skip_reasons(pages)
        print(f"SKIPPED {reasons.total()} of {sum(len(page.steps) for page in pages)} examples are not run")
        print("\n".join(f"SKIPPED {reason}: {count}" for reason, count in reasons.most_common()))
    return 0


if __name__ == "__main__":
    sys.exit(main())
