//! WAL archiving and point-in-time recovery. "WAL" also stands for other engines' logs, such as the
//! binary log.
//!
//! The engine knows how its WAL is received into a local directory (the spool), and how much of it
//! is complete. The agent runs the receiver, stores the segments as parts (one snapshot each), and
//! fetches them for a restore. A WAL position is a number that only grows within one history,
//! whatever the engine counts: bytes, or files and offsets in them. The positions of shards are
//! compared with each other, so they must be times in microseconds.

pub use crate::discovery::DiscoveredWalPart;
use crate::{
    Result,
    changes::{ChangeLog, ListedChanges, ReplayStop},
    node::Node,
    progress::Progress,
    runtime::{FileSpec, InstanceSpec},
    storage::{ScrubDepth, Snapshot, SnapshotDescription, Storage, WAL_KIND},
};
use async_trait::async_trait;
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, Time,
    backup::{BackupMetadata, Check},
    node::WalPosition,
};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// The directory that holds the WAL segments, in a snapshot of the WAL archive and in its fetched
/// copy.
pub const SEGMENTS_DIR: &str = "log";

// Stored snapshots have these keys, so their values cannot change with the names in the code.

/// The metadata key for the WAL position at which a snapshot of the WAL archive starts.
pub const KEY_FROM: &str = "from";
/// The metadata key for the time up to which the WAL archive is complete with this snapshot.
pub const KEY_UNTIL: &str = "until";
/// The metadata key for the name of the first WAL segment in a snapshot of the WAL archive.
pub const KEY_FIRST_SEGMENT: &str = "first";
/// The metadata key for the name of the last WAL segment in a snapshot of the WAL archive.
pub const KEY_LAST_SEGMENT: &str = "last";
/// The metadata key for the ID of the WAL chain (an unbroken run of WAL) that a part belongs to.
pub const KEY_CHAIN: &str = "line";
/// The metadata key for the number of WAL segments in a snapshot of the WAL archive.
pub const KEY_SEGMENT_COUNT: &str = "pieces";

impl DiscoveredWalPart {
    /// Parses a part's metadata. `None` if it is incomplete or inconsistent.
    pub fn from_snapshot(
        snapshot: &Snapshot,
        description: &SnapshotDescription,
        cluster: &ClusterId,
    ) -> Option<DiscoveredWalPart> {
        let SnapshotDescription { label, facts, data_bytes } = description;
        let names = &facts.names;
        let to = facts.stop.as_ref()?;
        let is_consistent = *label == snapshot.label
            && label.kind == WAL_KIND
            && &label.cluster == cluster
            && facts.history == to.history;
        let found = DiscoveredWalPart {
            snapshot: snapshot.id.clone(),
            part: label.backup.clone(),
            chain: BackupId::parse(names.get(KEY_CHAIN)?)?,
            history: to.history.clone(),
            from: names.get(KEY_FROM)?.parse().ok()?,
            to: to.bytes,
            until: Time::parse(names.get(KEY_UNTIL)?)?,
            stored_at: label.created_at,
            first: names.get(KEY_FIRST_SEGMENT)?.clone(),
            last: names.get(KEY_LAST_SEGMENT)?.clone(),
            segments: *facts.exact.get(KEY_SEGMENT_COUNT)?,
            bytes: *data_bytes,
            changes: ListedChanges::read(facts),
        };
        (is_consistent && found.from <= found.to).then_some(found)
    }
}

/// Lists the parts of the cluster's WAL archive in its repository, without invalid parts and those
/// known to be damaged.
pub async fn list_wal_parts(
    storage: &dyn Storage,
    cluster: &ClusterId,
) -> Result<Vec<DiscoveredWalPart>> {
    scan_wal_parts(storage, cluster).await.map(|(found, _)| found)
}

