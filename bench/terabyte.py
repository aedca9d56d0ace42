"""The memory of backups and restores in a repository with the index of a terabyte and 30 daily backups. It needs 10 GB of free space."""

from common import ROOT, Scratch, publish, run


def main() -> None:
    example = ["--manifest-path", f"{ROOT}/Cargo.toml", "-p", "mainstay-storages", "--example", "terabyte"]
    with Scratch() as scratch:
        rows = run("cargo", "run", "--release", "--locked", *example, scratch).splitlines()
    publish("A synthetic terabyte", ["| | peak memory, MB |", "|---|---|", *rows], "One round.")


if __name__ == "__main__":
    main()
