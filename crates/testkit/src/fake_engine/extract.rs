//! Extracts single rows from a backup: those that start with the requested name.

use super::{
    FakeEngine,
    database::{read_db, read_log, write_db, write_log},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    extract::{
        CopiedItem, ExtractAction, ExtractSpec, Extractor, MissingRowsSpec, OpenTransaction,
        RowRestorer,
    },
    progress::Progress,
};
use mainstay_model::{
    Error, ErrorCode,
    backup::BackupMetadata,
    backup_contents::{BackupContents, BackupItem, ExportFormat, MissingRows, TableRows},
};
use serde::{Deserialize, Serialize};
use std::{fs::File, io::Write, path::PathBuf};

/// Extracted rows, which are kept apart from the log until they are published.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Staged {
    rows: Vec<String>,
    is_published: bool,
}

/// Returns the prefix of the rows to extract. Without a name it is empty and matches every row.
fn prefix(spec: &ExtractSpec) -> &str {
    spec.name.as_deref().unwrap_or_default()
}

#[async_trait]
impl Extractor for FakeEngine {
    async fn check(
        &self,
        target: &Node,
        facts: &BackupMetadata,
        spec: &ExtractSpec,
    ) -> Result<Option<u64>> {
        self.faults.before("engine.extract.check").await?;
        let wanted = spec.rename.as_deref().unwrap_or(prefix(spec));
        if !spec.replace && read_log(&target.paths.data).iter().any(|row| row == wanted) {
            return Err(Error::conflict(
                ErrorCode::TableExists,
                format!("there is a row {wanted} already"),
            ));
        }
        Ok(facts.exact.get("rows").copied())
    }

    async fn copy(
        &self,
        source: &Node,
        target: &Node,
        spec: &ExtractSpec,
        _: &Progress,
    ) -> Result<CopiedItem> {
        self.faults.before("engine.extract.copy").await?;
        self.server_on(&source.paths.data)
            .ok_or_else(|| Error::unavailable("connect".into(), "connection refused"))?;
        let found: Vec<String> = read_log(&source.paths.data)
            .into_iter()
            .filter(|row| row.starts_with(prefix(spec)))
            .collect();
        if found.is_empty() {
            return Err(Error::not_found("row", prefix(spec)));
        }
        // The log still has the rows of a dropped table, so their copies need other names.
        let is_dropped = read_log(&target.paths.data).contains(&format!("drop {}", prefix(spec)));
        let name = spec.rename.clone().or(is_dropped.then(|| format!("undo {}", prefix(spec))));
        let renamed = |row: &String| {
            name.as_ref().map_or(row.clone(), |new| row.replacen(prefix(spec), new, 1))
        };
        let staged = Staged { rows: found.iter().map(renamed).collect(), is_published: false };
        self.change(&target.paths.data, |db| {
            db.staged.insert(spec.stage.clone(), staged);
        })?;
        self.faults.after("engine.extract.copy")?;
        Ok(CopiedItem {
            name: prefix(spec).into(),
            rows: found.len() as u64,
            ..CopiedItem::default()
        })
    }

    async fn apply_action(
        &self,
        target: &Node,
        spec: &ExtractSpec,
        action: ExtractAction,
    ) -> Result<()> {
        self.faults.before("engine.extract.place").await?;
        self.place_rows(target, spec, action)?;
        self.faults.after("engine.extract.place")
    }

    async fn list_contents(&self, source: &Node) -> Result<BackupContents> {
        let item = |name: String| BackupItem {
            rows: Some(1),
            query: name.clone(),
            name,
            exportable: true,
        };
        Ok(BackupContents {
            partial: false,
            databases: vec![],
            items: read_log(&source.paths.data).into_iter().map(item).collect(),
        })
    }

    async fn export(
        &self,
        source: &Node,
        name: &str,
        _: ExportFormat,
        mut output: File,
    ) -> Result<()> {
        let found: Vec<String> =
            read_log(&source.paths.data).into_iter().filter(|row| row.starts_with(name)).collect();
        Ok(writeln!(output, "{}", found.join("\n"))?)
    }

    fn missing_rows(&self) -> Option<&dyn RowRestorer> {
        Some(self)
    }
}

/// Rows that are appended to the log when they are committed.
pub(super) struct InsertedRows {
    pub engine: FakeEngine,
    pub data: PathBuf,
    pub rows: Vec<String>,
}

#[async_trait]
impl OpenTransaction for InsertedRows {
    async fn commit(self: Box<Self>) -> Result<()> {
        self.engine.faults.before("engine.rows.commit").await?;
        {
            let _guard = self.engine.files_lock.lock();
            write_log(&self.data, &[read_log(&self.data), self.rows.clone()].concat())?;
            self.engine.replicate()?;
        }
        self.engine.faults.after("engine.rows.commit")
    }
}

/// A table is the rows that start with its name.
#[async_trait]
impl RowRestorer for FakeEngine {
    async fn check_tables(&self, _: &Node, _: &MissingRowsSpec) -> Result<()> {
        Ok(())
    }

    async fn count_rows(
        &self,
        source: &Node,
        target: &Node,
        spec: &MissingRowsSpec,
        progress: &Progress,
    ) -> Result<MissingRows> {
        Ok(self.insert_rows(source, target, spec, progress).await?.0)
    }

    async fn insert_rows(
        &self,
        source: &Node,
        target: &Node,
        spec: &MissingRowsSpec,
        _: &Progress,
    ) -> Result<(MissingRows, Box<dyn OpenTransaction>)> {
        self.faults.before("engine.rows.insert").await?;
        self.server_on(&source.paths.data)
            .ok_or_else(|| Error::unavailable("connect".into(), "connection refused"))?;
        let data = target.paths.data.clone();
        let live = read_log(&data);
        let mut counts = MissingRows::default();
        let mut rows = vec![];
        for name in &spec.tables {
            let mut found = read_log(&source.paths.data);
            found.retain(|row| row.starts_with(name));
            let in_backup = found.len() as u64;
            found.retain(|row| !live.contains(row));
            let missing = found.len() as u64;
            counts.tables.push(TableRows { name: name.clone(), in_backup, missing });
            rows.extend(found);
        }
        Ok((counts, Box::new(InsertedRows { engine: self.clone(), data, rows })))
    }
}

impl FakeEngine {
    /// Applies `action` to the staged rows. `Publish` appends them to the log, once. `Withdraw`
    /// removes them from the log again. `Withdraw` and `Finish` delete the staged copy.
    fn place_rows(&self, target: &Node, spec: &ExtractSpec, action: ExtractAction) -> Result<()> {
        let _guard = self.files_lock.lock();
        let data = &target.paths.data;
        let mut db = read_db(data)?;
        let mut rows = read_log(data);
        match (action, db.staged.get_mut(&spec.stage)) {
            (ExtractAction::Publish, None) => {
                return Err(Error::conflict(ErrorCode::CopyGone, "the copy was deleted"));
            }
            (ExtractAction::Publish, Some(staged)) if !staged.is_published => {
                staged.is_published = true;
                rows.extend(staged.rows.iter().cloned());
            }
            (ExtractAction::Withdraw, Some(staged)) if staged.is_published => {
                rows.retain(|row| !staged.rows.contains(row))
            }
            _ => {}
        }
        if action != ExtractAction::Publish {
            db.staged.remove(&spec.stage);
        }
        write_log(data, &rows)?;
        write_db(data, &db)?;
        self.replicate()
    }
}
