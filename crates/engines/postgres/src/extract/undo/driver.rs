//! The steps of an undo in the running cluster.

use super::{
    super::delegate,
    definition::{admin_session, changed_tables, read_all},
    live::Live,
    save::saved_sequences,
};
use crate::connect::{Session, cluster_database, sql};
use async_trait::async_trait;
use mainstay_drivers::{
    Result, changes::UndoSpec, engine::Node, extract::OpenTransaction, progress::Progress,
};
use mainstay_engine_support::undo::{self, saved_tables};
use mainstay_model::{
    ErrorKind,
    change::{Change, UndoCounts},
};
use std::path::Path;

pub(crate) async fn check(target: &Node, change: &Change) -> Result<()> {
    let Some((database, names)) = changed_tables(change) else { return Ok(()) };
    let admin = admin_session(target, database).await?;
    for table in read_all(&admin, &Vec::from_iter(names)).await? {
        table.key_columns()?;
        table.require_writable()?;
    }
    Ok(())
}

fn database<'a>(target: &'a Node, spec: &'a UndoSpec) -> &'a str {
    changed_tables(&spec.change).map_or(cluster_database(target), |(database, _)| database)
}

async fn connect(target: &Node, spec: &UndoSpec, dir: &Path) -> Result<Live> {
    let tables = saved_tables(dir)?;
    let sequences = saved_sequences(dir).await?;
    Live::connect(target, database(target, spec), &spec.stage, tables, sequences).await
}

pub(crate) async fn count(
    target: &Node,
    spec: &UndoSpec,
    dir: &Path,
    progress: &Progress,
) -> Result<UndoCounts> {
    let mut live = connect(target, spec, dir).await?;
    let mut counts = undo::count(&mut live, dir, progress).await?;
    counts.notes.extend(live.notes(&counts.tables));
    Ok(counts)
}

pub(crate) async fn revert(
    target: &Node,
    spec: &UndoSpec,
    dir: &Path,
    progress: &Progress,
) -> Result<(UndoCounts, Box<dyn OpenTransaction>)> {
    let mut live = connect(target, spec, dir).await?;
    let mut counts = undo::revert(&mut live, dir, progress).await?;
    counts.notes.extend(live.notes(&counts.tables));
    Ok((counts, Box::new(Transaction(live.writer))))
}

pub(crate) async fn clean_up(target: &Node, spec: &UndoSpec) -> Result<()> {
    match delegate::remove(target, database(target, spec), &spec.stage).await {
        // The delegate is a role, which outlives its database.
        Err(e) if e.kind == ErrorKind::NotFound => {
            delegate::remove(target, "postgres", &spec.stage).await
        }
        result => result,
    }
}

struct Transaction(Session);

#[async_trait]
impl OpenTransaction for Transaction {
    async fn commit(self: Box<Self>) -> Result<()> {
        self.0.batch_execute("COMMIT").await.map_err(sql("committing the undo"))
    }
}
