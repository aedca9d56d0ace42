//! Decides whether this process is the first host or only an agent. With a `ControlPlaneConfig`
//! (the control plane's database is in PostgreSQL) the role can change. The process then restarts
//! in the other role as after a crash, and databases and endpoints keep running.
//!
//! The host that leads holds a *lease*, a row in that database that it keeps renewing. Each time
//! that a host takes the lease, a new *term* with a higher number begins. The database is either in
//! the user's PostgreSQL or in the *system cluster*, which Mainstay runs itself.

use super::{
    config::Config,
    control_plane_config::{ControlPlaneConfig, term_file},
    data_dir, data_disk, ignore_hangups,
    lease_timing::{LEASE_MS, LastRenewal, LeaseTiming},
    member, membership, shutdown_on_signals, up,
};
use mainstay_gateway::boot_time;
use mainstay_model::{Error, ErrorKind, Result, fleet::AGENT_PORT};
use mainstay_store::lease::{Lease, LeaseHeartbeat};
use std::{
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval while renewals fail or are missing.
const SHORT_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A renewal of this many milliseconds ago should have been followed by another.
const RENEWAL_LATE_MS: u64 = 3_000;
/// For so long a standby tries to connect to a leader whose lease has run out. It is also the
/// margin between the end of that lease and the takeover.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The variable that passes a term and its start time to this process across its restart.
const TERM_VARIABLE: &str = "MAINSTAY_TERM_BEGUN";
const DATABASE_DOWN: &str =
    "Mainstay's database does not answer; this host goes on as an agent until it does";

/// Serves in the right role until a signal arrives. Engines and the gateway keep running
/// afterwards. If the role changes, this executes the program again in place of this process.
pub(crate) async fn run(config: Config) -> Result<()> {
    ignore_hangups()?;
    let program = std::env::current_exe()?;
    let shutdown = shutdown_on_signals()?;
    let Some(waited) = shutdown.run_until_cancelled(data_disk::wait(&config.data_dir)).await else {
        return Ok(());
    };
    waited?;
    data_disk::update_marker(&config.data_dir);
    let (control_plane, term) = match config.store_file.is_some()
        || ControlPlaneConfig::read(&config.data_dir)?.is_some()
    {
        true => resume(&config).await?,
        false => (None, None),
    };
    let dir = data_dir::resolve(&config.data_dir)?;
    // An arm that does not return yields the reason for a restart, and the value of
    // `TERM_VARIABLE`, which is empty unless a term has just begun.
    let (reason, term_start) = match (control_plane, term) {
        // The first host, with its database in SQLite.
        (None, _) if !membership::has_joined(&dir) => {
            match up::run(config, None, shutdown).await? {
                up::UpOutcome::Stopped => return Ok(()),
                up::UpOutcome::ToRestart(reason) => (reason, String::new()),
            }
        }
        // The first host, whose database has moved from PostgreSQL back into its SQLite file.
        (Some(control_plane), _) if control_plane.shared.url.is_none() => {
            let config = control_plane.lead(config, &dir)?;
            match up::run(config, Some((control_plane, None)), shutdown).await? {
                up::UpOutcome::Stopped => return Ok(()),
                up::UpOutcome::ToRestart(reason) => (reason, String::new()),
            }
        }
        // The host that holds the lease.
        (Some(control_plane), Some(start)) => {
            let term = Some(start.term);
            let lost = tokio::spawn(renew_lease(control_plane.clone(), dir.clone(), start));
            let has_cluster = control_plane.shared.cluster.is_some();
            tokio::select! {
                served = up::run(control_plane.lead(config, &dir)?, Some((control_plane, term)), shutdown) => {
                    // After an error the term is forgotten, so that another host gets its turn.
                    match served.inspect_err(|_| drop(std::fs::remove_file(term_file(&dir)))) {
                        Ok(up::UpOutcome::Stopped) => return Ok(()),
                        Ok(up::UpOutcome::ToRestart(reason)) => (reason, String::new()),
                        // The system cluster needs this host's agent to fail over.
                        Err(e) if has_cluster && e.kind == ErrorKind::Unavailable => {
                            tracing::warn!(inside = e.internal_detail, "this host cannot lead: {e}");
                            (DATABASE_DOWN, String::new())
                        }
                        Err(e) => return Err(e),
                    }
                }
                lost = lost => (lost.map_err(Error::internal)?, String::new()),
            }
        }
        // An agent, which may be a standby or become one.
        (control_plane, _) => {
            control_plane.map_or(Ok(()), |control_plane| {
                membership::become_member(&dir, &control_plane.own)
            })?;
            tokio::select! {
                served = member::run(&dir, &config, shutdown) => return served,
                start = stand_by(&dir) => {
                    let passed = start.map(|TermStart { term, at }| format!("{term} {at}"));
                    ("this host takes over the control plane", passed.unwrap_or_default())
                }
            }
        }
    };
    tracing::warn!("{reason}");
    #[allow(clippy::disallowed_methods, reason = "it replaces this process, and starts no child")]
    Err(std::process::Command::new(program)
        .args(std::env::args_os().skip(1))
        .env(TERM_VARIABLE, term_start)
        .exec()
        .into())
}

/// A term of this host, and the boot time in milliseconds at which it was requested.
struct TermStart {
    term: i64,
    at: u64,
}

/// Tries to take the lease, if it is unchanged since `seen`.
async fn take_lease(lease: &Lease, seen: &LeaseHeartbeat, data_dir: &Path) -> Option<TermStart> {
    let at = boot_time();
    let term = timeout(CALL_TIMEOUT, lease.take(seen)).await.ok()?.ok()??;
    data_dir::write_secret(&term_file(data_dir), term.to_string().as_bytes())
        .ok()
        .map(|()| TermStart { term, at })
}

/// Returns the term that this process began as a standby, just before it restarted to lead.
fn term_before_restart() -> Option<TermStart> {
    let passed = std::env::var(TERM_VARIABLE).ok()?;
    let (term, at) = passed.split_once(' ')?;
    Some(TermStart { term: term.parse().ok()?, at: at.parse().ok()? })
}

/// Returns the timeout of one call to the database. A call that has to log in first gets more time,
/// because one that is cut short would have to log in again.
fn call_timeout(is_connected: bool) -> Duration {
    if is_connected { CALL_TIMEOUT } else { Duration::from_millis(LEASE_MS) }
}

/// Begins a new term if no other host has taken over since this host's last one. It does not wait
/// for the store, because the host's nodes need their agent. Returns the configuration, if there is
/// one, and the term, if this host leads.
async fn resume(config: &Config) -> Result<(Option<ControlPlaneConfig>, Option<TermStart>)> {
    let dir = data_dir::prepare(&config.data_dir)?;
    let _lock = data_dir::Lock::take(&dir)?;
    data_dir::create_private(&dir.join("agent"))?;
    let Some(control_plane) = ControlPlaneConfig::prepare(config, &dir).await? else {
        return Ok((None, None));
    };
    let Some(url) = &control_plane.shared.url else { return Ok((Some(control_plane), None)) };
    let lease = Lease::at(url.reveal())?;
    let last_term = std::fs::read_to_string(term_file(&dir))
        .ok()
        .and_then(|term| term.parse().ok())
        .unwrap_or(0);
    if let Some(passed) = term_before_restart()
        .filter(|passed| passed.term == last_term && boot_time() < passed.at + LEASE_MS)
    {
        return Ok((Some(control_plane), Some(passed)));
    }
    let term = match timeout(CALL_TIMEOUT, lease.read()).await {
        Ok(Ok(heartbeat)) if heartbeat.term() == last_term => {
            take_lease(&lease, &heartbeat, &dir).await
        }
        _ => None,
    };
    Ok((Some(control_plane), term))
}

/// Renews the lease until that fails, and returns why this host no longer leads. `confirmed` is the
/// boot time at which the last successful request was sent.
async fn renew_lease(
    control_plane: ControlPlaneConfig,
    data_dir: PathBuf,
    TermStart { term, at: mut confirmed }: TermStart,
) -> &'static str {
    let lease = control_plane.shared.url.as_ref().and_then(|url| Lease::at(url.reveal()).ok());
    let Some(lease) = lease else { return DATABASE_DOWN };
    let mut is_connected = false;
    loop {
        let sent = boot_time();
        let lease_ms = LeaseTiming::read(&control_plane, &data_dir).lease;
        let end = confirmed + lease_ms;
        if sent >= end {
            return DATABASE_DOWN;
        }
        let remaining = Duration::from_millis(end - sent);
        let renewed =
            timeout(call_timeout(is_connected).min(remaining), lease.renew(term, sent)).await;
        is_connected = matches!(renewed, Ok(Ok(_)));
        match renewed {
            Ok(Ok(true)) => confirmed = sent,
            Ok(Ok(false)) => return "another control plane leads; this host goes on as its standby",
            _ => {}
        }
        let pause = if is_connected { POLL_INTERVAL } else { SHORT_POLL_INTERVAL };
        let left = (confirmed + lease_ms).saturating_sub(boot_time());
        sleep(pause.min(Duration::from_millis(left))).await;
    }
}

