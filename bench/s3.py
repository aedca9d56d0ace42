"""A first backup of PostgreSQL to MinIO, 30 ms away, and its restore until a server answers, beside restic on the same files."""

import os
import secrets
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from backup import statements
from common import ROOT, Mainstay, Scratch, arguments, free_port, run, same
from namespaces import until
from peers import Figure, figures, ours, pipeline

ROUND_TRIP_MS = 30
DIGEST = "select count(*), sum(hashtext(h)) from pgbench_accounts"


@contextmanager
def far_bucket(scratch: str, env: dict[str, str], round_trip_ms: int = ROUND_TRIP_MS, certificates: Path | None = None) -> Iterator[str]:
    """The address of a server that has the bucket `backups`. With `certificates`, which has its key and `ca.crt`, it uses TLS."""
    scheme = "https" if certificates else "http"
    tls = ["--certs-dir", str(certificates)] if certificates else []
    restic = ["restic", "--cacert", f"{certificates}/ca.crt"] if certificates else ["restic"]
    near, far = free_port(), free_port()
    login = {"MINIO_ROOT_USER": env["AWS_ACCESS_KEY_ID"], "MINIO_ROOT_PASSWORD": env["AWS_SECRET_ACCESS_KEY"]}
    server = [f"{ROOT}/.deps/minio/usr/bin/minio", "server", "--quiet", *tls, "--address", f"127.0.0.1:{near}", f"{scratch}/minio"]
    with ExitStack() as stack:
        for argv in (server, [sys.executable, f"{ROOT}/bench/delay.py", str(far), str(near), str(round_trip_ms)]):
            settings = env | login | {"MINIO_BROWSER": "off", "MINIO_UPDATE": "off", "HOME": scratch}
            process = stack.enter_context(subprocess.Popen(argv, env=settings, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
            stack.callback(process.kill)
        until("restic makes the bucket", lambda: run(*restic, "-r", f"s3:{scheme}://127.0.0.1:{near}/backups/restic", "init", env=env))
        yield f"{scheme}://127.0.0.1:{far}"


def by_restic(endpoint: str, data: str, target: str, env: dict[str, str]) -> tuple[Figure, Figure]:
    restic = ["restic", "-r", f"s3:{endpoint}/backups/restic", "--quiet"]
    backup = pipeline([*restic, "backup", "--exclude", "pg_wal", data], env=env, tolerate=(3,))
    restore = pipeline([*restic, "restore", "latest", "--target", target], env=env)
    began = time.monotonic()
    run("sync", "-f", target)
    restore["seconds"] += time.monotonic() - began
    shutil.rmtree(target)
    return backup, restore


def main() -> None:
    a = arguments(rounds=1, scale=290)
    backups: dict[str, list[Figure]] = {"Mainstay": [], "restic": []}
    restores: dict[str, list[Figure]] = {"Mainstay": [], "restic": []}
    env = os.environ | {"AWS_ACCESS_KEY_ID": "bench", "AWS_SECRET_ACCESS_KEY": secrets.token_hex(), "RESTIC_PASSWORD": "bench"}
    with Mainstay() as m:
        m.cli("cluster", "create", "shop", "--engine", "postgres")
        for sql in [*statements("events", a.scale), "vacuum freeze"]:
            m.psql("shop", sql)
        digest = m.psql("shop", DIGEST)
        for number in range(a.rounds):
            with Scratch() as scratch, far_bucket(scratch, env) as endpoint:
                storage, key = f"far-{number}", Path(scratch, "key")
                key.write_text(env["AWS_SECRET_ACCESS_KEY"])
                place = ["--endpoint", endpoint, "--bucket", "backups", "--prefix", "mainstay", "--access-key", "bench"]
                m.cli("storage", "add", storage, "--kind", "s3", *place, "--secret-key-file", str(key))
                os.sync()
                backup, made = ours(m, lambda to=storage: m.cli("backup", "create", "shop", "--storage", to))
                restore, _ = ours(m, lambda of=made["id"]: m.cli("restore", "run", of, "--new", "copy"))
                same("restored rows", m.psql("copy", DIGEST), digest)
                m.drop("copy")
                os.sync()
                theirs = by_restic(endpoint, m.data_of("shop"), f"{scratch}/out", env | {"RESTIC_CACHE_DIR": f"{scratch}/cache"})
                for rows, own, peer in zip((backups, restores), (backup, restore), theirs, strict=True):
                    rows["Mainstay"].append(own)
                    rows["restic"].append(peer)
    size = f"{made['data_bytes'] / 1e9:.1f} GB, stored in {made['copies'][0]['added_bytes'] / 1e9:.1f} GB."
    figures("Backup to S3", backups, f"{size} Only Mainstay reads everything back.")
    figures("Restore from S3", restores, "Only Mainstay checks the pages and starts the server.")


if __name__ == "__main__":
    main()