/// Lists the archive's parts like `list_wal_parts`, and also returns when each damaged part was
/// stored and what is wrong with it.
pub async fn scan_wal_parts(
    storage: &dyn Storage,
    cluster: &ClusterId,
) -> Result<(Vec<DiscoveredWalPart>, Vec<(Time, String)>)> {
    let parts: Vec<Snapshot> =
        storage.list().await?.into_iter().filter(|s| s.label.kind == WAL_KIND).collect();
    let ids: Vec<String> = parts.iter().map(|part| part.id.clone()).collect();
    let damaged = storage.scrub(&ids, ScrubDepth::Structure, &Progress::default()).await?.damaged;
    let sound: Vec<Snapshot> =
        parts.iter().filter(|part| !damaged.contains_key(&part.id)).cloned().collect();
    // An archive has up to thousands of parts, and each takes several round trips. So the list is
    // cut into four quarters, which are read at the same time.
    let (older, newer) = sound.split_at(sound.len() / 2);
    let (first, second) = older.split_at(older.len() / 2);
    let (third, fourth) = newer.split_at(newer.len() / 2);
    let quarters = tokio::try_join!(
        describe_parts(storage, first, cluster),
        describe_parts(storage, second, cluster),
        describe_parts(storage, third, cluster),
        describe_parts(storage, fourth, cluster),
    )?;
    let mut found = [quarters.0, quarters.1, quarters.2, quarters.3].concat();
    limit_changes(&mut found);
    let damage_reports = parts
        .iter()
        .filter_map(|part| Some((part.label.created_at, damaged.get(&part.id)?.clone())))
        .collect();
    Ok((found, damage_reports))
}

/// Keeps only as many of the newest notable changes as fit into one reply of an agent.
pub fn limit_changes(parts: &mut [DiscoveredWalPart]) {
    const MAX_EFFECTS: usize = 8000;
    let mut room = MAX_EFFECTS;
    let mut newest_first = Vec::from_iter(parts);
    newest_first.sort_by_key(|part| std::cmp::Reverse(part.until));
    newest_first.into_iter().for_each(|part| part.changes.fit_into(&mut room));
}

/// Reads the metadata of these parts one after the other, and skips the invalid ones.
async fn describe_parts(
    storage: &dyn Storage,
    parts: &[Snapshot],
    cluster: &ClusterId,
) -> Result<Vec<DiscoveredWalPart>> {
    let mut found = vec![];
    for snapshot in parts {
        let description = storage.describe(&snapshot.id).await?;
        found.extend(DiscoveredWalPart::from_snapshot(snapshot, &description, cluster));
    }
    Ok(found)
}

/// The recovery target of a WAL replay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplayTarget {
    /// The recovery target time: writes acknowledged up to it are replayed.
    pub until: Time,
    /// Whether the target is the end of the archive. `until` is then just some time after that end.
    pub is_end: bool,
    /// The change at which the replay stops. `until` is then only for messages.
    pub stop: Option<ReplayStop>,
}

impl std::fmt::Display for ReplayTarget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.is_end { f.write_str("the end of the archive") } else { self.until.fmt(f) }
    }
}

/// The error for WAL that was read completely, but that the engine cannot apply. It leaves a gap in
/// the recovery window, so it must not be used if the host may be the cause.
pub fn replay_error(reason: String, last_good: Option<Time>) -> Error {
    let error = Error::integrity(reason).with_code(ErrorCode::ReplayFailed).with_field("until");
    // The last good moment is offered as a choice for `until`. `last_good_moment` reads it back.
    Error { choices: last_good.iter().map(Time::to_string).collect(), ..error }
}

/// The last moment before the WAL that has failed, if a [`replay_error`] has it.
pub fn last_good_moment(error: &Error) -> Option<Time> {
    Time::parse(error.choices.first()?)
}

/// An engine's part of point-in-time recovery: receives WAL into a local directory (the spool), and
/// replays archived WAL in a restore.
#[async_trait]
pub trait WalArchiver: Send + Sync {
    /// Makes the running primary retain its WAL until it is in `spool`, and returns the receiver
    /// process for the agent to run; `None` if the engine needs none. Called repeatedly, also after
    /// another node became primary. `fresh` discards the earlier state.
    async fn ensure_archiving(
        &self,
        node: &Node,
        spool: &Path,
        fresh: bool,
    ) -> Result<Option<WalReceiver>>;

