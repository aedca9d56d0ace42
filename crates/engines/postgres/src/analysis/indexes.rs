//! Reads the indexes of all databases, and the counters of their uses and of scans. It calls no
//! function that locks a table or runs the code of users.

use super::{
    statement::tokens,
    target::{self, concurrently},
};
use crate::{
    cells::Cells,
    connect::{Session, connect_admin, connect_admin_by_name, list_databases, sql},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::analysis::indexes::{
    IndexDefinition, LARGE_TABLE_ROWS, MAX_SCANNED_TABLES, MIN_SCANS, TableOfFinding,
};
use mainstay_model::{
    query_analysis::{IndexAdvice, IndexFinding, IndexProblem, StatisticsAge},
    workload::QueryStats,
};
use std::collections::BTreeMap;
use tokio_postgres::Row;

const ACTION: &str = "reading the indexes";
/// The warning for an unused index on an expression. Reading its statistics is not counted as a use.
const EXPRESSION_STATISTICS: &str = "an index on an expression gives the planner statistics even if it is unused, so dropping it can change plans; \
    first run CREATE STATISTICS name ON (expression) FROM table, and ANALYZE table";

/// Selects for how many seconds the counters have run, or no row if `track_counts` is off. They are
/// reset after a crash and on a new replica, a moment that the server records only in its shared
/// statistics (`pg_stat_bgwriter`).
const COUNTED_SECONDS: &str = "
SELECT extract(epoch FROM now() - greatest(b.stats_reset, d.stats_reset))::bigint
FROM pg_stat_bgwriter b, pg_stat_database d
WHERE d.datname = current_database() AND current_setting('track_counts')::bool";

/// Defines `owned`, the tables of users, and `family`, which pairs each with itself and with its
/// partitions or chunks.
const WITH_TABLES: &str = "
WITH RECURSIVE owned AS (
    SELECT
        c.oid AS id, n.nspname, c.relname,
        c.relkind = 'p' OR c.relhassubclass AS has_parts,
        c.relispartition
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'm', 'p')
        AND n.nspname <> 'information_schema'
        AND n.nspname !~ '^(pg_|_timescaledb_)'
        AND c.oid NOT IN (
            SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND deptype = 'e'
        )
),
family(id, part) AS (
    SELECT id, id FROM owned
    UNION
    SELECT family.id, inhrelid FROM family JOIN pg_inherits ON inhparent = family.part
)";

/// Selects the indexes. The uses of one include those of all indexes on the table's partitions or
/// chunks that begin with the same column. The catalogue does not link the indexes of chunks, and
/// counting too many uses does no harm.
///
/// `t` is the table, `i` the index's row in `pg_index`, and `x` its row in `pg_class`. The columns
/// are: 0 the table, 1 the index, 2 whether the table has partitions or chunks, 3 what two indexes
/// must share to be compared, 4 the key, 5 whether the index is needed even if unused, 6 whether it
/// serves a foreign key, 7 whether it is valid, 8 whether its build has failed, 9 whether a
/// `REINDEX` has left it, 10 its uses, 11 its bytes, and 12 whether it gives the planner
/// statistics.
const INDEXES: &str = ",
counted AS (
    SELECT
        i.indexrelid, i.indrelid,
        coalesce(a.attname::text, '') AS first_column,
        pg_stat_get_numscans(i.indexrelid) AS uses,
        x.relpages::bigint * 8192 AS bytes
    FROM pg_index i
    JOIN pg_class x ON x.oid = i.indexrelid
    LEFT JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[0]
),
of_parts AS (
    SELECT family.id, first_column, sum(uses) AS uses, sum(bytes) AS bytes
    FROM family JOIN counted ON indrelid = family.part
    WHERE family.part <> family.id
    GROUP BY 1, 2
)
SELECT
    format('%I.%I', t.nspname, t.relname),
    format('%I.%I', t.nspname, x.relname),
    t.has_parts,
    concat_ws(
        ' ', x.relam,
        CASE WHEN m.amname <> 'btree' THEN i.indkey::text END,
        regexp_replace(
            concat(i.indexprs::text, '/', i.indpred::text), ':location -?[0-9]+', '', 'g'
        )
    ),
    ARRAY(
        SELECT concat_ws('/', i.indkey[k], i.indclass[k], i.indcollation[k], i.indoption[k])
        FROM generate_series(0, i.indnatts - 1) k
        ORDER BY k
    ),
    i.indisunique OR i.indisexclusion OR i.indisreplident OR i.indisclustered OR x.relispartition,
    EXISTS (
        SELECT
        FROM pg_constraint f
        WHERE f.conrelid = t.id AND f.contype = 'f' AND i.indkey[0] = ANY (f.conkey)
    ),
    i.indisvalid,
    NOT i.indisvalid
    AND x.relkind = 'i'
    AND NOT pg_is_in_recovery()
    AND NOT EXISTS (
        SELECT
        FROM pg_stat_progress_create_index p
        WHERE p.datname = current_database() AND p.relid = t.id
    ),
    x.relname ~ '_cc(new|old)[0-9]*$'
    AND NOT EXISTS (SELECT FROM pg_constraint f WHERE f.conrelid = t.id AND f.conindid = x.oid),
    (own.uses + coalesce(of_parts.uses, 0))::bigint,
    (own.bytes + coalesce(of_parts.bytes, 0))::bigint,
    i.indexprs IS NOT NULL AND i.indpred IS NULL
