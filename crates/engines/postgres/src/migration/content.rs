//! Compares the data of the source and the cluster: table rows, large objects and sequence values.

use super::{
    NOT_OF_EXTENSIONS, OWN_SCHEMA,
    checksum::{self, COLUMNS, Checksum, Columns, sum_of},
    login::Login,
    psql_session::{PsqlSession, SessionPair},
};
use crate::connect::{ident, literal};
use mainstay_drivers::{Result, engine::Node, migration::MigratedData};
use mainstay_model::{Error, error::sanitize, text::pluralize};
use serde::Deserialize;
use std::collections::BTreeMap;

/// A larger table is read in parts of so many pages, so that no statement runs for hours, or long
/// after it was cancelled.
const PART: u64 = 1 << 17;
/// From then on a server reads a range of pages without the rest of the table.
const READS_PARTS: u32 = 14;
/// Servers before it print floating-point numbers with other last digits.
const SHORTEST_FLOATS: u32 = 12;
/// So many differences are named.
const NAMED: usize = 5;

/// The schema and the name of a table or sequence.
pub(super) type Name = (String, String);

pub(super) fn quoted((schema, name): &Name) -> String {
    format!("{}.{}", ident(schema), ident(name))
}

pub(super) fn displayed((schema, name): &Name) -> String {
    sanitize(&format!("{schema}.{name}"))
}

/// A condition that the table `c` in the schema `n` is one of these.
pub(super) fn among(names: &[Name]) -> String {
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
    pages: u64,
}

/// Tables, and materialized views that are filled.
fn tables(which: &str) -> String {
    format!(
        "SELECT coalesce(json_agg(json_build_array(json_build_array(n.nspname, c.relname), json_build_object(
    'columns', {COLUMNS}, 'is_view', c.relkind = 'm', 'has_chunks', {HAS_CHUNKS},
    'pages', CASE WHEN c.relam = 2 THEN coalesce(pg_relation_size(c.oid), 0) / current_setting('block_size')::int ELSE 0 END))), '[]')
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.relkind IN ('r', 'm') AND c.relispopulated AND {OWN_SCHEMA} AND {NOT_OF_EXTENSIONS} AND {which};"
    )
}

async fn checksum_of(
    session: &mut PsqlSession,
    parts: Vec<String>,
    columns: &Columns,
) -> Result<Checksum> {
    let mut all = Checksum::default();
    for from in parts {
        let part: Checksum = session.read(&format!("{};", checksum::query(&from, columns))).await?;
        all.rows = all.rows.wrapping_add(part.rows);
        all.written = all.written.wrapping_add(part.written);
        all.generated = all.generated.wrapping_add(part.generated);
    }
    Ok(all)
}

/// How many there are, and their checksum.
fn large_objects() -> String {
    format!(
        "WITH RECURSIVE piece(object, start, bytes, hash) AS (
    SELECT oid, -1048576::bigint, 1048576, '' FROM pg_largeobject_metadata
    UNION ALL SELECT object, start + bytes, length(data), md5(data)
      FROM piece, lo_get(object, start + bytes, 1048576) data WHERE bytes = 1048576)
SELECT json_build_array(count(*) FILTER (WHERE start = 0), {}) FROM piece;",
        sum_of("concat_ws(' ', object, start, hash)")
    )
}

/// What follows `KEY_FROM` for each part of a table. The rows of a hypertable are in its chunks.
fn parts(name: &Name, table: &Table, major: u32) -> Vec<String> {
    let name = quoted(name);
    if table.has_chunks {
        return vec![name];
    }
    let last = if major < READS_PARTS { 0 } else { table.pages.min(u32::MAX.into()) / PART };
    let part = |n: u64| match (n * PART, n == last) {
        (0, true) => format!("ONLY {name}"),
        (first, true) => format!("ONLY {name} WHERE ctid >= '({first},0)'"),
        (first, false) => {
            format!("ONLY {name} WHERE ctid >= '({first},0)' AND ctid < '({},0)'", first + PART)
        }
    };
    (0..=last).map(part).collect()
}

/// Reads both sides at once, and collects what differs.
pub(super) struct Comparison {
    pub sides: SessionPair,
    /// The major versions of the source and of the cluster.
    majors: (u32, u32),
    arrived: MigratedData,
    differences: Vec<String>,
}

impl Comparison {
    pub async fn open(node: &Node, from: &Login) -> Result<Comparison> {
        let mut sides = SessionPair::open(node, from).await?;
        let majors: (u32, u32) = sides
            .read(&format!(
                "{} SELECT current_setting('server_version_num')::int / 10000;",
                checksum::SETTINGS
            ))
            .await?;
        if majors.0 < SHORTEST_FLOATS {
            sides.ask("SET extra_float_digits = 0;").await?;
        }
        Ok(Comparison {
            sides,
            majors,
            arrived: MigratedData { rows: Some(0), ..MigratedData::default() },
            differences: vec![],
        })
    }

