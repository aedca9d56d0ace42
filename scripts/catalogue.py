#!/usr/bin/env python3
"""Adds the newest builds of conda-forge to the catalogue of engines that Mainstay installs.

It solves each recipe of crates/engines/recipes.json with micromamba, downloads its packages and computes their checksums. Entries
that are there stay, because clusters and backups name them. Needs micromamba and zstd.
"""

import argparse
import hashlib
import io
import json
import os
import re
import subprocess
import sys
import tarfile
import tempfile
import urllib.request
import zipfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

CATALOGUE = Path(__file__).resolve().parent.parent / "crates/engines/catalogue.json"
PLATFORMS = {"amd64": "linux-64", "arm64": "linux-aarch64"}
INSTALL_SCRIPT = re.compile(r"bin/\..*-(pre|post)-(un)?link\.sh")
Json = dict[str, Any]


@dataclass(frozen=True)
class Recipe:
    name: str
    title: str
    # The first one gives the build its version and licence.
    specs: list[str]
    check: list[str]
    extensions: list[str]


# Mainstay reads recipes.json too; crates/builds/src/recipes.rs explains its fields.
SHARED: Json = json.loads(CATALOGUE.with_name("recipes.json").read_text())
GLIBC: str = SHARED["glibc"]
UNUSED: tuple[str, ...] = tuple(SHARED["unused"])
RECIPES = [Recipe(**recipe) for recipe in SHARED["recipes"]]


class Refused(Exception):
    """A recipe cannot be added to the catalogue. The message says why."""


def solve(recipe: Recipe, platform: str) -> list[Json]:
    """Returns the packages that micromamba would install for the recipe, except those whose names start with one of UNUSED."""
    with tempfile.TemporaryDirectory() as scratch:
        command = ["micromamba", "create", "--no-rc", "--dry-run", "--json", "--yes", "--prefix", f"{scratch}/env", "--platform", platform]
        command += ["--override-channels", "--channel", "conda-forge", *recipe.specs]
        solved = subprocess.run(command, env={**os.environ, "CONDA_OVERRIDE_GLIBC": GLIBC}, capture_output=True, text=True, check=False)
    if solved.returncode:
        raise Refused(f"no solution: {(solved.stderr or solved.stdout).strip()[:400]}")
    packages: list[Json] = json.loads(solved.stdout)["actions"]["LINK"]
    return sorted((package for package in packages if not package["name"].startswith(UNUSED)), key=lambda package: package["fn"])


def info_file(package: Path, name: str) -> Json:
    """Reads a JSON file from the metadata of a .conda package, which is a .tar.zst archive inside a zip file."""
    with zipfile.ZipFile(package) as outer:
        packed = outer.read(next(member for member in outer.namelist() if member.startswith("info-")))
    with tarfile.open(fileobj=io.BytesIO(subprocess.run(["zstd", "-d"], input=packed, capture_output=True, check=True).stdout)) as info:
        content: Json = json.load(info.extractfile(name) or io.BytesIO())
    return content


def examine(package: Json, cache: Path) -> tuple[Json, int]:
    """Downloads and checks a package. Returns its catalogue entry, and the size of its unpacked files."""
    name, file = package["fn"], cache / package["subdir"] / package["fn"]
    if not name.endswith(".conda"):
        raise Refused(f"{name} is not a .conda file; ask for a newer version of it")
    if not file.exists():
        file.parent.mkdir(parents=True, exist_ok=True)
        with urllib.request.urlopen(package["url"], timeout=60) as response:
            file.write_bytes(response.read())
    sha256 = hashlib.sha256(file.read_bytes()).hexdigest()
    if sha256 != package["sha256"]:
        file.unlink()
        raise Refused(f"{name} does not have the checksum that the channel lists")
    paths = info_file(file, "info/paths.json")["paths"]
    if any(INSTALL_SCRIPT.fullmatch(path["_path"]) for path in paths) or info_file(file, "info/index.json").get("noarch") == "python":
        raise Refused(f"{name} needs install steps, which Mainstay does not run")
    entry = {"path": f"{package['subdir']}/{name}", "size": file.stat().st_size, "sha256": sha256}
    return entry, sum(path.get("size_in_bytes", 0) for path in paths if path["path_type"] == "hardlink")


def build(recipe: Recipe, arch: str, cache: Path) -> Json:
    """Returns the catalogue entry of the recipe's newest build."""
    packages = solve(recipe, PLATFORMS[arch])
    main = next(package for package in packages if package["name"] == recipe.specs[0].split("=")[0])
    with ThreadPoolExecutor(4) as pool:
        examined = list(pool.map(lambda package: examine(package, cache), packages))
    return {
        "name": recipe.name,
        "title": recipe.title,
        "version": main["version"],
        "arch": arch,
        "extensions": recipe.extensions,
        "license": main["license"],
        "disk_bytes": sum(size for _, size in examined),
        "check": recipe.check,
        "files": [entry for entry, _ in examined],
    }


def render(builds: list[Json]) -> str:
    """Formats the catalogue as JSON with one line for each file, so that its diffs are readable."""

    def one(entry: Json) -> str:
        head = json.dumps({key: value for key, value in entry.items() if key != "files"})
        return f'{head[:-1]}, "files": [\n' + ",\n".join(f"  {json.dumps(file)}" for file in entry["files"]) + "\n]}"

    return "[\n" + ",\n".join(map(one, builds)) + "\n]\n"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME", help="only these builds, such as postgres")
    parser.add_argument("--arch", choices=PLATFORMS, default="amd64")
    parser.add_argument("--file", type=Path, default=CATALOGUE, help="the catalogue to add to; another one is for --engine-catalogue")
    parser.add_argument("--cache", type=Path, default=Path.home() / ".cache/mainstay-catalogue", help="where downloads are kept")
    args = parser.parse_args()
    builds: list[Json] = json.loads(args.file.read_text()) if args.file.exists() else []
    failed = False
    for recipe in (recipe for recipe in RECIPES if recipe.name in args.names or not args.names):
        try:
            new = build(recipe, args.arch, args.cache)
        except (Refused, OSError) as why:
            print(f"{' '.join(recipe.specs)}: {why}", file=sys.stderr)
            failed = True
            continue
        is_known = any(old["files"] == new["files"] for old in builds)
        builds += [] if is_known else [new]
        print(f"{new['name']} {new['version']} {' '.join(recipe.extensions)}: {'unchanged' if is_known else 'added'}")
    args.file.write_text(render(builds))
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
