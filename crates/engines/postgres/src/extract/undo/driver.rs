//! The steps of an undo in the running cluster.

use super::{
    super::delegate,
    definition::{admin_session, changed_tables, read_all},
    errors::ACTION,
    live::Live,
    save::saved_sequences,
    writer::Rights,
};
use crate::connect::{Session, cluster_database, sql};
use mainstay_drivers::{
    Result, changes::UndoSpec, engine::Node, extract::OpenTransaction, progress::Progress,
};
use mainstay_engine_support::undo::{self, Purpose, saved_tables};
use mainstay_model::{
    ErrorKind,
    change::{Change, UndoCounts},
    error::sanitize,
};
use std::path::Path;

pub(crate) async fn check(target: &Node, change: &Change) -> Result<()> {
    let Some((database, names)) = changed_tables(change) else { return Ok(()) };
    let admin = admin_session(target, database).await?;
    for table in read_all(&admin, &Vec::from_iter(names), Purpose::Undo).await? {
        table.key_columns()?;
        table.require_writable()?;
        Rights::read(&admin, table.table.id).await?;
    }
    Ok(())
}

fn database<'a>(target: &'a Node, spec: &'a UndoSpec) -> &'a str {
    changed_tables(&spec.change).map_or(cluster_database(target), |(database, _)| database)
}

async fn connect(target: &Node, spec: &UndoSpec, dir: &Path) -> Result<Live> {
    let tables = saved_tables(dir)?;
    let sequences = saved_sequences(dir).await?;
    let place = (database(target, spec), spec.stage.as_str());
    Live::connect(target, place, Purpose::Undo, tables, sequences).await
}

/// The WAL does not show whether the change has written unlogged tables too.
async fn unlogged_note(admin: &Session) -> Result<Option<String>> {
    const MAX_NAMES: usize = 5;
    const UNLOGGED: &str = "SELECT oid::regclass::text FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r' ORDER BY 1";
    let all: Vec<String> = admin.query_scalar(UNLOGGED, &[]).await.map_err(sql(ACTION))?;
    let mut names = Vec::from_iter(all.iter().take(MAX_NAMES).map(|name| sanitize(name)));
    names.extend((all.len() > MAX_NAMES).then(|| format!("and {} more", all.len() - MAX_NAMES)));
    Ok((!all.is_empty()).then(|| {
        format!(
            "unlogged tables are not covered, so whatever the change has written to them stays: {}",
            names.join(", ")
        )
    }))
}

pub(crate) async fn count(
    target: &Node,
    spec: &UndoSpec,
    dir: &Path,
    progress: &Progress,
) -> Result<UndoCounts> {
    let mut live = connect(target, spec, dir).await?;
    let mut counts = undo::count(&mut live, dir, progress).await?;
    counts.notes.extend(unlogged_note(&live.writer.admin).await?);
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
    counts.notes.extend(unlogged_note(&live.writer.admin).await?);
    Ok((counts, Box::new(live.writer)))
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
