//! Takes a backup: the RDB snapshot that the node would send to a replica, as one file, and the
//! backup's metadata.
//!
//! The snapshot has the data at the time of the fork. Its header gives the replication offset and
//! the first database's key count. The counts of other databases are taken before and after the
//! backup, and are exact only if nothing was written in between.

use crate::{
    archive::backup_position::{Location, Locator},
    cluster::{self, table::Table},
    connect::{Access, Session, admin_session},
    flavour::{Flavour, VALKEY},
    info::Info,
    names::{DUMP_FILE, REPLICATION_USER},
    rdb::Header,
    stream::{SnapshotStream, VerifiedHeader},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    gate::CaptureGate,
    progress::Progress,
    storage::{SnapshotSource, SourceEntry, SourceEntryKind},
    wait::Wait,
};
use mainstay_engine_support::version_key;
use mainstay_model::{
    Error, ErrorCode, Secret, Time, backup::BackupMetadata, node::WalPosition, shard::HashSlots,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{runtime::Handle, sync::oneshot, task::JoinHandle};

/// How long another child process of the server may make no progress.
const FORK_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the snapshot as a backup source. With a `gate`, the snapshot is requested only when the
/// gate opens, because the backup has the data of that moment.
pub(super) async fn capture(
    flavour: &Flavour,
    node: &Node,
    gate: Option<Arc<dyn CaptureGate>>,
    progress: &Progress,
) -> Result<Box<dyn SnapshotSource>> {
    let mut session = admin_session(node).await?;
    let shard = if cluster::is_member(node) {
        Some(stable_slots_and_epoch(&mut session, &node.plan.name).await?)
    } else {
        None
    };
    // A shard on another host is read with the plan that is stored there, which may be outdated.
    let is_archived = shard.as_ref().map_or(node.plan.archives_wal, |(slots, _)| !slots.is_empty());
    let locator = if is_archived { Some(Locator::prepare(node, &mut session).await) } else { None };
    let (fork, location) = locator.map(locate_after_fork).unzip();
    let info_before = session.info().await?;
    let keep_alive_interval = replication_timeout(&mut session).await? / 3;
    if !info_before.is("loading", "0") {
        let message =
            format!("{} is still loading its data; back it up when it is ready", node.plan.name);
        return Err(Error::unavailable(ErrorCode::EngineStarting, message));
    }
    let version =
        info_before.text(flavour.version_field).unwrap_or(&node.installed.version).to_string();
    let metadata = BackupMetadata {
        slots: shard.as_ref().map(|(slots, _)| slots.clone()),
        engine: flavour.name.into(),
        engine_version: version.clone(),
        node: node.plan.name.clone(),
        role: info_before.role(),
        start: info_before.position(),
        tools: BTreeMap::from([(format!("{}-server", flavour.name), version)]),
        ..BackupMetadata::default()
    };
    let admin = Access::admin(node);
    let password = node.plan.accounts.replication.clone();
    let progress = progress.clone();
    let verified_header = VerifiedHeader::default();
    let handle = Handle::current();
    Ok(Box::new(Snapshot {
        handle,
        session,
        admin,
        password,
        gate,
        progress,
        metadata,
        info_before,
        shard,
        keep_alive_interval,
        is_opened: false,
        verified_header,
        fork,
        location,
    }))
}

/// Starts the task that finds the backup's place in the WAL archive when it gets the snapshot's
/// position. It runs while the snapshot is read.
fn locate_after_fork(
    locator: Result<Locator>,
) -> (oneshot::Sender<WalPosition>, JoinHandle<Result<Location>>) {
    let (sender, fork) = oneshot::channel();
    let locating = async { locator?.locate(fork.await.map_err(Error::internal)?).await };
    (sender, tokio::spawn(locating))
}

/// Returns the slots and the config epoch of a shard's primary. Fails while slots are migrating.
async fn stable_slots_and_epoch(session: &mut Session, name: &str) -> Result<(HashSlots, u64)> {
    let table = Table::read(session).await?;
    match table.myself() {
        myself if !myself.is_primary() => Err(Error::unavailable(
            ErrorCode::NotAPrimary,
            format!("{name} is not the primary of its shard any more"),
        )),
        myself if !myself.open_slots().is_empty() => Err(Error::conflict(
            ErrorCode::SlotsMoving,
            format!("{name} has slots that are being moved"),
        )),
        myself => Ok((myself.slots.clone(), myself.epoch)),
    }
}

/// Waits until the server has no child process. It forks only one at a time, and the paused writers
/// of a group backup must not wait for another one to end. A cancellation or a stalled child also
/// ends this wait, without an error.
fn wait_for_forks(admin: &Access, progress: &Progress) -> Result<()> {
    let mut wait = Wait::new(FORK_TIMEOUT, Duration::from_millis(50));
    while !progress.is_cancelled() {
        let info = admin.info_blocking()?;
        let is_forked =
            ["rdb_bgsave_in_progress", "aof_rewrite_in_progress", "aof_rewrite_scheduled"]
                .iter()
                .any(|key| info.is(key, "1"));
        if !is_forked {
            break;
        }
        wait.reset_on_change(info.number("current_save_keys_processed").unwrap_or(0));
        progress.start_phase(&format!("waiting until {} has written its own snapshot", admin.name));
        if !wait.tick_blocking() {
            break;
        }
    }
    Ok(())
}

/// Returns `repl-timeout`: how long the server waits for a replica that reads nothing.
async fn replication_timeout(session: &mut Session) -> Result<Duration> {
    let mut command = redis::cmd("CONFIG");
    command.arg("GET").arg("repl-timeout");
    let config: BTreeMap<String, u64> = session.query("reading its timeout", &command).await?;
    Ok(Duration::from_secs(config.get("repl-timeout").copied().unwrap_or(60).max(1)))
}

/// A backup source with a single file, the RDB snapshot.
struct Snapshot {
    handle: Handle,
    session: Session,
    admin: Access,
    password: Secret,
    gate: Option<Arc<dyn CaptureGate>>,
    progress: Progress,
    metadata: BackupMetadata,
    info_before: Info,
    /// The slots and the config epoch at the start of the backup, if the cluster is sharded.
    shard: Option<(HashSlots, u64)>,
    /// How often the connection is read ahead while the storage stalls.
    keep_alive_interval: Duration,
    /// Whether `next` has returned the one file already.
    is_opened: bool,
    /// Receives the snapshot's header when the stream was read to its end and found intact.
    verified_header: VerifiedHeader,
    /// The two ends of [`locate_after_fork`], if the cluster has a WAL archive.
    fork: Option<oneshot::Sender<WalPosition>>,
    location: Option<JoinHandle<Result<Location>>>,
}

impl Snapshot {
    /// A backup without a place in the archive is still good, but begins no recovery window.
    fn wait_for_location(&mut self) -> Option<Location> {
        let located = self.handle.block_on(self.location.take()?).map_err(Error::internal);
        let name = &self.admin.name;
        let warn = |e: &Error| tracing::warn!("the backup of {name} is no base backup: {e}");
        located.and_then(|location| location).inspect_err(warn).ok()
    }
}

impl SnapshotSource for Snapshot {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        if std::mem::replace(&mut self.is_opened, true) {
            return None;
        }
        let admin = self.admin.clone();
        let password = self.password.clone();
        let gate = self.gate.clone();
        let progress = self.progress.clone();
        let verified_header = self.verified_header.clone();
        let keep_alive_interval = self.keep_alive_interval;
        let fork = self.fork.take();
        // Valkey 9 and later write the snapshot in the format of the version that the replica
        // announces.
        let version = match version_key(&self.metadata.engine_version)[..] {
            [major, minor, patch, ..] if major >= 9 && self.metadata.engine == VALKEY.name => {
                Some(format!("{major}.{minor}.{patch}"))
            }
            _ => None,
        };
        // The storage calls this when it is ready to read. The login comes before the gate, so that
        // writes are paused only for the request of the snapshot.
        let open = Box::new(move || {
            if gate.is_some() {
                wait_for_forks(&admin, &progress).map_err(std::io::Error::other)?;
            }
            let mut connection = SnapshotStream::connect(
                &admin.socket,
                (REPLICATION_USER, &password),
                keep_alive_interval,
                progress,
                verified_header,
            )?;
            if let Some(version) = &version {
                connection.announce_version(version)?;
            }
            if let Some(gate) = &gate {
                gate.wait_until_open().map_err(std::io::Error::other)?;
            }
            let stream = match fork {
                Some(fork) => connection.begin_at_position(|at| fork.send(at).unwrap_or(()))?,
                None => connection.begin()?,
            };
            if let Some(gate) = &gate {
                gate.report_point_fixed();
            }
            Ok(Box::new(stream) as Box<dyn std::io::Read + Send>)
        });
        let kind = SourceEntryKind::whole_file(None, open);
        Some(Ok(SourceEntry {
            path: DUMP_FILE.into(),
            mode: 0o600,
            mtime: jiff::Timestamp::now().into(),
            kind,
        }))
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        let verified_header = self.verified_header.clone();
        let Some(header) = verified_header.get() else {
            let message = format!("the snapshot of {} was not read completely", self.admin.name);
            return Err(Error::integrity(message));
        };
        // Prefer the session from the start of the backup, as the server may have no free
        // connection.
        let info_after = match self.handle.block_on(self.session.info()) {
            Ok(info) => info,
            Err(_) => self.admin.info_blocking()?,
        };
        if self.shard.is_some()
            && self.shard
                != Some(
                    self.handle
                        .block_on(stable_slots_and_epoch(&mut self.session, &self.admin.name))?,
                )
        {
            return Err(Error::unavailable(
                ErrorCode::ClusterChanged,
                format!("the slots of {} changed during the backup", self.admin.name),
            ));
        }
        let mut metadata = self.metadata.clone();
        metadata.memory_bytes = info_after.number("used_memory");
        metadata.as_of = header
            .fields
            .get("ctime")
            .and_then(|seconds| Some(Time::from_micros(seconds.parse::<i64>().ok()? * 1_000_000)));
        metadata.stop = fork_position(header).or_else(|| info_after.position());
        metadata.history = metadata.stop.as_ref().map(|p| p.history.clone()).unwrap_or_default();
        let location = self.wait_for_location();
        // The mark of a location is a write, after which no count would be known to be exact.
        let counted = location.as_ref().map_or(&info_after, |location| &location.info);
        add_key_counts(&mut metadata, header, &self.info_before, counted);
        if let Some(location) = location {
            location.apply_to(&mut metadata);
        }
        Ok(metadata)
    }

    fn expected_bytes(&self) -> Option<u64> {
        None
    }
}

