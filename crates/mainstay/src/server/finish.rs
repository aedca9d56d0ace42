//! `mainstay finish`: completes operations that have paused client connections, when Mainstay is
//! not running.
//!
//! A promotion or a restore pauses new connections briefly. If Mainstay is killed during that
//! pause, nothing would resume them, so the gateway, which outlives Mainstay, starts this process.
//! It is Mainstay without the API and the dashboard: it takes the same lock, continues from the
//! same journal, and exits as soon as no client is waiting. A Mainstay that starts meanwhile asks
//! it to exit and takes over.

use super::{
    app::open_app, config::Config, data_dir, runtime::open_runtime_in, shutdown_on_signals,
};
use mainstay_control::tasks::clusters::keep_running;
use mainstay_drivers::runtime::{InstanceId, InstanceSpec, InstanceState, Runtime, Signal};
use mainstay_gateway::Client;
use mainstay_model::{Error, Result};
use mainstay_store::Store;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The service manager may have started Mainstay again by then.
const GRACE: Duration = Duration::from_millis(1500);
/// After a try that did not help the next one is due after this, doubled with each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(300);
/// What of our environment says where things are.
const PLACES: [&str; 4] = ["HOME", "PATH", "TMPDIR", "XDG_RUNTIME_DIR"];

/// How `mainstay up` was started last, as far as it matters here.
#[derive(Debug, Serialize, Deserialize)]
struct LastStartOptions {
    program: PathBuf,
    env: BTreeMap<String, String>,
    endpoint_address: Option<IpAddr>,
    #[serde(default)]
    host_address: Option<IpAddr>,
    #[serde(default)]
    host_listen_address: Option<IpAddr>,
    #[serde(default)]
    shared_address: mainstay_model::fleet::SharedAddress,
    log_spool_bytes: u64,
    engine_user: Option<String>,
    engine_dirs: Vec<PathBuf>,
    copy_again_after: u32,
}

fn file(data_dir: &Path) -> PathBuf {
    data_dir.join("agent/started.json")
}

/// Noted by `up`: the gateway may have been started by an older program.
pub fn note(config: &Config, data_dir: &Path) -> Result<()> {
    let started = LastStartOptions {
        program: std::env::current_exe()?,
        env: PLACES
            .iter()
            .filter_map(|name| Some((name.to_string(), std::env::var(name).ok()?)))
            .collect(),
        endpoint_address: config.endpoint_address,
        host_address: config.host_address,
        host_listen_address: config.host_listen_address,
        shared_address: config.shared_address.clone(),
        log_spool_bytes: config.log_spool_bytes,
        engine_user: config.engine_user.clone(),
        engine_dirs: config.engine_dirs.clone(),
        copy_again_after: config.copy_again_after,
    };
    data_dir::write_secret(&file(data_dir), &serde_json::to_vec(&started).map_err(Error::internal)?)
}

/// Whether the last start had the same addresses for other hosts.
pub fn had_host_address(config: &Config, data_dir: &Path) -> bool {
    started(data_dir).is_ok_and(|last| {
        last.host_address == config.host_address
            && last.host_listen_address == config.host_listen_address
    })
}

fn started(data_dir: &Path) -> Result<LastStartOptions> {
    serde_json::from_slice(&std::fs::read(file(data_dir))?).map_err(Error::internal)
}

pub(crate) async fn run(data_dir: &Path) -> Result<()> {
    let data_dir = data_dir.canonicalize()?;
    let Some(_lock) = data_dir::Lock::take_meanwhile(&data_dir)? else { return Ok(()) };
    let started = started(&data_dir)?;
    let config = Config {
        endpoint_address: started.endpoint_address,
        shared_address: started.shared_address,
        log_spool_bytes: started.log_spool_bytes,
        engine_user: started.engine_user,
        copy_again_after: started.copy_again_after,
        ..Config::local(data_dir.clone(), started.engine_dirs)
    };
    let shutdown = shutdown_on_signals()?;
    let agent = super::serving::serve_agent(&config, &data_dir, None).await?;
    let store = Store::open(
        &mainstay_store::sqlite_url(&data_dir.join("mainstay.db"))?,
        data_dir::sealer(&data_dir)?,
    )
    .await?;
    let app =
        open_app(&config, &data_dir, config.listen, None, store.clone(), &agent, None).await?;
    app.leadership.require_active()?;
    super::network::open(app.clone(), agent.agent.clone(), data_dir.clone(), shutdown.clone())
        .await?;
    tracing::info!(
        "clients are waiting and Mainstay is not running; finishing the operation that holds them"
    );
    let finished = keep_running::until_let_in(&app, &shutdown).await;
    agent.end().await;
    store.close().await;
    finished
}

