//! Reads the foreign keys from and to the saved tables, and finds the values that break one.

use super::{
    errors::ACTION,
    statements::{LiveTable, Statement, given_rows, list},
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
const FOREIGN_KEYS: &str = "
WITH operators AS NOT MATERIALIZED (
    SELECT oid, format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname) AS name FROM pg_operator
)
SELECT
    k.conname::text,
    k.confmatchtype = 'f',
    coalesce((to_jsonb(k) ->> 'conperiod')::bool, false),
    a.types, a.parent_operators, a.child_operators, a.is_null_by_default,
    c.oid, concat(CASE WHEN c.relkind <> 'p' THEN 'ONLY ' END, c.oid::regclass), a.child_columns,
    pg_get_userbyid(c.relowner)::text, c.relrowsecurity AND c.relforcerowsecurity,
    p.oid, concat(CASE WHEN p.relkind <> 'p' THEN 'ONLY ' END, p.oid::regclass), a.parent_columns,
    pg_get_userbyid(p.relowner)::text, p.relrowsecurity AND p.relforcerowsecurity
FROM pg_constraint k
JOIN pg_class c ON c.oid = k.conrelid
JOIN pg_class p ON p.oid = k.confrelid,
    LATERAL (
        SELECT
            array_agg(ca.attname::text ORDER BY n) AS child_columns,
            array_agg(pa.attname::text ORDER BY n) AS parent_columns,
            array_agg(format_type(pa.atttypid, -1) ORDER BY n) AS types,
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
    id: u32,
    /// The table for a statement, without the tables that inherit from it.
    rows: String,
    columns: Vec<String>,
    pub owner: String,
    pub has_forced_policies: bool,
}

impl End {
    fn from_row(row: &tokio_postgres::Row, first: usize) -> Result<End> {
        Ok(End {
            id: row.cell(first)?,
            rows: row.cell(first + 1)?,
            columns: row.cell(first + 2)?,
            owner: row.cell(first + 3)?,
            has_forced_policies: row.cell(first + 4)?,
        })
    }

    /// Returns the indexes of its columns in a saved table, if it has all of them.
    fn indexes(&self, table: &LiveTable) -> Option<Vec<usize>> {
        self.columns.iter().map(|name| table.index(name)).collect()
    }

    fn matches(&self, condition: impl Fn(usize, String) -> String) -> String {
        let conditions = self.columns.iter().map(|name| format!("l.{}", ident(name))).enumerate();
        let conditions = Vec::from_iter(conditions.map(|(index, name)| condition(index, name)));
        format!("SELECT FROM {} l WHERE {}", self.rows, conditions.join(" AND "))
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
            parent: End::from_row(row, 12)?,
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

    /// Selects the number of each given value that a child has and no parent does. It locks the
    /// parents as the server would do. The child's columns may have no index, so they are joined.
    pub fn find_orphans(&self) -> Statement {
        let columns = Vec::from_iter(0..self.types.len());
        let value = |index: usize| format!("m.v{index}::{}", self.types[index]);
        let sql = format!(
            "WITH lacking AS MATERIALIZED (
                 SELECT n, {} FROM {} WHERE NOT EXISTS ({} OFFSET 0 FOR KEY SHARE)
             )
             SELECT n FROM lacking m WHERE EXISTS ({})",
            list(columns.iter().map(|index| format!("{} AS v{index}", value(*index)))),
            given_rows(&columns),
            self.parent.matches(|i, name| format!(
                "{name} {} {}",
                self.parent_operators[i],
                value(i)
            )),
            self.child.matches(|i, name| format!("m.v{i} {} {name}", self.child_operators[i]))
        );
        Statement { sql, columns }
    }
}