FROM owned t
JOIN pg_index i ON i.indrelid = t.id
JOIN pg_class x ON x.oid = i.indexrelid
JOIN pg_am m ON m.oid = x.relam
JOIN counted own ON own.indexrelid = i.indexrelid
LEFT JOIN of_parts ON of_parts.id = t.id AND of_parts.first_column = own.first_column";

/// Returns the findings about the indexes of all databases. A database that cannot be read becomes
/// a warning.
pub(super) async fn advice(node: &Node, queries: &[QueryStats]) -> Result<IndexAdvice> {
    let session = connect_admin(node).await?;
    let counted_seconds = counted_seconds(&session).await?;
    let mut advice = IndexAdvice {
        statistics: vec![StatisticsAge { node: node.plan.name.clone(), counted_seconds }],
        uses_are_known: counted_seconds.is_some(),
        ..IndexAdvice::default()
    };
    if counted_seconds.is_none() {
        advice
            .warnings
            .push(format!("{} does not count uses; track_counts is off", node.plan.name));
    }
    let mut drops_statistics = false;
    for (_, name) in list_databases(&session).await? {
        let database = name.to_string();
        match database_findings(node, &database, queries).await {
            Ok(found) => {
                advice.findings.extend(found.findings);
                drops_statistics |= found.drops_statistics;
            }
            Err(e) => advice.warnings.push(format!(
                "database {database} is left out on {}, so none of its indexes is listed as unused or duplicate: {}",
                node.plan.name, e.message
            )),
        }
    }
    if drops_statistics {
        advice.warnings.push(EXPRESSION_STATISTICS.into());
    }
    Ok(advice)
}

/// The findings about one database.
struct DatabaseFindings {
    findings: Vec<IndexFinding>,
    /// Whether an unused index among them gives the planner statistics about an expression.
    drops_statistics: bool,
}

async fn counted_seconds(session: &Session) -> Result<Option<u64>> {
    match session.query_opt(COUNTED_SECONDS, &[]).await.map_err(sql(ACTION))? {
        Some(row) => row.count(0),
        None => Ok(None),
    }
}

