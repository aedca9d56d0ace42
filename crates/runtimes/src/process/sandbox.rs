//! Limits the files that a process may use, with Landlock. Landlock has only allow rules, so a
//! directory is hidden by allowing each of its siblings, and each sibling of its ancestors.

use landlock::{
    ABI, Access, AccessFs, Ruleset, RulesetAttr, RulesetCreatedAttr, RulesetStatus, make_bitflags,
    path_beneath_rules,
};
use mainstay_drivers::runtime::Sandbox;
use std::{
    io,
    path::{Path, PathBuf},
    sync::Once,
};

/// Rights that an older kernel does not know are left out.
const ABI: ABI = ABI::V9;
/// Programs expect these directories to be writable.
const SHARED_DIRS: [&str; 3] = ["/dev", "/tmp", "/var/tmp"];

/// Permanently restricts the calling thread and the processes that it starts.
pub(super) fn enter(sandbox: &Sandbox) -> io::Result<()> {
    let hidden: Vec<PathBuf> =
        sandbox.hidden.iter().filter_map(|dir| dir.canonicalize().ok()).collect();
    let shared = SHARED_DIRS
        .iter()
        .filter_map(|dir| Path::new(dir).canonicalize().ok())
        .flat_map(|dir| visible_paths(&dir, &hidden));
    let readable = visible_paths(Path::new("/"), &hidden);
    let writable = sandbox.writable.iter().cloned().chain(shared);
    let rules = path_beneath_rules(["/"], AccessFs::ReadDir)
        .chain(path_beneath_rules(
            readable.iter().chain(&sandbox.readable),
            make_bitflags!(AccessFs::{Execute | ReadFile | ResolveUnix}),
        ))
        .chain(path_beneath_rules(writable, AccessFs::from_all(ABI)));
    let restrict = || {
        Ruleset::default()
            .handle_access(AccessFs::from_all(ABI))?
            .create()?
            .add_rules(rules)?
            .restrict_self()
    };
    if restrict().map_err(io::Error::other)?.ruleset == RulesetStatus::NotEnforced {
        static WARNED: Once = Once::new();
        WARNED.call_once(|| tracing::warn!("this kernel has no Landlock, so engines can read Mainstay's keys and each other's files"));
    }
    Ok(())
}

/// Returns the paths below `dir` that contain nothing hidden. Links are skipped, because the rules
/// of their targets apply.
fn visible_paths(dir: &Path, hidden: &[PathBuf]) -> Vec<PathBuf> {
    if !hidden.iter().any(|hidden| hidden.starts_with(dir)) {
        return vec![dir.into()];
    }
    if hidden.iter().any(|hidden| hidden == dir) {
        return vec![];
    }
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| !kind.is_symlink()))
        .flat_map(|entry| visible_paths(&entry.path(), hidden))
        .collect()
}
