//! The health check of a local directory. It tries the operations that backups need.

use super::local::{make_dir, sync_dir, trouble};
use mainstay_drivers::storage::StorageReport;
use mainstay_model::{Error, ErrorKind, ProjectId, Result, backup::Check};
use rustix::fs::StatVfs;
use std::{
    fs::{self, OpenOptions},
    io::Write,
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Component, Path},
};

/// Below this a place is called full.
const LITTLE: u64 = 1 << 30;

pub fn check(path: &Path) -> StorageReport {
    let mut rows = vec![address(path), outside_of_nodes(path)];
    if rows.iter().any(|row| !row.ok) {
        return StorageReport { rows, free_bytes: None, total_bytes: None };
    }
    rows.extend(directory(path));
    rows.push(permissions(path));
    let written = probe(path);
    let full = is_full(&written);
    rows.push(written_row(
        "writable",
        written,
        "a test file was written, synced, renamed, read back and deleted",
    ));
    let space = rustix::fs::statvfs(path).ok();
    let usable = |s: &StatVfs| usable(s.f_blocks, s.f_bfree, s.f_bavail).saturating_mul(s.f_frsize);
    let free_bytes = space.as_ref().map(|s| s.f_bavail * s.f_frsize);
    rows.extend(free_bytes.or(full.then_some(0)).map(|free| room(path, free, full)));
    StorageReport { rows, free_bytes, total_bytes: space.as_ref().map(usable) }
}

fn row(name: &str, outcome: Result<()>, good: &str) -> Check {
    match outcome {
        Ok(()) => Check::new(name, true, good),
        Err(e) => Check::new(name, false, e.message),
    }
}

/// That a disk is full is one fault, of the row `space`: what lies there can be read and deleted
/// all the same.
pub fn written_row(name: &str, outcome: Result<()>, good: &str) -> Check {
    match is_full(&outcome) {
        true => Check::skipped(name, "unknown: there is no space for a test file"),
        false => row(name, outcome, good),
    }
}

/// A failed row that is named like a setting says that this setting caused the failure before it.
/// It has the advice for a storage that exists, which the error itself cannot give: a storage is
/// also checked before it is added.
pub fn wrong_setting_row(setting: &str, storage: &str, options: &str) -> Check {
    Check::new(
        setting,
        false,
        format!("to change it, run `mainstay storage set {storage} {options}`"),
    )
}

pub fn is_full<T>(outcome: &Result<T>) -> bool {
    outcome.as_ref().is_err_and(|e| e.kind == ErrorKind::NoSpace)
}

fn address(path: &Path) -> Check {
    let plain = path.components().all(|c| matches!(c, Component::RootDir | Component::Normal(_)));
    let ok = path.is_absolute() && plain && path != Path::new("/");
    let shown = path.display();
    Check::new(
        "path",
        ok,
        if ok {
            format!("{shown} is an absolute path")
        } else {
            format!("{shown} must be an absolute path below /, without . and ..")
        },
    )
}

/// A node's directory is replaced by a restore and removed with its node; the backups would go with
/// it.
fn outside_of_nodes(path: &Path) -> Check {
    let marks = ["identity.json", "PG_VERSION"];
    let inside = path.ancestors().find(|dir| marks.iter().any(|mark| dir.join(mark).exists()));
    match inside {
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

fn directory(path: &Path) -> Vec<Check> {
    let there = path.is_dir();
    let exists = row("directory", make_dir(path), "the directory exists");
    let created = (exists.ok && !there)
        .then(|| Check::new("directory_created", true, "the directory was created"));
    [exists].into_iter().chain(created).collect()
}

fn permissions(path: &Path) -> Check {
    let outcome =
        fs::symlink_metadata(path).map_err(|e| trouble("reading", path, e)).and_then(|meta| {
            let mode = meta.permissions().mode() & 0o777;
            match (meta.is_dir(), mode & 0o077) {
                (true, 0) => Ok(()),
                (true, _) => Err(Error::forbidden(format!(
                    "other users can read it (mode {mode:o}); {}",
                    closed_to_others(path)
                ))),
                (false, _) => Err(Error::forbidden(format!(
                    "{} is a link, not a directory; use the directory it points to",
                    path.display()
                ))),
            }
        });
    row("permissions", outcome, "only its owner can access it")
}

/// What to do about it. Others may need what else lies there: only a folder of backups is closed to
/// them.
fn closed_to_others(path: &Path) -> String {
    let ours = |name: &str| {
        name.starts_with('.') || name == "lost+found" || ProjectId::parse(name).is_some()
    };
    let entries = fs::read_dir(path)
        .map(|all| all.flatten().all(|entry| entry.file_name().to_str().is_some_and(ours)));
    match entries {
        Ok(true) => format!("run: chmod 700 {}", path.display()),
        _ => format!(
            "use a separate folder that Mainstay creates, such as {}",
            path.join("mainstay-backups").display()
        ),
    }
}

fn probe(path: &Path) -> Result<()> {
    let name = format!(".probe-{:016x}", rand::random::<u64>());
    let first = path.join(&name);
    let second = path.join(format!("{name}.done"));
    let outcome = exercise(path, &first, &second);
    let _ = fs::remove_file(&first);
    outcome.and(match fs::remove_file(&second) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(trouble("removing", &second, e)),
        _ => Ok(()),
    })
}

fn exercise(dir: &Path, first: &Path, second: &Path) -> Result<()> {
    let content: Vec<u8> = (0..1 << 20).map(|_| rand::random()).collect();
    let named = |e| trouble("writing", first, e);
    let mut file =
        OpenOptions::new().write(true).create_new(true).mode(0o600).open(first).map_err(named)?;
    file.write_all(&content).and_then(|()| file.sync_all()).map_err(named)?;
    fs::rename(first, second).map_err(|e| trouble("renaming", first, e))?;
    sync_dir(dir)?;
    match fs::read(second).map_err(|e| trouble("reading", second, e))? == content {
        true => Ok(()),
        false => Err(Error::integrity(format!(
            "{} returned different data than was written; check the disk",
            dir.display()
        ))),
    }
}

/// What is set aside for root is neither free nor used, as `df` and `mainstay disk list` count.
pub fn usable(blocks: u64, free: u64, available: u64) -> u64 {
    blocks.saturating_sub(free).saturating_add(available)
}

/// A quota may be used up on a disk that has room.
fn room(path: &Path, free: u64, full: bool) -> Check {
    let mib = free >> 20;
    match free >= LITTLE && !full {
        true => Check::new("space", true, format!("{mib} MiB free")),
        false if full => Check::new(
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
        let advice = || permissions(dir.path()).detail;
        fs::create_dir(dir.path().join(ProjectId::new().as_str())).unwrap();
        assert!(advice().contains("chmod 700"), "{}", advice());
        fs::write(dir.path().join("passwd"), "").unwrap();
        assert!(!advice().contains("chmod"), "{}", advice());
        assert!(advice().contains("mainstay-backups"), "{}", advice());
    }
}
