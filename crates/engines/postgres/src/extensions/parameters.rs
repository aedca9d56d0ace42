//! The parameters of extensions that users can set.

use super::{faults::ALLOW_SETTING, permissions::PERMISSIONS};
use crate::edition::TIMESCALE_WORKERS;
use mainstay_engine_support::Row;
use mainstay_model::engine::ParameterKind;

pub(crate) const CRON_DATABASE: &str = "cron.database_name";
pub(crate) const LAUNCH_JOBS: &str = "cron.launch_active_jobs";

const RESTART: bool = true;
const RELOAD: bool = false;

pub(crate) fn rows() -> Vec<Row> {
    let text = |name, default, needs_restart, about| {
        Row(name, ParameterKind::Text { form: None, is_line: false }, default, needs_restart, about)
    };
    let switch = |name, default, needs_restart, about| {
        Row(name, ParameterKind::Boolean, default, needs_restart, about)
    };
    let job_count = ParameterKind::Integer { min: 1, max: 1000, unit: None };
    let mut rows = vec![
        text(
            CRON_DATABASE,
            "",
            RESTART,
            "The database that has pg_cron. Without a value, it is the cluster's own.",
        ),
        switch(
            LAUNCH_JOBS,
            "on",
            RELOAD,
            "Whether the jobs of pg_cron run. It is turned off in a copy.",
        ),
        text("cron.timezone", "GMT", RESTART, "The time zone of pg_cron's schedules."),
        Row(
            "cron.max_running_jobs",
            job_count,
            "5",
            RESTART,
            "How many jobs run at once. It must be less than max_worker_processes.",
        ),
        switch(
            "cron.log_run",
            "on",
            RESTART,
            "Whether each run of a job is recorded in cron.job_run_details.",
        ),
        switch("cron.log_statement", "on", RESTART, "Whether each run of a job is logged."),
        Row(
            TIMESCALE_WORKERS,
            ParameterKind::Integer { min: 0, max: 1000, unit: None },
            "16",
            RESTART,
            "How many workers TimescaleDB has for its jobs. With 0, as in a copy, no job runs.",
        ),
        text(
            "pgaudit.log",
            "none",
            RELOAD,
            "The statements that pgaudit logs: a list of read, write, function, role, ddl, misc, misc_set or all.",
        ),
        text(
            "pgaudit.role",
            "",
            RELOAD,
            "pgaudit also logs each access for which this role has a privilege.",
        ),
        switch(
            "pgaudit.log_catalog",
            "on",
            RELOAD,
            "Whether pgaudit logs statements that read only the catalogue.",
        ),
        switch(
            "pgaudit.log_parameter",
            "off",
            RELOAD,
            "Whether pgaudit logs the values of a statement's parameters.",
        ),
        switch(
            "pgaudit.log_relation",
            "off",
            RELOAD,
            "Whether pgaudit logs one entry for each table of a statement.",
        ),
        switch("pgaudit.log_rows", "off", RELOAD, "Whether pgaudit logs the number of rows."),
        switch(
            "pgaudit.log_statement",
            "on",
            RELOAD,
            "Whether pgaudit logs the text of statements.",
        ),
        switch(
            "pgaudit.log_statement_once",
            "off",
            RELOAD,
            "Whether pgaudit logs a statement's text only in its first entry.",
        ),
        switch("pg_hint_plan.enable_hint", "on", RELOAD, "Whether pg_hint_plan follows hints."),
        switch(
            "pg_hint_plan.enable_hint_table",
            "off",
            RELOAD,
            "Whether pg_hint_plan also reads hints from the table hint_plan.hints.",
        ),
        text(
            ALLOW_SETTING,
            "",
            RELOAD,
            "The extensions that may be created although the cluster's build has a version with known faults, such as vector,pg_partman.",
        ),
    ];
    rows.extend(PERMISSIONS.iter().map(|p| switch(p.setting, "off", RELOAD, p.allows)));
    rows
}
