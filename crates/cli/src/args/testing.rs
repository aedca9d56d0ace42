//! Hidden flags with which tests take timing and background work out of their results.
//! CONTRIBUTING.md describes them.

use super::values::parse_duration;
use clap::{Args, ValueEnum};
use mainstay_model::leader::DEFAULT_LEASE_MS;
use std::{path::PathBuf, time::Duration};

#[derive(Debug, Args)]
pub struct TestFlags {
    /// Lease of primaries on all hosts; read when etcd starts for the first time
    #[arg(long, hide = true, value_parser = clap::value_parser!(u64).range(DEFAULT_LEASE_MS..=60_000))]
    pub lease_ms: Option<u64>,
    /// How long a machine may take to appear at its provider, to boot, and to answer as a host
    #[arg(long, hide = true, value_name = "TIME", value_parser = parse_duration)]
    pub machine_timeout: Option<Duration>,
    /// Directory whose files name the steps at which operations pause
    #[arg(long, hide = true, value_name = "DIR")]
    pub pause_dir: Option<PathBuf>,
    /// Give clusters no first backup, PITR, window, off-site storage or required TLS by default
    #[arg(long, hide = true)]
    pub no_default_protection: bool,
    /// Background tasks that do not run, such as schedule,scrub
    #[arg(long, hide = true, value_name = "NAMES", value_delimiter = ',')]
    pub disable_task: Vec<String>,
    /// Period of a background task, such as archive_wal=3s; may be repeated
    #[arg(long, hide = true, value_name = "NAME=TIME", value_parser = parse_task_period)]
    pub task_period: Vec<(String, Duration)>,
    /// Whether backups and restore tests on this host leave one processor free
    #[arg(long, hide = true, value_enum, default_value_t = Priority::Low)]
    pub backup_priority: Priority,
    /// How often this host stores its top queries
    #[arg(long, hide = true, value_name = "TIME", value_parser = parse_duration)]
    pub query_interval: Option<Duration>,
}

fn parse_task_period(text: &str) -> Result<(String, Duration), String> {
    let parsed = text
        .split_once('=')
        .and_then(|(name, time)| Some((name.to_string(), parse_duration(time).ok()?)));
    parsed
        .filter(|(_, period)| !period.is_zero())
        .ok_or_else(|| "expected a task and a duration, such as archive_wal=3s".into())
}

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
pub enum Priority {
    Low,
    Normal,
}
