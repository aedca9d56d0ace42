//! Implements `ChangeLog`, for MySQL too.

use super::{
    definition::{Definition, Statement},
    live::Live,
    reader::{Reader, State},
    save::{self, logged_writes},
};
use crate::{MariaDb, extract::cluster_session};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    changes::{ChangeLog, ChangeSink, UndoSpec},
    engine::Node,
    extract::OpenTransaction,
    progress::Progress,
};
use mainstay_engine_support::undo::{self, cannot_undo, saved_tables};
use mainstay_model::{
    Error, Time,
    change::{Change, EffectKind, UndoCounts},
    error::sanitize,
    node::{TRANSACTION_BYTES, WalPosition},
};
use std::path::Path;

#[async_trait]
impl ChangeLog for MariaDb {
    async fn read_changes(
        &self,
        node: &Node,
        spool: &Path,
        to: &WalPosition,
        state: Option<&[u8]>,
        sink: ChangeSink,
    ) -> Result<Vec<u8>> {
        let last = to.bytes / TRANSACTION_BYTES;
        let state = state.map_or(Ok(State::after(last)), serde_json::from_slice);
        let now = Time::from(jiff::Timestamp::now());
        let reader = Reader { state: state.map_err(Error::internal)?, sink, last, now };
        let spool = spool.to_owned();
        let reading = tokio::task::spawn_blocking(move || reader.read(&spool));
        let mut state = reading.await.map_err(Error::internal)??;
        state.catalog.refresh(node, now).await;
        serde_json::to_vec(&state).map_err(Error::internal)
    }

    async fn check_undo(&self, target: &Node, spec: &UndoSpec) -> Result<()> {
        require_one_writer(target)?;
        let mut session = cluster_session(target).await?;
        for (name, kind) in logged_writes(&spec.change) {
            let table = Definition::read(&mut session, &name).await?;
            table.require_key()?;
            table.check_triggers(match kind {
                EffectKind::Inserted => Statement::Delete,
                EffectKind::Updated => Statement::Update,
                _ => Statement::Insert,
            })?;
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
        save::save_rows(before, after, change, dir, progress).await
    }

    async fn count_undo(
        &self,
        target: &Node,
        spec: &UndoSpec,
        dir: &Path,
        progress: &Progress,
    ) -> Result<UndoCounts> {
        let mut live = Live::connect(target, &spec.stage).await?;
        live.open_saved(&saved_tables(dir)?).await?;
        let mut counts = undo::count(&mut live, dir, progress).await?;
        counts.notes.extend(cascade_note(&spec.change, dir, &counts)?);
        Ok(counts)
    }

    async fn undo(
        &self,
        target: &Node,
        spec: &UndoSpec,
        dir: &Path,
        progress: &Progress,
    ) -> Result<(UndoCounts, Box<dyn OpenTransaction>)> {
        require_one_writer(target)?;
        let mut live = Live::connect(target, &spec.stage).await?;
        live.lock().await?;
        live.open_saved(&saved_tables(dir)?).await?;
        let mut counts = undo::revert(&mut live, dir, progress).await?;
        counts.notes.extend(cascade_note(&spec.change, dir, &counts)?);
        Ok((counts, Box::new(live)))
    }
}

/// A lock holds only on its own node, so a client of another one could break a foreign key.
fn require_one_writer(target: &Node) -> Result<()> {
    match target.plan.peers {
        Some(_) => Err(cannot_undo("rows cannot be locked on all nodes that accept writes")),
        None => Ok(()),
    }
}

/// Names the tables in which more rows differ than the log has.
fn cascade_note(change: &Change, dir: &Path, counts: &UndoCounts) -> Result<Option<String>> {
    let mut names = vec![];
    for (table, rows) in saved_tables(dir)?.iter().zip(&counts.tables) {
        let effects = change.effects.iter().filter(|effect| {
            effect.database.as_ref() == Some(&table.database)
                && effect.table.as_ref() == Some(&table.name)
        });
        // An update of the key makes two rows differ.
        let logged = effects.map(|effect| match effect.rows {
            Some(rows) if effect.kind == EffectKind::Updated => rows.saturating_mul(2),
            rows => rows.unwrap_or(u64::MAX),
        });
        let differing = rows.restored + rows.reverted + rows.removed + rows.unchanged + rows.kept;
        if differing > logged.fold(0, u64::saturating_add) {
            names.push(sanitize(&table.name));
        }
    }
    Ok((!names.is_empty()).then(|| {
        format!(
            "the counts include the rows of {} that foreign keys have deleted or changed, which the list of changes does not show",
            names.join(", ")
        )
    }))
}
