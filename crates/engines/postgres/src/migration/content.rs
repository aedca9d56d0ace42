//! Compares the data of the source and the cluster: table rows, large objects and sequence values.

use super::{
    IS_USER_SCHEMA, NOT_IN_EXTENSION,
    checksum::{self, COLUMNS, Checksum, Columns, RowHash},
    login::Login,
    psql_session::{PsqlSession, SessionPair},
    qualified_name::{QualifiedName, quoted_name},
    sequences::{self, Positions},
};
use crate::connect::literal;
use mainstay_drivers::{Result, engine::Node, migration::MigratedData};
use mainstay_model::{Error, error::sanitize, text::pluralize};
use serde::Deserialize;
use std::collections::BTreeMap;

/// A larger table is read in parts of this many pages, so that no statement runs for hours, or long
/// after it was cancelled.
const PART_PAGES: u64 = 1 << 17;
/// The first version that reads a range of pages without the rest of the table.
const TID_RANGE_SCANS_SINCE: u32 = 14;
/// The first version that prints floating-point numbers in their shortest exact form.
const SHORTEST_FLOATS_SINCE: u32 = 12;
/// The most differences that an error names.
const MAX_NAMED: usize = 5;

pub(super) fn display_name((schema, name): &QualifiedName) -> String {
    sanitize(&format!("{schema}.{name}"))
}

/// Returns a condition that the table `c` in the schema `n` is one of these.
pub(super) fn is_among(names: &[QualifiedName]) -> String {
    let pairs: Vec<String> = names
        .iter()
        .map(|(schema, name)| format!("({}, {})", literal(schema), literal(name)))
        .collect();
    if pairs.is_empty() {
        "false".into()
    } else {
        format!("(n.nspname::text, c.relname::text) IN (VALUES {})", pairs.join(", "))
    }
}

#[derive(Deserialize)]
struct Table {
    columns: Columns,
    is_view: bool,
    has_chunks: bool,
    /// The size in pages. It is 0 unless the table is a heap, so that any other is read in one
    /// part.
    pages: u64,
}

/// Returns a query for the tables and populated materialized views that meet the condition.
fn tables_query(condition: &str) -> String {
    format!(
        "SELECT coalesce(
             json_agg(
                 json_build_array(
                     json_build_array(n.nspname, c.relname),
                     json_build_object(
                         'columns', {COLUMNS},
                         'is_view', c.relkind = 'm',
                         'has_chunks', {HAS_CHUNKS},
                         'pages', CASE
                             WHEN c.relam = 2
                                 THEN coalesce(
                                     pg_relation_size(c.oid), 0
                                 ) / current_setting('block_size')::int
                             ELSE 0
                         END
                     )
                 )
             ),
             '[]'
         )
         FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
         WHERE c.relkind IN ('r', 'm')
             AND c.relispopulated
             AND {IS_USER_SCHEMA}
             AND {NOT_IN_EXTENSION}
             AND {condition};"
    )
}

/// Adds up the checksums of the [`table_parts`] of one table.
async fn read_checksum(
    session: &mut PsqlSession,
    parts: Vec<String>,
    columns: &Columns,
    hash: RowHash,
) -> Result<Checksum> {
    let mut total = Checksum::default();
    for from in parts {
        let part: Checksum =
            session.query_json(&format!("{};", checksum::query(&from, columns, hash))).await?;
        total.rows = total.rows.wrapping_add(part.rows);
        total.written = total.written.wrapping_add(part.written);
        total.generated = total.generated.wrapping_add(part.generated);
    }
    Ok(total)
}

/// Returns a query for the number of large objects and their checksum. Each object is hashed in
/// pieces of 1 MiB. The recursion begins with a dummy piece before offset 0, and ends with the
/// first short one.
fn large_objects_query() -> String {
    format!(
        "WITH RECURSIVE piece(object, start, bytes, hash) AS (
    SELECT oid, -1048576::bigint, 1048576, '' FROM pg_largeobject_metadata
    UNION ALL SELECT object, start + bytes, length(data), md5(data)
      FROM piece, lo_get(object, start + bytes, 1048576) data WHERE bytes = 1048576)
SELECT json_build_array(count(*) FILTER (WHERE start = 0), {}) FROM piece;",
        RowHash::Md5.sum("concat_ws(' ', object, start, hash)")
    )
}

