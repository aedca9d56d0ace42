//! Saves the keys that a change has deleted. After a flush, they are those that one temporary
//! instance has and the other lacks. The replay of a burst has kept them under a prefix.

use super::saved_keys::{BATCH_BYTES, BATCH_KEYS, KeyWriter, SavedKey, value_before};
use crate::{
    archive::stop::{Commands, is_own_key},
    connect::{Session, admin_session_with_timeout},
    values::{Key, Server},
};
use mainstay_drivers::{Result, changes::SAMPLE_FILE, engine::Node, progress::Progress};
use mainstay_engine_support::undo::RowList;
use mainstay_model::{Error, ErrorCode, change::Change};
use redis::{Cmd, FromRedisValue, cmd, pipe};
use std::{path::Path, time::Duration};

/// A reply may be about a key of any size.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(600);
const SAMPLE_KEYS: usize = 100;
/// More than a list of rows shows of a value.
const SAMPLE_BYTES: usize = 1024;
const PAUSE_MILLIS: u64 = 24 * 3600 * 1000;

/// Runs one command for each key.
pub(super) async fn for_each_key<T: FromRedisValue>(
    session: &mut Session,
    keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    command: impl Fn(&[u8]) -> Cmd,
) -> Result<Vec<T>> {
    let mut pipeline = pipe();
    for key in keys {
        pipeline.add_command(command(key.as_ref()));
    }
    if pipeline.is_empty() {
        return Ok(vec![]);
    }
    session.query_pipeline("reading the keys", &pipeline).await
}

pub(super) fn check_cancelled(progress: &Progress) -> Result<()> {
    let cancelled = Error::failed(ErrorCode::Cancelled, "the undo was cancelled");
    if progress.is_cancelled() { Err(cancelled) } else { Ok(()) }
}

struct Saver<'a> {
    /// The instance that has the keys, each with `prefix` before its name.
    source: Server,
    prefix: String,
    /// The instance after a flush, whose keys are not saved.
    survivors: Option<Session>,
    sample: RowList,
    sampled: usize,
    progress: &'a Progress,
}

pub(super) async fn save(
    (before, after): (&Node, &Node),
    change: &Change,
    dir: &Path,
    progress: &Progress,
) -> Result<()> {
    progress.start_phase("saving the deleted keys");
    let only: Option<u32> =
        change.effects.first().and_then(|effect| effect.database.as_ref()?.parse().ok());
    let prefix =
        Commands::parse(&change.transaction).and_then(|commands| commands.deleted_prefix());
    let after = admin_session_with_timeout(after, REPLY_TIMEOUT).await?;
    let (source, survivors) = match prefix {
        Some(_) => (after, None),
        None => (admin_session_with_timeout(before, REPLY_TIMEOUT).await?, Some(after)),
    };
    let mut saver = Saver {
        source: Server::new(source).await?,
        prefix: prefix.unwrap_or_default(),
        survivors,
        sample: RowList::create(&dir.join(SAMPLE_FILE))?,
        sampled: 0,
        progress,
    };
    // Expired keys then stay in the server's table. If that shrinks, `SCAN` returns keys twice.
    let pause = cmd("CLIENT").arg("PAUSE").arg(PAUSE_MILLIS).arg("WRITE").to_owned();
    saver.source.session.query::<()>("pausing expiry", &pause).await?;
    let databases = saver.source.session.info().await?.keyspace().into_keys();
    for database in databases.filter(|database| only.is_none_or(|only| only == *database)) {
        saver.save_database(database, KeyWriter::create(dir, database)?).await?;
    }
    saver.source.session.query::<()>("resuming expiry", cmd("CLIENT").arg("UNPAUSE")).await?;
    saver.sample.close()
}

impl Saver<'_> {
    async fn save_database(&mut self, database: u32, mut file: KeyWriter) -> Result<()> {
        self.source.select(database).await?;
        if let Some(survivors) = &mut self.survivors {
            survivors.query::<()>("selecting a database", cmd("SELECT").arg(database)).await?;
        }
        let pattern = format!("{}*", self.prefix);
        let mut cursor = 0u64;
        loop {
            check_cancelled(self.progress)?;
            let mut scan = cmd("SCAN");
            scan.arg(cursor).arg("MATCH").arg(&pattern).arg("COUNT").arg(BATCH_KEYS);
            let (next, keys): (u64, Vec<Key>) =
                self.source.session.query("listing the keys", &scan).await?;
            self.progress.add(keys.iter().map(|key| key.len() as u64).sum());
            for batch in self.deleted_batches(keys).await? {
                let saved = self.read(batch).await?;
                self.add_to_sample(database, &saved).await?;
                file = file.append(saved).await?;
            }
            cursor = next;
            if cursor == 0 {
                return file.close().await;
            }
        }
    }

    /// Returns those of the keys that are gone after the change, with their sizes.
    async fn deleted_batches(&mut self, mut keys: Vec<Key>) -> Result<Vec<Vec<(Key, u64)>>> {
        if let Some(survivors) = &mut self.survivors {
            let exists = |key: &[u8]| cmd("EXISTS").arg(key).to_owned();
            let mut exist = for_each_key::<bool>(survivors, &keys, exists).await?.into_iter();
            keys.retain(|_| exist.next() == Some(false));
        }
        keys.retain(|key| !is_own_key(&key[self.prefix.len()..]));
        let usage =
            |key: &[u8]| cmd("MEMORY").arg("USAGE").arg(key).arg("SAMPLES").arg(0).to_owned();
        let sizes: Vec<Option<u64>> = for_each_key(&mut self.source.session, &keys, usage).await?;
        let mut batches: Vec<Vec<(Key, u64)>> = vec![];
        let mut bytes = 0;
        for (key, size) in keys.into_iter().zip(sizes) {
            let size = size.unwrap_or(0);
            bytes += size;
            match batches.last_mut() {
                Some(batch) if bytes <= BATCH_BYTES => batch.push((key, size)),
                _ => {
                    batches.push(vec![(key, size)]);
                    bytes = size;
                }
            }
        }
        Ok(batches)
    }

    /// Reads the keys that have not expired yet.
    async fn read(&mut self, batch: Vec<(Key, u64)>) -> Result<Vec<SavedKey>> {
        let (keys, sizes): (Vec<Key>, Vec<u64>) = batch.into_iter().unzip();
        let values = self.source.read(&keys).await?;
        let saved = keys.into_iter().zip(sizes).zip(values).filter_map(|((key, memory), value)| {
            let value = value?;
            Some(SavedKey {
                key: key[self.prefix.len()..].into(),
                kind: value.kind,
                expires: value.expires,
                memory,
                dump: value.dump,
            })
        });
        Ok(saved.collect())
    }

    async fn add_to_sample(&mut self, database: u32, keys: &[SavedKey]) -> Result<()> {
        for saved in keys.iter().take(SAMPLE_KEYS - self.sampled) {
            let mut row = saved.show(database);
            if saved.kind == "string" {
                let name = [self.prefix.as_bytes(), &saved.key].concat();
                let start = cmd("GETRANGE").arg(name).arg(0).arg(SAMPLE_BYTES).to_owned();
                let value: Vec<u8> = self.source.session.query("reading a value", &start).await?;
                row.values.push(value_before("value", Some(&value)));
            }
            self.sample.push(&row)?;
            self.sampled += 1;
        }
        Ok(())
    }
}
