//! Saves the keys that one temporary instance has, and another one lacks.

use super::saved_keys::{BATCH_BYTES, BATCH_KEYS, KeyWriter, SavedKey, value_before};
use crate::{
    archive::stop::is_own_key,
    connect::{Session, admin_session_with_timeout},
    values::{Key, Server},
};
use mainstay_drivers::{Result, changes::SAMPLE_FILE, engine::Node, progress::Progress};
use mainstay_engine_support::undo::RowList;
use mainstay_model::{Error, ErrorCode};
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
    before: Server,
    after: Session,
    sample: RowList,
    sampled: usize,
    progress: &'a Progress,
}

/// Saves the keys of one database, or of all.
pub(super) async fn save(
    (before, after): (&Node, &Node),
    only: Option<u32>,
    dir: &Path,
    progress: &Progress,
) -> Result<()> {
    progress.start_phase("saving the deleted keys");
    let mut saver = Saver {
        before: Server::new(admin_session_with_timeout(before, REPLY_TIMEOUT).await?).await?,
        after: admin_session_with_timeout(after, REPLY_TIMEOUT).await?,
        sample: RowList::create(&dir.join(SAMPLE_FILE))?,
        sampled: 0,
        progress,
    };
    // Expired keys then stay in the server's table. If that shrinks, `SCAN` returns keys twice.
    let pause = cmd("CLIENT").arg("PAUSE").arg(PAUSE_MILLIS).arg("WRITE").to_owned();
    saver.before.session.query::<()>("pausing expiry", &pause).await?;
    let databases = saver.before.session.info().await?.keyspace().into_keys();
    for database in databases.filter(|database| only.is_none_or(|only| only == *database)) {
        saver.save_database(database, KeyWriter::create(dir, database)?).await?;
    }
    saver.before.session.query::<()>("resuming expiry", cmd("CLIENT").arg("UNPAUSE")).await?;
    saver.sample.close()
}

impl Saver<'_> {
    async fn save_database(&mut self, database: u32, mut file: KeyWriter) -> Result<()> {
        self.before.select(database).await?;
        self.after.query::<()>("selecting a database", cmd("SELECT").arg(database)).await?;
        let mut cursor = 0u64;
        loop {
            check_cancelled(self.progress)?;
            let scan = cmd("SCAN").arg(cursor).arg("COUNT").arg(BATCH_KEYS).to_owned();
            let (next, keys): (u64, Vec<Key>) =
                self.before.session.query("listing the keys", &scan).await?;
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
        let exists = |key: &[u8]| cmd("EXISTS").arg(key).to_owned();
        let mut exist = for_each_key::<bool>(&mut self.after, &keys, exists).await?.into_iter();
        keys.retain(|key| exist.next() == Some(false) && !is_own_key(key));
        let usage =
            |key: &[u8]| cmd("MEMORY").arg("USAGE").arg(key).arg("SAMPLES").arg(0).to_owned();
        let sizes: Vec<Option<u64>> = for_each_key(&mut self.before.session, &keys, usage).await?;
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
        let values = self.before.read(&keys).await?;
        let saved = keys.into_iter().zip(sizes).zip(values).filter_map(|((key, memory), value)| {
            let value = value?;
            Some(SavedKey {
                key,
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
                let start = cmd("GETRANGE").arg(&saved.key).arg(0).arg(SAMPLE_BYTES).to_owned();
                let value: Vec<u8> = self.before.session.query("reading a value", &start).await?;
                row.values.push(value_before("value", Some(&value)));
            }
            self.sample.push(&row)?;
            self.sampled += 1;
        }
        Ok(())
    }
}
