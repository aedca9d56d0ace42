//! The health check of an SFTP storage. It tries the operations that backups need.

use super::{
    directory::{Sftp, disk_space},
    requests::read,
};
use crate::backends::{
    PutOutcome,
    check::{is_full, write_test_check, wrong_setting_check},
};
use bytes::Bytes;
use mainstay_drivers::storage::StorageReport;
use mainstay_model::{Error, ErrorCode, Result, backup::Check};
use russh_sftp::extensions::FSYNC;

/// With less free space than this, the check fails.
const MIN_FREE_BYTES: u64 = 1 << 30;

pub async fn check(sftp: &Sftp) -> Result<StorageReport> {
    let mut report = StorageReport { rows: vec![], free_bytes: None, total_bytes: None };
    let reached = sftp.client.with_session(async |_| Ok(())).await.map(drop);
    let is_reached = reached.is_ok();
    let cause = reached.as_ref().err().and_then(|e| wrong_setting(sftp, e));
    report.rows.push(outcome_check(
        "reach",
        reached,
        "the host key is correct, and the login was successful",
    ));
    report.rows.extend(cause);
    if !is_reached {
        return Ok(report);
    }
    let created = sftp.make_dirs(&format!("{}/tmp", sftp.root)).await;
    let is_usable = created.is_ok();
    let mut is_disk_full = is_full(&created);
    report.rows.push(write_test_check("directory", created, "the directory exists"));
    if is_usable {
        is_disk_full = test_operations(sftp, &mut report.rows).await;
    }
    if is_usable || is_disk_full {
        check_sync_and_space(sftp, &mut report, is_disk_full).await?;
    }
    Ok(report)
}

/// Returns a check that names the setting which caused `error`, if the error points to one.
fn wrong_setting(sftp: &Sftp, error: &Error) -> Option<Check> {
    let (setting, options) = match error.code {
        ErrorCode::HostKeyChanged => ("host_key", "--host-key KEY"),
        ErrorCode::Forbidden if sftp.client.has_password() => ("password", "--password-file FILE"),
        ErrorCode::Forbidden => ("ssh_key", "--ssh-key-file FILE"),
        _ => return None,
    };
    Some(wrong_setting_check(setting, &sftp.client.name, options))
}

fn outcome_check(name: &str, outcome: Result<()>, success_detail: &str) -> Check {
    match outcome {
        Ok(()) => Check::new(name, true, success_detail),
        Err(e) => Check::new(name, false, e),
    }
}

/// Tests each operation on a test file. Returns whether the server's disk is full.
async fn test_operations(sftp: &Sftp, checks: &mut Vec<Check>) -> bool {
    let content: Bytes = (0..256 << 10).map(|_| rand::random::<u8>()).collect::<Vec<_>>().into();
    let path = format!("{}/.mainstay-probe-{:016x}", sftp.root, rand::random::<u64>());
    let write_result = sftp.put(&path, std::slice::from_ref(&content)).await.map(drop);
    let is_written = write_result.is_ok();
    let is_disk_full = is_full(&write_result);
    checks.push(write_test_check("write", write_result, "a test file was written and renamed"));
    if !is_written {
        return is_disk_full;
    }
    let compare = |actual: &[u8], expected: &[u8]| match actual == expected {
        true => Ok(()),
        false => Err(Error::integrity(
            "the server returned different data than was written; do not use it for backups",
        )),
    };
    let whole = sftp.read_whole(&path).await.and_then(|actual| compare(&actual, &content));
    checks.push(outcome_check("read", whole, "the test file was read back and is identical"));
    let part =
        sftp.run("reading", &path, async |session| read(session, &path, 1000, 50_000).await).await;
    checks.push(outcome_check(
        "ranged_read",
        part.and_then(|actual| compare(&actual, &content[1000..51_000])),
        "a part of the test file was read back",
    ));
    checks.push(outcome_check(
        "list_after_write",
        check_listing(sftp, &path, true).await,
        "the test file was in the list immediately",
    ));
    checks.push(outcome_check(
        "conditional_put",
        check_no_overwrite(sftp, &path).await,
        "existing files are not overwritten",
    ));
    let removed = match sftp.remove_file(&path).await {
        Ok(()) => check_listing(sftp, &path, false).await,
        Err(e) => Err(e),
    };
    checks.push(outcome_check(
        "delete",
        removed,
        "the test file was deleted, and is no longer in the list",
    ));
    // A storage's directory holds only projects. This `tmp` was needed only for the test.
    let tmp = format!("{}/tmp", sftp.root);
    let _ = sftp.client.with_session(async |session| session.sftp.rmdir(&tmp).await).await;
    false
}

async fn check_no_overwrite(sftp: &Sftp, path: &str) -> Result<()> {
    match sftp.put(path, &[Bytes::from_static(b"other")]).await? {
        PutOutcome::AlreadyExists => Ok(()),
        PutOutcome::Written => Err(Error::failed(
            ErrorCode::Overwrites,
            "the server overwrites existing files when renaming; backups need a server that refuses this (OpenSSH does)",
        )),
    }
}

/// Fails unless the listing has the file exactly if `is_expected`.
async fn check_listing(sftp: &Sftp, path: &str, is_expected: bool) -> Result<()> {
    let name = path.rsplit('/').next().unwrap_or_default();
    let is_listed = sftp
        .list_dir(&sftp.root)
        .await?
        .unwrap_or_default()
        .iter()
        .any(|file| file.filename == name);
    match is_listed == is_expected {
        true => Ok(()),
        false => Err(Error::failed(
            ErrorCode::StaleList,
            "the directory listing does not show recent changes; backups need a server with up-to-date listings",
        )),
    }
}

/// Adds the checks that say whether files can be synced, and how much space is free.
async fn check_sync_and_space(
    sftp: &Sftp,
    report: &mut StorageReport,
    is_disk_full: bool,
) -> Result<()> {
    let can_sync =
        sftp.run("asking", &sftp.root, async |session| Ok(session.has_extension(FSYNC))).await?;
    report.rows.push(match can_sync {
        true => Check::new("sync", true, "files are synced to the server's disk"),
        false => Check::skipped(
            "sync",
            "the server does not support syncing files to its disk; after a power failure there, the latest backups may be damaged",
        ),
    });
    let space = disk_space(sftp).await?;
    report.free_bytes = space.map(|(free, _)| free);
    report.total_bytes = space.map(|(_, total)| total);
    if is_disk_full {
        report.rows.push(Check::new(
            "space",
            false,
            "the storage is full; delete backups or free some space",
        ));
        return Ok(());
    }
    let Some((free, _)) = space else {
        report.rows.push(Check::skipped(
            "space",
            "unknown: the server does not report free space; monitor it on the server",
        ));
        return Ok(());
    };
    let detail = format!("{} MiB free", free >> 20);
    report.rows.push(match free >= MIN_FREE_BYTES {
        true => Check::new("space", true, detail),
        false => Check::new(
            "space",
            false,
            format!("only {detail}; free some space or choose a larger disk"),
        ),
    });
    Ok(())
}
