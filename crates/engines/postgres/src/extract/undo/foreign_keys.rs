//! Reads the foreign keys from and to the saved tables, and builds the lookups of their rows.

use super::{
    columns::printed,
    errors::ACTION,
    statements::{LiveTable, Statement, given_rows},
};
use crate::{
    cells::Cells,
    connect::{Session, ident, sql},
};
use mainstay_drivers::Result;
use mainstay_engine_support::undo::{ForeignKey, Row, cannot_undo};
use mainstay_model::error::sanitize;

/// Selects the foreign keys that involve one of the tables `$1`, except those that the server has
/// derived for partitions. Versions before 18 lack some columns, so those are read through JSON.
/// A domain is replaced by its base type, as its checks are the code of one owner.
const FOREIGN_KEYS: &str = "
WITH operators AS NOT MATERIALIZED (
    SELECT oid, format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname) AS name FROM pg_operator
)
SELECT
    k.conname::text,
    k.confmatchtype = 'f',
    coalesce((to_jsonb(k) ->> 'conperiod')::bool, false),
    a.types, a.parent_operators, a.child_operators, a.is_null_by_default,
    c.oid, c.oid::regclass::text, c.relkind = 'p', a.child_columns,
    p.oid, p.oid::regclass::text, p.relkind = 'p', a.parent_columns
FROM pg_constraint k
JOIN pg_class c ON c.oid = k.conrelid
JOIN pg_class p ON p.oid = k.confrelid,
    LATERAL (
        SELECT
            array_agg(ca.attname::text ORDER BY n) AS child_columns,
            array_agg(pa.attname::text ORDER BY n) AS parent_columns,
            array_agg((
                WITH RECURSIVE bases (id, depth) AS (
                    SELECT pa.atttypid, 0
                    UNION ALL SELECT typbasetype, depth + 1 FROM bases JOIN pg_type b ON b.oid = id WHERE b.typtype = 'd'
                )
                SELECT format_type(id, -1) FROM bases ORDER BY depth DESC LIMIT 1
            ) ORDER BY n) AS types,
            array_agg((SELECT name FROM operators WHERE oid = k.conppeqop[n]) ORDER BY n) AS parent_operators,
            array_agg((SELECT name FROM operators WHERE oid = k.conpfeqop[n]) ORDER BY n) AS child_operators,
            bool_and(NOT ca.atthasdef AND ca.attidentity = '' AND t.typdefault IS NULL) AS is_null_by_default
        FROM generate_subscripts(k.conkey, 1) n
        JOIN pg_attribute ca ON (ca.attrelid, ca.attnum) = (k.conrelid, k.conkey[n])
        JOIN pg_attribute pa ON (pa.attrelid, pa.attnum) = (k.confrelid, k.confkey[n])
        JOIN pg_type t ON t.oid = ca.atttypid
    ) a
WHERE k.contype = 'f'
    AND k.conparentid = 0
    AND (k.conrelid = ANY ($1) OR k.confrelid = ANY ($1))
    AND coalesce((to_jsonb(k) ->> 'conenforced')::bool, true)
ORDER BY k.oid";

/// The index of a saved table, and the indexes of a key's columns in it.
type SavedEnd = Option<(usize, Vec<usize>)>;

/// The table that refers, or the one that is referred to.
#[derive(PartialEq)]
pub(super) struct End {
    pub id: u32,
    /// The quoted name, with the schema.
    pub name: String,
    is_partitioned: bool,
    pub columns: Vec<String>,
}

impl End {
    fn from_row(row: &tokio_postgres::Row, first: usize) -> Result<End> {
        Ok(End {
            id: row.cell(first)?,
            name: row.cell(first + 1)?,
            is_partitioned: row.cell(first + 2)?,
            columns: row.cell(first + 3)?,
        })
    }

    /// Returns the keyword that leaves out the tables that inherit from it.
    pub fn only(&self) -> &'static str {
        if self.is_partitioned { "" } else { "ONLY" }
    }

    fn rows(&self) -> String {
        format!("{} {}", self.only(), self.name)
    }

    /// Returns the indexes of its columns in a saved table, if it has all of them.
    fn indexes(&self, table: &LiveTable) -> Option<Vec<usize>> {
        self.columns.iter().map(|name| table.index(name)).collect()
    }

    fn conditions(&self, condition: impl Fn(usize, String) -> String) -> Vec<String> {
        let columns = self.columns.iter().map(|name| format!("l.{}", ident(name))).enumerate();
        columns.map(|(index, name)| condition(index, name)).collect()
    }
}

#[derive(PartialEq)]
pub(super) struct Reference {
    pub name: String,
    is_match_full: bool,
    has_period: bool,
    /// The types of the parent's columns, without their lengths.
    types: Vec<String>,
    /// The operators that compare each column of the parent with itself, and with the child's.
    parent_operators: Vec<String>,
    child_operators: Vec<String>,
    /// Whether an insert that names none of the child's columns leaves all of them NULL.
    is_null_by_default: bool,
    pub child: End,
    pub parent: End,
}

