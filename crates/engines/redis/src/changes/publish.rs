//! Gives staged keys their real names.
//!
//! A key is renamed only once, so publishing continues exactly where it has stopped. Before the
//! first one, a key in database 0 records that the undo is committed. From then on it is completed,
//! also by a cleanup.

use super::{primaries::Primaries, saved_keys::show_name};
use crate::{archive::stop::COMMIT_SUFFIX, connect::Session, values::Key};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    changes::{KEPT_FILE, UndoSpec},
    engine::Node,
    extract::OpenTransaction,
    files,
};
use mainstay_model::{
    Error,
    change::{ChangedRow, UndoCounts},
};
use redis::{Value, cmd, pipe};
use std::{
    io::{Seek, SeekFrom, Write},
    path::{Path, PathBuf},
};

/// One transaction has about this many keys, as it blocks all other clients.
const TRANSACTION_KEYS: usize = 1000;
/// Takes the length of the staged names' prefix, the prefix for old values, and 1 if there are
/// shards. Returns each key whose name a client has taken since the staging, and whether its old
/// value is stored, or [`IN_OTHER_SLOT`].
const PUBLISH_SCRIPT: &str = "#!lua flags=allow-oom
local length, prefix, taken = tonumber(ARGV[1]), ARGV[2], {}
for _, staged in ipairs(KEYS) do
  local key = string.sub(staged, length + 1)
  local is_missing = string.sub(staged, length - 3, length) == 'new:'
  if redis.call('EXISTS', staged) == 1 and not (is_missing and redis.call('RENAMENX', staged, key) == 1) then
    local stored = 0
    if prefix ~= '' then stored = is_missing and ARGV[3] == '1' and -1 or redis.call('RENAMENX', staged, prefix .. key) end
    if stored == 0 then redis.call('UNLINK', staged) end
    if is_missing or stored == 0 then table.insert(taken, {key, stored}) end
  end
end
return taken";
const COMMIT_SCRIPT: &str = "#!lua flags=allow-oom\nreturn redis.call('SET', KEYS[1], ARGV[1])";
/// The old value is still staged, as its name with the prefix may belong to another shard.
const IN_OTHER_SLOT: i64 = -1;

fn commit_key(spec: &UndoSpec) -> String {
    format!("{}{COMMIT_SUFFIX}", spec.stage)
}

/// Returns the session for the [`commit_key`].
async fn commit_session<'a>(
    primaries: &'a mut Primaries,
    spec: &UndoSpec,
) -> Result<&'a mut Session> {
    primaries.select(0).await?;
    Ok(primaries.session_for(commit_key(spec).as_bytes()))
}

/// Returns the counts of the undo, if it was committed.
pub(super) async fn committed_counts(
    primaries: &mut Primaries,
    spec: &UndoSpec,
) -> Result<Option<UndoCounts>> {
    let session = commit_session(primaries, spec).await?;
    let stored: Option<String> =
        session.query("reading the state of the undo", cmd("GET").arg(commit_key(spec))).await?;
    stored.map(|text| serde_json::from_str(&text).map_err(Error::internal)).transpose()
}

/// Lists the staged keys of all databases, in batches.
struct StagedKeys {
    pattern: String,
    databases: std::vec::IntoIter<u32>,
    /// The database whose scan has not ended, with the cursor.
    scan: Option<(u32, u64)>,
}

impl StagedKeys {
    async fn new(session: &mut Session, spec: &UndoSpec) -> Result<StagedKeys> {
        let databases = Vec::from_iter(session.info().await?.keyspace().into_keys()).into_iter();
        Ok(StagedKeys { pattern: format!("{}:*", spec.stage), databases, scan: None })
    }

    /// Returns a database, which is then selected, and some of its staged keys.
    async fn next(&mut self, session: &mut Session) -> Result<Option<(u32, Vec<Key>)>> {
        let mut batch = vec![];
        while let Some((database, cursor)) = self.scan.or_else(|| Some((self.databases.next()?, 0)))
        {
            if cursor == 0 {
                session.query::<()>("selecting a database", cmd("SELECT").arg(database)).await?;
            }
            let mut scan = cmd("SCAN");
            scan.arg(cursor).arg("MATCH").arg(&self.pattern).arg("COUNT").arg(TRANSACTION_KEYS);
            let (next, keys): (u64, Vec<Key>) =
                session.query("listing the staged keys", &scan).await?;
            batch.extend(keys);
            self.scan = (next != 0).then_some((database, next));
            if batch.len() >= TRANSACTION_KEYS || next == 0 && !batch.is_empty() {
                return Ok(Some((database, batch)));
            }
        }
        Ok(None)
    }
}