    /// `which` is a condition on the table `c` in the schema `n`.
    pub async fn tables(&mut self, which: &str) -> Result<()> {
        let (theirs, ours) = self.sides.read::<Vec<(Name, Table)>>(&tables(which)).await?;
        let theirs = BTreeMap::from_iter(theirs);
        let ours = BTreeMap::from_iter(ours);
        for (name, table) in &theirs {
            let Some(here) = ours.get(name) else {
                self.differences.push(format!("{} is missing", displayed(name)));
                continue;
            };
            let (there, here) = tokio::try_join!(
                checksum_of(
                    &mut self.sides.source,
                    parts(name, table, self.majors.0),
                    &table.columns
                ),
                checksum_of(
                    &mut self.sides.cluster,
                    parts(name, here, self.majors.1),
                    &table.columns
                )
            )?;
            self.judge(&displayed(name), table.is_view, there, here);
        }
        Ok(())
    }

    /// What the cluster computes by itself may differ although everything has arrived.
    fn judge(&mut self, name: &str, is_view: bool, there: Checksum, here: Checksum) {
        if is_view {
            let note = format!(
                "the materialized view {name} was refreshed, and has other rows than at the source"
            );
            self.arrived.notes.extend((there != here).then_some(note));
            return;
        }
        self.count(there.rows);
        if there.rows != here.rows {
            self.differences.push(format!(
                "{name} has {}, the source {}",
                pluralize(here.rows, "row"),
                there.rows
            ));
        } else if there.written != here.written {
            self.differences.push(format!("{name} has other values than at the source"));
        } else if there.generated != here.generated {
            let why = "the cluster computes them with its own version and locale";
            self.arrived.notes.push(format!(
                "generated columns of {name} have other values than at the source: {why}"
            ));
        }
    }

    /// Adds a table to what has arrived.
    pub fn count(&mut self, rows: u64) {
        self.arrived.tables += 1;
        self.arrived.rows = self.arrived.rows.map(|before| before.saturating_add(rows));
    }

    /// For a source that is read-only.
    pub async fn large_objects_and_sequences(&mut self) -> Result<()> {
        let (there, here) = self.sides.read::<(u64, u64)>(&large_objects()).await?;
        if there.0 != here.0 {
            self.differences.push(format!(
                "it has {}, the source {}",
                pluralize(here.0, "large object"),
                there.0
            ));
        } else if there != here {
            self.differences.push("large objects have other content than at the source".into());
        }
        let (theirs, ours) = tokio::try_join!(
            sequences(&mut self.sides.source),
            sequences(&mut self.sides.cluster)
        )?;
        let differing = theirs.iter().filter(|(name, value)| ours.get(*name) != Some(*value));
        self.differences.extend(
            differing
                .map(|(name, _)| format!("the sequence {} has another value", displayed(name))),
        );
        Ok(())
    }

    pub fn result(&self) -> Result<MigratedData> {
        let mut named: Vec<String> = self.differences.iter().take(NAMED).cloned().collect();
        if self.differences.len() > NAMED {
            named.push(format!("and {} more", self.differences.len() - NAMED));
        }
        match named.is_empty() {
            true => Ok(self.arrived.clone()),
            false => Err(Error::integrity(format!(
                "the copy differs from the source: {}",
                named.join("; ")
            ))),
        }
    }
}

/// The last value of each, and whether it was given out.
pub(super) async fn sequences(session: &mut PsqlSession) -> Result<BTreeMap<Name, (i64, bool)>> {
    let question = format!(
        "SELECT coalesce(json_agg(json_build_array(
           name, json_build_array(substring(x FROM '<v>(-?[0-9]+)</v>')::bigint, x LIKE '%<c>true</c>%'))), '[]')
  FROM (SELECT json_build_array(n.nspname, c.relname) AS name,
               query_to_xml(format('SELECT last_value AS v, is_called AS c FROM %s', c.oid::regclass), false, true, '')::text AS x
          FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind = 'S' AND {OWN_SCHEMA} AND {NOT_OF_EXTENSIONS}) s;"
    );
    Ok(session.read::<Vec<(Name, (i64, bool))>>(&question).await?.into_iter().collect())
}

/// Whether the rows of the table `c` are in chunks.
pub(super) const HAS_CHUNKS: &str = "EXISTS (SELECT FROM pg_inherits JOIN pg_class k ON k.oid = inhrelid
    JOIN pg_namespace s ON s.oid = k.relnamespace WHERE inhparent = c.oid AND s.nspname = '_timescaledb_internal')";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_a_table_leave_no_page_out() {
        let columns = serde_json::from_str(r#"{"written": [], "generated": []}"#).unwrap();
        let name = ("s".into(), "t".into());
        let table = Table { columns, is_view: false, has_chunks: false, pages: PART + 1 };
        let halves = [
            r#"ONLY "s"."t" WHERE ctid >= '(0,0)' AND ctid < '(131072,0)'"#,
            r#"ONLY "s"."t" WHERE ctid >= '(131072,0)'"#,
        ];
        assert_eq!(parts(&name, &table, 14), halves);
        assert_eq!(parts(&name, &table, 13), [r#"ONLY "s"."t""#]);
    }
}
