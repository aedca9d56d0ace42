//! The list of parameters, with the server's own defaults, which differ between versions. The
//! exceptions are Mainstay's `DISK_DEFAULTS`, and `pg_stat_statements.track`, which is `none`
//! because its library is loaded only on request.

use mainstay_engine_support::Row;
use mainstay_model::engine::{ParameterKind, ParameterUnit};

const KB: u64 = 1 << 10;
const MB: u64 = 1 << 20;
const GB: u64 = 1 << 30;
const SECOND: u64 = 1_000;
const DAY: u64 = 86_400 * SECOND;

const RESTART: bool = true;
const RELOAD: bool = false;
const BOOLEAN: ParameterKind = ParameterKind::Boolean;

fn size(min: u64, max: u64) -> ParameterKind {
    ParameterKind::Size { min, max }
}
fn duration(min: u64, max: u64) -> ParameterKind {
    ParameterKind::Duration { min, max }
}
fn integer(min: i64, max: i64) -> ParameterKind {
    ParameterKind::Integer { min, max, unit: None }
}
fn integer_with_unit(min: i64, max: i64, unit: ParameterUnit) -> ParameterKind {
    ParameterKind::Integer { min, max, unit: Some(unit) }
}
fn decimal(min: f64, max: f64) -> ParameterKind {
    ParameterKind::Decimal { min, max }
}
fn one_of(values: &[&str]) -> ParameterKind {
    ParameterKind::OneOf { values: values.iter().map(|v| v.to_string()).collect() }
}

