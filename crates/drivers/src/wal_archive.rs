//! WAL archiving and point-in-time recovery. "WAL" also stands for other engines' logs, such as the
//! binary log.
//!
//! The engine knows how its WAL is received into a local directory (the spool), and how much of it
//! is complete. The agent runs the receiver, stores the segments as parts (one snapshot each), and
//! fetches them for a restore. A WAL position is a number that only grows within one history,
//! whatever the engine counts: bytes, or files and offsets in them.

pub use crate::found::FoundLog;
use crate::{
    Result,
    node::Node,
    progress::Progress,
    runtime::{FileSpec, InstanceSpec},
    storage::{Depth, Described, LOG, Snapshot, Storage},
};
use async_trait::async_trait;
use mainstay_model::{BackupId, ClusterId, Time, backup::Check, node::Position};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// The directory that holds the segments, in a part's snapshot and in its fetched copy.
pub const PIECES: &str = "log";

/// The keys in a part's facts: its start position, the time up to which it is complete, its first
/// and last segment, its WAL chain, and its number of segments.
pub const FROM: &str = "from";
pub const UNTIL: &str = "until";
pub const FIRST: &str = "first";
pub const LAST: &str = "last";
pub const LINE: &str = "line";
pub const COUNT: &str = "pieces";

impl FoundLog {
    /// Parses a part's metadata. `None` if it is incomplete or inconsistent.
    pub fn of(snapshot: &Snapshot, d: &Described, cluster: &ClusterId) -> Option<FoundLog> {
        let names = &d.facts.names;
        let to = d.facts.stop.as_ref()?;
        let believable = d.label == snapshot.label
            && d.label.kind == LOG
            && &d.label.cluster == cluster
            && d.facts.history == to.history;
        let found = FoundLog {
            snapshot: snapshot.id.clone(),
            part: d.label.backup.clone(),
            line: BackupId::parse(names.get(LINE)?)?,
            history: to.history.clone(),
            from: names.get(FROM)?.parse().ok()?,
            to: to.bytes,
            until: Time::parse(names.get(UNTIL)?)?,
            stored_at: d.label.created_at,
            first: names.get(FIRST)?.clone(),
            last: names.get(LAST)?.clone(),
            pieces: *d.facts.exact.get(COUNT)?,
            bytes: d.data_bytes,
        };
        (believable && found.from <= found.to).then_some(found)
    }
}

/// Lists the parts of the cluster's WAL archive in its repository, without invalid parts and those
/// known to be damaged.
pub async fn found_in(storage: &dyn Storage, cluster: &ClusterId) -> Result<Vec<FoundLog>> {
    found_with_damage(storage, cluster).await.map(|(found, _)| found)
}

/// Like `found_in`, and also returns when each damaged part was stored and what is wrong with it.
pub async fn found_with_damage(
    storage: &dyn Storage,
    cluster: &ClusterId,
) -> Result<(Vec<FoundLog>, Vec<(Time, String)>)> {
    let parts: Vec<Snapshot> =
        storage.list().await?.into_iter().filter(|s| s.label.kind == LOG).collect();
    let ids: Vec<String> = parts.iter().map(|part| part.id.clone()).collect();
    let damaged = storage.scrub(&ids, Depth::Structure, &Progress::default()).await?.damaged;
    let mut all = vec![];
    for snapshot in parts.iter().filter(|part| !damaged.contains_key(&part.id)) {
        all.extend(FoundLog::of(snapshot, &storage.describe(&snapshot.id).await?, cluster));
    }
    Ok((
        all,
        parts
            .iter()
            .filter_map(|part| Some((part.label.created_at, damaged.get(&part.id)?.clone())))
            .collect(),
    ))
}

/// The recovery target of a WAL replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplayGoal {
    pub until: Time,
    /// Whether the target is the end of the archive. `until` is then just some time after that end.
    pub is_end: bool,
}

impl std::fmt::Display for ReplayGoal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.is_end { f.write_str("the end of the archive") } else { self.until.fmt(f) }
    }
}

#[async_trait]
pub trait WalArchive: Send + Sync {
    /// Makes the running primary retain its WAL until it is in `spool`, and returns the receiver
    /// process for the agent to run; `None` if the engine needs none. Called repeatedly, also after
    /// another node became primary. `fresh` discards the earlier state.
    async fn keep(&self, node: &Node, spool: &Path, fresh: bool) -> Result<Option<Keeper>>;

    /// Reports how far the WAL in `spool` reaches. Asks the running primary, and briefly waits for
    /// the spool to catch up.
    async fn reach(&self, node: &Node, spool: &Path) -> Result<Reach>;

    /// Lists the segments in `spool` that hold any WAL after `from` and up to `to`, oldest first.
    fn pieces(&self, spool: &Path, from: u64, to: u64) -> Result<Vec<Piece>>;

