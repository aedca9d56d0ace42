//! Decides whether this process is the first host or only an agent. With a `ControlPlaneConfig`
//! (the control plane's database is in PostgreSQL) the role can change. The process then restarts
//! in the other role as after a crash, and databases and endpoints keep running.

use super::{
    config::Config, control_plane_config::ControlPlaneConfig, data_dir, data_disk, member,
    membership, outlive_hangups, shutdown_on_signals, up,
};
use mainstay_gateway::boot_time;
use mainstay_model::{Error, Result};
use mainstay_store::lease::{Lease, LeaseHeartbeat};
use std::{
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{sleep, timeout};

const EVERY: Duration = Duration::from_secs(1);
const ATTEMPT: Duration = Duration::from_secs(2);
/// Passes a term, and when it was begun, to the same process after it has started anew.
const BEGUN: &str = "MAINSTAY_TERM_BEGUN";
/// The leader stops so many milliseconds after it sent the last renewal that succeeded.
const LEADS_FOR: u64 = 8_000;
/// A standby takes over when it has seen no renewal for so long.
const STALE_AFTER: u64 = 12_000;

/// Serves until a signal. Engines and the gateway go on after it.
pub(crate) async fn run(config: Config) -> Result<()> {
    outlive_hangups()?;
    let program = std::env::current_exe()?;
    let shutdown = shutdown_on_signals()?;
    let Some(waited) = shutdown.run_until_cancelled(data_disk::wait(&config.data_dir)).await else {
        return Ok(());
    };
    waited?;
    data_disk::remember(&config.data_dir);
    let (seat, term) = match config.store_file.is_some()
        || ControlPlaneConfig::read(&config.data_dir)?.is_some()
    {
        true => resume(&config).await?,
        false => (None, None),
    };
    let dir = data_dir::resolve(&config.data_dir)?;
    let (why, begun) = match (seat, term) {
        (None, _) if !membership::has_joined(&dir) => {
            match up::run(config, None, shutdown).await? {
                up::UpOutcome::Stopped => return Ok(()),
                up::UpOutcome::ToRestart(why) => (why, String::new()),
            }
        }
        (Some(seat), Some(TermStart { term, at })) => {
            let lost = tokio::spawn(keep(Lease::at(seat.shared.url.reveal())?, term, at));
            tokio::select! {
                // After an error another host gets its turn.
                served = up::run(seat.lead(config, &dir)?, Some((seat, term)), shutdown) => {
                    match served.inspect_err(|_| drop(std::fs::remove_file(term_file(&dir))))? {
                        up::UpOutcome::Stopped => return Ok(()),
                        up::UpOutcome::ToRestart(why) => (why, String::new()),
                    }
                }
                lost = lost => (lost.map_err(Error::internal)?, String::new()),
            }
        }
        (seat, _) => {
            seat.map_or(Ok(()), |seat| membership::step_back(&dir, &seat.own))?;
            tokio::select! {
                served = member::run(&dir, &config, shutdown) => return served,
                TermStart { term, at } = stand_by(&dir) => ("no control plane leads; this host takes over", format!("{term} {at}")),
            }
        }
    };
    tracing::warn!("{why}");
    #[allow(clippy::disallowed_methods, reason = "it replaces this process, and starts no child")]
    Err(std::process::Command::new(program)
        .args(std::env::args_os().skip(1))
        .env(BEGUN, begun)
        .exec()
        .into())
}

/// The term that this host began last. A copy of the machine has it too, so every start begins
/// another.
fn term_file(data_dir: &Path) -> PathBuf {
    data_dir.join("agent/term")
}

/// A term of this host, and when it was asked for.
struct TermStart {
    term: i64,
    at: u64,
}

async fn take(lease: &Lease, seen: &LeaseHeartbeat, data_dir: &Path) -> Option<TermStart> {
    let at = boot_time();
    let term = timeout(ATTEMPT, lease.take(seen)).await.ok()?.ok()??;
    data_dir::write_secret(&term_file(data_dir), term.to_string().as_bytes())
        .ok()
        .map(|()| TermStart { term, at })
}

fn begun_before_restart() -> Option<TermStart> {
    let passed = std::env::var(BEGUN).ok()?;
    let (term, at) = passed.split_once(' ')?;
    Some(TermStart { term: term.parse().ok()?, at: at.parse().ok()? })
}

/// An attempt that has to log in first gets more time: one that is cut short would have to begin
/// with the login again.
fn attempt(is_connected: bool) -> Duration {
    if is_connected { ATTEMPT } else { Duration::from_millis(LEADS_FOR) }
}

/// A host goes on leading if no other has taken over since. It does not wait for the store: its
/// nodes need their agent.
async fn resume(config: &Config) -> Result<(Option<ControlPlaneConfig>, Option<TermStart>)> {
    let dir = data_dir::prepare(&config.data_dir)?;
    let _lock = data_dir::Lock::take(&dir)?;
    data_dir::private(&dir.join("agent"))?;
    let Some(seat) = ControlPlaneConfig::prepare(config, &dir).await? else {
        return Ok((None, None));
    };
    let lease = Lease::at(seat.shared.url.reveal())?;
    let last = std::fs::read_to_string(term_file(&dir))
        .ok()
        .and_then(|term| term.parse().ok())
        .unwrap_or(0);
    if let Some(begun) = begun_before_restart()
        .filter(|begun| begun.term == last && boot_time() < begun.at + LEADS_FOR)
    {
        return Ok((Some(seat), Some(begun)));
    }
    let term = match timeout(ATTEMPT, lease.look()).await {
        Ok(Ok(seen)) if seen.term() == last => take(&lease, &seen, &dir).await,
        _ => None,
    };
    Ok((Some(seat), term))
}

/// Returns why this host does not lead any more.
async fn keep(lease: Lease, term: i64, mut confirmed: u64) -> &'static str {
    let mut is_connected = false;
    loop {
        let sent = boot_time();
        if sent > confirmed + LEADS_FOR {
            return "Mainstay's database does not answer; this host goes on as an agent until it does";
        }
        let left = Duration::from_millis(confirmed + LEADS_FOR - sent);
        let renewed = timeout(attempt(is_connected).min(left), lease.renew(term, sent)).await;
        is_connected = matches!(renewed, Ok(Ok(_)));
        match renewed {
            Ok(Ok(true)) => confirmed = sent,
            Ok(Ok(false)) => return "another control plane leads; this host goes on as its standby",
            _ => {}
        }
        sleep(EVERY).await;
    }
}