/// Returns the parameters of a major version from 15 on.
pub(super) fn rows(major: u32) -> Vec<Row> {
    [
        memory(),
        limits(),
        write_ahead_log(),
        planning(major),
        parallel(),
        sessions(),
        logging(),
        tracking(),
        vacuum(major),
        replicas(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn memory() -> Vec<Row> {
    vec![
        Row(
            "shared_buffers",
            size(MB, 1024 * GB),
            "128MB",
            RESTART,
            "Shared memory for cached pages",
        ),
        Row(
            "work_mem",
            size(64 * KB, 64 * GB),
            "4MB",
            RELOAD,
            "Memory for one sort or hash before it uses temporary files",
        ),
        Row(
            "hash_mem_multiplier",
            decimal(1.0, 1000.0),
            "2",
            RELOAD,
            "Hash operations can use work_mem times this factor",
        ),
        Row(
            "maintenance_work_mem",
            size(MB, 64 * GB),
            "64MB",
            RELOAD,
            "Memory for VACUUM and index builds",
        ),
        Row(
            "temp_buffers",
            size(800 * KB, 64 * GB),
            "8MB",
            RELOAD,
            "Memory for temporary tables in each session",
        ),
        Row(
            "temp_file_limit",
            size(MB, 2047 * GB),
            "1000GB",
            RELOAD,
            "Maximum size of the temporary files of one process; unless set, at most half of the free disk space",
        ),
        Row(
            "huge_pages",
            one_of(&["off", "try"]),
            "try",
            RESTART,
            "Use huge memory pages, if the system has reserved some",
        ),
    ]
}

fn limits() -> Vec<Row> {
    vec![
        Row(
            "max_connections",
            integer(10, 10_000),
            "100",
            RESTART,
            "Maximum number of client connections",
        ),
        Row(
            "max_locks_per_transaction",
            integer(64, 65_536),
            "64",
            RESTART,
            "Average number of locks per transaction",
        ),
        Row(
            "max_pred_locks_per_transaction",
            integer(64, 65_536),
            "64",
            RESTART,
            "Average number of predicate locks per serializable transaction",
        ),
        Row(
            "max_prepared_transactions",
            integer(0, 10_000),
            "0",
            RESTART,
            "Maximum number of prepared transactions (two-phase commit)",
        ),
        Row(
            "max_worker_processes",
            integer(8, 1024),
            "8",
            RESTART,
            "Maximum number of background processes",
        ),
    ]
}

fn write_ahead_log() -> Vec<Row> {
    let commit_modes = one_of(&["on", "remote_apply", "remote_write", "local", "off"]);
    let slot_limit_help =
        "Maximum WAL kept for a disconnected replica; after that it must be rebuilt";
    vec![
        Row(
            "wal_level",
            one_of(&["replica", "logical"]),
            "replica",
            RESTART,
            "Detail of the WAL; logical replication needs logical",
        ),
        Row(
            "wal_buffers",
            size(32 * KB, GB),
            "4MB",
            RESTART,
            "Memory for WAL not yet written to disk; default: 1/32 of shared_buffers",
        ),
        Row(
            "wal_keep_size",
            size(0, 1024 * GB),
            "0MB",
            RELOAD,
            "WAL kept for replicas in addition to their replication slots",
        ),
        Row("max_slot_wal_keep_size", size(64 * MB, 16_383 * GB), "8GB", RELOAD, slot_limit_help),
        Row(
            "min_wal_size",
            size(32 * MB, 64 * GB),
            "80MB",
            RELOAD,
            "Minimum size of the WAL files kept for reuse",
        ),
        Row(
            "max_wal_size",
            size(64 * MB, 1024 * GB),
            "1GB",
            RELOAD,
            "WAL size that triggers a checkpoint",
        ),
        Row(
            "checkpoint_timeout",
            duration(30 * SECOND, DAY),
            "5min",
            RELOAD,
            "Maximum time between checkpoints",
        ),
        Row(
            "checkpoint_completion_target",
            decimal(0.0, 1.0),
            "0.9",
            RELOAD,
            "Fraction of the checkpoint interval used to write a checkpoint",
        ),
        Row("wal_compression", BOOLEAN, "off", RELOAD, "Compress full pages in the WAL"),
        Row(
            "synchronous_commit",
            commit_modes,
            "on",
            RELOAD,
            "What a commit waits for; with off, a crash can lose the latest commits",
        ),
    ]
}

/// PostgreSQL 18 reads ahead by default.
fn planning(major: u32) -> Vec<Row> {
    let scan_concurrency = if major >= 18 { "16" } else { "1" };
    let maintenance_concurrency = if major >= 18 { "16" } else { "10" };
    let cache_size_help = "Planner estimate of the total cache of PostgreSQL and the system";
    let plan_modes = one_of(&["auto", "force_generic_plan", "force_custom_plan"]);
    vec![
        Row("effective_cache_size", size(MB, 16_383 * GB), "4GB", RELOAD, cache_size_help),
        Row(
            "random_page_cost",
            decimal(0.0, 1000.0),
            "4",
            RELOAD,
            "Planner cost of a random page read; use 1.1 for SSDs",
        ),
        Row(
            "seq_page_cost",
            decimal(0.0, 1000.0),
            "1",
            RELOAD,
            "Planner cost of a sequential page read",
        ),
        Row(
            "effective_io_concurrency",
            integer(0, 1000),
            scan_concurrency,
            RELOAD,
            "Number of concurrent page reads in scans",
        ),
        Row(
            "maintenance_io_concurrency",
            integer(0, 1000),
            maintenance_concurrency,
            RELOAD,
            "Number of concurrent page reads in VACUUM and similar work",
        ),
        Row(
            "default_statistics_target",
            integer(1, 10_000),
            "100",
            RELOAD,
            "Detail of the statistics that ANALYZE collects",
        ),
        Row(
            "from_collapse_limit",
            integer(1, 1000),
            "8",
            RELOAD,
            "Maximum number of FROM items when subqueries are merged into the outer query",
        ),
        Row(
            "join_collapse_limit",
            integer(1, 1000),
            "8",
            RELOAD,
            "Maximum number of tables in explicit joins that the planner may reorder",
        ),
        Row(
            "plan_cache_mode",
            plan_modes,
            "auto",
            RELOAD,
            "Use a generic or a custom plan for prepared statements",
        ),
        Row("jit", BOOLEAN, "on", RELOAD, "Compile expensive queries to machine code (JIT)"),
    ]
}

fn parallel() -> Vec<Row> {
    vec![
        Row(
            "max_parallel_workers",
            integer(0, 1024),
            "8",
            RELOAD,
            "Maximum number of parallel workers for all queries",
        ),
        Row(
            "max_parallel_workers_per_gather",
            integer(0, 64),
            "2",
            RELOAD,
            "Maximum number of parallel workers for one query",
        ),
        Row(
            "max_parallel_maintenance_workers",
            integer(0, 64),
            "2",
            RELOAD,
            "Maximum number of parallel workers for one index build",
        ),
    ]
}

fn sessions() -> Vec<Row> {
    vec![
        Row(
            "statement_timeout",
            duration(0, 7 * DAY),
            "0ms",
            RELOAD,
            "Cancel statements that run longer than this; 0 turns it off",
        ),
        Row(
            "lock_timeout",
            duration(0, DAY),
            "0ms",
            RELOAD,
            "Cancel statements that wait longer than this for a lock; 0 turns it off",
        ),
        Row(
            "idle_in_transaction_session_timeout",
            duration(0, DAY),
            "0ms",
            RELOAD,
            "Close sessions that are idle in a transaction longer than this; 0 turns it off",
        ),
        Row(
            "idle_session_timeout",
            duration(0, 7 * DAY),
            "0ms",
            RELOAD,
            "Close sessions that are idle longer than this; 0 turns it off",
        ),
        Row(
            "deadlock_timeout",
            duration(1, DAY),
            "1s",
            RELOAD,
            "How long to wait for a lock before checking for a deadlock",
        ),
    ]
}

fn logging() -> Vec<Row> {
    let slow_statement_help =
        "Log statements that take longer than this, in milliseconds; -1 turns it off";
    let autovacuum_help =
        "Log automatic VACUUMs that take longer than this, in milliseconds; -1 turns it off";
    vec![
        Row(
            "log_min_duration_statement",
            integer_with_unit(-1, 86_400_000, ParameterUnit::Milliseconds),
            "-1",
            RELOAD,
            slow_statement_help,
        ),
        Row(
            "log_statement",
            one_of(&["none", "ddl", "mod", "all"]),
            "none",
            RELOAD,
            "Which statements to log, including their values",
        ),
        Row("log_connections", BOOLEAN, "off", RELOAD, "Log new connections"),
        Row(
            "log_disconnections",
            BOOLEAN,
            "off",
            RELOAD,
            "Log the end and the duration of each session",
        ),
        Row("log_duration", BOOLEAN, "off", RELOAD, "Log the duration of each statement"),
        Row(
            "log_lock_waits",
            BOOLEAN,
            "off",
            RELOAD,
            "Log lock waits longer than deadlock_timeout",
        ),
        Row(
            "log_temp_files",
            integer_with_unit(-1, i32::MAX.into(), ParameterUnit::Kilobytes),
            "-1",
            RELOAD,
            "Log temporary files larger than this, in kB; -1 turns it off",
        ),
        Row("log_checkpoints", BOOLEAN, "on", RELOAD, "Log checkpoints"),
        Row(
            "log_autovacuum_min_duration",
            integer_with_unit(-1, i32::MAX.into(), ParameterUnit::Milliseconds),
            "600000",
            RELOAD,
            autovacuum_help,
        ),
    ]
}

fn tracking() -> Vec<Row> {
    vec![
        Row(
            crate::monitoring::TRACK_SETTING,
            one_of(&["none", "top", "all"]),
            "none",
            RELOAD,
            "Which statements to record for top queries; turning it on needs a restart",
        ),
        Row("track_io_timing", BOOLEAN, "off", RELOAD, "Measure the time of reads and writes"),
        Row("track_wal_io_timing", BOOLEAN, "off", RELOAD, "Measure the time of WAL writes"),
        Row(
            "track_functions",
            one_of(&["none", "pl", "all"]),
            "none",
            RELOAD,
            "Which function calls to count",
        ),
        Row(
            "track_activity_query_size",
            size(100, MB),
            "1kB",
            RESTART,
            "Maximum length of the shown text of a running statement",
        ),
        Row(
            "track_commit_timestamp",
            BOOLEAN,
            "off",
            RESTART,
            "Record the commit time of each transaction",
        ),
    ]
}

/// From PostgreSQL 18 on, the number of autovacuum workers changes without a restart, up to a fixed
/// maximum.
fn vacuum(major: u32) -> Vec<Row> {
    let max_workers = if major >= 18 { 16 } else { 64 };
    let needs_restart = if major >= 18 { RELOAD } else { RESTART };
    let fraction = || decimal(0.0, 100.0);
    let cost_limit_help =
        "Work that automatic VACUUM does before it pauses; -1 uses the server's 200";
    let freeze_age_help = "Age in transactions at which a table is always vacuumed";
    let insert_factor_help = "Fraction of new rows in a table that triggers a VACUUM";
    vec![
        Row(
            "autovacuum_max_workers",
            integer(1, max_workers),
            "3",
            needs_restart,
            "Maximum number of automatic VACUUMs at the same time",
        ),
        Row(
            "autovacuum_naptime",
            duration(SECOND, DAY),
            "1min",
            RELOAD,
            "Time between checks for tables to vacuum",
        ),
        Row("autovacuum_vacuum_cost_limit", integer(-1, 10_000), "-1", RELOAD, cost_limit_help),
        Row(
            "autovacuum_vacuum_cost_delay",
            duration(0, 100),
            "2ms",
            RELOAD,
            "Length of the pause during automatic VACUUM",
        ),
        Row(
            "autovacuum_vacuum_threshold",
            integer(0, i32::MAX.into()),
            "50",
            RELOAD,
            "Minimum number of changed rows that triggers a VACUUM",
        ),
        Row(
            "autovacuum_vacuum_scale_factor",
            fraction(),
            "0.2",
            RELOAD,
            "Fraction of changed rows in a table that triggers a VACUUM",
        ),
        Row("autovacuum_vacuum_insert_scale_factor", fraction(), "0.2", RELOAD, insert_factor_help),
        Row(
            "autovacuum_analyze_threshold",
            integer(0, i32::MAX.into()),
            "50",
            RELOAD,
            "Minimum number of changed rows that triggers an ANALYZE",
        ),
        Row(
            "autovacuum_analyze_scale_factor",
            fraction(),
            "0.1",
            RELOAD,
            "Fraction of changed rows in a table that triggers an ANALYZE",
        ),
        Row(
            "autovacuum_freeze_max_age",
            integer(100_000, 2_000_000_000),
            "200000000",
            RESTART,
            freeze_age_help,
        ),
    ]
}

fn replicas() -> Vec<Row> {
    let feedback_help = "Keep rows on the primary that queries on replicas still need";
    vec![
        Row(
            "max_standby_streaming_delay",
            duration(0, DAY),
            "30s",
            RELOAD,
            "Maximum time that queries on a replica can delay replication",
        ),
        Row("hot_standby_feedback", BOOLEAN, "off", RELOAD, feedback_help),
    ]
}
