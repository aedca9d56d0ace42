"""Finds and unpacks what the releases stored.

COMMIT.tar.zst is a whole archive. COMMIT.from-BASE.zst is a patch of the archive BASE.tar.zst."""

import subprocess
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent


def commits() -> list[str]:
    return sorted(file.name.split(".")[0] for file in HERE.glob("*.zst"))


def unpack(commit: str, into: str) -> None:
    patch = next(HERE.glob(f"{commit}.from-*.zst"), None)
    if patch is None:
        subprocess.run(["tar", "--zstd", "-xf", HERE / f"{commit}.tar.zst", "-C", into], check=True)
        return
    base = patch.stem.removeprefix(f"{commit}.from-")
    # Both archives are mostly zeros, which zstd writes as holes.
    with tempfile.TemporaryDirectory(dir=into) as scratch:
        old = Path(scratch, "old.tar")
        new = Path(scratch, "new.tar")
        subprocess.run(["zstd", "-qd", "--sparse", HERE / f"{base}.tar.zst", "-o", old], check=True)
        subprocess.run(["zstd", "-qd", "--sparse", "--long=31", f"--patch-from={old}", patch, "-o", new], check=True)
        subprocess.run(["tar", "-xf", new, "-C", into], check=True)