/// When the next try is due. Only tries after which clients still wait count: once they are let in,
/// all starts anew.
#[derive(Default)]
struct RetrySchedule {
    /// Since when clients wait and nobody leads.
    since: Option<Instant>,
    /// The last try, and the pause after it.
    last: Option<(Instant, Duration)>,
}

impl RetrySchedule {
    fn is_due(&mut self, now: Instant, is_led: bool, is_held: bool) -> bool {
        if !is_held {
            self.last = None;
        }
        if is_led || !is_held {
            self.since = None;
            return false;
        }
        if now < *self.since.get_or_insert(now) + GRACE
            || self.last.is_some_and(|(at, pause)| now < at + pause)
        {
            return false;
        }
        self.last =
            Some((now, self.last.map_or(FIRST_PAUSE, |(_, pause)| (pause * 2).min(LONGEST_PAUSE))));
        true
    }
}

/// The gateway's part: starts the process if clients wait and Mainstay does not run. A draining
/// gateway leaves that to the serving one.
pub(crate) async fn watch(data_dir: PathBuf, socket: PathBuf) {
    let client = Client::new(&socket);
    let is_serving =
        || mainstay_gateway::serving_pid(&socket) == Some(std::process::id().cast_signed());
    let mut tries = RetrySchedule::default();
    // Kept, so that what it started is noticed when it ends.
    let mut runtime = None;
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let is_led = data_dir::holder(&data_dir).is_some();
        let matters = !is_led || tries.last.is_some();
        let is_held = matters
            && is_serving()
            && client.status().await.is_ok_and(|all| all.values().any(|route| route.held));
        if tries.is_due(Instant::now(), is_led, is_held)
            && let Err(e) = start(&data_dir, &mut runtime).await
        {
            tracing::error!(
                inside = e.internal_detail,
                "clients are waiting and Mainstay is not running; the process that lets them connect could not be started: {e}"
            );
        }
    }
}

/// In a runtime of the gateway's own: the agent's is only for whoever holds the data directory.
async fn start(data_dir: &Path, runtime: &mut Option<Arc<dyn Runtime>>) -> Result<()> {
    // The control plane is elsewhere, or may be by now.
    if super::membership::has_joined(data_dir) || data_dir.join(mainstay_agent::STANDBY).exists() {
        return Ok(());
    }
    let started = started(data_dir)?;
    let runtime = match runtime {
        Some(runtime) => runtime,
        None => runtime.insert(open_runtime_in(&data_dir.join("agent/gateway/processes"))?),
    };
    let id = InstanceId("finish".into());
    let spec = InstanceSpec {
        program: started.program,
        args: vec!["finish".into(), "--data-dir".into(), data_dir.to_string_lossy().into_owned()],
        env: started.env,
        working_dir: data_dir.into(),
        user: None,
        log_file: data_dir.join("agent/finish.log"),
        stop_signal: Signal::Term,
        grace: Duration::from_secs(10),
        restarts: 0,
        offline: false,
        background: false,
        lock_files: vec![],
        slow_log_file: None,
        sandbox: None,
    };
    if runtime.inspect(&id).await?.state != InstanceState::Running {
        runtime.ensure_running(&id, &spec).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which it tries, if it looks each second and sees whether Mainstay runs and
    /// clients wait.
    fn tried(seconds: u64, sees: impl Fn(u64) -> (bool, bool)) -> Vec<u64> {
        let begun = Instant::now();
        let mut tries = RetrySchedule::default();
        (0..seconds)
            .filter(|&s| tries.is_due(begun + Duration::from_secs(s), sees(s).0, sees(s).1))
            .collect()
    }

    #[test]
    fn tries_that_do_not_help_become_rarer() {
        assert_eq!(tried(1000, |_| (false, true)), [2, 12, 32, 72, 152, 312, 612, 912]);
        // The process that was started leads for a second each time.
        assert_eq!(tried(40, |s| ([3, 13, 33].contains(&s), true)), [2, 12, 32]);
    }

    #[test]
    fn a_try_that_helped_delays_no_later_one() {
        // Killed every five seconds, and running again when the clients are let in.
        assert_eq!(tried(20, |s| (s % 5 > 2, s % 5 < 4)), [2, 7, 12, 17]);
    }

    #[test]
    fn nothing_is_tried_while_mainstay_runs_or_nobody_waits() {
        assert!(tried(20, |s| (s < 10, s < 10)).is_empty());
    }
}
