//! Implements `ChangeLog` for Redis and Valkey.

use super::{
    primaries::Primaries,
    publish::{self, StagedUndo},
    read::Reader,
    save, stage,
};
use crate::{
    RedisFamily,
    archive::{blocking, stop::OWN_PREFIX},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    changes::{ChangeLog, ChangeSink, UndoSpec},
    engine::Node,
    extract::OpenTransaction,
    progress::Progress,
};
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

    async fn check_undo(&self, _target: &Node, spec: &UndoSpec) -> Result<()> {
        let is_invalid = |prefix: &String| prefix.is_empty() || prefix.starts_with(OWN_PREFIX);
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
        save::save((before, after), change, dir, progress).await
    }

    async fn count_undo(
        &self,
        target: &Node,
        spec: &UndoSpec,
        dir: &Path,
        progress: &Progress,
    ) -> Result<UndoCounts> {
        self.check_undo(target, spec).await?;
        let mut primaries = Primaries::connect(target).await?;
        stage::count_keys(&mut primaries, spec, dir, progress).await
    }

    async fn undo(
        &self,
        target: &Node,
        spec: &UndoSpec,
        dir: &Path,
        progress: &Progress,
    ) -> Result<(UndoCounts, Box<dyn OpenTransaction>)> {
        self.check_undo(target, spec).await?;
        let mut primaries = Primaries::connect(target).await?;
        let counts = match publish::committed_counts(&mut primaries, spec).await? {
            Some(counts) => counts,
            None => {
                publish::delete_staged(&mut primaries, spec).await?;
                stage::stage_keys(&mut primaries, spec, dir, progress).await?
            }
        };
        let staged =
            StagedUndo { primaries, spec: spec.clone(), counts: counts.clone(), dir: dir.into() };
        Ok((counts, Box::new(staged)))
    }

    async fn clean_up(&self, target: &Node, spec: &UndoSpec) -> Result<()> {
        publish::clean_up(target, spec).await
    }
}