/// Returns when this host has begun a term. A host becomes a standby, or stops being one, while it
/// runs.
async fn stand_by(data_dir: &Path) -> TermStart {
    let mut connected = None;
    let mut seen = None::<(LeaseHeartbeat, u64)>;
    let mut trouble = None;
    loop {
        sleep(EVERY).await;
        let Ok(Some(ControlPlaneConfig { own, shared })) = ControlPlaneConfig::read(data_dir)
        else {
            continue;
        };
        let known = connected.take().filter(|(url, _)| *url == shared.url);
        connected =
            known.or_else(|| Some((shared.url.clone(), Lease::at(shared.url.reveal()).ok()?)));
        let Some((_, lease)) = &connected else { continue };
        let looked = timeout(attempt(seen.is_some()), async {
            lease.watch(&own.host).await.and(lease.look().await)
        })
        .await;
        let looked = looked
            .unwrap_or_else(|_| Err(Error::timed_out("no answer")))
            .map_err(|e| e.internal_detail.unwrap_or(e.message));
        if std::mem::replace(&mut trouble, looked.clone().err()) != trouble {
            trouble.iter().for_each(|why| {
                tracing::warn!("this standby does not reach Mainstay's database: {why}")
            });
        }
        // After an outage of the store, the last leader gets the whole time to go on.
        seen = looked.ok().map(|beat| {
            seen.take().filter(|(before, _)| *before == beat).unwrap_or((beat, boot_time()))
        });
        let last = std::fs::read_to_string(term_file(data_dir)).unwrap_or_default();
        if let Some((beat, since)) = &seen
            && (beat.term().to_string() == last || boot_time() > since + STALE_AFTER)
            && !mainstay_agent::lacks_address(own.address)
            && matches!(timeout(ATTEMPT, lease.is_standby(&own.host)).await, Ok(Ok(true)))
            && let Some(begun) = take(lease, beat, data_dir).await
        {
            return begun;
        }
    }
}