/// Returns the findings about one database: first about its existing indexes, and then about its
/// large tables that are often read in full. `queries` help to suggest indexes for those.
async fn database_findings(
    node: &Node,
    database: &str,
    queries: &[QueryStats],
) -> Result<DatabaseFindings> {
    let session = connect_admin_by_name(node, database).await?;
    // The recursion makes the estimated cost so high that the server would compile the query.
    session
        .batch_execute("SET jit = off; SET statement_timeout = '15s'")
        .await
        .map_err(sql(ACTION))?;
    let counted_seconds = counted_seconds(&session).await?;
    let mut tables = BTreeMap::<String, Vec<IndexDefinition>>::new();
    let indexes = format!("{WITH_TABLES}{INDEXES}");
    // The planner uses the statistics of an index on an expression, unless the index is partial.
    let mut with_statistics = Vec::<String>::new();
    for row in session.query(&indexes, &[]).await.map_err(sql(ACTION))? {
        let has_statistics: bool = row.cell(12)?;
        if has_statistics {
            with_statistics.push(row.cell(1)?);
        }
        tables.entry(row.cell(0)?).or_default().push(parse_index(&row, counted_seconds.is_some())?);
    }
    let mut findings: Vec<IndexFinding> = vec![];
    for (name, indexes) in &tables {
        findings.extend(TableOfFinding { database, name, counted_seconds }.index_findings(indexes));
    }
    let drops_statistics = findings.iter().any(|finding| {
        finding.problem == IndexProblem::Unused
            && finding.index.as_ref().is_some_and(|name| with_statistics.contains(name))
    });
    // Selects the large tables of which scans have read many times as many rows as they have.
    let scanned_tables = format!(
        "{WITH_TABLES}
         SELECT nspname::text, relname::text, format('%I.%I', nspname, relname), rows_read, bytes
         FROM owned
         JOIN (
             SELECT
                 family.id,
                 sum(pg_stat_get_tuples_returned(c.oid))::bigint AS rows_read,
                 sum(c.relpages::bigint * 8192)::bigint AS bytes,
                 sum(greatest(c.reltuples::bigint, pg_stat_get_live_tuples(c.oid))) AS estimate
             FROM family JOIN pg_class c ON c.oid = family.part
             WHERE c.relkind <> 'p'
             GROUP BY 1
         ) totals USING (id)
         WHERE NOT relispartition
             AND estimate >= {LARGE_TABLE_ROWS}
             AND rows_read >= {MIN_SCANS} * estimate
         ORDER BY rows_read DESC
         LIMIT {MAX_SCANNED_TABLES}"
    );
    for row in session.query(&scanned_tables, &[]).await.map_err(sql(ACTION))? {
        let schema: String = row.cell(0)?;
        let bare_name: String = row.cell(1)?;
        let Some(target) = target::read_index_target(&session, &schema, &bare_name).await? else {
            continue;
        };
        let table = TableOfFinding { database, name: row.cell(2)?, counted_seconds };
        findings.push(IndexFinding {
            rows_read: row.count(3)?,
            size_bytes: row.count(4)?.filter(|bytes| *bytes > 0),
            ..table.scan_finding(&bare_name, &target, queries, tokens)
        });
    }
    Ok(DatabaseFindings { findings, drops_statistics })
}

/// Converts a row of [`INDEXES`]. `is_counted` says whether the server counts the uses of indexes.
fn parse_index(row: &Row, is_counted: bool) -> Result<IndexDefinition> {
    let name: String = row.cell(1)?;
    // The table has partitions or chunks.
    let has_parts: bool = row.cell(2)?;
    // The index is invalid, and no build is running on its table.
    let has_failed: bool = row.cell(8)?;
    // A failed `REINDEX CONCURRENTLY` leaves its copy of the index behind.
    let is_leftover: bool = row.cell(9)?;
    let drop = format!("DROP INDEX {}{name};", concurrently(has_parts));
    let repair = match is_leftover {
        true => drop.clone(),
        false => format!("REINDEX INDEX {}{name};", concurrently(has_parts)),
    };
    let is_usable: bool = row.cell(7)?;
    Ok(IndexDefinition {
        kind: row.cell(3)?,
        key: row.cell(4)?,
        implicit_key: vec![],
        is_required: row.cell(5)?,
        serves_constraint: row.cell(6)?,
        is_usable,
        repair: has_failed.then_some(repair),
        uses: row.count(10)?.filter(|_| is_counted && is_usable),
        size_bytes: row.count(11)?.filter(|bytes| *bytes > 0),
        name,
        drop,
    })
}