    /// Makes the running replica retain its WAL from this position, in case it is promoted. Most
    /// engines keep it long enough anyway.
    async fn retain(&self, _node: &Node, _from: u64) -> Result<()> {
        Ok(())
    }

    /// Prepares the empty `spool`, so that this new primary's WAL continues the archive of an
    /// earlier primary. Returns the reason if that is not possible; [`WalArchive::reach`] may also
    /// detect that later.
    async fn resume(
        &self,
        _node: &Node,
        _spool: &Path,
        _after: &Archived,
    ) -> Result<Option<String>> {
        Ok(Some("this engine cannot continue its archive from another node".into()))
    }

    /// Stops the running node from retaining WAL for the archive. The node need not be a primary.
    async fn release(&self, node: &Node) -> Result<()>;

    /// Sets up the replay, after [`crate::engine::Backups::prepare`] and before the isolated
    /// instance starts. `fetched` has one directory per part (`0`, `1`, ..., oldest first), and is
    /// removed. The instance will replay all writes acknowledged up to `until` and no later ones,
    /// and then end recovery. A WAL with timestamps in whole seconds is replayed to the next full
    /// second.
    async fn replay(&self, node: &Node, fetched: &Path, until: Time) -> Result<()>;

    /// Runs the replay on the running isolated instance, or waits for it to finish, and reports
    /// where it stopped.
    async fn replayed(&self, node: &Node, goal: ReplayGoal) -> Result<Check>;
}

/// The end of a WAL archive.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Archived {
    /// Its `text` is empty if an earlier version of Mainstay stored the last part.
    pub position: Position,
    /// The name of the last segment.
    pub last: String,
}

/// The WAL receiver: the process that writes the primary's WAL to the spool.
#[derive(Debug, Clone, PartialEq)]
pub struct Keeper {
    /// Written before the start.
    pub files: Vec<FileSpec>,
    pub spec: InstanceSpec,
}

/// How far the WAL in a spool reaches.
#[derive(Debug, Clone, PartialEq)]
pub struct Reach {
    /// All WAL up to this position is on disk in the spool.
    pub position: Position,
    /// Every write acknowledged up to this time is before `position`. `None` if the spool lags
    /// behind.
    pub at: Option<Time>,
    /// Why the WAL can never continue from where the spool ended.
    pub broken: Option<String>,
}

/// One WAL segment, or another file in the spool.
#[derive(Debug, Clone, PartialEq)]
pub struct Piece {
    pub name: String,
    pub path: PathBuf,
    /// The path to which a partial segment is renamed if it is completed in the meantime.
    pub completed: Option<PathBuf>,
    /// The WAL positions that the file covers. `None` for a file that goes with every part, such as
    /// a timeline history file.
    pub range: Option<(u64, u64)>,
    /// How many bytes of the file are valid WAL. It is stored at its full `size`, with zeros for
    /// the rest.
    pub valid: u64,
    pub size: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::SnapshotLabel;
    use mainstay_model::backup::Facts;

    #[test]
    fn a_part_is_believed_when_it_says_all_of_itself_and_nothing_else() {
        let cluster = ClusterId::new();
        let line = BackupId::new();
        let label = SnapshotLabel {
            backup: BackupId::new(),
            cluster: cluster.clone(),
            cluster_name: "shop".into(),
            kind: LOG.into(),
            description: String::new(),
            created_at: Time(7),
        };
        let stop = Position::in_bytes("sys/1", "0/30", 48);
        let names = [
            (FROM, "16"),
            (UNTIL, "2026-11-30T10:00:00Z"),
            (FIRST, "a"),
            (LAST, "b"),
            (LINE, line.as_str()),
        ];
        let facts = Facts {
            history: stop.history.clone(),
            stop: Some(stop),
            exact: [(COUNT.to_string(), 2)].into(),
            names: names.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect(),
            ..Facts::default()
        };
        let snapshot = Snapshot { id: "s".into(), label: label.clone(), time: Time(8) };
        let said = |change: &dyn Fn(&mut Described)| {
            let mut d = Described { label: label.clone(), facts: facts.clone(), data_bytes: 32 };
            change(&mut d);
            FoundLog::of(&snapshot, &d, &cluster)
        };
        let found = said(&|_| {}).unwrap();
        assert_eq!(
            (found.from, found.to, found.pieces, found.bytes, found.line),
            (16, 48, 2, 32, line)
        );
        let lies: [&dyn Fn(&mut Described); 6] = [
            &|d| d.label.cluster = ClusterId::new(),
            &|d| d.label.kind = "manual".into(),
            &|d| drop(d.facts.names.remove(UNTIL)),
            &|d| drop(d.facts.names.insert(FROM.into(), "49".into())),
            &|d| drop(d.facts.names.insert(LINE.into(), "../x".into())),
            &|d| d.facts.history = "other/1".into(),
        ];
        for (n, lie) in lies.iter().enumerate() {
            assert_eq!(said(lie), None, "{n}");
        }
    }
}
