//! Takes a backup: the RDB snapshot that the node would send to a replica, as one file, and the
//! backup's metadata.
//!
//! The snapshot has the data at the time of the fork. Its header gives the replication offset and
//! the first database's key count. The counts of other databases are taken before and after the
//! backup, and are exact only if nothing was written in between.

use crate::{
    cluster::{self, table::Table},
    connect::{Access, Session, admin},
    flavour::{Flavour, VALKEY},
    info::Info,
    names::{DUMP, REPLICATION},
    rdb::Header,
    stream::{Outcome, SnapshotStream},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    gate::CaptureGate,
    progress::Progress,
    storage::{BaseReuse, SnapshotSource, SourceEntry, SourceEntryKind},
};
use mainstay_engine_support::version_key;
use mainstay_model::{
    Error, ErrorCode, Secret, Time, backup::BackupMetadata, node::WalPosition, shard::HashSlots,
};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::runtime::Handle;

/// How long another fork may show no progress.
const FORK_TIMEOUT: Duration = Duration::from_secs(60);

/// With a `gate` the snapshot, whose beginning is its point, is asked for only there.
pub(super) async fn capture(
    flavour: &Flavour,
    node: &Node,
    gate: Option<Arc<dyn CaptureGate>>,
    progress: &Progress,
) -> Result<Box<dyn SnapshotSource>> {
    let mut session = admin(node).await?;
    let before = session.info().await?;
    let every = replication_timeout(&mut session).await? / 3;
    if !before.is("loading", "0") {
        let sentence =
            format!("{} is still loading its data; back it up when it is ready", node.plan.name);
        return Err(Error::unavailable(ErrorCode::EngineStarting, sentence));
    }
    let version = before.text(flavour.version_field).unwrap_or(&node.installed.version).to_string();
    let shard = if cluster::is_member(node) {
        Some(settled_slots(&mut session, &node.plan.name).await?)
    } else {
        None
    };
    let facts = BackupMetadata {
        slots: shard.as_ref().map(|(slots, _)| slots.clone()),
        engine: flavour.name.into(),
        engine_version: version.clone(),
        node: node.plan.name.clone(),
        role: before.role(),
        start: before.position(),
        tools: BTreeMap::from([(format!("{}-server", flavour.name), version)]),
        ..BackupMetadata::default()
    };
    let admin = Access::admin(node);
    let password = node.plan.accounts.replication.clone();
    let progress = progress.clone();
    let outcome = Outcome::default();
    let handle = Handle::current();
    Ok(Box::new(Snapshot {
        handle,
        session,
        admin,
        password,
        gate,
        progress,
        facts,
        before,
        shard,
        every,
        opened: false,
        outcome,
    }))
}

/// The slots and the epoch of a shard's primary. An error if keys are on their way between shards.
async fn settled_slots(session: &mut Session, name: &str) -> Result<(HashSlots, u64)> {
    let table = Table::read(session).await?;
    match table.own() {
        own if !own.is_primary() => Err(Error::unavailable(
            ErrorCode::NotAPrimary,
            format!("{name} is not the primary of its shard any more"),
        )),
        own if !own.open().is_empty() => Err(Error::conflict(
            ErrorCode::SlotsMoving,
            format!("{name} has slots that are being moved"),
        )),
        own => Ok((own.slots.clone(), own.epoch)),
    }
}

