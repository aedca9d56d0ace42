//! Migrates TimescaleDB's hypertables. Their chunks and the extension's catalogue are not copied,
//! which would need a superuser and the same version on both sides. Each arrives as an empty table,
//! is converted to a hypertable, and then gets its rows.

use super::{
    checksum::{COLUMNS, Columns, SETTINGS},
    content::display_name,
    login::{self, CLUSTER, Login, SESSION_SETUP, psql, query_json, query_text},
    pipe::pipe,
    qualified_name::{QualifiedName, quoted_name},
    unreplicated,
};
use crate::{
    connect::{ident, literal},
    edition,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::migrating::SOURCE;
use mainstay_model::{ActionKind, error::sanitize, migration::MigrationCheck};
use serde::Deserialize;

const EXTENSION: &str = "timescaledb";
pub(super) const CHUNK_SCHEMA: &str = "_timescaledb_internal";

/// The objects that the source has created with TimescaleDB.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Hypertables {
    tables: Vec<Hypertable>,
    aggregates: Vec<QualifiedName>,
    /// The scheduled jobs, such as retention policies.
    jobs: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Hypertable {
    name: QualifiedName,
    columns: Columns,
    chunk_schema: String,
    is_compressed: bool,
    /// Whether a foreign key refers to the table.
    is_referenced: bool,
    /// The dimensions, of which the first is time.
    dimensions: Vec<Dimension>,
}

#[derive(Debug, Deserialize)]
struct Dimension {
    column: String,
    /// The chunk interval, in microseconds unless the column is an integer.
    interval: Option<i64>,
    /// The number of hash partitions, for a dimension without an interval.
    slices: Option<i32>,
    /// The partitioning function, unless it is the extension's own.
    function: Option<QualifiedName>,
    /// The function that returns the current time for an integer column.
    now: Option<QualifiedName>,
}

impl Hypertables {
    /// Reads the source's hypertables, continuous aggregates and jobs. There are none without
    /// TimescaleDB. Job IDs below 1000 are the extension's own.
    pub async fn from_source(node: &Node, from: &Login) -> Result<Hypertables> {
        let has_extension = format!(
            "SELECT to_json(EXISTS (SELECT FROM pg_extension WHERE extname = '{EXTENSION}'));"
        );
        if !query_json::<bool>(node, from.clone(), SOURCE, &has_extension).await? {
            return Ok(Hypertables::default());
        }
        let query = format!(
            "SELECT json_build_object(
                 'tables', (
                     SELECT coalesce(
                         json_agg(
                             json_build_object(
                                 'name', json_build_array(h.schema_name, h.table_name),
                                 'columns', {COLUMNS},
                                 'chunk_schema', h.associated_schema_name,
                                 'is_compressed', i.compression_enabled,
                                 'is_referenced', EXISTS (
                                     SELECT FROM pg_constraint WHERE confrelid = c.oid
                                 ),
                                 'dimensions', (
                                     SELECT json_agg(
                                         json_build_object(
                                             'column', column_name,
                                             'interval', interval_length,
                                             'slices', num_slices,
                                             'function', CASE
                                                 WHEN partitioning_func_schema !~ '^_timescaledb_'
                                                     THEN json_build_array(
                                                         partitioning_func_schema, partitioning_func
                                                     )
                                             END,
                                             'now', CASE
                                                 WHEN integer_now_func IS NOT NULL
                                                     THEN json_build_array(
                                                         integer_now_func_schema, integer_now_func
                                                     )
                                             END
                                         ) ORDER BY d.id
                                     )
                                     FROM _timescaledb_catalog.dimension d
                                     WHERE d.hypertable_id = h.id
                                 )
                             )
                         ),
                         '[]'
                     )
                     FROM timescaledb_information.hypertables i
                     JOIN _timescaledb_catalog.hypertable h
                         ON h.schema_name = i.hypertable_schema AND h.table_name = i.hypertable_name
                     JOIN pg_class c
                         ON c.oid = format('%I.%I', h.schema_name, h.table_name)::regclass
                     WHERE h.schema_name <> '{CHUNK_SCHEMA}'
                 ),
                 'aggregates', (
                     SELECT coalesce(json_agg(json_build_array(view_schema, view_name)), '[]')
                     FROM timescaledb_information.continuous_aggregates
                 ),
                 'jobs', (
                     SELECT coalesce(json_agg(concat_ws(' on ', proc_name, hypertable_name)), '[]')
                     FROM timescaledb_information.jobs
                     WHERE job_id >= 1000
                 )
             );"
        );
        query_json(node, from.clone(), SOURCE, &query).await
    }

    pub fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    /// Joins the names of the first ten selected tables, for a message. `None` if none is selected.
    fn names_where(&self, is_selected: impl Fn(&Hypertable) -> bool) -> Option<String> {
        let names: Vec<String> = self
            .tables
            .iter()
            .filter(|table| is_selected(table))
            .take(10)
            .map(|table| display_name(&table.name))
            .collect();
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// Returns the preflight checks: the first reason that stops the migration, or else a passed
    /// check and a warning for each feature that is left out.
    pub fn checks(&self, node: &Node) -> Vec<MigrationCheck> {
        const NAME: &str = "hypertables";
        let Some(all_names) = self.names_where(|_| true) else { return vec![] };
        let stop = |found: String, fix: &str| vec![MigrationCheck::stop(NAME, found, fix)];
        if edition::for_node(node).is_none_or(|edition| edition.extension != EXTENSION) {
            let create = ActionKind::CreateCluster.action().with_args("NAME --engine timescaledb");
            return stop(
                format!("the source has hypertables, which need TimescaleDB: {all_names}"),
                &format!("migrate into a TimescaleDB cluster: {}", create.command),
            );
        }
        if !self.aggregates.is_empty() {
            let names: Vec<String> = self.aggregates.iter().take(10).map(display_name).collect();
            let fix = "at the source, keep their rows with CREATE TABLE … AS SELECT, and drop them";
            return stop(
                format!("continuous aggregates cannot be copied: {}", names.join(", ")),
                fix,
            );
        }
        if let Some(names) = self.names_where(|table| table.chunk_schema != CHUNK_SCHEMA) {
            let fix = "at the source, move their rows to hypertables that are created without associated_schema_name";
            return stop(
                format!(
                    "hypertables with chunks in a schema of their own cannot be copied: {names}"
                ),
                fix,
            );
        }
        if let Some(names) = self.names_where(|table| table.is_referenced) {
            let fix = "drop these foreign keys at the source, and add them in the cluster after the migration";
            return stop(
                format!("foreign keys that refer to hypertables cannot be copied: {names}"),
                fix,
            );
        }
        let fix = "leave disk space for all rows without compression, and schedule the work of jobs elsewhere";
        let copied = MigrationCheck::ok(
            NAME,
            format!("created in the cluster with the same dimensions: {all_names}"),
        );
        std::iter::once(copied)
            .chain(
                self.left_out().into_iter().map(|found| MigrationCheck::warning(NAME, found, fix)),
            )
            .collect()
    }

    /// Returns a note for each feature that is not copied.
    pub fn left_out(&self) -> Vec<String> {
        let compressed = self
            .names_where(|table| table.is_compressed)
            .map(|names| format!("not copied: compression of hypertables ({names})"));
        compressed
            .into_iter()
            .chain(
                self.jobs
                    .iter()
                    .map(|job| format!("not copied: TimescaleDB job ({})", sanitize(job))),
            )
            .collect()
    }

    /// Converts the tables and copies their rows. This runs after indexes and constraints were
    /// restored: `pg_dump` adds those with `ALTER TABLE ONLY`, which a hypertable refuses.
    pub async fn copy(&self, node: &Node, from: &Login) -> Result<()> {
        for table in &self.tables {
            query_text(node, login::target(node), CLUSTER, &table.statements()).await?;
            let name = quoted_name(&table.name);
            let columns =
                table.columns.written.iter().map(|c| ident(c)).collect::<Vec<_>>().join(", ");
            let copy = |login, statement: String| {
                psql(login, &["-c", SESSION_SETUP, "-c", SETTINGS, "-c", &statement])
            };
            let reading =
                copy(from.clone(), format!("COPY (SELECT {columns} FROM {name}) TO STDOUT"));
            let writing = copy(
                unreplicated::replica_login(node).await?,
                format!("COPY {name} ({columns}) FROM STDIN"),
            );
            pipe(node, reading, writing).await.map_err(|e| {
                e.context(format!("copying the hypertable {}", display_name(&table.name)))
            })?;
        }
        Ok(())
    }
}

impl Hypertable {
    /// Returns the statements that make the table a hypertable. A new cluster has the extension in
    /// the schema `public`.
    fn statements(&self) -> String {
        let table = literal(&quoted_name(&self.name));
        let add_dimension = |(number, dimension): (usize, &Dimension)| {
            let (call, function) = match number {
                0 => {
                    ("create_hypertable", "create_default_indexes => false, time_partitioning_func")
                }
                _ => ("add_dimension", "partitioning_func"),
            };
            let size = match dimension.interval {
                Some(interval) => format!("chunk_time_interval => {interval}::bigint"),
                None => format!("number_partitions => {}", dimension.slices.unwrap_or(1)),
            };
            let function_name = dimension
                .function
                .as_ref()
                .map_or("NULL".into(), |name| literal(&quoted_name(name)));
            let now = dimension.now.iter().map(|name| {
                format!(
                    "SELECT public.set_integer_now_func({table}, {});\n",
                    literal(&quoted_name(name))
                )
            });
            format!(
                "SELECT public.{call}({table}, {}::name, {size}, {function} => {function_name});\n",
                literal(&dimension.column)
            ) + &now.collect::<String>()
        };
        self.dimensions.iter().enumerate().map(add_dimension).collect()
    }
}
