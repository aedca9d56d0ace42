//! Checks one foreign key of the running cluster, as the server does not during an undo.

use super::{
    foreign_keys::{Constraint, End},
    live_table::LiveTable,
    stage::{Cluster, Stage, batch_index},
};
use crate::{connect::server_error, extract::qualified_name};
use mainstay_drivers::Result;
use mainstay_engine_support::undo::{ForeignKey, Row};
use mainstay_model::error::sanitize;

pub(super) struct Reference {
    stage: Stage,
    /// The queries for the staged values that a parent has, and for those that a child has.
    with_parent: String,
    with_child: String,
}

/// Returns the index of the saved table at one end of a foreign key, and those of its columns.
/// `None` if an undo cannot break the key at this end.
fn saved_end(tables: &[LiveTable], name: &str, end: &End) -> Result<Option<(usize, Vec<usize>)>> {
    let Some(index) = tables.iter().position(|table| table.definition.name == end.table) else {
        return Ok(None);
    };
    let table = &tables[index];
    // Such a column is NULL in the rows that an undo inserts or deletes, and is never updated.
    let is_new = |name: &String| {
        let column = table.definition.column(name);
        table.added_columns().any(|added| Some(added) == column && added.defaults_to_null)
    };
    if end.columns.iter().all(is_new) {
        return Ok(None);
    }
    let name = sanitize(name);
    let Some(columns) =
        end.columns.iter().map(|c| table.saved_index(c)).collect::<Option<Vec<_>>>()
    else {
        return Err(table
            .definition
            .refusal(&format!("has a new column in the foreign key {name}")));
    };
    // InnoDB compares their numbers, for which each table has its own names.
    if columns.iter().any(|column| table.stage.fields[*column].has_members()) {
        return Err(table
            .definition
            .refusal(&format!("has an ENUM or SET in the foreign key {name}")));
    }
    Ok(Some((index, columns)))
}

impl Reference {
    /// Returns `None` for a key that an undo cannot break. `number` tells it from others.
    pub async fn open(
        cluster: &mut Cluster,
        tables: &[LiveTable],
        Constraint { name, child, parent, .. }: &Constraint,
        number: usize,
    ) -> Result<Option<(ForeignKey, Reference)>> {
        let key = ForeignKey {
            name: sanitize(name),
            child: saved_end(tables, name, child)?,
            parent: saved_end(tables, name, parent)?,
        };
        let Some((table, columns)) = key.child.as_ref().or(key.parent.as_ref()) else {
            return Ok(None);
        };
        let table = &tables[*table];
        let fields = columns.iter().map(|index| table.stage.fields[*index].clone()).collect();
        let stage = format!("mainstay_key_{number}");
        let stage =
            Stage::create(cluster, (&table.definition.name.0, &stage), fields, true).await?;
        let lookup = |End { table, columns }: &End, lock: &str| {
            format!(
                "SELECT m.n FROM {} m WHERE (SELECT 1 FROM {} l WHERE {} LIMIT 1 {lock})",
                stage.name,
                qualified_name(&table.0, &table.1),
                Stage::matches(columns.iter().enumerate())
            )
        };
        // A client that adds a child locks its parent, so the children need no locks.
        let with_parent = lookup(parent, "LOCK IN SHARE MODE");
        let with_child = lookup(child, "");
        Ok(Some((key, Reference { stage, with_parent, with_child })))
    }

    pub async fn find_orphans(&self, cluster: &mut Cluster, values: &[&Row]) -> Result<Vec<bool>> {
        const NO_SUCH_TABLE: u16 = 1146;
        self.stage.fill(cluster, &Vec::from_iter(0..self.stage.fields.len()), values).await?;
        let with_parent = match cluster.session.try_rows(&self.with_parent).await {
            // A foreign key outlives a parent table that is dropped without checks.
            Err(e) if matches!(server_error(&e), Some((NO_SUCH_TABLE, _))) => vec![],
            rows => rows.map_err(|e| cluster.error(&e))?,
        };
        let mut orphans = vec![false; values.len()];
        if with_parent.len() < values.len() {
            for row in cluster.query(&self.with_child).await? {
                orphans[batch_index(&row, values.len())?] = true;
            }
            for row in with_parent {
                orphans[batch_index(&row, values.len())?] = false;
            }
        }
        Ok(orphans)
    }
}
