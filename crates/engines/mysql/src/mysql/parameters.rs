//! The MySQL parameters that users can set, chosen by the same rules as for MariaDB.
//!
//! A `Row` has a parameter's name, kind and default, whether a change needs a restart, and its
//! description.

use crate::{
    parameters::{
        GB, KB, MB, NEEDS_RESTART, NO_RESTART, ON_OFF, YEAR, binary_log_expiry, bytes, count,
        seconds, sql_mode, time_zone,
    },
    sizing::RedoLog,
};
use mainstay_engine_support::Row;
use mainstay_model::engine::{ParameterKind, ParameterUnit};

pub(super) const REDO_LOG: RedoLog =
    RedoLog { name: "innodb_redo_log_capacity", reason: "for many changes at a time" };

pub(crate) fn parameter_table() -> Vec<Row> {
    [memory(), sessions(), monitoring(), text_and_search()].into_iter().flatten().collect()
}

fn memory() -> Vec<Row> {
    let flush = ParameterKind::OneOf { values: ["1", "2"].map(String::from).into() };
    vec![
        Row(
            "innodb_buffer_pool_size",
            bytes(64 * MB, 16 << 40),
            "128MB",
            NEEDS_RESTART,
            "Memory for cached tables and indexes",
        ),
        Row(
            "innodb_redo_log_capacity",
            bytes(16 * MB, 512 * GB),
            "100MB",
            NEEDS_RESTART,
            "Size of the redo log; larger means fewer checkpoints",
        ),
        Row(
            "tmp_table_size",
            bytes(MB, 64 * GB),
            "16MB",
            NO_RESTART,
            "Largest temporary table in memory; larger ones go to disk",
        ),
        Row(
            "max_heap_table_size",
            bytes(MB, 64 * GB),
            "16MB",
            NO_RESTART,
            "Maximum size of MEMORY tables",
        ),
        Row(
            "sort_buffer_size",
            bytes(64 * KB, GB),
            "256kB",
            NO_RESTART,
            "Memory for one sort of one session",
        ),
        Row(
            "join_buffer_size",
            bytes(16 * KB, GB),
            "256kB",
            NO_RESTART,
            "Memory for one join without an index",
        ),
        Row(
            "max_allowed_packet",
            bytes(MB, GB),
            "64MB",
            NO_RESTART,
            "Largest statement, row or value",
        ),
        Row(
            "innodb_flush_log_at_trx_commit",
            flush,
            "1",
            NO_RESTART,
            "When commits are flushed to disk: 1 at once, 2 every second (a crash of the host can then lose the last second)",
        ),
        Row(
            "innodb_io_capacity",
            count(100, 20_000),
            "10000",
            NO_RESTART,
            "Number of disk operations per second for background work",
        ),
        binary_log_expiry(),
    ]
}

fn sessions() -> Vec<Row> {
    let milliseconds = ParameterKind::Integer {
        min: 0,
        max: 4_294_967_295,
        unit: Some(ParameterUnit::Milliseconds),
    };
    vec![
        Row(
            "max_connections",
            count(10, 100_000),
            "151",
            NO_RESTART,
            "Maximum number of client connections",
        ),
        Row(
            "wait_timeout",
            seconds(1, YEAR),
            "28800",
            NO_RESTART,
            "Seconds after which idle clients are disconnected",
        ),
        Row(
            "interactive_timeout",
            seconds(1, YEAR),
            "28800",
            NO_RESTART,
            "The same for interactive clients, such as the mysql command",
        ),
        Row(
            "net_read_timeout",
            seconds(1, YEAR),
            "30",
            NO_RESTART,
            "Seconds to wait for more data from a client",
        ),
        Row(
            "net_write_timeout",
            seconds(1, YEAR),
            "60",
            NO_RESTART,
            "Seconds to wait for a client to take data",
        ),
        Row(
            "innodb_lock_wait_timeout",
            seconds(1, 1_073_741_824),
            "50",
            NO_RESTART,
            "Seconds to wait for a row lock",
        ),
        Row(
            "lock_wait_timeout",
            seconds(1, YEAR),
            "31536000",
            NO_RESTART,
            "Seconds to wait for a table lock",
        ),
        Row(
            "max_execution_time",
            milliseconds,
            "0",
            NO_RESTART,
            "Milliseconds after which a SELECT is cancelled; 0 turns it off",
        ),
        Row(
            "max_prepared_stmt_count",
            count(0, 4_194_304),
            "16382",
            NO_RESTART,
            "Maximum number of prepared statements of all clients",
        ),
        Row("event_scheduler", ON_OFF, "on", NO_RESTART, "Run scheduled events"),
        sql_mode(
            "ONLY_FULL_GROUP_BY,STRICT_TRANS_TABLES,NO_ZERO_IN_DATE,NO_ZERO_DATE,ERROR_FOR_DIVISION_BY_ZERO,NO_ENGINE_SUBSTITUTION",
        ),
        time_zone(),
    ]
}

fn monitoring() -> Vec<Row> {
    let decimal = ParameterKind::Decimal { min: 0.0, max: YEAR as f64 };
    vec![
        Row("slow_query_log", ON_OFF, "off", NO_RESTART, "Log slow statements"),
        Row(
            "long_query_time",
            decimal,
            "10",
            NO_RESTART,
            "Seconds after which a statement is slow",
        ),
        Row(
            "log_queries_not_using_indexes",
            ON_OFF,
            "off",
            NO_RESTART,
            "Log statements that use no index, too",
        ),
        Row("innodb_print_all_deadlocks", ON_OFF, "off", NO_RESTART, "Log all deadlocks"),
        Row(
            "performance_schema",
            ON_OFF,
            "on",
            NEEDS_RESTART,
            "Collect statistics of statements, waits and locks (takes memory)",
        ),
    ]
}

fn text_and_search() -> Vec<Row> {
    vec![
        Row(
            "group_concat_max_len",
            count(4, 4_294_967_295),
            "1024",
            NO_RESTART,
            "Longest result of GROUP_CONCAT, in bytes",
        ),
        Row(
            "innodb_ft_min_token_size",
            count(0, 16),
            "3",
            NEEDS_RESTART,
            "Shortest word in full-text indexes",
        ),
    ]
}
