//! Implements `ChangeLog` for Redis and Valkey.

use super::{
    publish::{self, StagedUndo},
    read::Reader,
    save::{self, REPLY_TIMEOUT},
    stage,
};
use crate::{
    RedisFamily,
    archive::{blocking, stop::is_own_key},
    connect::admin_session_with_timeout,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    changes::{ChangeLog, ChangeSink, UndoSpec},
    engine::Node,
    extract::OpenTransaction,
    progress::Progress,
};
use mainstay_engine_support::undo::cannot_undo;
use mainstay_model::{
    Error,
    change::{Change, UndoCounts},
    node::WalPosition,
};
use std::path::Path;

#[async_trait]
impl ChangeLog for RedisFamily {
    async fn read_changes(
        &self,
        _node: &Node,
        spool: &Path,
        to: &WalPosition,
        state: Option<&[u8]>,
        sink: ChangeSink,
    ) -> Result<Vec<u8>> {
        let to = to.bytes;
        let mut reader = match state {
            Some(state) => serde_json::from_slice(state).map_err(Error::internal)?,
            None => Reader::starting_at(to),
        };
        let spool = spool.to_owned();
        blocking(move || {
            reader.read(&spool, to)?.into_iter().try_for_each(sink)?;
            serde_json::to_vec(&reader).map_err(Error::internal)
        })
        .await
    }

    async fn check_undo(&self, target: &Node, spec: &UndoSpec) -> Result<()> {
        if target.plan.shard.is_some() {
            return Err(cannot_undo("the cluster has shards now"));
        }
        let is_invalid = |prefix: &String| prefix.is_empty() || is_own_key(prefix.as_bytes());
        if spec.old_prefix.as_ref().is_some_and(is_invalid) {
            let message = "the prefix must not be empty, and must not begin with mainstay_";
            return Err(Error::invalid("old_prefix", message));
        }
        Ok(())
    }

    async fn save_rows(
        &self,
        before: &Node,
        after: &Node,
        change: &Change,
        dir: &Path,
        progress: &Progress,
    ) -> Result<()> {
        let database =
            change.effects.first().and_then(|effect| effect.database.as_ref()?.parse().ok());
        save::save((before, after), database, dir, progress).await
    }

    async fn count_undo(
        &self,
        target: &Node,
        spec: &UndoSpec,
        dir: &Path,
        progress: &Progress,
    ) -> Result<UndoCounts> {
        self.check_undo(target, spec).await?;
        let mut session = admin_session_with_timeout(target, REPLY_TIMEOUT).await?;
        stage::count_keys(&mut session, spec, dir, progress).await
    }

    async fn undo(
        &self,
        target: &Node,
        spec: &UndoSpec,
        dir: &Path,
        progress: &Progress,
    ) -> Result<(UndoCounts, Box<dyn OpenTransaction>)> {
        self.check_undo(target, spec).await?;
        let mut session = admin_session_with_timeout(target, REPLY_TIMEOUT).await?;
        let counts = match publish::committed_counts(&mut session, spec).await? {
            Some(counts) => counts,
            None => {
                publish::delete_staged(&mut session, spec).await?;
                stage::stage_keys(&mut session, spec, dir, progress).await?
            }
        };
        let staged =
            StagedUndo { session, spec: spec.clone(), counts: counts.clone(), dir: dir.into() };
        Ok((counts, Box::new(staged)))
    }

    async fn clean_up(&self, target: &Node, spec: &UndoSpec) -> Result<()> {
        publish::clean_up(target, spec).await
    }
}
