//! Restores the keys that match a pattern from an isolated instance of a backup into the running
//! cluster.
//!
//! Each value is first written under a staging prefix, and a set lists the keys. One transaction
//! then renames them all, and sets a marker key that shows a repeated call that the work is done.

use crate::{
    RedisFamily,
    comparison::Comparison,
    connect::{Session, admin_session},
    values::{Key, Server},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    extract::{CopiedItem, ExtractAction, ExtractSpec, Extractor},
    progress::Progress,
};
use mainstay_model::{
    Error, ErrorCode, Sensitive,
    backup::BackupMetadata,
    backup_contents::{BackupContents, BackupItem, ExportFormat},
    error::sanitize,
    text::pluralize,
};
use redis::{Pipeline, cmd, pipe};
use std::fs::File;

/// The number of keys in one pipeline.
const BATCH_KEYS: usize = 200;
/// The most keys of one extract. They are all renamed in one transaction, which blocks all other
/// clients.
const MAX_KEYS: usize = 100_000;

/// Builds the names of the temporary keys of one extract from its prefix.
struct StagingNames<'a>(&'a str);

impl StagingNames<'_> {
    /// The name under which the value from the backup is staged.
    fn staged_name(&self, key: &[u8]) -> Key {
        [self.0.as_bytes(), b":new:", key].concat()
    }
    fn staged_names(&self, keys: &[Key]) -> Vec<Key> {
        keys.iter().map(|key| self.staged_name(key)).collect()
    }
    /// The name under which a replaced value is kept, so that the extract can be undone.
    fn replaced_name(&self, key: &[u8]) -> Key {
        [self.0.as_bytes(), b":old:", key].concat()
    }
    /// The name of the set that lists the staged keys.
    fn list_name(&self) -> String {
        format!("{}:keys", self.0)
    }
    /// The name of the marker key that shows that the keys were published.
    fn marker_name(&self) -> String {
        format!("{}:published", self.0)
    }
}

#[async_trait]
impl Extractor for RedisFamily {
    async fn check(
        &self,
        target: &Node,
        _: &BackupMetadata,
        spec: &ExtractSpec,
    ) -> Result<Option<u64>> {
        if spec.rename.is_some() {
            return Err(Error::invalid("rename", "keys keep their names"));
        }
        let mut session = open_session(target, spec).await?;
        let pattern = key_pattern(spec)?;
        // Without wildcards, the pattern is one key, so a conflict is known before the restore.
        let is_key = !pattern.contains(['*', '?', '[', '\\']);
        if !spec.replace
            && !spec.missing_keys
            && is_key
            && session.query::<u64>("looking for the key", cmd("EXISTS").arg(pattern)).await? > 0
        {
            return Err(key_exists_error(pattern.as_bytes()));
        }
        Ok(None)
    }

    async fn copy(
        &self,
        source_node: &Node,
        target_node: &Node,
        spec: &ExtractSpec,
        progress: &Progress,
    ) -> Result<CopiedItem> {
        let mut source = Server::new(open_session(source_node, spec).await?).await?;
        let mut target = Server::new(open_session(target_node, spec).await?).await?;
        let stage = StagingNames(&spec.stage);
        delete_staged_keys(&mut target.session, &stage).await?;
        let mut keys = matching_keys(&mut source.session, key_pattern(spec)?).await?;
        let mut existing = vec![];
        if spec.missing_keys {
            let mut exists = keys_exist(&mut target.session, &keys).await?.into_iter();
            (existing, keys) = keys.into_iter().partition(|_| exists.next() == Some(true));
        }
        progress.start_phase("copying the keys");
        let mut copied = 0;
        for batch in keys.chunks(BATCH_KEYS) {
            copied += copy_batch(&mut source, &mut target, &stage, batch).await?;
        }
        let listed: u64 =
            target.session.query("counting the keys", cmd("SCARD").arg(stage.list_name())).await?;
        if listed != copied {
            return Err(Error::integrity(format!(
                "{copied} keys were read, but {listed} were copied"
            )));
        }
        progress.start_phase("comparing the keys");
        let mut comparison = Comparison::default();
        for batch in keys.chunks(BATCH_KEYS) {
            if let Some(first) = comparison
                .differences(&mut source, &mut target, batch, &stage.staged_names(batch))
                .await?
                .first()
            {
                let hint = "if the cluster evicts keys, raise its setting maxmemory; or restore the backup to a new cluster";
                return Err(Error::integrity(format!("the copy differs from the backup: {first}"))
                    .with_hint(hint));
            }
        }
        Ok(CopiedItem {
            name: Sensitive(key_pattern(spec)?).to_string(),
            rows: copied,
            left_out: comparison.notes(),
            notes: existing_keys_note(&existing).into_iter().collect(),
        })
    }

