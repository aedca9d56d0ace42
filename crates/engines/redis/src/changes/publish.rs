//! Gives staged keys their real names.
//!
//! A key is renamed only once, so publishing continues exactly where it has stopped. Before the
//! first one, a key in database 0 records that the undo is committed. From then on it is completed,
//! also by a cleanup.

use super::{save::REPLY_TIMEOUT, saved_keys::show_name};
use crate::{
    connect::{Session, admin_session_with_timeout},
    values::Key,
};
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
use redis::cmd;
use std::{
    io::{Seek, SeekFrom, Write},
    path::{Path, PathBuf},
};

/// One transaction has about this many keys, as it blocks all other clients.
const TRANSACTION_KEYS: usize = 1000;
/// Takes the length of the staged names' prefix, and the prefix for old values. Returns each key
/// whose name a client has taken since the staging, and whether its old value is stored.
const PUBLISH_SCRIPT: &str = "#!lua flags=allow-oom
local length, prefix, taken = tonumber(ARGV[1]), ARGV[2], {}
for _, staged in ipairs(KEYS) do
  local key = string.sub(staged, length + 1)
  local is_missing = string.sub(staged, length - 3, length) == 'new:'
  if redis.call('EXISTS', staged) == 1 and not (is_missing and redis.call('RENAMENX', staged, key) == 1) then
    local stored = prefix ~= '' and redis.call('RENAMENX', staged, prefix .. key) or 0
    if stored == 0 then redis.call('UNLINK', staged) end
    if is_missing or stored == 0 then table.insert(taken, {key, stored}) end
  end
end
return taken";
const COMMIT_SCRIPT: &str = "#!lua flags=allow-oom\nreturn redis.call('SET', KEYS[1], ARGV[1])";

/// The staged name of a key that is missing, or of the old value of one that is not.
pub(super) fn staged_name(spec: &UndoSpec, key: &[u8], is_missing: bool) -> Key {
    [spec.stage.as_bytes(), if is_missing { b":new:" } else { b":old:" }, key].concat()
}

fn commit_key(spec: &UndoSpec) -> String {
    format!("{}_committed", spec.stage)
}

pub(super) async fn select(session: &mut Session, database: u32) -> Result<()> {
    session.query("selecting a database", cmd("SELECT").arg(database)).await
}

/// Returns the counts of the undo, if it was committed.
pub(super) async fn committed_counts(
    session: &mut Session,
    spec: &UndoSpec,
) -> Result<Option<UndoCounts>> {
    select(session, 0).await?;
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
                select(session, database).await?;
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
async fn publish(session: &mut Session, spec: &UndoSpec, kept_file: Option<&Path>) -> Result<()> {
    let prefix = spec.old_prefix.as_deref().unwrap_or("");
    let mut staged = StagedKeys::new(session, spec).await?;
    while let Some((database, keys)) = staged.next(session).await? {
        let mut script = cmd("EVAL");
        script.arg(PUBLISH_SCRIPT).arg(keys.len()).arg(&keys);
        script.arg(staged_name(spec, b"", true).len()).arg(prefix);
        let taken: Vec<(Key, bool)> = session.query("publishing the keys", &script).await?;
        let Some(path) = kept_file.filter(|_| !taken.is_empty()) else { continue };
        let mut lines = String::new();
        for (key, is_stored) in taken {
            let reason = if is_stored {
                format!("it was written during the undo; its old value has the prefix {prefix}")
            } else {
                "it was written during the undo, and its old value was not restored".into()
            };
            let row = ChangedRow { reason: Some(reason), ..show_name(database, &key) };
            lines += &(serde_json::to_string(&row).map_err(Error::internal)? + "\n");
        }
        let mut file = files::open_or_create(path)?;
        file.seek(SeekFrom::End(0))?;
        file.write_all(lines.as_bytes())?;
    }
    Ok(())
}

pub(super) async fn delete_staged(session: &mut Session, spec: &UndoSpec) -> Result<()> {
    let mut staged = StagedKeys::new(session, spec).await?;
    while let Some((_, keys)) = staged.next(session).await? {
        // Only memory that is freed at once is free for the next attempt.
        session.query::<()>("deleting the staged keys", cmd("DEL").arg(keys)).await?;
    }
    Ok(())
}

pub(super) async fn clean_up(target: &Node, spec: &UndoSpec) -> Result<()> {
    let mut session = admin_session_with_timeout(target, REPLY_TIMEOUT).await?;
    if committed_counts(&mut session, spec).await?.is_none() {
        return delete_staged(&mut session, spec).await;
    }
    publish(&mut session, spec, None).await?;
    select(&mut session, 0).await?;
    session.query("deleting the state of the undo", cmd("DEL").arg(commit_key(spec))).await
}

/// An undo whose keys are all staged.
pub(super) struct StagedUndo {
    pub session: Session,
    pub spec: UndoSpec,
    pub counts: UndoCounts,
    pub dir: PathBuf,
}

#[async_trait]
impl OpenTransaction for StagedUndo {
    async fn commit(self: Box<Self>) -> Result<()> {
        let StagedUndo { mut session, spec, counts, dir } = *self;
        let counts = serde_json::to_string(&counts).map_err(Error::internal)?;
        let commit =
            cmd("EVAL").arg(COMMIT_SCRIPT).arg(1).arg(commit_key(&spec)).arg(counts).to_owned();
        select(&mut session, 0).await?;
        session.query::<()>("committing the undo", &commit).await?;
        publish(&mut session, &spec, Some(&dir.join(KEPT_FILE))).await
    }
}
