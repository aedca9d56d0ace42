//! The health check of an SFTP storage. It tries the operations that backups need.

use super::{
    directory::{Sftp, room},
    requests::read,
};
use crate::backends::{
    Put,
    check::{is_full, written_row, wrong_setting_row},
};
use bytes::Bytes;
use mainstay_drivers::storage::StorageReport;
use mainstay_model::{Error, ErrorCode, Result, backup::Check};
use russh_sftp::extensions::FSYNC;

/// Below this a place is called full.
const LITTLE: u64 = 1 << 30;

pub async fn check(sftp: &Sftp) -> Result<StorageReport> {
    let mut report = StorageReport { rows: vec![], free_bytes: None, total_bytes: None };
    let reached = sftp.link.with(async |_| Ok(())).await.map(drop);
    let there = reached.is_ok();
    let cause = reached.as_ref().err().and_then(|e| wrong_setting(sftp, e));
    report.rows.push(row(
        "reach",
        reached,
        "the host key is correct, and the login was successful",
    ));
    report.rows.extend(cause);
    if !there {
        return Ok(report);
    }
    let made = sftp.make_dirs(&format!("{}/tmp", sftp.root)).await;
    let usable = made.is_ok();
    let mut full = is_full(&made);
    report.rows.push(written_row("directory", made, "the directory exists"));
    if usable {
        full = exercise(sftp, &mut report.rows).await;
    }
    if usable || full {
        space(sftp, &mut report, full).await?;
    }
    Ok(report)
}

fn wrong_setting(sftp: &Sftp, error: &Error) -> Option<Check> {
    let (setting, options) = match error.code {
        ErrorCode::HostKeyChanged => ("host_key", "--host-key KEY"),
        ErrorCode::Forbidden if sftp.link.has_password() => ("password", "--password-file FILE"),
        ErrorCode::Forbidden => ("ssh_key", "--ssh-key-file FILE"),
        _ => return None,
    };
    Some(wrong_setting_row(setting, &sftp.link.name, options))
}

fn row(name: &str, outcome: Result<()>, good: &str) -> Check {
    match outcome {
        Ok(()) => Check::new(name, true, good),
        Err(e) => Check::new(name, false, e.message),
    }
}

/// Whether the disk there is full.
async fn exercise(sftp: &Sftp, rows: &mut Vec<Check>) -> bool {
    let content: Bytes = (0..256 << 10).map(|_| rand::random::<u8>()).collect::<Vec<_>>().into();
    let path = format!("{}/.mainstay-probe-{:016x}", sftp.root, rand::random::<u64>());
    let wrote = sftp.put(&path, std::slice::from_ref(&content)).await.map(drop);
    let written = wrote.is_ok();
    let full = is_full(&wrote);
    rows.push(written_row("write", wrote, "a test file was written and renamed"));
    if !written {
        return full;
    }
    let same = |got: &[u8], wanted: &[u8]| match got == wanted {
        true => Ok(()),
        false => Err(Error::integrity(
            "the server returned different data than was written; do not use it for backups",
        )),
    };
    let whole = sftp.read_whole(&path).await.and_then(|got| same(&got, &content));
    rows.push(row("read", whole, "the test file was read back and is identical"));
    let part = sftp.must("reading", &path, async |s| read(s, &path, 1000, 50_000).await).await;
    rows.push(row(
        "ranged_read",
        part.and_then(|got| same(&got, &content[1000..51_000])),
        "a part of the test file was read back",
    ));
    rows.push(row(
        "list_after_write",
        listed(sftp, &path, true).await,
        "the test file was in the list immediately",
    ));
    rows.push(row(
        "conditional_put",
        kept(sftp, &path).await,
        "existing files are not overwritten",
    ));
    let removed = match sftp.remove_file(&path).await {
        Ok(()) => listed(sftp, &path, false).await,
        Err(e) => Err(e),
    };
    rows.push(row("delete", removed, "the test file was deleted, and is no longer in the list"));
    // The directory of a storage holds projects; this one was only for the probe.
    let tmp = format!("{}/tmp", sftp.root);
    let _ = sftp.link.with(async |s| s.sftp.rmdir(&tmp).await).await;
    false
}

async fn kept(sftp: &Sftp, path: &str) -> Result<()> {
    match sftp.put(path, &[Bytes::from_static(b"other")]).await? {
        Put::Taken => Ok(()),
        Put::Written => Err(Error::failed(
            ErrorCode::Overwrites,
            "the server overwrites existing files when renaming; backups need a server that refuses this (OpenSSH does)",
        )),
    }
}

async fn listed(sftp: &Sftp, path: &str, wanted: bool) -> Result<()> {
    let name = path.rsplit('/').next().unwrap_or_default();
    let there =
        sftp.entries(&sftp.root).await?.unwrap_or_default().iter().any(|f| f.filename == name);
    match there == wanted {
        true => Ok(()),
        false => Err(Error::failed(
            ErrorCode::StaleList,
            "the directory listing does not show recent changes; backups need a server with up-to-date listings",
        )),
    }
}

/// Whether files are synced, and how much room there is.
async fn space(sftp: &Sftp, report: &mut StorageReport, full: bool) -> Result<()> {
    let sync = sftp.must("asking", &sftp.root, async |s| Ok(s.has(FSYNC))).await?;
    report.rows.push(match sync {
        true => Check::new("sync", true, "files are synced to the server's disk"),
        false => Check::skipped(
            "sync",
            "the server does not support syncing files to its disk; after a power failure there, the latest backups may be damaged",
        ),
    });
    let found = room(sftp).await?;
    (report.free_bytes, report.total_bytes) =
        (found.map(|(free, _)| free), found.map(|(_, total)| total));
    if full {
        report.rows.push(Check::new(
            "space",
            false,
            "the storage is full; delete backups or free some space",
        ));
        return Ok(());
    }
    let Some((free, _)) = found else {
        report.rows.push(Check::skipped(
            "space",
            "unknown: the server does not report free space; monitor it on the server",
        ));
        return Ok(());
    };
    let said = format!("{} MiB free", free >> 20);
    report.rows.push(match free >= LITTLE {
        true => Check::new("space", true, said),
        false => Check::new(
            "space",
            false,
            format!("only {said}; free some space or choose a larger disk"),
        ),
    });
    Ok(())
}
