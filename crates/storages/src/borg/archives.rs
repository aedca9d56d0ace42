//! Lists and names a repository's archives. A backup is an archive named after the backup's id,
//! with the label as its comment.

use super::{child::QUICK, repo::Repo};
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

pub const PENDING: &str = "pending-";
/// How the name of an archive begins in the repository of the WAL archive.
pub const PART: &str = "log-";

/// `None` for an archive that is neither a backup nor a part of the WAL archive.
pub fn backup_of(name: &str) -> Option<BackupId> {
    BackupId::parse(name.strip_prefix(PART).unwrap_or(name))
}

/// Whether the snapshot is in the repository of the WAL archive.
pub fn is_part(snapshot: &str) -> bool {
    snapshot.starts_with(PART) && backup_of(snapshot).is_some()
}

/// The name an archive has until it was read back.
pub fn pending(backup: &BackupId) -> String {
    format!("{PENDING}{backup}")
}

impl BorgArchive {
    pub fn time(&self) -> Result<Time> {
        parse_time(&self.end)
    }

    pub fn is_pending(&self) -> bool {
        self.name.starts_with(PENDING)
    }

    /// `None` for an archive that is not a backup.
    pub fn backup(&self) -> Option<BackupId> {
        backup_of(&self.name)
    }

    pub fn has_wal(&self) -> bool {
        serde_json::from_str::<SnapshotLabel>(&self.comment)
            .is_ok_and(|label| label.kind == WAL_KIND)
    }
}

/// Borg tells local times, and for our runs UTC is local.
pub fn parse_time(text: &str) -> Result<Time> {
    let civil: jiff::civil::DateTime = text.parse().map_err(Error::internal)?;
    let zoned = civil.to_zoned(jiff::tz::TimeZone::UTC).map_err(Error::internal)?;
    Ok(zoned.timestamp().into())
}

/// The comment an archive is made with. Borg fills in what stands in braces there, unless they are
/// doubled.
pub fn comment(label: &SnapshotLabel) -> Result<String> {
    let json = serde_json::to_string(label).map_err(Error::internal)?;
    Ok(json.replace('{', "{{").replace('}', "}}"))
}

/// Oldest first. An archive with a backup's name and no label fails the whole list: one that leaves
/// it out would look complete.
pub fn published(all: &[BorgArchive]) -> Result<Vec<Snapshot>> {
    let mut list = Vec::new();
    for archive in all {
        let Some(backup) = archive.backup() else { continue };
        let label: SnapshotLabel = serde_json::from_str(&archive.comment)
            .ok()
            .filter(|label: &SnapshotLabel| label.backup == backup)
            .ok_or_else(|| {
                Error::integrity(format!("the comment of archive {} was changed", archive.name))
            })?;
        list.push(Snapshot { id: archive.name.clone(), label, time: archive.time()? });
    }
    Ok(oldest_first(list))
}

pub fn oldest_first(mut list: Vec<Snapshot>) -> Vec<Snapshot> {
    list.sort_by(|a, b| {
        (a.label.created_at, &a.label.backup).cmp(&(b.label.created_at, &b.label.backup))
    });
    list
}

/// How Borg is asked which archives there are.
pub const LIST: [&str; 4] = ["list", "--json", "--format", "{comment}{end}"];

pub fn all_of(out: &ToolOutput) -> Result<Vec<BorgArchive>> {
    let said: Archives = serde_json::from_slice(&out.stdout).map_err(Error::internal)?;
    Ok(said.archives)
}

impl Repo {
    pub async fn archives(&self) -> Result<Vec<BorgArchive>> {
        all_of(&self.run(&LIST, std::slice::from_ref(&self.url), QUICK).await?)
    }

    /// The name of a published archive, which is the id of its snapshot.
    pub fn name_of(&self, backup: &BackupId) -> String {
        if self.is_log { format!("{PART}{backup}") } else { backup.to_string() }
    }
}
