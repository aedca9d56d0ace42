//! Finds the commit for `--version`. No other crate knows it, so a new commit recompiles only this
//! one.
#![allow(
    clippy::disallowed_methods,
    reason = "no runtime starts programs while the program is built"
)]

use std::{path::Path, process::Command};

/// Naming the repository keeps git from finding another one above an unpacked source archive. In a
/// worktree it is a file.
const REPOSITORY: &str = "../../.git";

fn main() {
    println!("cargo::rerun-if-env-changed=MAINSTAY_COMMIT");
    let given = std::env::var("MAINSTAY_COMMIT").ok().filter(|commit| !commit.is_empty());
    let suffix = given.or_else(checked_out_commit).map(|commit| format!(" ({commit:.7})"));
    println!("cargo::rustc-env=MAINSTAY_VERSION_SUFFIX={}", suffix.unwrap_or_default());
}

fn checked_out_commit() -> Option<String> {
    let commit = git(&["rev-parse", "--verify", "HEAD"])?;
    let branch = git(&["symbolic-ref", "HEAD"]);
    // A packed branch has no file until its next commit, which the reflog records.
    for name in ["HEAD", "logs/HEAD", "reftable"].into_iter().chain(branch.as_deref()) {
        // Cargo would run this script in every build if a path were missing.
        if let Some(path) =
            git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists())
        {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    Some(commit)
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(["--git-dir", REPOSITORY]).args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_string())
}