/// Whether the leader's host accepts a connection, as it does however slow its Mainstay is. A host
/// whose address is unknown does not count as lost.
async fn is_leader_reachable(data_dir: &Path) -> bool {
    let Some(address) = mainstay_agent::first_host_address(data_dir) else { return true };
    let connect = async {
        while TcpStream::connect((address, AGENT_PORT)).await.is_err() {
            sleep(SHORT_POLL_INTERVAL).await;
        }
    };
    timeout(CONNECT_TIMEOUT, connect).await.is_ok()
}

/// Whether another host's term is over, as its last renewal is too old.
async fn is_term_over(renewal: LastRenewal, timing: LeaseTiming, data_dir: &Path) -> bool {
    renewal.is_overdue(timing, boot_time())
        || renewal.has_run_out(timing, boot_time()) && !is_leader_reachable(data_dir).await
}

/// Watches the lease as a standby, and returns when this host has begun a term. Returns `None` when
/// `mainstay control-plane rescue` has moved the database into this host's SQLite file. The
/// configuration is read each time, as a running host can become a standby or stop being one.
async fn stand_by(data_dir: &Path) -> Option<TermStart> {
    // The database's URL and the lease there, kept for as long as the URL stays the same.
    let mut connected = None;
    let mut last_renewal = None::<LastRenewal>;
    let mut last_error = None;
    loop {
        let is_late = last_renewal.is_some_and(|last| last.age(boot_time()) > RENEWAL_LATE_MS);
        sleep(if is_late { SHORT_POLL_INTERVAL } else { POLL_INTERVAL }).await;
        let Ok(Some(control_plane)) = ControlPlaneConfig::read(data_dir) else { continue };
        let own = &control_plane.own;
        let url = control_plane.shared.url.as_ref()?;
        let known = connected.take().filter(|(known, _)| known == url);
        connected = known.or_else(|| Some((url.clone(), Lease::at(url.reveal()).ok()?)));
        let Some((_, lease)) = &connected else { continue };
        let is_connected = last_renewal.is_some() && last_error.is_none();
        let heartbeat = timeout(call_timeout(is_connected), async {
            lease.report_standby(&own.host).await.and(lease.read().await)
        })
        .await;
        let heartbeat = heartbeat
            .unwrap_or_else(|_| Err(Error::timed_out("no answer")))
            .map_err(|e| e.internal_detail.unwrap_or(e.message));
        let error = heartbeat.clone().err();
        if let Some(reason) = &error
            && error != last_error
        {
            tracing::warn!("this standby does not reach Mainstay's database: {reason}");
        }
        last_error = error;
        let Ok(beat) = heartbeat else {
            last_renewal = last_renewal.map(LastRenewal::after_outage);
            continue;
        };
        let reading = (beat.term(), beat.counter());
        let renewal = LastRenewal::after_reading(last_renewal, reading, boot_time());
        last_renewal = Some(renewal);
        let is_over =
            is_term_over(renewal, LeaseTiming::read(&control_plane, data_dir), data_dir).await;
        if is_over {
            // If this fails, the database ends that write a minute later.
            let _ = timeout(CALL_TIMEOUT, lease.end_abandoned_write(&beat)).await;
        }
        let last_term = std::fs::read_to_string(term_file(data_dir)).unwrap_or_default();
        // A term that this host began itself can be replaced at once. That of another host must be
        // over, unless that host hands over.
        if (beat.term().to_string() == last_term
            || is_over
            || matches!(timeout(CALL_TIMEOUT, lease.is_successor(&own.host)).await, Ok(Ok(true))))
            && !mainstay_agent::lacks_address(own.address)
            && matches!(timeout(CALL_TIMEOUT, lease.is_standby(&own.host)).await, Ok(Ok(true)))
            && let Some(term_start) = take_lease(lease, &beat, data_dir).await
        {
            return Some(term_start);
        }
    }
}