pub(super) async fn read(admin: &Session, tables: &[LiveTable]) -> Result<Vec<Reference>> {
    let definitions = tables.iter().map(|table| &table.definition);
    let oids = Vec::from_iter(definitions.flat_map(|d| d.tree.iter().chain(&d.ancestors)).copied());
    let reference = |row: &tokio_postgres::Row| {
        Ok(Reference {
            name: row.cell(0)?,
            is_match_full: row.cell(1)?,
            has_period: row.cell(2)?,
            types: row.cell(3)?,
            parent_operators: row.cell(4)?,
            child_operators: row.cell(5)?,
            is_null_by_default: row.cell(6)?,
            child: End::from_row(row, 7)?,
            parent: End::from_row(row, 11)?,
        })
    };
    admin.query(FOREIGN_KEYS, &[&oids]).await.map_err(sql(ACTION))?.iter().map(reference).collect()
}

impl Reference {
    /// Returns a key for each pair of saved tables that it links. An end is in several of them if
    /// those are partitions of its table.
    pub fn between(&self, tables: &[LiveTable]) -> Result<Vec<ForeignKey>> {
        if self.has_period {
            return Err(cannot_undo(format!(
                "the foreign key {} has a PERIOD",
                sanitize(&self.name)
            )));
        }
        let children = self.saved_ends(&self.child, tables, self.is_null_by_default)?;
        let parents = self.saved_ends(&self.parent, tables, false)?;
        let mut keys = vec![];
        for child in &children {
            keys.extend(parents.iter().map(|parent| ForeignKey {
                name: self.name.clone(),
                child: child.clone(),
                parent: parent.clone(),
                parent_name: self.parent.name.clone(),
                parent_columns: self.parent.columns.clone(),
            }));
        }
        Ok(keys)
    }

    /// Returns the saved tables that have rows of this end, or a single `None`. An end that
    /// `stays_null` needs no check if all of its columns were added since.
    fn saved_ends(
        &self,
        end: &End,
        tables: &[LiveTable],
        stays_null: bool,
    ) -> Result<Vec<SavedEnd>> {
        let mut ends = vec![];
        for (number, table) in tables.iter().enumerate() {
            if !table.definition.overlaps(end.id) {
                continue;
            }
            match end.indexes(table) {
                Some(indexes) => ends.push(Some((number, indexes))),
                None if stays_null && end.columns.iter().all(|c| table.index(c).is_none()) => {}
                None => {
                    return Err(table.definition.refusal(&format!(
                        "has a generated or new column in the foreign key {}",
                        sanitize(&self.name)
                    )));
                }
            }
        }
        Ok(if ends.is_empty() { vec![None] } else { ends })
    }

    /// Whether `MATCH FULL` refuses one of these rows, as only some of its columns are NULL.
    pub fn refuses_nulls(&self, table: &LiveTable, rows: &[&Row]) -> bool {
        let applies = self.is_match_full && table.definition.overlaps(self.child.id);
        let Some(indexes) = self.child.indexes(table).filter(|_| applies) else { return false };
        let nulls = |row: &Row| indexes.iter().filter(|index| row[**index].is_none()).count();
        rows.iter().any(|row| (1..indexes.len()).contains(&nulls(row)))
    }

    fn value(&self, index: usize) -> String {
        format!("m.v{index}::{}", self.types[index])
    }

    /// With `locks`, it locks the parents as the server would do.
    pub fn read_parents(&self, columns: &[String], locks: bool) -> Statement {
        let operators = &self.parent_operators;
        let conditions =
            self.parent.conditions(|i, name| format!("{name} {} {}", operators[i], self.value(i)));
        let lock = if locks { "FOR KEY SHARE" } else { "" };
        parents_query(&self.parent.rows(), &conditions, columns, lock)
    }

    /// Selects the number of each given value that a child has. Its columns may have no index, so
    /// they are joined.
    pub fn find_children(&self) -> Statement {
        let columns = Vec::from_iter(0..self.types.len());
        let operators = &self.child_operators;
        let conditions =
            self.child.conditions(|i, name| format!("{} {} {name}", self.value(i), operators[i]));
        let sql = format!(
            "SELECT m.n FROM {} WHERE EXISTS (SELECT FROM {} l WHERE {})",
            given_rows(&columns),
            self.child.rows(),
            conditions.join(" AND ")
        );
        Statement { sql, columns }
    }
}

/// Selects the number of each given value that has a parent in `rows`, and hashes of its `columns`.
/// There is one condition for each value.
pub(super) fn parents_query(
    rows: &str,
    conditions: &[String],
    columns: &[String],
    lock: &str,
) -> Statement {
    let hash = |name: &String| {
        let text = printed(&format!("l.{}", ident(name)));
        let bytes = format!("pg_catalog.convert_to({text}, pg_catalog.getdatabaseencoding())");
        format!("pg_catalog.encode(pg_catalog.sha256({bytes}), 'hex')")
    };
    let hashes = Vec::from_iter(columns.iter().map(hash)).join(", ");
    let columns = Vec::from_iter(0..conditions.len());
    let sql = format!(
        "SELECT m.n, found.* FROM {}, LATERAL (SELECT {hashes} FROM {rows} l WHERE {} LIMIT 1 {lock}) found",
        given_rows(&columns),
        conditions.join(" AND ")
    );
    Statement { sql, columns }
}
