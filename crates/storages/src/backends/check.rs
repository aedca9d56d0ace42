//! The health check of a local directory. It tries the operations that backups need.

use super::local::{io_error, make_dir, sync_dir};
use mainstay_drivers::storage::StorageReport;
use mainstay_model::{ActionKind, Error, ErrorKind, Message, ProjectId, Result, backup::Check};
use rustix::fs::StatVfs;
use std::{
    fs::{self, OpenOptions},
    io::Write,
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Component, Path},
};

/// With less free space than this, the check fails.
const MIN_FREE_BYTES: u64 = 1 << 30;

/// Checks the directory, and creates it if it is missing. If the path is not acceptable, nothing is
/// written and the other checks are left out.
pub fn check(path: &Path) -> StorageReport {
    let mut checks = vec![check_path(path), check_placement(path)];
    if checks.iter().any(|check| !check.ok) {
        return StorageReport { rows: checks, free_bytes: None, total_bytes: None };
    }
    checks.extend(ensure_directory(path));
    checks.push(check_permissions(path));
    let written = test_write(path);
    let is_disk_full = is_full(&written);
    checks.push(write_test_check(
        "writable",
        written,
        "a test file was written, synced, renamed, read back and deleted",
    ));
    let space = rustix::fs::statvfs(path).ok();
    let usable_bytes = |stats: &StatVfs| {
        usable_blocks(stats.f_blocks, stats.f_bfree, stats.f_bavail).saturating_mul(stats.f_frsize)
    };
    let free_bytes = space.as_ref().map(|stats| stats.f_bavail * stats.f_frsize);
    checks.extend(
        free_bytes.or(is_disk_full.then_some(0)).map(|free| space_check(path, free, is_disk_full)),
    );
    StorageReport { rows: checks, free_bytes, total_bytes: space.as_ref().map(usable_bytes) }
}

fn outcome_check(name: &str, outcome: Result<()>, success_detail: &str) -> Check {
    match outcome {
        Ok(()) => Check::new(name, true, success_detail),
        Err(e) => Check::new(name, false, e),
    }
}

/// Returns the check for a test write. On a full disk it is skipped and only the check `space`
/// fails, because backups can still be read and deleted.
pub fn write_test_check(name: &str, outcome: Result<()>, success_detail: &str) -> Check {
    match is_full(&outcome) {
        true => Check::skipped(name, "unknown: there is no space for a test file"),
        false => outcome_check(name, outcome, success_detail),
    }
}

/// Returns a failed check named after the setting that caused the previous check's failure, with
/// the command that changes it. The error itself cannot give that advice, because a storage is also
/// checked before it is added.
pub fn wrong_setting_check(setting: &str, storage: &str, options: &str) -> Check {
    let change = ActionKind::ChangeStorage.target(storage).with_args(options);
    Check::new(setting, false, Message::new(format!("to change it, run {change}"), [change]))
}

pub fn is_full<T>(outcome: &Result<T>) -> bool {
    outcome.as_ref().is_err_and(|e| e.kind == ErrorKind::NoSpace)
}

fn check_path(path: &Path) -> Check {
    let is_plain =
        path.components().all(|c| matches!(c, Component::RootDir | Component::Normal(_)));
    let is_valid = path.is_absolute() && is_plain && path != Path::new("/");
    let shown = path.display();
    Check::new(
        "path",
        is_valid,
        if is_valid {
            format!("{shown} is an absolute path")
        } else {
            format!("{shown} must be an absolute path below /, without . and ..")
        },
    )
}

/// Checks that the path is outside every node's data directory. A restore or the node's removal
/// deletes that directory, and would delete the backups with it.
fn check_placement(path: &Path) -> Check {
    let marker_files = ["identity.json", "PG_VERSION"];
    let data_dir =
        path.ancestors().find(|dir| marker_files.iter().any(|marker| dir.join(marker).exists()));
    match data_dir {
        None => Check::new("placement", true, "not inside the data directory of a database"),
        Some(dir) => Check::new(
            "placement",
            false,
            format!(
                "it is inside {}, the data directory of a database, and would be lost together with it; choose another directory",
                dir.display()
            ),
        ),
    }
}

