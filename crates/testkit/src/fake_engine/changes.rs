//! The changes of the fake engine. The row `delete TABLE` or `drop TABLE` stands for that statement,
//! and the undo of a deletion appends the row `undo TABLE`.

use super::{
    FakeEngine,
    database::read_log,
    extract::InsertedRows,
    segments::{read_segment, segment_path, segment_starts},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    changes::{ChangeLog, ChangeSink, KEPT_FILE, SAMPLE_FILE, UndoSpec},
    engine::Node,
    extract::OpenTransaction,
    progress::Progress,
};
use mainstay_model::{
    Error, Time,
    change::{Change, Effect, EffectKind, UndoCounts, UndoneRows},
    node::WalPosition,
};
use std::path::Path;

/// The rows that are changes, by their first word. An insert is never notable.
const STATEMENTS: [(&str, EffectKind); 3] = [
    ("delete", EffectKind::Deleted),
    ("drop", EffectKind::Dropped),
    ("insert", EffectKind::Inserted),
];

fn parse_effect(row: &str) -> Option<Effect> {
    let (verb, table) = row.split_once(' ')?;
    let (_, kind) = STATEMENTS.iter().find(|(word, _)| *word == verb)?;
    Some(Effect { rows: Some(100), ..Effect::new(*kind, Some("db".into()), Some(table.into())) })
}

#[async_trait]
impl ChangeLog for FakeEngine {
    async fn read_changes(
        &self,
        _: &Node,
        spool: &Path,
        to: &WalPosition,
        state: Option<&[u8]>,
        mut sink: ChangeSink,
    ) -> Result<Vec<u8>> {
        let from =
            state.and_then(|state| state.try_into().ok()).map_or(to.bytes, u64::from_le_bytes);
        for first in segment_starts(spool) {
            let rows = (first as u64 + 1..).zip(read_segment(&segment_path(spool, first)));
            for (position, (at, row)) in rows.filter(|(end, _)| (from + 1..=to.bytes).contains(end))
            {
                let Some(effect) = parse_effect(&row) else { continue };
                let at = Time(at - (to.bytes - position).cast_signed());
                let effects = vec![effect];
                sink(Change { at, position, transaction: row, effects, is_incomplete: false })?;
            }
        }
        Ok(to.bytes.to_le_bytes().into())
    }

    async fn check_undo(&self, _: &Node, _: &UndoSpec) -> Result<()> {
        Ok(())
    }

    async fn save_rows(
        &self,
        before: &Node,
        after: &Node,
        change: &Change,
        dir: &Path,
        _: &Progress,
    ) -> Result<()> {
        self.faults.before("engine.undo.save").await?;
        let expected = [read_log(&before.paths.data), vec![change.transaction.clone()]].concat();
        if read_log(&after.paths.data) != expected {
            return Err(Error::integrity("the two restores differ in more than the change"));
        }
        std::fs::write(dir.join(SAMPLE_FILE), "")?;
        self.faults.after("engine.undo.save")
    }

    async fn count_undo(
        &self,
        target: &Node,
        spec: &UndoSpec,
        dir: &Path,
        progress: &Progress,
    ) -> Result<UndoCounts> {
        Ok(self.undo(target, spec, dir, progress).await?.0)
    }

    async fn undo(
        &self,
        target: &Node,
        spec: &UndoSpec,
        dir: &Path,
        _: &Progress,
    ) -> Result<(UndoCounts, Box<dyn OpenTransaction>)> {
        self.faults.before("engine.undo.compare").await?;
        let data = target.paths.data.clone();
        let name = spec.change.effects[0].table.clone().unwrap_or_default();
        let mut rows = vec![format!("undo {name}")];
        rows.retain(|row| !read_log(&data).contains(row));
        let restored = rows.len() as u64;
        let table = UndoneRows { name, restored, unchanged: 1 - restored, ..Default::default() };
        std::fs::write(dir.join(KEPT_FILE), "")?;
        let counts = UndoCounts { tables: vec![table], notes: vec![] };
        Ok((counts, Box::new(InsertedRows { engine: self.clone(), data, rows })))
    }
}