    async fn apply_action(
        &self,
        target: &Node,
        spec: &ExtractSpec,
        action: ExtractAction,
    ) -> Result<()> {
        let mut session = open_session(target, spec).await?;
        let stage = StagingNames(&spec.stage);
        match action {
            ExtractAction::Publish => publish(&mut session, &stage, spec).await,
            ExtractAction::Withdraw if !spec.missing_keys => withdraw(&mut session, &stage).await,
            // Missing keys that were published stay, as clients may have written to them since.
            ExtractAction::Withdraw | ExtractAction::Finish => {
                delete_staged_keys(&mut session, &stage).await
            }
        }
    }

    fn copies_keys(&self) -> bool {
        true
    }

    async fn list_contents(&self, source: &Node) -> Result<BackupContents> {
        // Queries run in database 0, so the other databases are not shown.
        let keyspace = admin_session(source).await?.info().await?.keyspace();
        let item = |keys: u64| BackupItem {
            name: "*".into(),
            rows: Some(keys),
            query: "SCAN 0 COUNT 50".into(),
            exportable: false,
        };
        Ok(BackupContents {
            partial: false,
            databases: vec![],
            items: keyspace.get(&0).map(|first| item(first.keys)).into_iter().collect(),
        })
    }

    async fn export(&self, _: &Node, _: &str, _: ExportFormat, _: File) -> Result<()> {
        Err(Error::invalid(
            "name",
            "keys cannot be written to a file of their own; download the whole backup instead",
        ))
    }
}

fn key_pattern(spec: &ExtractSpec) -> Result<&str> {
    spec.name
        .as_deref()
        .filter(|name| !name.is_empty())
        .ok_or_else(|| Error::invalid("name", "choose the keys, such as session:*"))
}

/// Opens a session in the database that the extract names.
async fn open_session(node: &Node, spec: &ExtractSpec) -> Result<Session> {
    let mut session = admin_session(node).await?;
    if let Some(database) = &spec.database {
        let number: u32 = database
            .parse()
            .map_err(|_| Error::invalid("database", "databases have numbers, such as 0"))?;
        session.query::<()>("selecting the database", cmd("SELECT").arg(number)).await?;
    }
    Ok(session)
}

/// Lists the keys that match the pattern. Fails if there are none, or too many.
async fn matching_keys(session: &mut Session, pattern: &str) -> Result<Vec<Key>> {
    let mut cursor = "0".to_string();
    let mut matches = vec![];
    loop {
        let scan =
            cmd("SCAN").arg(&cursor).arg("MATCH").arg(pattern).arg("COUNT").arg(1000).to_owned();
        let (next, keys): (String, Vec<Key>) = session.query("listing the keys", &scan).await?;
        matches.extend(keys);
        if matches.len() > MAX_KEYS {
            let message = format!(
                "more than {MAX_KEYS} keys match {}; restore the backup to a new cluster instead",
                Sensitive(sanitize(pattern))
            );
            return Err(Error::invalid("name", message).with_code(ErrorCode::TooManyKeys));
        }
        if next == "0" {
            break;
        }
        cursor = next;
    }
    // `SCAN` can return a key twice.
    matches.sort();
    matches.dedup();
    if matches.is_empty() {
        Err(Error::not_found("key", pattern).with_hint("the backup has no key that matches"))
    } else {
        Ok(matches)
    }
}

/// Copies the keys to their staged names, and returns how many existed. Some may have expired
/// meanwhile.
async fn copy_batch(
    source: &mut Server,
    target: &mut Server,
    stage: &StagingNames<'_>,
    keys: &[Key],
) -> Result<u64> {
    let values = source.read(keys).await?;
    // List the keys before writing them, because the cleanup deletes only listed keys.
    let found: Vec<&Key> =
        keys.iter().zip(&values).filter(|(_, value)| value.is_some()).map(|(key, _)| key).collect();
    if !found.is_empty() {
        target
            .session
            .query::<()>("listing the copied keys", cmd("SADD").arg(stage.list_name()).arg(&found))
            .await?;
    }
    target.write(&stage.staged_names(keys), &values).await?;
    Ok(found.len() as u64)
}

async fn staged_keys(session: &mut Session, stage: &StagingNames<'_>) -> Result<Vec<Key>> {
    session.query("listing the copied keys", cmd("SMEMBERS").arg(stage.list_name())).await
}

async fn is_published(session: &mut Session, stage: &StagingNames<'_>) -> Result<bool> {
    Ok(session
        .query::<u64>("reading the state of the copy", cmd("EXISTS").arg(stage.marker_name()))
        .await?
        > 0)
}

/// Returns for each key whether it exists.
async fn keys_exist(session: &mut Session, keys: &[Key]) -> Result<Vec<bool>> {
    let mut found = vec![];
    for batch in keys.chunks(BATCH_KEYS) {
        let mut pipeline = pipe();
        for key in batch {
            pipeline.cmd("EXISTS").arg(key);
        }
        let replies: Vec<u64> = session.query_pipeline("looking for the keys", &pipeline).await?;
        found.extend(replies.into_iter().map(|n| n > 0));
    }
    Ok(found)
}

