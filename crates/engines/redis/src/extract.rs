//! Restores the keys that match a pattern from an isolated instance of a backup into the running
//! cluster.
//!
//! Each value is first written under a staging prefix, and a set lists the keys. One transaction
//! then renames them all, and sets a marker key that shows a repeated call that the work is done.

use crate::{
    RedisFamily,
    comparison::Comparison,
    connect::{Session, admin},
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
    Error, ErrorCode,
    backup::BackupMetadata,
    backup_contents::{BackupContents, BackupItem, ExportFormat},
    error::sanitize,
};
use redis::{Pipeline, cmd, pipe};
use std::fs::File;

/// Keys at a time.
const BATCH: usize = 200;
/// All of them are renamed in one transaction, and nobody else is served meanwhile.
const MOST: usize = 100_000;

/// The names that a copy uses.
struct Stage<'a>(&'a str);

impl Stage<'_> {
    fn copy(&self, key: &[u8]) -> Key {
        [self.0.as_bytes(), b":new:", key].concat()
    }
    fn copies(&self, keys: &[Key]) -> Vec<Key> {
        keys.iter().map(|key| self.copy(key)).collect()
    }
    fn replaced(&self, key: &[u8]) -> Key {
        [self.0.as_bytes(), b":old:", key].concat()
    }
    fn keys(&self) -> String {
        format!("{}:keys", self.0)
    }
    fn published(&self) -> String {
        format!("{}:published", self.0)
    }
}

#[async_trait]
impl Extractor for RedisFamily {
    async fn check(
        &self,
        target: &Node,
        _: &BackupMetadata,
        part: &ExtractSpec,
    ) -> Result<Option<u64>> {
        if part.rename.is_some() {
            return Err(Error::invalid("rename", "keys keep their names"));
        }
        let mut session = session(target, part).await?;
        let pattern = pattern(part)?;
        let is_key = !pattern.contains(['*', '?', '[', '\\']);
        if !part.replace
            && is_key
            && session.ask::<u64>("looking for the key", cmd("EXISTS").arg(pattern)).await? > 0
        {
            return Err(exists(pattern.as_bytes()));
        }
        Ok(None)
    }

    async fn copy(
        &self,
        source: &Node,
        target: &Node,
        part: &ExtractSpec,
        progress: &Progress,
    ) -> Result<CopiedItem> {
        let mut there = Server::new(session(source, part).await?).await?;
        let mut here = Server::new(session(target, part).await?).await?;
        let stage = Stage(&part.stage);
        drop_stage(&mut here.session, &stage).await?;
        let keys = matching(&mut there.session, pattern(part)?).await?;
        progress.start_phase("copying the keys");
        let mut copied = 0;
        for batch in keys.chunks(BATCH) {
            copied += copy_batch(&mut there, &mut here, &stage, batch).await?;
        }
        let listed: u64 =
            here.session.ask("counting the keys", cmd("SCARD").arg(stage.keys())).await?;
        if listed != copied {
            return Err(Error::integrity(format!(
                "{copied} keys were read, but {listed} were copied"
            )));
        }
        progress.start_phase("comparing the keys");
        let mut comparison = Comparison::default();
        for batch in keys.chunks(BATCH) {
            if let Some(first) = comparison
                .differences(&mut there, &mut here, batch, &stage.copies(batch))
                .await?
                .first()
            {
                let way_out = "if the cluster evicts keys, raise its setting maxmemory; or restore the backup to a new cluster";
                return Err(Error::integrity(format!("the copy differs from the backup: {first}"))
                    .with_hint(way_out));
            }
        }
        Ok(CopiedItem { name: pattern(part)?.into(), rows: copied, left_out: comparison.notes() })
    }

    async fn apply_action(
        &self,
        target: &Node,
        part: &ExtractSpec,
        placing: ExtractAction,
    ) -> Result<()> {
        let mut session = session(target, part).await?;
        let stage = Stage(&part.stage);
        match placing {
            ExtractAction::Publish => publish(&mut session, &stage, part.replace).await,
            ExtractAction::Withdraw => withdraw(&mut session, &stage).await,
            ExtractAction::Finish => drop_stage(&mut session, &stage).await,
        }
    }

    async fn list_contents(&self, source: &Node) -> Result<BackupContents> {
        // Queries are about the first database, so the others are not shown.
        let all = admin(source).await?.info().await?.keyspace();
        let item = |keys: u64| BackupItem {
            name: "*".into(),
            rows: Some(keys),
            query: "SCAN 0 COUNT 50".into(),
            exportable: false,
        };
        Ok(BackupContents {
            partial: false,
            databases: vec![],
            items: all.get(&0).map(|first| item(first.keys)).into_iter().collect(),
        })
    }

    async fn export(&self, _: &Node, _: &str, _: ExportFormat, _: File) -> Result<()> {
        Err(Error::invalid(
            "name",
            "keys cannot be written to a file of their own; download the whole backup instead",
        ))
    }
}

fn pattern(part: &ExtractSpec) -> Result<&str> {
    part.name
        .as_deref()
        .filter(|name| !name.is_empty())
        .ok_or_else(|| Error::invalid("name", "choose the keys, such as session:*"))
}

/// In the database with the number that the part names.
async fn session(node: &Node, part: &ExtractSpec) -> Result<Session> {
    let mut session = admin(node).await?;
    if let Some(database) = &part.database {
        let number: u32 = database
            .parse()
            .map_err(|_| Error::invalid("database", "databases have numbers, such as 0"))?;
        session.ask::<()>("selecting the database", cmd("SELECT").arg(number)).await?;
    }
    Ok(session)
}

