//! Mainstay's processes: `up` (control plane and agent in one), `agent run` on other hosts,
//! `gateway`, and `down`, which stops them. This file has their handling of signals and their
//! logging.

pub mod acme;
mod app;
mod claim;
mod clones;
pub mod config;
pub mod control_plane_config;
pub mod data_dir;
pub mod data_disk;
pub mod down;
pub mod embedded;
pub mod external_etcd;
pub mod finish;
pub mod gateway;
mod hand_over;
pub mod late_address;
pub mod lease_timing;
mod listeners;
pub mod member;
pub mod membership;
pub mod move_database;
pub mod network;
pub mod orphans;
mod pause_points;
pub mod role;
pub mod runtime;
pub mod scratch_dir;
pub mod serving;
pub mod testing;
pub mod tls;
pub mod up;

use mainstay_model::{Error, Result, error::sanitize};
use std::{io::IsTerminal, sync::Arc, time::Duration};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// Returns a token that the first SIGTERM or SIGINT cancels. The second signal ends the process at
/// once.
pub fn shutdown_on_signals() -> Result<CancellationToken> {
    let token = CancellationToken::new();
    let mut term = signal(SignalKind::terminate())?;
    let mut int = signal(SignalKind::interrupt())?;
    let stop = token.clone();
    tokio::spawn(async move {
        for is_second in [false, true] {
            tokio::select! { _ = term.recv() => {}, _ = int.recv() => {} }
            if is_second {
                std::process::exit(130);
            }
            stop.cancel();
        }
    });
    Ok(token)
}

/// Ignores SIGHUP, so that a closed terminal or a log rotation does not stop the process.
pub fn ignore_hangups() -> Result<()> {
    let mut hangups = signal(SignalKind::hangup())?;
    tokio::spawn(async move {
        while hangups.recv().await.is_some() {
            tracing::info!("SIGHUP ignored; to stop Mainstay, use `mainstay down` or SIGTERM");
        }
    });
    Ok(())
}

/// Sends the log to standard error. `filter` has the syntax of `RUST_LOG`.
pub fn log_to_stderr(filter: &str) -> Result<()> {
    let format = tracing_subscriber::fmt()
        .with_env_filter(parse_filter(filter)?)
        .with_writer(std::io::stderr)
        .with_target(false);
    // A failed write, as on a full disk, would otherwise be reported on standard error, which
    // panics the task that logs.
    let _ = format.log_internal_errors(false).with_ansi(std::io::stderr().is_terminal()).try_init();
    Ok(())
}

pub fn log_to_file(filter: &str, file: std::fs::File) -> Result<()> {
    let format = tracing_subscriber::fmt()
        .with_env_filter(parse_filter(filter)?)
        .with_writer(Arc::new(file))
        .with_target(false);
    let _ = format.log_internal_errors(false).with_ansi(false).try_init();
    Ok(())
}

/// Silences rustic's warnings. It warns of entries that Mainstay passes without content on purpose,
/// and calls errors ignored although they fail the backup.
const BASE_FILTER: &str = "rustic_core=error";

fn parse_filter(filter: &str) -> Result<tracing_subscriber::EnvFilter> {
    tracing_subscriber::EnvFilter::try_new(format!("{BASE_FILTER},{filter}")).map_err(|e| {
        Error::invalid("log", format!("\"{}\" is not a valid log filter: {e}", sanitize(filter)))
    })
}

pub fn now() -> mainstay_model::Time {
    jiff::Timestamp::now().into()
}

/// How long the process waits for running work after a signal. The next start adopts what is left.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);