/// Renames all staged keys to their real names, in one transaction.
async fn publish(
    session: &mut Session,
    stage: &StagingNames<'_>,
    spec: &ExtractSpec,
) -> Result<()> {
    if is_published(session, stage).await? {
        return Ok(());
    }
    let keys = staged_keys(session, stage).await?;
    let taken = keys_exist(session, &keys).await?;
    let is_refused = !spec.replace && !spec.missing_keys;
    if let Some((key, _)) = keys.iter().zip(&taken).find(|(_, taken)| **taken && is_refused) {
        return Err(key_exists_error(key));
    }
    let mut commands = transaction();
    for (key, taken) in keys.iter().zip(taken) {
        if taken && spec.replace {
            commands.cmd("RENAME").arg(key).arg(stage.replaced_name(key)).ignore();
        }
        // A client may have written the key just now. Its value then stays, and so does the staged
        // one.
        let rename = if spec.replace { "RENAME" } else { "RENAMENX" };
        commands.cmd(rename).arg(stage.staged_name(key)).arg(key).ignore();
    }
    commands.cmd("SET").arg(stage.marker_name()).arg(1);
    // A `RENAME` fails if its key has expired by now, and the transaction continues.
    session.query_pipeline::<((),)>("publishing the keys", commands.ignore_errors()).await.map(drop)
}

/// Undoes [`publish`], and deletes the temporary keys.
async fn withdraw(session: &mut Session, stage: &StagingNames<'_>) -> Result<()> {
    if is_published(session, stage).await? {
        let keys = staged_keys(session, stage).await?;
        let replaced: Vec<Key> = keys.iter().map(|key| stage.replaced_name(key)).collect();
        let was_replaced = keys_exist(session, &replaced).await?;
        let is_staged = keys_exist(session, &stage.staged_names(&keys)).await?;
        let mut commands = transaction();
        for ((key, was_replaced), is_staged) in keys.iter().zip(was_replaced).zip(is_staged) {
            match was_replaced {
                // A key that still has its temporary name was not published.
                _ if is_staged => continue,
                true => commands.cmd("RENAME").arg(stage.replaced_name(key)).arg(key).ignore(),
                false => commands.cmd("UNLINK").arg(key).ignore(),
            };
        }
        commands.cmd("DEL").arg(stage.marker_name()).ignore();
        session.query_pipeline::<()>("removing the copied keys", &commands).await?;
    }
    delete_staged_keys(session, stage).await
}

/// Deletes all temporary keys of the extract. The list is deleted last, because it names the
/// others.
async fn delete_staged_keys(session: &mut Session, stage: &StagingNames<'_>) -> Result<()> {
    for batch in staged_keys(session, stage).await?.chunks(BATCH_KEYS) {
        let mut pipeline = pipe();
        for key in batch {
            pipeline
                .cmd("UNLINK")
                .arg(stage.staged_name(key))
                .arg(stage.replaced_name(key))
                .ignore();
        }
        session.query_pipeline::<()>("deleting temporary keys", &pipeline).await?;
    }
    session
        .query(
            "deleting temporary keys",
            cmd("UNLINK").arg(stage.marker_name()).arg(stage.list_name()),
        )
        .await
}

fn transaction() -> Pipeline {
    let mut pipeline = pipe();
    pipeline.atomic();
    pipeline
}

/// Says which keys of the backup were not restored, because the cluster has them.
fn existing_keys_note(keys: &[Key]) -> Option<String> {
    const MAX_NAMED: usize = 10;
    let names = keys.iter().take(MAX_NAMED).map(|key| sanitize(&String::from_utf8_lossy(key)));
    let names: Vec<String> = names.chain((keys.len() > MAX_NAMED).then(|| "…".into())).collect();
    let count = pluralize(keys.len(), "key");
    (!keys.is_empty())
        .then(|| format!("kept the current value of {count}: {}", Sensitive(names.join(", "))))
}

fn key_exists_error(key: &[u8]) -> Error {
    let message = format!(
        "the cluster has a key {} already; restore only the missing keys, or replace the existing ones and lose their values",
        Sensitive(sanitize(&String::from_utf8_lossy(key)))
    );
    Error::conflict(ErrorCode::KeyExists, message).with_field("name")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_keeps_to_its_own_names() {
        let stage = StagingNames("mainstay_nd_1");
        let all = [
            stage.staged_name(b"keys"),
            stage.replaced_name(b"keys"),
            stage.list_name().into_bytes(),
            stage.marker_name().into_bytes(),
        ];
        assert!(all.iter().all(|name| name.starts_with(b"mainstay_nd_1:")));
        assert_eq!(all.iter().collect::<std::collections::BTreeSet<_>>().len(), all.len());
        assert_eq!(stage.staged_name(&[0xff]), b"mainstay_nd_1:new:\xff");
    }
}
