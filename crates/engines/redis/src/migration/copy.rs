//! Copies all keys of a server, and then again each key that the server reports as changed.

use super::{
    login::{self, REPLY_TIMEOUT},
    tracking::Tracking,
};
use crate::{
    comparison::stream_state,
    connect::{Session, admin_session_with_timeout},
    info::Info,
    values::{Key, Server},
};
use mainstay_drivers::{Result, engine::Node, migration::SourceDatabase, progress::Progress};
use redis::{cmd, pipe};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    time::{Duration, Instant},
};

/// The number of keys in one pipeline.
pub(super) const BATCH_KEYS: usize = 100;
/// The least lag that is reported while the copy is not close to the source. It is too much for a
/// cutover to start.
const FAR_BEHIND_BYTES: u64 = 64 << 20;
/// The size from which a dump counts as large.
const LARGE_DUMP_BYTES: usize = 16 << 10;

/// A running copy from a source server to the target node. Its *first pass* scans all keys.
pub(super) struct Copy {
    pub source: Server,
    pub target: Server,
    /// Reports the keys that change at the source. `None` for a one-time copy.
    pub tracking: Option<Tracking>,
    /// The keys that were copied since the last comparison. `None` if there has been none.
    pub unverified: Option<HashSet<Key>>,
    /// The sizes of large dumps, by database and key.
    pub large_dump_sizes: HashMap<(u32, Key), usize>,
    /// The keys that are streams, by database.
    pub streams: BTreeMap<u32, HashSet<Key>>,
    /// The database that is selected on both servers.
    pub database: u32,
    /// The databases that the first pass has not finished. `cursor` is its position in the first of
    /// them.
    unscanned_databases: BTreeSet<u32>,
    cursor: u64,
}

impl Copy {
    /// Connects to the target node, and changes nothing yet.
    pub async fn connect(source: Session, node: &Node) -> Result<Copy> {
        let source = Server::new(source).await?;
        let target = Server::new(admin_session_with_timeout(node, REPLY_TIMEOUT).await?).await?;
        Ok(Copy {
            source,
            target,
            tracking: None,
            unverified: None,
            large_dump_sizes: HashMap::new(),
            streams: BTreeMap::new(),
            database: 0,
            unscanned_databases: BTreeSet::new(),
            cursor: 0,
        })
    }

    /// Empties the target, and starts a copy that tracks the changes at the source.
    pub async fn start_live(source: &SourceDatabase, node: &Node) -> Result<Copy> {
        let tracking = Some(Tracking::open(source).await?);
        let mut copy =
            Copy { tracking, ..Copy::connect(login::session(source).await?, node).await? };
        copy.restart_from_empty().await.map(|()| copy)
    }

    /// Copies everything from a source that accepts no writes.
    pub async fn copy_once(&mut self, progress: &Progress) -> Result<()> {
        self.restart_from_empty().await?;
        self.catch_up(None, progress).await?;
        self.copy_functions().await
    }

    /// Empties the target, and starts the first pass again.
    async fn restart_from_empty(&mut self) -> Result<()> {
        flush(&mut self.target.session).await?;
        self.unverified = None;
        self.large_dump_sizes = HashMap::new();
        self.streams = BTreeMap::new();
        self.unscanned_databases = databases(&mut self.source).await?;
        Ok(())
    }

    /// Copies until the target has all that the source had a moment ago. The first pass is
    /// interrupted after `time_limit`. Returns an estimate of the bytes that the target lacks.
    pub async fn catch_up(
        &mut self,
        time_limit: Option<Duration>,
        progress: &Progress,
    ) -> Result<u64> {
        let started = Instant::now();
        loop {
            while let Some(&database) = self.unscanned_databases.first() {
                if time_limit.is_some_and(|time_limit| started.elapsed() > time_limit) {
                    let source_bytes = used_memory(&self.source.session.info().await?);
                    let target_bytes = used_memory(&self.target.session.info().await?);
                    return Ok(source_bytes.saturating_sub(target_bytes).max(FAR_BEHIND_BYTES));
                }
                self.select(database).await?;
                let (cursor, keys) = scan(&mut self.source, self.cursor).await?;
                progress.add(self.copy(&keys).await?);
                self.cursor = cursor;
                if cursor == 0 {
                    self.unscanned_databases.remove(&database);
                }
            }
            let Some(tracking) = &mut self.tracking else { return Ok(0) };
            let changes = tracking.changes(std::mem::take).await?;
            if !changes.is_everything {
                // More keys change during this copy, so only a quick one counts as caught up.
                let copy_started = Instant::now();
                let bytes = self.copy_in_all_databases(changes.keys.into_iter().collect()).await?;
                return Ok(if copy_started.elapsed() < Duration::from_secs(1) {
                    0
                } else {
                    bytes.max(FAR_BEHIND_BYTES)
                });
            }
            self.restart_from_empty().await?;
        }
    }

