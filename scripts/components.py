#!/usr/bin/env python3
"""Writes the program's third-party components into a folder: their list in CycloneDX, and their licence texts."""

import argparse
import base64
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import quote

ROOT = Path(__file__).resolve().parent.parent
LICENCE_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)
CODE_SUFFIXES = {".rs", ".c", ".h", ".py", ".js", ".mjs", ".cjs", ".ts", ".map", ".svg"}
STANDARD_TEXTS = {"Apache-2.0": ROOT / "LICENSE"} | {file.stem: file for file in sorted((ROOT / "packaging/licenses").glob("*.txt"))}
INTRODUCTION = """Third-party software in Mainstay

Each text follows the components that it belongs to, with their licence and the address of their source code.
Where a component offers a choice of licences, all texts that it was published with are here.
"""


@dataclass
class Component:
    kind: str
    name: str
    version: str
    licence: str
    source: str
    folder: Path | None = None
    authors: list[str] = field(default_factory=list)
    hashes: dict[str, str] = field(default_factory=dict)

    @property
    def purl(self) -> str:
        return f"pkg:{self.kind}/{quote(self.name)}@{quote(self.version)}"


def output(*command: str) -> str:
    return subprocess.check_output(command, cwd=ROOT, encoding="utf-8")


def standard_library() -> Component:
    version = output("rustc", "--version").split()[1]
    source = f"https://static.rust-lang.org/dist/rustc-{version}-src.tar.gz"
    return Component("generic", "rust-std", version, "MIT OR Apache-2.0", source, authors=["The Rust Project Developers"])


def crates() -> Iterator[Component]:
    """Yields the third-party crates that are linked into the program.

    `cargo tree` selects them, because `cargo metadata` also turns on the features that tests need.
    """
    tree = output("cargo", "tree", "--locked", "--package=mainstay", "--edges=normal,no-proc-macro", "--prefix=none", "--color=never")
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    locked = re.findall(r'name = "(.+)"\nversion = "(.+)"\nsource = .+\nchecksum = "(.+)"', (ROOT / "Cargo.lock").read_text())
    checksums = {(name, version): checksum for name, version, checksum in locked}
    metadata = json.loads(output("cargo", "metadata", "--locked", "--format-version=1", "--filter-platform=host-tuple"))
    for package in metadata["packages"]:
        name, version = package["name"], package["version"]
        if package["id"] in metadata["workspace_members"] or (name, version) not in linked:
            continue
        if (name, version) not in checksums:
            raise ValueError(f"the source of {name} {version} cannot be named; use a version from crates.io")
        # Old crates write a choice of licences with a slash.
        licence = re.sub(r" */ *", " OR ", package["license"] or "")
        source = f"https://crates.io/crates/{name}/{version}"
        folder = Path(package["manifest_path"]).parent
        yield Component("cargo", name, version, licence, source, folder, package["authors"], {"SHA-256": checksums[name, version]})


def npm_packages(web: Path) -> Iterator[Component]:
    """Yields all run-time dependencies of the dashboard and the manual, including those that the bundler leaves out."""
    for path, locked in json.loads((web / "package-lock.json").read_bytes())["packages"].items():
        if not path or locked.get("dev") or locked.get("devOptional"):
            continue
        manifest = web / path / "package.json"
        package = json.loads(manifest.read_bytes()) if manifest.exists() else {}
        if package.get("version") != locked["version"]:
            raise ValueError(f"web/{path} is not installed in version {locked['version']}; run: npm --prefix web ci")
        name, version = package["name"], package["version"]
        author = package.get("author")
        authors = [author["name"] if isinstance(author, dict) else author] if author else []
        algorithm, digest = locked["integrity"].split()[0].split("-")
        hashes = {algorithm.replace("sha", "SHA-"): base64.b64decode(digest).hex()}
        source = f"https://www.npmjs.com/package/{name}/v/{version}"
        yield Component("npm", name, version, locked.get("license", ""), source, manifest.parent, authors, hashes)


def own_texts(folder: Path) -> Iterator[tuple[str, Path]]:
    """Yields the label and path of each licence file. Subfolders count too, because bundled libraries such as zstd have their own."""
    for file in sorted(file for file in folder.rglob("*") if LICENCE_FILE.match(file.name)):
        relative = file.relative_to(folder)
        if file.is_file() and file.suffix not in CODE_SUFFIXES and "node_modules" not in relative.parts:
            yield str(relative), file


def texts(component: Component) -> list[tuple[str, Path]]:
    """Returns the label and path of the component's licence files. If it was published without any, a standard text stands in."""
    if not component.licence:
        raise ValueError(f"{component.purl} declares no licence; replace it, or ask its authors to declare one")
    if component.folder and (found := list(own_texts(component.folder))):
        return found
    choices = [] if " AND " in component.licence else component.licence.strip("()").split(" OR ")
    authors = ", ".join(component.authors) or f"the authors of {component.name}"
    for licence, file in STANDARD_TEXTS.items():
        if licence in choices:
            return [(f"standard text of {licence}; by {authors}", file)]
    raise ValueError(f"{component.purl} has no licence file; add the text of {component.licence} to packaging/licenses")


def licences(components: list[Component]) -> str:
    """Returns the text of THIRD-PARTY-LICENSES.txt. Each licence text appears once, below the headings of all components that have it."""
    headings_by_text: dict[str, list[str]] = {}
    for component in components:
        for label, file in texts(component):
            text = file.read_text(encoding="utf-8", errors="replace").strip("\n")
            heading = f"{component.name} {component.version} ({label})\n    {component.licence}; {component.source}\n"
            headings_by_text.setdefault(text, []).append(heading)
    return INTRODUCTION + "".join(f"\n{'=' * 80}\n{''.join(headings)}{'-' * 80}\n{text}\n" for text, headings in headings_by_text.items())


def cyclonedx(components: list[Component], version: str) -> str:
    """Returns the CycloneDX document. It has no time and no serial number, so that packing again gives the same bytes."""
    program = {"type": "application", "name": "mainstay", "version": version, "licenses": [{"expression": "Apache-2.0"}]}
    libraries = [
        {
            "type": "library",
            "bom-ref": component.purl,
            "name": component.name,
            "version": component.version,
            "purl": component.purl,
            "licenses": [{"expression": component.licence}],
            "hashes": [{"alg": algorithm, "content": digest} for algorithm, digest in component.hashes.items()],
            "externalReferences": [{"type": "distribution", "url": component.source}],
        }
        for component in components
    ]
    document = {"bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1, "metadata": {"component": program}, "components": libraries}
    return json.dumps(document, indent=2) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("version", help="Mainstay's version")
    parser.add_argument("folder", type=Path, help="an existing folder")
    args = parser.parse_args()
    try:
        found = {component.purl: component for component in (*npm_packages(ROOT / "web"), *crates(), standard_library())}
        components = [found[purl] for purl in sorted(found)]
        (args.folder / "THIRD-PARTY-LICENSES.txt").write_text(licences(components), encoding="utf-8")
        (args.folder / "mainstay.cdx.json").write_text(cyclonedx(components, args.version))
    except (OSError, ValueError, subprocess.CalledProcessError) as error:
        sys.exit(f"cannot list the third-party components: {error}")


if __name__ == "__main__":
    main()
