"""A far bucket as the off-site storage of Mainstay and of pgBackRest, for disaster.py and everyday.py."""

import os
import secrets
import shutil
import time
from collections.abc import Callable
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path

from common import Mainstay, run
from peers import USER
from recovery_setup import CopiedServer, is_idle
from s3 import far_bucket

ROUND_TRIP_MS = 20
TIMEOUT_SECONDS = 1800
# The backup of Mainstay's own database stays on, as a cluster has no off-site restore point without it.
FLAGS = ["--disable-task=schedule,scrub,drill,bring_back"]


def wait(what: str, is_done: Callable[[], bool]) -> None:
    """Each look starts a program, so it is rare enough to leave the processors to the work."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not is_done():
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out waiting until {what}")
        time.sleep(0.2)


def make_certificates(directory: Path) -> None:
    """pgBackRest reaches S3 only with TLS. The files have the names that MinIO expects."""
    directory.mkdir()
    new = ["openssl", "req", "-x509", "-days", "2", "-nodes", "-newkey", "rsa:2048"]
    run(*new, "-subj", "/CN=bench", "-keyout", f"{directory}/ca.key", "-out", f"{directory}/ca.crt")
    signed = ["-CA", f"{directory}/ca.crt", "-CAkey", f"{directory}/ca.key"]
    extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE"]
    run(*new, *signed, *extensions, "-subj", "/CN=minio", "-keyout", f"{directory}/private.key", "-out", f"{directory}/public.crt")


def restore_point(m: Mainstay, cluster: str) -> float:
    """The cluster's off-site restore point in seconds since the epoch, or 0."""
    point = (m.get(f"/clusters/{cluster}")["offsite"] or {}).get("to")
    return datetime.fromisoformat(point).timestamp() if point else 0


def wait_until_offsite(m: Mainstay, cluster: str) -> None:
    written_at = time.time()
    wait(f"the writes of {cluster} are off-site", lambda: restore_point(m, cluster) >= written_at)


def turn_on_pitr(m: Mainstay, cluster: str) -> None:
    m.cli("cluster", "pitr", "on", cluster, "--storage", "cloud")
    wait_until_offsite(m, cluster)
    wait("no operation runs", lambda: is_idle(m))


class Bucket:
    def __init__(self, stack: ExitStack, scratch: str) -> None:
        self.files = f"{scratch}/minio/backups"
        self.secret = secrets.token_hex()
        self.certificates = Path(scratch, "certificates")
        make_certificates(self.certificates)
        env = os.environ | {"AWS_ACCESS_KEY_ID": "bench", "AWS_SECRET_ACCESS_KEY": self.secret, "RESTIC_PASSWORD": "bench"}
        self.endpoint = stack.enter_context(far_bucket(scratch, env, ROUND_TRIP_MS, self.certificates))

    def add_to(self, m: Mainstay) -> tuple[str, str]:
        """Adds the storage `cloud`. Returns the saved recovery kit, and the directory in which the server keeps that storage."""
        prefix, key, kit = Path(m.dir).name, Path(m.dir, "key"), f"{m.dir}/kit"
        key.write_text(self.secret)
        place = ["--endpoint", self.endpoint, "--bucket", "backups", "--prefix", prefix, "--ca-file", f"{self.certificates}/ca.crt"]
        login = ["--access-key", "bench", "--secret-key-file", str(key)]
        m.cli("storage", "add", "cloud", "--kind", "s3", "--offsite", "yes", *place, *login)
        m.cli("backup", "control-plane", "--save-kit", kit)
        return kit, f"{self.files}/{prefix}"

    def pgbackrest(self, server: CopiedServer, path: str) -> list[str]:
        """The command for this server, with a spool and locks of its own. Its repository is at `path` in the bucket."""
        own = Path(f"{server.data}-pgbackrest")
        shutil.rmtree(own, ignore_errors=True)
        own.mkdir()
        own.chmod(0o777)
        repository = ["type=s3", f"path=/{path}", "s3-bucket=backups", "s3-endpoint=127.0.0.1", "s3-region=us-east-1"]
        repository += ["s3-uri-style=path", "s3-key=bench", f"s3-key-secret={self.secret}", "bundle=y", "retention-full=1"]
        repository += [f"storage-port={self.endpoint.rsplit(':', 1)[1]}", "storage-verify-tls=n"]
        lines = ["[global]", *(f"repo1-{option}" for option in repository), *(f"{kind}-path={own}" for kind in ("spool", "lock", "log"))]
        lines += ["compress-type=zst", "compress-level=3", "process-max=4", "start-fast=y", "log-level-console=error"]
        lines += ["archive-async=y", "archive-get-queue-max=1GiB", "archive-timeout=600"]
        lines += ["[bench]", f"pg1-path={server.data}", f"pg1-socket-path={server.sock}", "pg1-user=postgres", ""]
        config = own / "pgbackrest.conf"
        config.write_text("\n".join(lines))
        config.chmod(0o644)
        return ["pgbackrest", f"--config={config}", "--stanza=bench"]

    def archive(self, server: CopiedServer, path: str) -> list[str]:
        """Turns on the server's WAL archiving and makes a full backup. Returns the command of pgBackRest."""
        command = self.pgbackrest(server, path)
        run(*command, "stanza-create", user=USER)
        server.sql(f"alter system set archive_command = '{' '.join(command)} archive-push %p'")
        server.sql("select pg_reload_conf()")
        run(*command, "--type=full", "backup", user=USER)
        return command