/// Returns what follows `FROM` for each part of a table. The rows of a hypertable are in its
/// chunks.
fn table_parts(name: &QualifiedName, table: &Table, major: u32) -> Vec<String> {
    let name = quoted_name(name);
    if table.has_chunks {
        return vec![name];
    }
    let last = if major < TID_RANGE_SCANS_SINCE {
        0
    } else {
        table.pages.min(u32::MAX.into()) / PART_PAGES
    };
    let part = |number: u64| match (number * PART_PAGES, number == last) {
        (0, true) => format!("ONLY {name}"),
        (first, true) => format!("ONLY {name} WHERE ctid >= '({first},0)'"),
        (first, false) => {
            format!(
                "ONLY {name} WHERE ctid >= '({first},0)' AND ctid < '({},0)'",
                first + PART_PAGES
            )
        }
    };
    (0..=last).map(part).collect()
}

/// Reads both sides at the same time, and collects the differences.
pub(super) struct Comparison {
    pub sides: SessionPair,
    source_major: u32,
    cluster_major: u32,
    hash: RowHash,
    migrated: MigratedData,
    differences: Vec<String>,
}

impl Comparison {
    pub async fn open(node: &Node, from: &Login) -> Result<Comparison> {
        let mut sides = SessionPair::open(node, from).await?;
        let (source_major, cluster_major): (u32, u32) = sides
            .query_json(&format!(
                "{} SELECT current_setting('server_version_num')::int / 10000;",
                checksum::SETTINGS
            ))
            .await?;
        // Such a source prints floats like the cluster only if both sides round them.
        if source_major < SHORTEST_FLOATS_SINCE {
            sides.query_text("SET extra_float_digits = 0;").await?;
        }
        let mut hash = RowHash::Md5;
        if source_major.min(cluster_major) >= RowHash::BUILT_IN_SINCE {
            let (in_source, in_cluster) = sides.query_json::<String>(RowHash::PROBE).await?;
            if in_source == in_cluster {
                hash = RowHash::BuiltIn;
            }
        }
        Ok(Comparison {
            sides,
            hash,
            source_major,
            cluster_major,
            migrated: MigratedData { rows: Some(0), ..MigratedData::default() },
            differences: vec![],
        })
    }

    /// Compares the tables that meet `condition`, which is about the table `c` in the schema `n`.
    pub async fn compare_tables(&mut self, condition: &str) -> Result<()> {
        let (in_source, in_cluster) =
            self.sides.query_json::<Vec<(QualifiedName, Table)>>(&tables_query(condition)).await?;
        let in_source = BTreeMap::from_iter(in_source);
        let in_cluster = BTreeMap::from_iter(in_cluster);
        for (name, table) in &in_source {
            let Some(copy) = in_cluster.get(name) else {
                self.differences.push(format!("{} is missing", display_name(name)));
                continue;
            };
            let (at_source, at_cluster) = tokio::try_join!(
                read_checksum(
                    &mut self.sides.source,
                    table_parts(name, table, self.source_major),
                    &table.columns,
                    self.hash
                ),
                read_checksum(
                    &mut self.sides.cluster,
                    table_parts(name, copy, self.cluster_major),
                    &table.columns,
                    self.hash
                )
            )?;
            self.compare_checksums(&display_name(name), table.is_view, at_source, at_cluster);
        }
        Ok(())
    }

    /// Records the difference between two checksums. Values that the cluster computes by itself may
    /// differ although all data has arrived, and get only a note.
    fn compare_checksums(
        &mut self,
        name: &str,
        is_view: bool,
        at_source: Checksum,
        at_cluster: Checksum,
    ) {
        if is_view {
            let note = format!(
                "the materialized view {name} was refreshed, and has other rows than at the source"
            );
            self.migrated.notes.extend((at_source != at_cluster).then_some(note));
            return;
        }
        self.add_table(at_source.rows);
        if at_source.rows != at_cluster.rows {
            self.differences.push(format!(
                "{name} has {}, the source {}",
                pluralize(at_cluster.rows, "row"),
                at_source.rows
            ));
        } else if at_source.written != at_cluster.written {
            self.differences.push(format!("{name} has other values than at the source"));
        } else if at_source.generated != at_cluster.generated {
            let reason = "the cluster computes them with its own version and locale";
            self.migrated.notes.push(format!(
                "generated columns of {name} have other values than at the source: {reason}"
            ));
        }
    }

