//! Compares the live parents of the missing rows with the backup's rows of the same keys. The key
//! of a deleted parent may have been reused, and a restored row must not be attached to that new
//! row.

use super::{
    super::{
        find::{Table, find_table},
        qualified,
    },
    ACTION,
    keys::ForeignKey,
    row_error,
    staged::{StagedTable, printed},
    table::{Column, read_columns},
};
use crate::{
    cells::Cells,
    connect::{Session, ident, literal, sql},
};
use mainstay_drivers::Result;
use mainstay_engine_support::tables::parents::{PARENTS_PER_QUERY, ParentComparison, ParentRow};

/// Selects the columns of each unique key of a table, and each column with a row's time of creation.
const IDENTITIES: &str = r"
SELECT ARRAY(
    SELECT attname::text FROM pg_attribute WHERE attrelid = $1 AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1])
)
FROM pg_index
WHERE indrelid = $1 AND indisunique AND indisvalid AND indpred IS NULL AND indexprs IS NULL
UNION ALL
SELECT ARRAY[attname::text]
FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
WHERE attrelid = $1
    AND atttypid IN ('timestamp'::regtype, 'timestamptz'::regtype)
    AND (attname ~* '^created' OR pg_get_expr(adbin, adrelid) ~* '^(now\(|current_timestamp|localtimestamp|clock_timestamp)')";

/// The sessions of a comparison. `cluster` and `backup` are the administrator's, and read only
/// catalogues. `writer` in the cluster and `reader` in the backup are unprivileged, and read rows.
pub(super) struct ParentCheck<'a> {
    pub cluster: &'a Session,
    pub writer: &'a Session,
    pub backup: &'a Session,
    pub reader: &'a Session,
    /// The tables of the backup.
    pub originals: &'a [Table],
}

/// Whether `quoted`, which has quotes only if it needs them, is the name of this column.
fn is_named(column: &Column, quoted: &str) -> bool {
    quoted == column.name || quoted == ident(&column.name)
}

fn column_names(columns: &[Column]) -> Vec<String> {
    columns.iter().map(|column| column.name.clone()).collect()
}

/// Returns the expression for the [`ParentRow`] of the row `p`.
fn parent_row(key: &[String], columns: &[String]) -> String {
    let text = |name: &String| printed(&format!("p.{}", ident(name)));
    let mut values = Vec::from_iter(key.iter().map(text));
    values.extend(columns.iter().map(|name| {
        let bytes =
            format!("pg_catalog.convert_to({}, pg_catalog.getdatabaseencoding())", text(name));
        format!("pg_catalog.encode(pg_catalog.sha256({bytes}), 'hex')")
    }));
    format!("ARRAY[{}]", values.join(", "))
}

/// Selects each live parent as `row`, after the number of its staged children.
fn parents_query(table: &StagedTable, key: &ForeignKey, row: &str) -> String {
    let columns = key.columns.join(", ");
    format!(
        "SELECT c.mainstay_rows, {row}
         FROM (SELECT {columns}, pg_catalog.count(*) AS mainstay_rows FROM {} c WHERE {} GROUP BY {columns}) c
         JOIN {} p ON {}",
        table.name,
        key.condition,
        key.parent_rows(),
        key.join_condition()
    )
}

/// Returns the condition that the row `p` has the key of one of these parents.
fn has_key_of(key: &[String], parents: &[(u64, ParentRow)]) -> String {
    let columns = Vec::from_iter(key.iter().map(|name| format!("p.{}", ident(name))));
    let mut keys = vec![];
    for (_, row) in parents {
        let values = Vec::from_iter(row.iter().take(key.len()).flatten().map(|text| literal(text)));
        keys.push(format!("({})", values.join(", ")));
    }
    format!("({}) IN ({})", columns.join(", "), keys.join(", "))
}

impl ParentCheck<'_> {
    /// Returns a sentence for each foreign key by which a staged row may get another parent.
    pub async fn problems(&self, tables: &[StagedTable]) -> Result<Vec<String>> {
        let mut problems = vec![];
        for table in tables.iter().filter(|table| table.counts.missing > 0) {
            for key in &table.live.foreign_keys {
                problems.extend(self.problem(table, key).await?);
            }
        }
        Ok(problems)
    }

    async fn problem(&self, table: &StagedTable, key: &ForeignKey) -> Result<Option<String>> {
        let live = read_columns(self.cluster, key.parent_id).await?;
        let mut referenced = Vec::from_iter(live.iter());
        referenced.retain(|column| key.parent_columns.iter().any(|name| is_named(column, name)));
        // No new row gets the UUID of another, and a column that was added had no parent before.
        if referenced.iter().any(|column| column.kind == "uuid")
            || table
                .added_columns()
                .any(|added| key.columns.iter().any(|name| is_named(added, name)))
        {
            return Ok(None);
        }
        let names = Vec::from_iter(referenced.iter().map(|column| column.name.clone()));
        // A table that was renamed has kept its OID.
        let original = find_table(&key.parent, self.originals)
            .ok()
            .or_else(|| self.originals.iter().find(|original| original.id == key.parent_id));
        let former = match original {
            Some(original) => column_names(&read_columns(self.backup, original.id).await?),
            None => vec![],
        };
        let original = original.filter(|_| names.iter().all(|name| former.contains(name)));
        let identities: Vec<Vec<String>> =
            self.cluster.query_scalar(IDENTITIES, &[&key.parent_id]).await.map_err(sql(ACTION))?;
        let mut comparison =
            ParentComparison::new(&names, &column_names(&live), &former, &identities);
        let row = parent_row(&names, &comparison.columns);
        let declare = format!(
            "DECLARE mainstay_parents NO SCROLL CURSOR WITH HOLD FOR {}",
            parents_query(table, key, &row)
        );
        self.writer.batch_execute(&declare).await.map_err(row_error(&table.counts.name))?;
        loop {
            let parents = self.fetch_parents().await?;
            if parents.is_empty() {
                break;
            }
            let mut in_backup: Vec<ParentRow> = vec![];
            if let Some(original) = original {
                let query = format!(
                    "SELECT {row} FROM {} p WHERE {}",
                    qualified(&original.schema, &original.name),
                    has_key_of(&names, &parents)
                );
                let rows = self.reader.query_scalar(&query, &[]).await;
                in_backup = rows.map_err(sql("reading the backup"))?;
            }
            comparison.compare(&parents, &in_backup);
        }
        self.writer.batch_execute("CLOSE mainstay_parents").await.map_err(sql(ACTION))?;
        Ok(comparison.problem(&table.counts.name, &key.parent))
    }

    async fn fetch_parents(&self) -> Result<Vec<(u64, ParentRow)>> {
        let fetch = format!("FETCH {PARENTS_PER_QUERY} FROM mainstay_parents");
        let rows = self.writer.query(&fetch, &[]).await.map_err(sql(ACTION))?;
        let mut parents = vec![];
        for row in &rows {
            parents.push((row.cell::<i64>(0)?.unsigned_abs(), row.cell::<ParentRow>(1)?));
        }
        Ok(parents)
    }
}
