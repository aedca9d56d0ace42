//! The processes: `up` (control plane and agent in one), `agent run` on other hosts, `gateway`, and
//! `down`, which ends them.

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
mod listeners;
pub mod member;
pub mod membership;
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

/// Cancelled by the first SIGTERM or SIGINT. The second ends the process at once.
pub fn shutdown_on_signals() -> Result<CancellationToken> {
    let token = CancellationToken::new();
    let mut term = signal(SignalKind::terminate())?;
    let mut int = signal(SignalKind::interrupt())?;
    let stop = token.clone();
    tokio::spawn(async move {
        for again in [false, true] {
            tokio::select! { _ = term.recv() => {}, _ = int.recv() => {} }
            if again {
                std::process::exit(130);
            }
            stop.cancel();
        }
    });
    Ok(token)
}

/// A terminal that is closed, or a tool that turns logs, ends nothing.
pub fn outlive_hangups() -> Result<()> {
    let mut hangups = signal(SignalKind::hangup())?;
    tokio::spawn(async move {
        while hangups.recv().await.is_some() {
            tracing::info!("SIGHUP ignored; to stop Mainstay, use `mainstay down` or SIGTERM");
        }
    });
    Ok(())
}

/// Logs go to standard error, for people; `filter` as in `RUST_LOG`.
pub fn log_to_stderr(filter: &str) -> Result<()> {
    let format = tracing_subscriber::fmt()
        .with_env_filter(parsed(filter)?)
        .with_writer(std::io::stderr)
        .with_target(false);
    // That a line could not be written, as on a full disk, would be said on stderr, and panic the
    // task that logs.
    let _ = format.log_internal_errors(false).with_ansi(std::io::stderr().is_terminal()).try_init();
    Ok(())
}

pub fn log_to_file(filter: &str, file: std::fs::File) -> Result<()> {
    let format = tracing_subscriber::fmt()
        .with_env_filter(parsed(filter)?)
        .with_writer(Arc::new(file))
        .with_target(false);
    let _ = format.log_internal_errors(false).with_ansi(false).try_init();
    Ok(())
}

/// The repository library warns of entries that we give it without content on purpose, and calls
/// errors ignored that our own guards have already made the backup's end.
const QUIET: &str = "rustic_core=error";

fn parsed(filter: &str) -> Result<tracing_subscriber::EnvFilter> {
    tracing_subscriber::EnvFilter::try_new(format!("{QUIET},{filter}")).map_err(|e| {
        Error::invalid("log", format!("\"{}\" is not a valid log filter: {e}", sanitize(filter)))
    })
}

pub fn now() -> mainstay_model::Time {
    jiff::Timestamp::now().into()
}

/// How long after a signal the process waits for what it is doing before it leaves it to be
/// adopted.
pub const LINGER: Duration = Duration::from_secs(5);
