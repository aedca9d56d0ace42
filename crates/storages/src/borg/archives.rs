//! Lists and names a repository's archives. A backup is an archive named after the backup's id,
//! with the label as its comment.

use super::{process::SHORT_TIMEOUT, repo::Repo};
use mainstay_drivers::{
    runtime::ToolOutput,
    storage::{Snapshot, SnapshotLabel, WAL_KIND},
};
use mainstay_model::{BackupId, Error, Result, Time};
use serde::Deserialize;

#[derive(Debug, Deserialize)]
pub struct BorgArchive {
    pub name: String,
    #[serde(default)]
    comment: String,
    end: String,
}

#[derive(Deserialize)]
struct Archives {
    archives: Vec<BorgArchive>,
}

/// The prefix of an archive's name until it was read back.
pub const PENDING_PREFIX: &str = "pending-";
/// The prefix of the archives' names in the repository of the WAL archive.
pub const WAL_PREFIX: &str = "log-";

/// Returns `None` for an archive that is neither a backup nor a part of the WAL archive.
pub fn parse_backup_id(name: &str) -> Option<BackupId> {
    BackupId::parse(name.strip_prefix(WAL_PREFIX).unwrap_or(name))
}

/// Whether the snapshot is in the repository of the WAL archive. The name of its archive shows
/// that.
pub fn is_wal_part(snapshot: &str) -> bool {
    snapshot.starts_with(WAL_PREFIX) && parse_backup_id(snapshot).is_some()
}

/// Returns the name that an archive has until it was read back.
pub fn pending_name(backup: &BackupId) -> String {
    format!("{PENDING_PREFIX}{backup}")
}

impl BorgArchive {
    pub fn time(&self) -> Result<Time> {
        parse_time(&self.end)
    }

    pub fn is_pending(&self) -> bool {
        self.name.starts_with(PENDING_PREFIX)
    }

    /// Returns `None` for an archive that is not a backup.
    pub fn backup(&self) -> Option<BackupId> {
        parse_backup_id(&self.name)
    }

    /// Whether the archive's label says that it holds WAL, in whichever repository it is.
    pub fn has_wal(&self) -> bool {
        serde_json::from_str::<SnapshotLabel>(&self.comment)
            .is_ok_and(|label| label.kind == WAL_KIND)
    }
}

/// Parses a time from Borg's output. Borg prints local times, and Mainstay runs it in UTC.
pub fn parse_time(text: &str) -> Result<Time> {
    let civil: jiff::civil::DateTime = text.parse().map_err(Error::internal)?;
    let zoned = civil.to_zoned(jiff::tz::TimeZone::UTC).map_err(Error::internal)?;
    Ok(zoned.timestamp().into())
}

/// Returns the label as an archive's comment. Braces are doubled, as Borg would expand them as
/// placeholders.
pub fn label_comment(label: &SnapshotLabel) -> Result<String> {
    let json = serde_json::to_string(label).map_err(Error::internal)?;
    Ok(json.replace('{', "{{").replace('}', "}}"))
}

/// Returns the published snapshots, oldest first. Fails if an archive has a backup's name but no
/// valid label, because a list without it would look complete.
pub fn published_snapshots(archives: &[BorgArchive]) -> Result<Vec<Snapshot>> {
    let mut snapshots = Vec::new();
    for archive in archives {
        let Some(backup) = archive.backup() else { continue };
        let label: SnapshotLabel = serde_json::from_str(&archive.comment)
            .ok()
            .filter(|label: &SnapshotLabel| label.backup == backup)
            .ok_or_else(|| {
                Error::integrity(format!("the comment of archive {} was changed", archive.name))
            })?;
        snapshots.push(Snapshot { id: archive.name.clone(), label, time: archive.time()? });
    }
    Ok(sort_oldest_first(snapshots))
}

pub fn sort_oldest_first(mut snapshots: Vec<Snapshot>) -> Vec<Snapshot> {
    snapshots.sort_by(|a, b| {
        (a.label.created_at, &a.label.backup).cmp(&(b.label.created_at, &b.label.backup))
    });
    snapshots
}

/// The arguments that list a repository's archives with their comments.
pub const LIST_ARGS: [&str; 4] = ["list", "--json", "--format", "{comment}{end}"];

pub fn parse_archives(output: &ToolOutput) -> Result<Vec<BorgArchive>> {
    let listing: Archives = serde_json::from_slice(&output.stdout).map_err(Error::internal)?;
    Ok(listing.archives)
}

impl Repo {
    pub async fn list_archives(&self) -> Result<Vec<BorgArchive>> {
        parse_archives(&self.run(&LIST_ARGS, std::slice::from_ref(&self.url), SHORT_TIMEOUT).await?)
    }

    /// Returns the name of a backup's published archive, which is also the ID of its snapshot.
    pub fn archive_name(&self, backup: &BackupId) -> String {
        if self.is_wal { format!("{WAL_PREFIX}{backup}") } else { backup.to_string() }
    }
}
