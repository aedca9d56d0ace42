//! The health check of a reflink storage. It clones a test file from the databases' directory into
//! the storage.

use crate::backends::{check, local::io_error};
use mainstay_drivers::storage::StorageReport;
use mainstay_model::{Error, ErrorCode, Result, backup::Check};
use rustix::{
    fs::{ioctl_ficlone, statfs},
    io::Errno,
};
use std::{
    fs::{self, File, OpenOptions},
    io::{Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

const SUPPORTED_FILE_SYSTEMS: &str =
    "Btrfs supports this, and XFS with reflink (the default since 2019)";

/// Checks the storage at `path`. `nodes_dir` is the directory of the databases' files, if it is
/// known.
pub fn check(path: &Path, nodes_dir: Option<&Path>) -> StorageReport {
    let mut report = check::check(path);
    if report.rows.iter().any(Check::failed) {
        return report;
    }
    let outcome = test_reflink(nodes_dir.unwrap_or(path), path);
    report.rows.push(match outcome {
        Ok(()) => Check::new(
            "reflink",
            true,
            format!(
                "{} can share disk blocks between the database files and {}",
                file_system_name(path),
                path.display()
            ),
        ),
        Err(e) => Check::new("reflink", false, e),
    });
    report.rows.push(Check::skipped(
        "encryption",
        "snapshots are not encrypted: anyone who can read the disk can read them",
    ));
    report.rows.push(Check::skipped(
        "disaster_copy",
        "snapshots are on the same disk as the databases and are lost together with it, so they do not count as a separate copy; keep \
         backups in another storage too",
    ));
    report
}

/// Clones a test file from `source_dir` into `target_dir`, reads it back, and deletes both files.
fn test_reflink(source_dir: &Path, target_dir: &Path) -> Result<()> {
    let source = probe_path(source_dir);
    let target = probe_path(target_dir);
    let outcome = clone_and_compare(&source, &target, source_dir, target_dir);
    for path in [&source, &target] {
        let _ = fs::remove_file(path);
    }
    outcome
}

fn probe_path(dir: &Path) -> PathBuf {
    dir.join(format!(".probe-{:016x}", rand::random::<u64>()))
}

fn clone_and_compare(
    source: &Path,
    target: &Path,
    source_dir: &Path,
    target_dir: &Path,
) -> Result<()> {
    let content: Vec<u8> = (0..256 << 10).map(|_| rand::random()).collect();
    let create = |path: &Path| -> Result<File> {
        let opened =
            OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path);
        opened.map_err(|e| io_error("creating", path, e))
    };
    let mut original = create(source)?;
    original.write_all(&content).map_err(|e| io_error("writing", source, e))?;
    let mut copy = create(target)?;
    ioctl_ficlone(&copy, &original).map_err(|e| clone_error(e, source_dir, target_dir))?;
    let mut read_back = Vec::new();
    copy.read_to_end(&mut read_back).map_err(|e| io_error("reading", target, e))?;
    match read_back == content {
        true => Ok(()),
        false => Err(Error::integrity(format!(
            "{} returned different data than was shared; check the disk",
            target_dir.display()
        ))),
    }
}

fn clone_error(e: Errno, source_dir: &Path, target_dir: &Path) -> Error {
    let target_fs = file_system_name(target_dir);
    let source_fs = file_system_name(source_dir);
    let reason = match e {
        Errno::XDEV => format!(
            "the databases are on another file system ({source_fs}, at {}) than {} ({target_fs}); choose a directory on their file system",
            source_dir.display(),
            target_dir.display()
        ),
        Errno::OPNOTSUPP | Errno::NOTTY | Errno::NOSYS => format!(
            "{target_fs} cannot share disk blocks between files. {SUPPORTED_FILE_SYSTEMS}. Move the data directory to such a file system, or use another kind of \
             storage"
        ),
        Errno::INVAL => format!(
            "{target_fs} does not share these disk blocks (XFS without reflink, or Btrfs with chattr +C on one of the directories). {SUPPORTED_FILE_SYSTEMS}"
        ),
        other => format!(
            "{target_fs} does not share disk blocks between files: {other}. {SUPPORTED_FILE_SYSTEMS}"
        ),
    };
    Error::failed(ErrorCode::NotShared, reason)
}

/// Returns the usual name of the file system that `path` is on.
fn file_system_name(path: &Path) -> String {
    let Ok(stats) = statfs(path) else { return "the file system".into() };
    // The magic numbers that `statfs` reports for each type of file system.
    let names = [
        (0xEF53, "ext4"),
        (0x9123_683E, "Btrfs"),
        (0x5846_5342, "XFS"),
        (0x0102_1994, "tmpfs"),
        (0x794C_7630, "overlayfs"),
        (0x2FC1_2FC1, "ZFS"),
        (0x6969, "NFS"),
        (0xF2F5_2010, "F2FS"),
        (0xCA45_1A4E, "bcachefs"),
    ];
    let magic = u64::from_ne_bytes(stats.f_type.to_ne_bytes()) & 0xFFFF_FFFF;
    names
        .iter()
        .find(|(number, _)| *number == magic)
        .map_or_else(|| format!("this file system ({magic:#x})"), |(_, name)| (*name).into())
}