/// Renames the staged keys. Those that stay as a client has written them are added to `kept_file`.
async fn publish(
    primaries: &mut Primaries,
    spec: &UndoSpec,
    kept_file: Option<&Path>,
) -> Result<()> {
    let prefix = spec.old_prefix.as_deref().unwrap_or("");
    let length = primaries.staged_name(spec, b"", true).len();
    for index in 0..primaries.sessions.len() {
        let mut staged = StagedKeys::new(&mut primaries.sessions[index], spec).await?;
        while let Some((database, keys)) = staged.next(&mut primaries.sessions[index]).await? {
            let mut scripts = pipe();
            for keys in primaries.group(keys) {
                scripts.cmd("EVAL").arg(PUBLISH_SCRIPT).arg(keys.len()).arg(&keys);
                scripts.arg(length).arg(prefix).arg(u8::from(primaries.is_sharded()).to_string());
            }
            let taken: Vec<Vec<(Key, i64)>> =
                primaries.sessions[index].query_pipeline("publishing the keys", &scripts).await?;
            let mut lines = String::new();
            for (key, stored) in taken.into_iter().flatten() {
                let is_stored = match stored {
                    IN_OTHER_SLOT => move_old_value(primaries, spec, &key, prefix).await?,
                    stored => stored == 1,
                };
                let reason = if is_stored {
                    format!("it was written during the undo; its old value has the prefix {prefix}")
                } else {
                    "it was written during the undo, and its old value was not restored".into()
                };
                let row = ChangedRow { reason: Some(reason), ..show_name(database, &key) };
                lines += &(serde_json::to_string(&row).map_err(Error::internal)? + "\n");
            }
            let Some(path) = kept_file.filter(|_| !lines.is_empty()) else { continue };
            let mut file = files::open_or_create(path)?;
            file.seek(SeekFrom::End(0))?;
            file.write_all(lines.as_bytes())?;
        }
    }
    Ok(())
}

/// Moves the staged value of a key to its name with the prefix. Returns false if that is taken.
async fn move_old_value(
    primaries: &mut Primaries,
    spec: &UndoSpec,
    key: &[u8],
    prefix: &str,
) -> Result<bool> {
    const ACTION: &str = "moving an old value";
    let staged = primaries.staged_name(spec, key, true);
    let mut read = pipe();
    read.cmd("PEXPIRETIME").arg(&staged).cmd("DUMP").arg(&staged);
    let (expires, dump): (i64, Option<Vec<u8>>) =
        primaries.session_for(&staged).query_pipeline(ACTION, &read).await?;
    let Some(dump) = dump else { return Ok(false) };
    let name = [prefix.as_bytes(), key].concat();
    let restore = cmd("RESTORE").arg(&name).arg(expires.max(0)).arg(dump).arg("ABSTTL").to_owned();
    let replies =
        primaries.session_for(&name).query_each(ACTION, vec![restore], &["BUSYKEY"]).await?;
    primaries.session_for(&staged).query::<()>(ACTION, cmd("UNLINK").arg(&staged)).await?;
    Ok(replies != [Value::Nil])
}

pub(super) async fn delete_staged(primaries: &mut Primaries, spec: &UndoSpec) -> Result<()> {
    for index in 0..primaries.sessions.len() {
        let mut staged = StagedKeys::new(&mut primaries.sessions[index], spec).await?;
        while let Some((_, keys)) = staged.next(&mut primaries.sessions[index]).await? {
            let mut deletions = pipe();
            for keys in primaries.group(keys) {
                // Only memory that is freed at once is free for the next attempt.
                deletions.cmd("DEL").arg(keys);
            }
            let session = &mut primaries.sessions[index];
            session.query_pipeline::<()>("deleting the staged keys", &deletions).await?;
        }
    }
    Ok(())
}

pub(super) async fn clean_up(target: &Node, spec: &UndoSpec) -> Result<()> {
    let mut primaries = Primaries::connect(target).await?;
    if committed_counts(&mut primaries, spec).await?.is_none() {
        return delete_staged(&mut primaries, spec).await;
    }
    publish(&mut primaries, spec, None).await?;
    let session = commit_session(&mut primaries, spec).await?;
    session.query("deleting the state of the undo", cmd("DEL").arg(commit_key(spec))).await
}

/// An undo whose keys are all staged.
pub(super) struct StagedUndo {
    pub primaries: Primaries,
    pub spec: UndoSpec,
    pub counts: UndoCounts,
    pub dir: PathBuf,
}

#[async_trait]
impl OpenTransaction for StagedUndo {
    async fn commit(self: Box<Self>) -> Result<()> {
        let StagedUndo { mut primaries, spec, counts, dir } = *self;
        let counts = serde_json::to_string(&counts).map_err(Error::internal)?;
        let commit =
            cmd("EVAL").arg(COMMIT_SCRIPT).arg(1).arg(commit_key(&spec)).arg(counts).to_owned();
        let session = commit_session(&mut primaries, &spec).await?;
        session.query::<()>("committing the undo", &commit).await?;
        publish(&mut primaries, &spec, Some(&dir.join(KEPT_FILE))).await
    }
}