    /// Reports how far the WAL in `spool` reaches. Asks the running primary, and briefly waits for
    /// the spool to catch up.
    async fn spool_end(&self, node: &Node, spool: &Path) -> Result<SpoolEnd>;

    /// Lists the segments in `spool` that hold any WAL after `from` and up to `to`, oldest first.
    fn list_segments(&self, spool: &Path, from: u64, to: u64) -> Result<Vec<WalSegment>>;

    /// Makes the running replica retain its WAL from this position, in case it is promoted. Most
    /// engines keep it long enough anyway.
    async fn retain_wal(&self, _node: &Node, _from: u64) -> Result<()> {
        Ok(())
    }

    /// After a promotion, prepares the empty `spool` (the local directory of received WAL), so that
    /// the new primary's WAL continues the existing archive. Returns the reason if that is not
    /// possible; [`WalArchiver::spool_end`] may also detect that later.
    async fn resume_archiving(
        &self,
        _node: &Node,
        _spool: &Path,
        _after: &WalArchiveEnd,
    ) -> Result<Option<String>> {
        Ok(Some("this engine cannot continue its archive from another node".into()))
    }

    /// Stops the running node from retaining WAL for the archive. The node need not be a primary.
    async fn release_wal(&self, node: &Node) -> Result<()>;

    /// Whether the archived file with this name and size has only WAL from before the backup began,
    /// so that a replay onto the backup does not need it.
    fn precedes_backup(&self, _name: &str, _size: u64, _backup: &BackupMetadata) -> bool {
        false
    }

    /// Sets up the replay, after [`crate::engine::Backups::prepare_restore`] and before the
    /// isolated instance starts. `fetched` has one directory per part (`0`, `1`, ..., oldest
    /// first), and is removed. The instance will replay all writes acknowledged up to the target and
    /// no later ones, and then end recovery. A WAL with timestamps in whole seconds is replayed to
    /// the next full second.
    async fn prepare_replay(
        &self,
        node: &Node,
        fetched: &Path,
        target: &ReplayTarget,
    ) -> Result<()>;

    /// Runs the replay on the running isolated instance, or waits for it to finish, and reports
    /// where it stopped.
    async fn finish_replay(&self, node: &Node, target: &ReplayTarget) -> Result<Check>;

    /// Returns a [`replay_error`] if the isolated instance has ended because of the WAL, according
    /// to its `log`. Only for engines that replay while they start.
    async fn find_replay_error(&self, _node: &Node, _log: &[String]) -> Option<Error> {
        None
    }

    /// The engine's support for listing and undoing single changes.
    fn changes(&self) -> Option<&dyn ChangeLog> {
        None
    }
}

/// The end of a WAL archive.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WalArchiveEnd {
    /// The WAL position at which the archive ends. Its `text` is empty if an earlier version of
    /// Mainstay stored the last part.
    pub position: WalPosition,
    /// The name of the archive's last WAL segment.
    pub last: String,
}

/// The WAL receiver: the process that writes the primary's WAL to the spool.
#[derive(Debug, Clone, PartialEq)]
pub struct WalReceiver {
    /// The files to write before the receiver starts.
    pub files: Vec<FileSpec>,
    /// The receiver process to start.
    pub spec: InstanceSpec,
}

/// How far the WAL reaches in a spool, the local directory in which it waits to be archived.
#[derive(Debug, Clone, PartialEq)]
pub struct SpoolEnd {
    /// All WAL up to this position is on disk in the spool.
    pub position: WalPosition,
    /// A time up to which the received WAL is complete: every write acknowledged by then is before
    /// `position`. `None` if receiving lags behind the primary.
    pub at: Option<Time>,
    /// Why the primary's WAL can never continue the WAL received so far, for example because a part
    /// of it is gone. `None` if archiving can go on. If `at` is set too, the WAL up to `position`
    /// is to be archived first.
    pub broken: Option<String>,
    /// Whether the archive is `broken` by a change that has given each replica its own values.
    pub replicas_differ: bool,
}