fn ensure_directory(path: &Path) -> Vec<Check> {
    let existed = path.is_dir();
    let exists = outcome_check("directory", make_dir(path), "the directory exists");
    let created = (exists.ok && !existed)
        .then(|| Check::new("directory_created", true, "the directory was created"));
    [exists].into_iter().chain(created).collect()
}

fn check_permissions(path: &Path) -> Check {
    let outcome =
        fs::symlink_metadata(path).map_err(|e| io_error("reading", path, e)).and_then(|meta| {
            let mode = meta.permissions().mode() & 0o777;
            match (meta.is_dir(), mode & 0o077) {
                (true, 0) => Ok(()),
                (true, _) => Err(Error::forbidden(format!(
                    "other users can read it (mode {mode:o}); {}",
                    permissions_advice(path)
                ))),
                (false, _) => Err(Error::forbidden(format!(
                    "{} is a link, not a directory; use the directory it points to",
                    path.display()
                ))),
            }
        });
    outcome_check("permissions", outcome, "only its owner can access it")
}

/// Returns the advice for a directory that other users can read. It suggests `chmod` only if the
/// directory holds nothing but backups, as others may need its other files.
fn permissions_advice(path: &Path) -> String {
    let is_mainstay_entry = |name: &str| {
        name.starts_with('.') || name == "lost+found" || ProjectId::parse(name).is_some()
    };
    let has_only_backups = fs::read_dir(path).map(|entries| {
        entries.flatten().all(|entry| entry.file_name().to_str().is_some_and(is_mainstay_entry))
    });
    match has_only_backups {
        Ok(true) => format!("run: chmod 700 {}", path.display()),
        _ => format!(
            "use a separate folder that Mainstay creates, such as {}",
            path.join("mainstay-backups").display()
        ),
    }
}

fn test_write(path: &Path) -> Result<()> {
    let name = format!(".probe-{:016x}", rand::random::<u64>());
    let staged = path.join(&name);
    let renamed = path.join(format!("{name}.done"));
    let outcome = write_and_compare(path, &staged, &renamed);
    let _ = fs::remove_file(&staged);
    outcome.and(match fs::remove_file(&renamed) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Err(io_error("removing", &renamed, e))
        }
        _ => Ok(()),
    })
}

fn write_and_compare(dir: &Path, staged: &Path, renamed: &Path) -> Result<()> {
    let content: Vec<u8> = (0..1 << 20).map(|_| rand::random()).collect();
    let to_error = |e| io_error("writing", staged, e);
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(staged)
        .map_err(to_error)?;
    file.write_all(&content).and_then(|()| file.sync_all()).map_err(to_error)?;
    fs::rename(staged, renamed).map_err(|e| io_error("renaming", staged, e))?;
    sync_dir(dir)?;
    match fs::read(renamed).map_err(|e| io_error("reading", renamed, e))? == content {
        true => Ok(()),
        false => Err(Error::integrity(format!(
            "{} returned different data than was written; check the disk",
            dir.display()
        ))),
    }
}

/// Returns the capacity without the blocks reserved for root, as `df` and `mainstay disk list`
/// count it.
pub fn usable_blocks(blocks: u64, free: u64, available: u64) -> u64 {
    blocks.saturating_sub(free).saturating_add(available)
}

/// Returns the check `space`. `is_disk_full` can be true although there is free space, if a quota
/// is used up.
fn space_check(path: &Path, free: u64, is_disk_full: bool) -> Check {
    let mib = free >> 20;
    match free >= MIN_FREE_BYTES && !is_disk_full {
        true => Check::new("space", true, format!("{mib} MiB free")),
        false if is_disk_full => Check::new(
            "space",
            false,
            format!("{} is full; delete backups or free some space", path.display()),
        ),
        false => Check::new(
            "space",
            false,
            format!(
                "only {mib} MiB free on the disk of {}; free some space or choose a larger disk",
                path.display()
            ),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_closes_no_folder_that_others_need() {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let advice = || check_permissions(dir.path()).detail;
        fs::create_dir(dir.path().join(ProjectId::new().as_str())).unwrap();
        assert!(advice().contains("chmod 700"), "{}", advice());
        fs::write(dir.path().join("passwd"), "").unwrap();
        assert!(!advice().contains("chmod"), "{}", advice());
        assert!(advice().contains("mainstay-backups"), "{}", advice());
    }
}
