//! Removes the lock files that a killed server left, where the server cannot tell that they are
//! stale.
//!
//! A server refuses to start while the pid in its lock file exists. That pid also exists as a
//! zombie that its parent has not reaped yet, and as another process that got the same pid after a
//! power cut.

use super::{files, procs};
use mainstay_drivers::runtime::InstanceSpec;
use mainstay_model::Result;
use rustix::fs::OFlags;
use std::{fs, io::Read, path::Path};

/// Removes the stale lock files of `spec`. A file that cannot be read, or whose pid does not exist,
/// is left to the server.
pub(crate) fn remove_stale(spec: &InstanceSpec) -> Result<()> {
    for file in &spec.lock_files {
        if let Some(pid) =
            pid_in(file).filter(|pid| is_another_process(*pid, file, &spec.working_dir))
        {
            tracing::info!(
                "removing the stale lock file {}: process {pid} is not a running server of this directory",
                file.display()
            );
            files::remove(file)?;
        }
    }
    Ok(())
}

fn pid_in(file: &Path) -> Option<i32> {
    let (dir, name) = files::open_parent(file).ok()?;
    let mut start = Vec::new();
    files::open_regular(&dir, name, OFlags::RDONLY).ok()??.take(16).read_to_end(&mut start).ok()?;
    // PostgreSQL writes a negative pid in single-user mode.
    String::from_utf8_lossy(&start).lines().next()?.trim().trim_start_matches('-').parse().ok()
}

/// Whether `pid` is certainly not a server of this directory. A server runs in its data directory,
/// even if it was started by hand. If that cannot be checked, the lock counts as valid.
fn is_another_process(pid: i32, file: &Path, working_dir: &Path) -> bool {
    let Some(stat) = procs::stat(pid) else { return false };
    let contains =
        |dir: &Path, cwd: &Path| dir.canonicalize().map_or(true, |dir| cwd.starts_with(dir));
    let is_elsewhere = |cwd: &Path| {
        !contains(working_dir, cwd) && file.parent().is_some_and(|dir| !contains(dir, cwd))
    };
    let cwd = format!("/proc/{pid}/cwd");
    // In another mount namespace, the same directory may have another path.
    let is_same_path = |path: &Path| files::is_same(path, Path::new(&cwd));
    !procs::is_alive(&stat)
        || fs::read_link(&cwd).is_ok_and(|path| is_same_path(&path) && is_elsewhere(&path))
}
