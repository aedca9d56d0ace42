//! Reads the foreign keys of all databases, and follows their cascades.

use super::definition::TableName;
use crate::{connect::Session, databases::NOT_SYSTEM_DATABASE};
use mainstay_drivers::Result;
use mainstay_model::change::EffectKind;
use std::collections::{BTreeMap, BTreeSet};

const ACTION: &str = "reading the foreign keys";

/// A table, and the columns that it has in a foreign key.
#[derive(Clone, Default, PartialEq)]
pub(super) struct End {
    pub table: TableName,
    pub columns: Vec<String>,
}

#[derive(Clone, Default, PartialEq)]
pub(super) struct Constraint {
    pub name: String,
    pub child: End,
    pub parent: End,
    /// The rules, such as `CASCADE` or `SET NULL`.
    on_update: String,
    on_delete: String,
}

async fn read_texts<const N: usize>(
    session: &mut Session,
    query: &str,
) -> Result<Vec<[String; N]>> {
    let rows = session.rows(ACTION, query).await?.into_iter();
    let texts = rows.map(|row| Vec::from_iter(row.into_iter().map(Option::unwrap_or_default)));
    Ok(texts.filter_map(|row| row.try_into().ok()).collect())
}

/// The two views are joined here, as MariaDB would ignore the case of their names.
pub(super) async fn read_all(session: &mut Session) -> Result<Vec<Constraint>> {
    let columns = format!(
        "SELECT
             TABLE_SCHEMA, TABLE_NAME, CONSTRAINT_NAME, COLUMN_NAME,
             REFERENCED_TABLE_SCHEMA, REFERENCED_TABLE_NAME, REFERENCED_COLUMN_NAME
         FROM information_schema.KEY_COLUMN_USAGE
         WHERE TABLE_SCHEMA {NOT_SYSTEM_DATABASE} AND REFERENCED_TABLE_NAME IS NOT NULL
         ORDER BY ORDINAL_POSITION"
    );
    let mut all: BTreeMap<(TableName, String), Constraint> = BTreeMap::new();
    for [database, table, name, column, parent_database, parent, parent_column] in
        read_texts(session, &columns).await?
    {
        let table = (database, table);
        let constraint = all.entry((table.clone(), name.clone())).or_default();
        constraint.name = name;
        constraint.child.table = table;
        constraint.child.columns.push(column);
        constraint.parent.table = (parent_database, parent);
        constraint.parent.columns.push(parent_column);
    }
    let rules = format!(
        "SELECT CONSTRAINT_SCHEMA, TABLE_NAME, CONSTRAINT_NAME, UPDATE_RULE, DELETE_RULE
         FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE CONSTRAINT_SCHEMA {NOT_SYSTEM_DATABASE}"
    );
    for [database, table, name, on_update, on_delete] in read_texts(session, &rules).await? {
        if let Some(constraint) = all.get_mut(&((database, table), name)) {
            constraint.on_update = on_update;
            constraint.on_delete = on_delete;
        }
    }
    Ok(all.into_values().collect())
}

impl Constraint {
    /// Returns what may happen to children when this happens to their parents.
    fn passes_on(&self, kind: EffectKind) -> Option<EffectKind> {
        let rule = match kind {
            EffectKind::Deleted => &self.on_delete,
            EffectKind::Updated => &self.on_update,
            _ => return None,
        };
        match rule.as_str() {
            "RESTRICT" | "NO ACTION" => None,
            "CASCADE" => Some(kind),
            _ => Some(EffectKind::Updated),
        }
    }
}

/// Returns the tables of these writes, followed by those that their cascades can have changed.
pub(super) fn reached_tables(
    constraints: &[Constraint],
    mut writes: Vec<(TableName, EffectKind)>,
) -> Vec<TableName> {
    let mut next = 0;
    while let Some((table, kind)) = writes.get(next).cloned() {
        for constraint in constraints.iter().filter(|key| key.parent.table == table) {
            let write =
                constraint.passes_on(kind).map(|kind| (constraint.child.table.clone(), kind));
            if let Some(write) = write.filter(|write| !writes.contains(write)) {
                writes.push(write);
            }
        }
        next += 1;
    }
    let mut seen = BTreeSet::new();
    writes.into_iter().map(|(table, _)| table).filter(|table| seen.insert(table.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cascades_are_followed_by_their_rules() {
        let end = |name: &str| End { table: ("d".into(), name.into()), columns: vec![] };
        let constraints = [
            ("b", "a", "RESTRICT", "CASCADE"),
            ("a", "b", "RESTRICT", "CASCADE"),
            ("c", "b", "NO ACTION", "SET NULL"),
            ("d", "c", "CASCADE", "RESTRICT"),
            ("e", "c", "RESTRICT", "CASCADE"),
        ]
        .map(|(child, parent, on_update, on_delete)| Constraint {
            name: String::new(),
            child: end(child),
            parent: end(parent),
            on_update: on_update.into(),
            on_delete: on_delete.into(),
        });
        let reached = |kind| {
            let tables = reached_tables(&constraints, vec![(end("a").table, kind)]);
            String::from_iter(tables.into_iter().map(|(_, name)| name))
        };
        assert_eq!(reached(EffectKind::Deleted), "abcd");
        assert_eq!(reached(EffectKind::Updated), "a");
        assert_eq!(reached(EffectKind::Emptied), "a");
    }
}