    /// Counts a table with this many rows as migrated.
    pub fn add_table(&mut self, rows: u64) {
        self.migrated.tables += 1;
        self.migrated.rows = self.migrated.rows.map(|before| before.saturating_add(rows));
    }

    /// Compares the large objects. The source must be read-only.
    pub async fn compare_large_objects(&mut self) -> Result<()> {
        let ((source_count, source_sum), (cluster_count, cluster_sum)) =
            self.sides.query_json::<(u64, u64)>(&large_objects_query()).await?;
        if source_count != cluster_count {
            self.differences.push(format!(
                "it has {}, the source {}",
                pluralize(cluster_count, "large object"),
                source_count
            ));
        } else if source_sum != cluster_sum {
            self.differences.push("large objects have other content than at the source".into());
        }
        Ok(())
    }

    /// Compares the sequences, and advances those that are behind their tables at the source. An
    /// earlier call may have advanced them, so they are no difference. The source must be read-only.
    pub async fn compare_and_advance_sequences(
        &mut self,
        node: &Node,
        is_cutover: bool,
    ) -> Result<()> {
        let (in_source, in_cluster) = tokio::try_join!(
            read_sequences(&mut self.sides.source),
            read_sequences(&mut self.sides.cluster)
        )?;
        let (advanced, notes) = sequences::advance(node, &in_source, is_cutover).await?;
        self.migrated.notes.extend(notes);
        let differing = in_source.iter().filter(|(name, value)| {
            in_cluster.get(*name) != Some(*value) && !advanced.contains(*name)
        });
        self.differences.extend(
            differing
                .map(|(name, _)| format!("the sequence {} has another value", display_name(name))),
        );
        Ok(())
    }

    /// Returns what was migrated, or an error that names the first differences.
    pub fn result(&self) -> Result<MigratedData> {
        let mut named: Vec<String> = self.differences.iter().take(MAX_NAMED).cloned().collect();
        if self.differences.len() > MAX_NAMED {
            named.push(format!("and {} more", self.differences.len() - MAX_NAMED));
        }
        match named.is_empty() {
            true => Ok(self.migrated.clone()),
            false => Err(Error::integrity(format!(
                "the copy differs from the source: {}",
                named.join("; ")
            ))),
        }
    }
}

/// Reads the last value of each sequence of users, and whether that was handed out. `query_to_xml`
/// runs a query for each sequence within one statement.
pub(super) async fn read_sequences(session: &mut PsqlSession) -> Result<Positions> {
    let query = format!(
        "SELECT coalesce(
             json_agg(
                 json_build_array(
                     name,
                     json_build_array(
                         substring(x FROM '<v>(-?[0-9]+)</v>')::bigint, x LIKE '%<c>true</c>%'
                     )
                 )
             ),
             '[]'
         )
         FROM (
             SELECT
                 json_build_array(n.nspname, c.relname) AS name,
                 query_to_xml(
                     format('SELECT last_value AS v, is_called AS c FROM %s', c.oid::regclass),
                     false, true, ''
                 )::text AS x
             FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
             WHERE c.relkind = 'S' AND {IS_USER_SCHEMA} AND {NOT_IN_EXTENSION}
         ) s;"
    );
    Ok(session.query_json::<Vec<(QualifiedName, (i64, bool))>>(&query).await?.into_iter().collect())
}

/// A condition: whether the rows of the table `c` are in chunks.
pub(super) const HAS_CHUNKS: &str = "EXISTS (SELECT FROM pg_inherits JOIN pg_class k ON k.oid = inhrelid
    JOIN pg_namespace s ON s.oid = k.relnamespace WHERE inhparent = c.oid AND s.nspname = '_timescaledb_internal')";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_a_table_leave_no_page_out() {
        let columns = serde_json::from_str(r#"{"written": [], "generated": []}"#).unwrap();
        let name = ("s".into(), "t".into());
        let table = Table { columns, is_view: false, has_chunks: false, pages: PART_PAGES + 1 };
        let halves = [
            r#"ONLY "s"."t" WHERE ctid >= '(0,0)' AND ctid < '(131072,0)'"#,
            r#"ONLY "s"."t" WHERE ctid >= '(131072,0)'"#,
        ];
        assert_eq!(table_parts(&name, &table, 14), halves);
        assert_eq!(table_parts(&name, &table, 13), [r#"ONLY "s"."t""#]);
    }
}
