//! Advances the sequences of a migrated database that are behind the rows of their tables.

use super::{
    IS_USER_SCHEMA, NOT_IN_EXTENSION, login,
    qualified_name::{QualifiedName, quoted_name},
};
use crate::connect::{ident, literal, sql};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::imported_sequences::{
    CUTOVER_LIMIT, ImportedSequence, SequenceReport,
};
use mainstay_model::Error;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use tokio_postgres::{Client, SimpleQueryMessage};

const ACTION: &str = "advancing the sequences";

/// The last value of each sequence, and whether `nextval` has returned it.
pub(super) type Positions = BTreeMap<QualifiedName, (i64, bool)>;

#[derive(Deserialize)]
struct Sequence {
    name: QualifiedName,
    step: i64,
    min: i64,
    max: i64,
    cycles: bool,
    columns: Vec<Column>,
}

/// A column that gets its values from a sequence.
#[derive(Deserialize)]
struct Column {
    table: String,
    name: String,
    /// The name of its type in `pg_type`, or of the base type of its domain.
    kind: String,
}

impl Column {
    /// Returns the expression for the column's number, and the maximum of its type.
    fn number(&self) -> (String, Option<i128>) {
        let name = ident(&self.name);
        match self.kind.as_str() {
            "int2" => (name, Some(i16::MAX.into())),
            "int4" => (name, Some(i32::MAX.into())),
            "int8" | "numeric" => (name, None),
            _ => {
                let is_number = format!("{name}::text COLLATE \"C\" ~ '^-?[0-9]{{1,18}}$'");
                (format!("(CASE WHEN {is_number} THEN {name}::text::bigint END)"), None)
            }
        }
    }
}