async fn matching(session: &mut Session, pattern: &str) -> Result<Vec<Key>> {
    let mut cursor = "0".to_string();
    let mut all = vec![];
    loop {
        let scan =
            cmd("SCAN").arg(&cursor).arg("MATCH").arg(pattern).arg("COUNT").arg(1000).to_owned();
        let (next, keys): (String, Vec<Key>) = session.ask("listing the keys", &scan).await?;
        all.extend(keys);
        if all.len() > MOST {
            let why = format!(
                "more than {MOST} keys match {}; restore the backup to a new cluster instead",
                sanitize(pattern)
            );
            return Err(Error::invalid("name", why).with_code(ErrorCode::TooManyKeys));
        }
        if next == "0" {
            break;
        }
        cursor = next;
    }
    // A scan may come to a key twice.
    all.sort();
    all.dedup();
    if all.is_empty() {
        Err(Error::not_found("key", pattern).with_hint("the backup has no key that matches"))
    } else {
        Ok(all)
    }
}

/// How many of them were there: some may expire meanwhile.
async fn copy_batch(
    there: &mut Server,
    here: &mut Server,
    stage: &Stage<'_>,
    keys: &[Key],
) -> Result<u64> {
    let values = there.read(keys).await?;
    // Listed first: what is not on the list is never deleted.
    let found: Vec<&Key> =
        keys.iter().zip(&values).filter(|(_, value)| value.is_some()).map(|(key, _)| key).collect();
    if !found.is_empty() {
        here.session
            .ask::<()>("listing the copied keys", cmd("SADD").arg(stage.keys()).arg(&found))
            .await?;
    }
    here.write(&stage.copies(keys), &values).await?;
    Ok(found.len() as u64)
}

async fn listed(session: &mut Session, stage: &Stage<'_>) -> Result<Vec<Key>> {
    session.ask("listing the copied keys", cmd("SMEMBERS").arg(stage.keys())).await
}

async fn is_published(session: &mut Session, stage: &Stage<'_>) -> Result<bool> {
    Ok(session
        .ask::<u64>("reading the state of the copy", cmd("EXISTS").arg(stage.published()))
        .await?
        > 0)
}

/// Which of these keys there are.
async fn there(session: &mut Session, keys: &[Key]) -> Result<Vec<bool>> {
    let mut found = vec![];
    for batch in keys.chunks(BATCH) {
        let mut ask = pipe();
        for key in batch {
            ask.cmd("EXISTS").arg(key);
        }
        let answers: Vec<u64> = session.ask_all("looking for the keys", &ask).await?;
        found.extend(answers.into_iter().map(|n| n > 0));
    }
    Ok(found)
}

async fn publish(session: &mut Session, stage: &Stage<'_>, replace: bool) -> Result<()> {
    if is_published(session, stage).await? {
        return Ok(());
    }
    let keys = listed(session, stage).await?;
    let taken = there(session, &keys).await?;
    if let Some((key, _)) = keys.iter().zip(&taken).find(|(_, taken)| **taken && !replace) {
        return Err(exists(key));
    }
    let mut all = transaction();
    for (key, taken) in keys.iter().zip(taken) {
        if taken {
            all.cmd("RENAME").arg(key).arg(stage.replaced(key)).ignore();
        }
        all.cmd("RENAME").arg(stage.copy(key)).arg(key).ignore();
    }
    all.cmd("SET").arg(stage.published()).arg(1);
    // A RENAME fails if its key has expired by now, and the transaction goes on.
    session.ask_all::<((),)>("publishing the keys", all.ignore_errors()).await.map(drop)
}

async fn withdraw(session: &mut Session, stage: &Stage<'_>) -> Result<()> {
    if is_published(session, stage).await? {
        let keys = listed(session, stage).await?;
        let replaced: Vec<Key> = keys.iter().map(|key| stage.replaced(key)).collect();
        let kept = there(session, &replaced).await?;
        let mut all = transaction();
        for (key, kept) in keys.iter().zip(kept) {
            match kept {
                true => all.cmd("RENAME").arg(stage.replaced(key)).arg(key).ignore(),
                false => all.cmd("UNLINK").arg(key).ignore(),
            };
        }
        all.cmd("DEL").arg(stage.published()).ignore();
        session.ask_all::<()>("removing the copied keys", &all).await?;
    }
    drop_stage(session, stage).await
}

/// Deletes whatever is left under the names of the copy. The list goes last, as it leads to the
/// others.
async fn drop_stage(session: &mut Session, stage: &Stage<'_>) -> Result<()> {
    for batch in listed(session, stage).await?.chunks(BATCH) {
        let mut all = pipe();
        for key in batch {
            all.cmd("UNLINK").arg(stage.copy(key)).arg(stage.replaced(key)).ignore();
        }
        session.ask_all::<()>("deleting temporary keys", &all).await?;
    }
    session
        .ask("deleting temporary keys", cmd("UNLINK").arg(stage.published()).arg(stage.keys()))
        .await
}

fn transaction() -> Pipeline {
    let mut all = pipe();
    all.atomic();
    all
}

fn exists(key: &[u8]) -> Error {
    let why = format!(
        "the cluster has a key {} already; replace it, or choose other keys",
        sanitize(&String::from_utf8_lossy(key))
    );
    Error::conflict(ErrorCode::KeyExists, why).with_field("name")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_keeps_to_its_own_names() {
        let stage = Stage("mainstay_nd_1");
        let all = [
            stage.copy(b"keys"),
            stage.replaced(b"keys"),
            stage.keys().into_bytes(),
            stage.published().into_bytes(),
        ];
        assert!(all.iter().all(|name| name.starts_with(b"mainstay_nd_1:")));
        assert_eq!(all.iter().collect::<std::collections::BTreeSet<_>>().len(), all.len());
        assert_eq!(stage.copy(&[0xff]), b"mainstay_nd_1:new:\xff");
    }
}
