"""Recovers an installation from nothing but the control-plane kit and the off-site storage that a release has written."""

import json
import shutil
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

ROWS = "select count(*), md5(string_agg(t::text, ',' order by t::text)) from t"
# The release kept their backups only in the data directory.
ONLY_LOCAL = ("blog", "cache", "parts")


@dataclass
class Shop:
    """The only cluster with an off-site backup, as it was before the loss."""

    # The result of ROWS at the time of that backup.
    rows: str
    logins: list[str]


def keep_storage(at: Path) -> None:
    """Call it before today's program writes to the storage."""
    shutil.copytree(at / "vault", at / "vault.released")


def check(program: str, at: Path, shop: Shop) -> None:
    """Nothing may run in the data directory. The caller stops the databases afterwards."""
    data = at / "data"
    shutil.rmtree(data)
    shutil.rmtree(at / "vault")
    (at / "vault.released").rename(at / "vault")

    def mainstay(*words: str) -> subprocess.CompletedProcess[str]:
        return run(program, *words, "--data-dir", str(data), "--output", "json")

    given_up = [word for name in ONLY_LOCAL for word in ("--allow-data-loss", name)]
    recovered = mainstay("recover", "--all", "--yes", "--key", str(at / "control-plane.kit"), *given_up)
    assert recovered.returncode == 0, f"recover: exit {recovered.returncode} {recovered.stdout} {recovered.stderr}"
    results = {row["cluster"]: row["result"] for row in json.loads(recovered.stdout)["clusters"]}
    assert results == {"shop": "restored", **dict.fromkeys((*ONLY_LOCAL, "staging"), "skipped")}, results

    with at.with_suffix(".log").open("a") as log:
        up = subprocess.Popen([program, "up", "--data-dir", data, "--listen", "127.0.0.1:0"], stdout=log, stderr=log)
    try:
        until("shop runs", lambda: mainstay("cluster", "show", "shop"), lambda shown: json.loads(shown)["status"] == "running")
        for url in shop.logins:
            until("a login reads equal rows", lambda url=url: run("psql", url, "-qAtc", ROWS), lambda rows: rows.strip() == shop.rows)
        backup = mainstay("backup", "create", "shop", "--storage", "vault")
        assert backup.returncode == 0, f"backup create: exit {backup.returncode} {backup.stderr}"
    finally:
        up.terminate()
        up.wait(60)


def run(*command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300, check=False)


def until(what: str, ask: Callable[[], subprocess.CompletedProcess[str]], is_right: Callable[[str], bool]) -> None:
    end = time.monotonic() + 60
    while (answer := ask()).returncode or not is_right(answer.stdout):
        assert time.monotonic() < end, f"waited in vain until {what}: {answer.stdout} {answer.stderr}"
        time.sleep(0.5)