/// Returns the query for each [`Sequence`] that has columns. Those are the columns whose default
/// is nothing but its `nextval`, and those without a default that own it, such as identities. A
/// default that computes something from the number says nothing about the sequence's position.
fn sequences_query() -> String {
    format!(
        r"WITH columns AS MATERIALIZED (
             SELECT
                 c.oid, attnum, attname, b.typname,
                 coalesce(pg_get_expr(adbin, adrelid), pg_get_expr(t.typdefaultbin, 0)) AS expression
             FROM pg_class c
             JOIN pg_namespace n ON n.oid = c.relnamespace
             JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
             JOIN pg_type t ON t.oid = atttypid
             JOIN pg_type b ON b.oid = coalesce(nullif(t.typbasetype, 0), t.oid)
             LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
             WHERE c.relkind IN ('r', 'p')
                 AND b.typname IN ('int2', 'int4', 'int8', 'numeric', 'text', 'varchar')
                 AND {IS_USER_SCHEMA}
                 AND {NOT_IN_EXTENSION}
         ),
         names AS MATERIALIZED (
             SELECT DISTINCT c.oid AS id, name
             FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace,
                 unnest(ARRAY[c.oid::regclass::text, format('%I.%I', nspname, relname)]) name
             WHERE c.relkind = 'S'
         ),
         uses AS (
             SELECT names.id, columns.*
             FROM columns
             JOIN names ON name = replace(substring(expression FROM $1::text), '''''', '''')
             UNION ALL
             SELECT objid, columns.*
             FROM columns
             JOIN pg_depend ON (refobjid, refobjsubid) = (columns.oid, attnum)
             WHERE classid = 'pg_class'::regclass
                 AND refclassid = classid
                 AND deptype IN ('a', 'i')
                 AND expression IS NULL
         )
         SELECT json_build_object(
             'name', json_build_array(nspname, relname),
             'step', seqincrement, 'min', seqmin, 'max', seqmax, 'cycles', seqcycle,
             'columns', json_agg(
                 json_build_object('table', uses.oid::regclass::text, 'name', attname, 'kind', typname)
             )
         )::text
         FROM uses
         JOIN pg_sequence ON seqrelid = uses.id
         JOIN pg_class c ON c.oid = seqrelid
         JOIN pg_namespace n ON n.oid = c.relnamespace
         GROUP BY nspname, relname, seqincrement, seqmin, seqmax, seqcycle
         ORDER BY nspname, relname"
    )
}

/// Finds the sequence's name in a default such as `(nextval('a'::regclass))::integer`. Very old
/// schemas have `nextval(('a'::text)::regclass)`, of which `pg_depend` knows nothing.
const NEXTVAL: &str =
    r"^\(*nextval\(+'((?:[^']|'')*)'(?:::text\))?::regclass\)+(?:::[a-z ]+(?:\([0-9,]+\))?\)*)*$";

/// Advances each sequence whose position in `positions` is behind its columns. Returns the names of
/// those, and notes. It runs as the cluster's user, who must bypass row-level security meanwhile,
/// because planning a query can run functions of the source.
pub(super) async fn advance(
    node: &Node,
    positions: &Positions,
    is_cutover: bool,
) -> Result<(BTreeSet<QualifiedName>, Vec<String>)> {
    let mut advanced = BTreeSet::new();
    if positions.is_empty() {
        return Ok((advanced, vec![]));
    }
    let client = login::target_client(node).await?;
    let setup = "SET search_path = pg_catalog, public; SET row_security = off;";
    client.batch_execute(&format!("{}{setup}", login::SESSION_SETUP)).await.map_err(sql(ACTION))?;
    let rows: Vec<String> =
        client.query_scalar(&sequences_query(), &[&NEXTVAL]).await.map_err(sql(ACTION))?;
    if is_cutover {
        let limit = format!("SET statement_timeout = {}", CUTOVER_LIMIT.as_millis());
        client.batch_execute(&limit).await.map_err(sql(ACTION))?;
    }
    let mut report = SequenceReport::new(is_cutover);
    for row in rows {
        let Sequence { name, step, min, max, cycles, columns } =
            serde_json::from_str(&row).map_err(Error::internal)?;
        let Some(&(last, is_called)) = positions.get(&name) else { continue };
        // A sequence that has started over is behind on purpose.
        if cycles && is_called {
            continue;
        }
        let step = i128::from(step);
        let next = i128::from(last) + if is_called { step } else { 0 };
        let sequence = ImportedSequence { next, step, min: min.into(), max: max.into() };
        let shown = format!("{}.{}", name.0, name.1);
        let Some(results) = read_columns(&client, &sequence, &columns, &report).await? else {
            report.add_unchecked(&shown);
            continue;
        };
        if let Some(used) = sequence.furthest(&results).filter(|used| sequence.is_behind(*used)) {
            let quoted = literal(&quoted_name(&name));
            let setval = format!("SELECT setval({quoted}, {})", sequence.reaching(used));
            client.batch_execute(&setval).await.map_err(sql(ACTION))?;
            report.add_advanced(&shown, used);
            advanced.insert(name);
        }
    }
    Ok((advanced, report.into_notes()))
}

/// Reads the furthest number of each column. `None` if the time is up, or the server refuses a
/// query, as it may for a partition on another server.
async fn read_columns(
    client: &Client,
    sequence: &ImportedSequence,
    columns: &[Column],
    report: &SequenceReport,
) -> Result<Option<Vec<String>>> {
    let mut results = vec![];
    for column in columns {
        if !report.has_time() {
            return Ok(None);
        }
        let (value, highest) = column.number();
        let query = sequence.furthest_query(&column.table, &value, highest);
        let messages = match client.simple_query(&query).await {
            Err(e) if e.as_db_error().is_some() => return Ok(None),
            result => result.map_err(sql(ACTION))?,
        };
        for message in messages {
            if let SimpleQueryMessage::Row(row) = message {
                results.extend(row.try_get(0).map_err(sql(ACTION))?.map(String::from));
            }
        }
    }
    Ok(Some(results))
}