/// One WAL segment, or another file in the spool.
#[derive(Debug, Clone, PartialEq)]
pub struct WalSegment {
    /// The file's name in the WAL archive.
    pub name: String,
    /// The file's current path in the spool, the local directory of received WAL.
    pub path: PathBuf,
    /// The path that a partial segment is renamed to when it is completed. It is read if `path` is
    /// gone by then.
    pub completed: Option<PathBuf>,
    /// The WAL positions that the file covers. `None` for a file that goes with every part, such as
    /// a timeline history file.
    pub range: Option<(u64, u64)>,
    /// How many bytes of the file are valid WAL. It is stored at its full `size`, with zeros for
    /// the rest.
    pub valid_bytes: u64,
    /// The file's full size in bytes, as it is archived.
    pub size: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::SnapshotLabel;
    use mainstay_model::change::{Change, Effect, EffectKind};

    #[test]
    fn a_part_is_believed_when_it_says_all_of_itself_and_nothing_else() {
        let cluster = ClusterId::new();
        let line = BackupId::new();
        let label = SnapshotLabel {
            backup: BackupId::new(),
            cluster: cluster.clone(),
            cluster_name: "shop".into(),
            kind: WAL_KIND.into(),
            description: String::new(),
            created_at: Time(7),
        };
        let stop = WalPosition::from_bytes("sys/1", "0/30", 48);
        let names = [
            (KEY_FROM, "16"),
            (KEY_UNTIL, "2026-11-30T10:00:00Z"),
            (KEY_FIRST_SEGMENT, "a"),
            (KEY_LAST_SEGMENT, "b"),
            (KEY_CHAIN, line.as_str()),
        ];
        let facts = BackupMetadata {
            history: stop.history.clone(),
            stop: Some(stop),
            exact: [(KEY_SEGMENT_COUNT.to_string(), 2)].into(),
            names: names.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect(),
            ..BackupMetadata::default()
        };
        let snapshot = Snapshot { id: "s".into(), label: label.clone(), time: Time(8) };
        let said = |change: &dyn Fn(&mut SnapshotDescription)| {
            let mut d =
                SnapshotDescription { label: label.clone(), facts: facts.clone(), data_bytes: 32 };
            change(&mut d);
            DiscoveredWalPart::from_snapshot(&snapshot, &d, &cluster)
        };
        let found = said(&|_| {}).unwrap();
        assert_eq!(
            (found.from, found.to, found.segments, found.bytes, found.chain),
            (16, 48, 2, 32, line)
        );
        let change = |effects: usize| Change {
            at: Time(1),
            position: 1,
            transaction: String::new(),
            effects: vec![Effect::new(EffectKind::Dropped, None, None); effects],
            is_incomplete: false,
        };
        let mut parts =
            [(1, 5000), (3, 5000), (2, 3000)].map(|(until, effects)| DiscoveredWalPart {
                until: Time(until),
                changes: ListedChanges { notable: vec![change(effects)], is_complete: true },
                ..said(&|_| {}).unwrap()
            });
        limit_changes(&mut parts);
        let kept = parts.map(|part| (part.changes.notable.len(), part.changes.is_complete));
        assert_eq!(kept, [(0, false), (1, true), (1, true)]);
        let lies: [&dyn Fn(&mut SnapshotDescription); 6] = [
            &|d| d.label.cluster = ClusterId::new(),
            &|d| d.label.kind = "manual".into(),
            &|d| drop(d.facts.names.remove(KEY_UNTIL)),
            &|d| drop(d.facts.names.insert(KEY_FROM.into(), "49".into())),
            &|d| drop(d.facts.names.insert(KEY_CHAIN.into(), "../x".into())),
            &|d| d.facts.history = "other/1".into(),
        ];
        for (n, lie) in lies.iter().enumerate() {
            assert_eq!(said(lie), None, "{n}");
        }
    }
}
