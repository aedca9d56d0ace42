"""The time of a release build from nothing, and the size of the program. The dashboard has to be built already."""

import os

from common import ROOT, publish, run
from peers import pipeline


def main() -> None:
    os.chdir(ROOT)
    run("cargo", "clean", "--release")
    used = pipeline(["cargo", "build", "--release", "--locked", "--timings", "-p", "mainstay"])
    row = f"| {used['seconds'] / 60:.1f} | {used['cpu'] / 60:.1f} | {os.path.getsize('target/release/mainstay') / 1e6:.1f} |"
    publish("A release build", ["| minutes | CPU, minutes | program, MB |", "|---|---|---|", row], "One round.")


if __name__ == "__main__":
    main()