/// Returns the replication offset at the time of the fork, if the snapshot's header has it.
fn fork_position(header: &Header) -> Option<WalPosition> {
    let text = header.fields.get("repl-offset")?;
    Some(WalPosition::from_bytes(
        header.fields.get("repl-id")?.clone(),
        text.clone(),
        text.parse().ok()?,
    ))
}

/// Adds the key counts of each database to the metadata, as estimates and, where certain, as exact
/// counts.
fn add_key_counts(
    metadata: &mut BackupMetadata,
    header: &Header,
    info_before: &Info,
    info_after: &Info,
) {
    for (db, keys) in info_after.keyspace() {
        metadata.estimates.insert(format!("keys.db{db}"), keys.keys);
        metadata.estimates.insert(format!("expires.db{db}"), keys.expires);
    }
    if is_unchanged(info_before, info_after) {
        metadata.exact.extend(
            info_after.keyspace().into_iter().map(|(db, keys)| (format!("keys.db{db}"), keys.keys)),
        );
    }
    if let Some((db, keys)) = header.first_database {
        metadata.exact.insert(format!("keys.db{db}"), keys);
    }
}

/// Whether nothing was written between two `INFO` replies. Offsets alone do not show that: a
/// primary that never had a replica does not advance its offset.
fn is_unchanged(info_before: &Info, info_after: &Info) -> bool {
    let same =
        |key| info_before.text(key).is_some() && info_before.text(key) == info_after.text(key);
    info_before.keyspace() == info_after.keyspace()
        && [
            "master_replid",
            "master_repl_offset",
            "rdb_changes_since_last_save",
            "rdb_last_save_time",
        ]
        .into_iter()
        .all(same)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(offset: u64, changes: u64, keys: u64) -> Info {
        Info::parse(&format!(
            "role:master\r\nmaster_replid:a\r\nmaster_repl_offset:{offset}\r\nrdb_changes_since_last_save:{changes}\r\n\
             rdb_last_save_time:5\r\ndb0:keys={keys},expires=1,avg_ttl=0\r\ndb3:keys=4,expires=0,avg_ttl=0\r\n"
        ))
    }

    #[test]
    fn counts_are_exact_where_they_are_of_the_moment() {
        let header = Header { first_database: Some((0, 9)), ..Header::default() };
        let mut quiet = BackupMetadata::default();
        add_key_counts(&mut quiet, &header, &info(7, 1, 9), &info(7, 1, 9));
        assert_eq!(quiet.exact, BTreeMap::from([("keys.db0".into(), 9), ("keys.db3".into(), 4)]));
        for info_after in [info(8, 1, 9), info(7, 2, 9), info(7, 1, 10)] {
            let mut busy = BackupMetadata::default();
            add_key_counts(&mut busy, &header, &info(7, 1, 9), &info_after);
            assert_eq!(busy.exact, BTreeMap::from([("keys.db0".into(), 9)]));
            assert_eq!((busy.estimates["keys.db3"], busy.estimates["expires.db0"]), (4, 1));
        }
    }
}