    /// Copies what changes without an invalidation message, consumer groups and functions, from a
    /// source that accepts no more writes. Copying a small stream again is faster than comparing
    /// its groups.
    pub async fn copy_untracked_state(&mut self) -> Result<()> {
        for (database, streams) in self.streams.clone() {
            self.select(database).await?;
            let mut changed = vec![];
            for key in streams {
                if self.large_dump_sizes.contains_key(&(database, key.clone())) {
                    let source = &mut self.source.session;
                    let target = &mut self.target.session;
                    let (source_state, target_state) =
                        tokio::try_join!(stream_state(source, &key), stream_state(target, &key))?;
                    if source_state == target_state {
                        continue;
                    }
                }
                changed.push(key);
            }
            self.copy(&changed).await?;
            self.mark_unverified(changed);
        }
        self.copy_functions().await
    }

    /// Copies the keys in every database, because invalidation messages do not name the database.
    async fn copy_in_all_databases(&mut self, keys: Vec<Key>) -> Result<u64> {
        let mut bytes = 0;
        for database in self.databases().await? {
            self.select(database).await?;
            bytes += self.copy(&keys).await?;
        }
        self.mark_unverified(keys);
        Ok(bytes)
    }

    fn mark_unverified(&mut self, keys: Vec<Key>) {
        if let Some(unverified) = &mut self.unverified {
            unverified.extend(keys);
        }
    }

    /// Returns the databases that have keys on either server.
    pub async fn databases(&mut self) -> Result<BTreeSet<u32>> {
        Ok(&databases(&mut self.source).await? | &databases(&mut self.target).await?)
    }

    pub async fn select(&mut self, database: u32) -> Result<()> {
        self.database = database;
        tokio::try_join!(self.source.select(database), self.target.select(database)).map(drop)
    }

    /// Copies the keys, and deletes those that the source no longer has. Returns the size of their
    /// values.
    async fn copy(&mut self, keys: &[Key]) -> Result<u64> {
        let mut bytes = 0;
        for batch in keys.chunks(BATCH_KEYS) {
            let values = self.source.read(batch).await?;
            self.target.write(batch, &values).await?;
            for (key, value) in batch.iter().zip(values) {
                let (is_stream, size) =
                    value.map_or((false, 0), |value| (value.kind == "stream", value.dump.len()));
                let streams = self.streams.entry(self.database).or_default();
                if is_stream {
                    streams.insert(key.clone());
                } else {
                    streams.remove(key);
                }
                let database_and_key = (self.database, key.clone());
                if size >= LARGE_DUMP_BYTES {
                    self.large_dump_sizes.insert(database_and_key, size);
                } else {
                    self.large_dump_sizes.remove(&database_and_key);
                }
                bytes += size as u64;
            }
        }
        Ok(bytes)
    }

    async fn copy_functions(&mut self) -> Result<()> {
        if !self.source.is_7_or_later || self.target.is_dragonfly {
            return Ok(());
        }
        let functions: Vec<u8> =
            self.source.session.query("reading the functions", cmd("FUNCTION").arg("DUMP")).await?;
        self.target
            .session
            .query(
                "writing the functions",
                cmd("FUNCTION").arg("RESTORE").arg(functions).arg("FLUSH"),
            )
            .await
    }
}

pub(super) async fn scan(server: &mut Server, cursor: u64) -> Result<(u64, Vec<Key>)> {
    server
        .session
        .query("listing the keys", cmd("SCAN").arg(cursor).arg("COUNT").arg(10 * BATCH_KEYS))
        .await
}

/// Deletes all keys and functions, and resets the statistics, so that evictions are counted from
/// now on.
pub(super) async fn flush(session: &mut Session) -> Result<()> {
    let mut pipeline = pipe();
    pipeline
        .cmd("FLUSHALL")
        .arg("ASYNC")
        .cmd("FUNCTION")
        .arg("FLUSH")
        .cmd("CONFIG")
        .arg("RESETSTAT");
    session.query_pipeline("deleting the keys", &pipeline).await
}

async fn databases(server: &mut Server) -> Result<BTreeSet<u32>> {
    Ok(server.session.info().await?.keyspace().into_keys().collect())
}

pub(super) fn used_memory(info: &Info) -> u64 {
    info.number("used_memory").unwrap_or_default()
}