/// A server forks once at a time, and writers must not wait for the end of another fork.
fn wait_for_forks(admin: &Access, progress: &Progress) -> Result<()> {
    let mut saved = None;
    let mut since = Instant::now();
    while !progress.is_cancelled() && since.elapsed() < FORK_TIMEOUT {
        let info = admin.info_blocking()?;
        if !["rdb_bgsave_in_progress", "aof_rewrite_in_progress", "aof_rewrite_scheduled"]
            .iter()
            .any(|key| info.is(key, "1"))
        {
            break;
        }
        if std::mem::replace(&mut saved, info.number::<u64>("current_save_keys_processed")) != saved
        {
            since = Instant::now();
        }
        progress.start_phase(&format!("waiting until {} has written its own snapshot", admin.name));
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

/// How long the server waits for a replica that reads nothing.
async fn replication_timeout(session: &mut Session) -> Result<Duration> {
    let mut question = redis::cmd("CONFIG");
    question.arg("GET").arg("repl-timeout");
    let found: BTreeMap<String, u64> = session.ask("reading its timeout", &question).await?;
    Ok(Duration::from_secs(found.get("repl-timeout").copied().unwrap_or(60).max(1)))
}

struct Snapshot {
    handle: Handle,
    session: Session,
    admin: Access,
    password: Secret,
    gate: Option<Arc<dyn CaptureGate>>,
    progress: Progress,
    facts: BackupMetadata,
    before: Info,
    shard: Option<(HashSlots, u64)>,
    /// How often something is taken of what the server sends, whoever reads it.
    every: Duration,
    opened: bool,
    outcome: Outcome,
}

impl SnapshotSource for Snapshot {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        if std::mem::replace(&mut self.opened, true) {
            return None;
        }
        let admin = self.admin.clone();
        let password = self.password.clone();
        let gate = self.gate.clone();
        let progress = self.progress.clone();
        let outcome = self.outcome.clone();
        let every = self.every;
        let version = match version_key(&self.facts.engine_version)[..] {
            [major, minor, patch, ..] if major >= 9 && self.facts.engine == VALKEY.name => {
                Some(format!("{major}.{minor}.{patch}"))
            }
            _ => None,
        };
        let open = Box::new(move || {
            if gate.is_some() {
                wait_for_forks(&admin, &progress).map_err(std::io::Error::other)?;
            }
            let mut link = SnapshotStream::connect(
                &admin.socket,
                (REPLICATION, &password),
                every,
                progress,
                outcome,
            )?;
            if let Some(version) = &version {
                link.name_version(version)?;
            }
            if let Some(gate) = &gate {
                gate.wait_until_open().map_err(std::io::Error::other)?;
            }
            let stream = link.begin()?;
            if let Some(gate) = &gate {
                gate.report_point_fixed();
            }
            Ok(Box::new(stream) as Box<dyn std::io::Read + Send>)
        });
        let kind = SourceEntryKind::File {
            size: None,
            may_vanish: false,
            open,
            reuse: BaseReuse::Nothing,
        };
        Some(Ok(SourceEntry {
            path: DUMP.into(),
            mode: 0o600,
            mtime: jiff::Timestamp::now().into(),
            kind,
        }))
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        let Some(header) = self.outcome.get() else {
            let sentence = format!("the snapshot of {} was not read completely", self.admin.name);
            return Err(Error::integrity(sentence));
        };
        // By the session it began with, where that is still there: no other may be free.
        let after = match self.handle.block_on(self.session.info()) {
            Ok(info) => info,
            Err(_) => self.admin.info_blocking()?,
        };
        if self.shard.is_some()
            && self.shard
                != Some(self.handle.block_on(settled_slots(&mut self.session, &self.admin.name))?)
        {
            return Err(Error::unavailable(
                ErrorCode::ClusterChanged,
                format!("the slots of {} changed during the backup", self.admin.name),
            ));
        }
        let mut facts = self.facts.clone();
        facts.memory_bytes = after.number("used_memory");
        facts.as_of = header
            .fields
            .get("ctime")
            .and_then(|seconds| Some(Time::from_micros(seconds.parse::<i64>().ok()? * 1_000_000)));
        facts.stop = moment(header).or_else(|| after.position());
        facts.history = facts.stop.as_ref().map(|p| p.history.clone()).unwrap_or_default();
        count(&mut facts, header, &self.before, &after);
        Ok(facts)
    }

    fn expected_bytes(&self) -> Option<u64> {
        None
    }
}

/// The position of the fork, where the server wrote it down.
fn moment(header: &Header) -> Option<WalPosition> {
    let text = header.fields.get("repl-offset")?;
    Some(WalPosition::from_bytes(
        header.fields.get("repl-id")?.clone(),
        text.clone(),
        text.parse().ok()?,
    ))
}

fn count(facts: &mut BackupMetadata, header: &Header, before: &Info, after: &Info) {
    for (db, keys) in after.keyspace() {
        facts.estimates.insert(format!("keys.db{db}"), keys.keys);
        facts.estimates.insert(format!("expires.db{db}"), keys.expires);
    }
    if is_unchanged(before, after) {
        facts.exact.extend(
            after.keyspace().into_iter().map(|(db, keys)| (format!("keys.db{db}"), keys.keys)),
        );
    }
    if let Some((db, keys)) = header.first {
        facts.exact.insert(format!("keys.db{db}"), keys);
    }
}

/// Positions alone do not tell: a primary that never had a replica does not move its own.
fn is_unchanged(before: &Info, after: &Info) -> bool {
    let same = |key| before.text(key).is_some() && before.text(key) == after.text(key);
    before.keyspace() == after.keyspace()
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
        let header = Header { first: Some((0, 9)), ..Header::default() };
        let mut quiet = BackupMetadata::default();
        count(&mut quiet, &header, &info(7, 1, 9), &info(7, 1, 9));
        assert_eq!(quiet.exact, BTreeMap::from([("keys.db0".into(), 9), ("keys.db3".into(), 4)]));
        for after in [info(8, 1, 9), info(7, 2, 9), info(7, 1, 10)] {
            let mut busy = BackupMetadata::default();
            count(&mut busy, &header, &info(7, 1, 9), &after);
            assert_eq!(busy.exact, BTreeMap::from([("keys.db0".into(), 9)]));
            assert_eq!((busy.estimates["keys.db3"], busy.estimates["expires.db0"]), (4, 1));
        }
    }
}
