//! Looks up the rows at both ends of a foreign key, as the server checks none during an undo.

use super::{
    columns::{Column, read_columns},
    definition::is_same_column,
    foreign_keys::{Constraint, End},
    live_table::LiveTable,
    stage::{Cluster, Stage, batch_index},
    values::Field,
};
use crate::{
    connect::{cells, ident, server_error},
    extract::{new_table, qualified_name},
};
use mainstay_drivers::Result;
use mainstay_engine_support::undo::{ForeignKey, Purpose, Row};
use mainstay_model::error::sanitize;

/// Returns the index of the saved table at one end of a foreign key, and those of its columns.
/// `None` if an undo cannot break the key at this end.
fn saved_end(
    tables: &[LiveTable],
    name: &str,
    end: &End,
    purpose: Purpose,
) -> Result<Option<(usize, Vec<usize>)>> {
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
    if purpose == Purpose::Undo && columns.iter().any(|c| table.stage.fields[*c].has_members()) {
        return Err(table
            .definition
            .refusal(&format!("has an ENUM or SET in the foreign key {name}")));
    }
    Ok(Some((index, columns)))
}

/// Describes a foreign key for the rule. Returns `None` if the writes cannot break it.
pub(super) fn describe(
    tables: &[LiveTable],
    Constraint { name, child, parent, .. }: &Constraint,
    purpose: Purpose,
) -> Result<Option<ForeignKey>> {
    let key = ForeignKey {
        name: sanitize(name),
        child: saved_end(tables, name, child, purpose)?,
        parent: saved_end(tables, name, parent, purpose)?,
        parent_name: format!("{}.{}", parent.table.0, parent.table.1),
        parent_columns: parent.columns.clone(),
    };
    Ok((key.child.is_some() || key.parent.is_some() && purpose == Purpose::Undo).then_some(key))
}

/// A foreign key, in the cluster or in a backup.
pub(super) struct Reference {
    pub constraint: Constraint,
    pub stage: Stage,
    /// All columns of the parent table. There are none if it does not exist.
    pub parent_columns: Vec<Column>,
}

impl Reference {
    /// The `fields` have the key's values, which are staged in the temporary table `stage`.
    pub async fn open(
        cluster: &mut Cluster,
        constraint: Constraint,
        stage: (&str, &str),
        fields: Vec<Field>,
    ) -> Result<Reference> {
        let (database, table) = &constraint.parent.table;
        let parent_columns =
            read_columns(&mut cluster.session, &new_table(database, table)).await?;
        let stage = Stage::create(cluster, stage, fields, true).await?;
        Ok(Reference { constraint, stage, parent_columns })
    }

    /// Stages the values. Returns the query for `m.n` and for `value` of one row `l` that has them,
    /// or NULL.
    async fn lookup(
        &self,
        cluster: &mut Cluster,
        End { table, columns }: &End,
        (value, lock): (&str, &str),
        values: &[&Row],
    ) -> Result<String> {
        self.stage.fill(cluster, &Vec::from_iter(0..self.stage.fields.len()), values).await?;
        Ok(format!(
            "SELECT m.n, (SELECT {value} FROM {} l WHERE {} LIMIT 1 {lock}) FROM {} m",
            qualified_name(&table.0, &table.1),
            self.stage.matches(columns.iter().enumerate()),
            self.stage.name
        ))
    }

    /// Of several parents with the same values, it takes one.
    pub async fn read_parents(
        &self,
        cluster: &mut Cluster,
        columns: &[String],
        values: &[&Row],
        is_locking: bool,
    ) -> Result<Vec<Option<Row>>> {
        // A foreign key outlives a parent table that is dropped without checks, and a backup may
        // be older than the parent or its columns.
        const NO_SUCH_TABLE_OR_COLUMN: [u16; 2] = [1146, 1054];
        let mut hashes = "CONCAT(''".to_string();
        for name in columns {
            let column = self.parent_columns.iter().find(|c| is_same_column(&c.name, name));
            let value = column.map_or("NULL".into(), |c| c.exact(&format!("l.{}", ident(name))));
            hashes += &format!(", IFNULL(SHA2({value}, 256), ''), ','");
        }
        hashes += ")";
        let lock = if is_locking { "LOCK IN SHARE MODE" } else { "" };
        let query = self.lookup(cluster, &self.constraint.parent, (&hashes, lock), values).await?;
        let is_absent = |(code, _): (u16, &str)| NO_SUCH_TABLE_OR_COLUMN.contains(&code);
        let found = match cluster.session.try_rows(&query).await {
            Err(e) if server_error(&e).is_some_and(is_absent) => vec![],
            rows => rows.map_err(|e| cluster.error(&e))?,
        };
        let mut parents = vec![None; values.len()];
        for row in found {
            let parse = |text: String| -> Row {
                text.split_terminator(',')
                    .map(|hash| (!hash.is_empty()).then(|| hash.into()))
                    .collect()
            };
            parents[batch_index(&row, values.len())?] = cells(&row).pop().flatten().map(parse);
        }
        Ok(parents)
    }

    /// A client that adds a child locks its parent, so the children need no locks.
    pub async fn has_children(&self, cluster: &mut Cluster, values: &[&Row]) -> Result<Vec<bool>> {
        let query = self.lookup(cluster, &self.constraint.child, ("1", ""), values).await?;
        let mut found = vec![false; values.len()];
        for row in cluster.query(&query).await? {
            found[batch_index(&row, values.len())?] = cells(&row).pop().flatten().is_some();
        }
        Ok(found)
    }
}
