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

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long to wait before the first attempt, as the service manager may start Mainstay again.
const GRACE: Duration = Duration::from_millis(1500);
/// The pause after the first attempt that did not help. It doubles with each further attempt.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(300);
/// The environment variables that locate files, which the new process needs too.
const PATH_VARIABLES: [&str; 4] = ["HOME", "PATH", "TMPDIR", "XDG_RUNTIME_DIR"];

/// The options of the last `mainstay up` that `mainstay finish` needs.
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

fn options_file(data_dir: &Path) -> PathBuf {
    data_dir.join("agent/started.json")
}

/// Saves the program and the options of `mainstay up`. The gateway cannot know them, as an older
/// program may have started it.
pub fn save_start_options(config: &Config, data_dir: &Path) -> Result<()> {
    let last_start = LastStartOptions {
        program: std::env::current_exe()?,
        env: PATH_VARIABLES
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
    data_dir::write_secret(
        &options_file(data_dir),
        &serde_json::to_vec(&last_start).map_err(Error::internal)?,
    )
}

/// Whether the last start had the same addresses for other hosts.
pub fn had_host_address(config: &Config, data_dir: &Path) -> bool {
    read_last_start(data_dir).is_ok_and(|last| {
        last.host_address == config.host_address
            && last.host_listen_address == config.host_listen_address
    })
}

fn read_last_start(data_dir: &Path) -> Result<LastStartOptions> {
    serde_json::from_slice(&std::fs::read(options_file(data_dir))?).map_err(Error::internal)
}

pub(crate) async fn run(data_dir: &Path) -> Result<()> {
    let data_dir = data_dir.canonicalize()?;
    let Some(_lock) = data_dir::Lock::take_temporarily(&data_dir)? else { return Ok(()) };
    let last_start = read_last_start(&data_dir)?;
    let config = Config {
        endpoint_address: last_start.endpoint_address,
        shared_address: last_start.shared_address,
        log_spool_bytes: last_start.log_spool_bytes,
        engine_user: last_start.engine_user,
        copy_again_after: last_start.copy_again_after,
        ..Config::local(data_dir.clone(), last_start.engine_dirs)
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
    // No API runs, so the connections of commands are closed.
    let (api, _) = tokio::sync::mpsc::channel(1);
    super::network::open(app.clone(), agent.agent.clone(), data_dir.clone(), api, shutdown.clone())
        .await?;
    tracing::info!(
        "clients are waiting and Mainstay is not running; finishing the operation that holds them"
    );
    let finished = keep_running::run_until_endpoints_open(&app, &shutdown).await;
    agent.shut_down().await;
    store.close().await;
    finished
}

/// Decides when the next attempt is due. The pause grows only while clients keep waiting, and is
/// reset when they are let in.
#[derive(Default)]
struct RetrySchedule {
    /// The time since which clients have waited while Mainstay was not running.
    since: Option<Instant>,
    /// The time of the last attempt, and the pause after it.
    last: Option<(Instant, Duration)>,
}

impl RetrySchedule {
    /// Whether to start `mainstay finish` now. A `true` is recorded as an attempt, which begins the
    /// next pause. `is_running` means that some process holds the data directory's lock.
    fn is_due(&mut self, now: Instant, is_running: bool, has_waiting_clients: bool) -> bool {
        if !has_waiting_clients {
            self.last = None;
        }
        if is_running || !has_waiting_clients {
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

/// Runs in the gateway, and starts `mainstay finish` if clients wait and Mainstay is not running. A
/// draining gateway leaves that to the serving one.
pub(crate) async fn watch(data_dir: PathBuf, socket: PathBuf) {
    let client = Client::new(&socket);
    let is_serving =
        || mainstay_gateway::serving_pid(&socket) == Some(std::process::id().cast_signed());
    let mut schedule = RetrySchedule::default();
    // The runtime is kept, so that it notices when the started process exits.
    let mut runtime = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let is_running = data_dir::lock_holder(&data_dir).is_some();
        // After an attempt, the status is read even while Mainstay runs, so that the pause is reset
        // only when the clients were let in.
        let needs_status = !is_running || schedule.last.is_some();
        let has_waiting_clients = needs_status
            && is_serving()
            && client.status().await.is_ok_and(|routes| routes.values().any(|route| route.held));
        if schedule.is_due(Instant::now(), is_running, has_waiting_clients)
            && let Err(e) = start(&data_dir, &mut runtime).await
        {
            tracing::error!(
                inside = e.internal_detail,
                "clients are waiting and Mainstay is not running; the process that lets them connect could not be started: {e}"
            );
        }
    }
}

/// Starts the process in the gateway's own runtime. Only the holder of the data directory's lock
/// may use the agent's runtime.
async fn start(data_dir: &Path, runtime: &mut Option<Arc<dyn Runtime>>) -> Result<()> {
    // The control plane is on another host, or may have moved there.
    if super::membership::has_joined(data_dir)
        || data_dir.join(mainstay_agent::STANDBY_FILE).exists()
    {
        return Ok(());
    }
    let last_start = read_last_start(data_dir)?;
    let runtime = match runtime {
        Some(runtime) => runtime,
        None => runtime.insert(open_runtime_in(&data_dir.join("agent/gateway/processes"))?),
    };
    let id = InstanceId("finish".into());
    let spec = InstanceSpec {
        program: last_start.program,
        args: vec!["finish".into(), "--data-dir".into(), data_dir.to_string_lossy().into_owned()],
        env: last_start.env,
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

    /// Returns the seconds at which an attempt is due. `state_at` says for each second whether
    /// Mainstay runs, and whether clients wait.
    fn attempts(seconds: u64, state_at: impl Fn(u64) -> (bool, bool)) -> Vec<u64> {
        let start = Instant::now();
        let mut schedule = RetrySchedule::default();
        (0..seconds)
            .filter(|&second| {
                schedule.is_due(
                    start + Duration::from_secs(second),
                    state_at(second).0,
                    state_at(second).1,
                )
            })
            .collect()
    }

    #[test]
    fn tries_that_do_not_help_become_rarer() {
        assert_eq!(attempts(1000, |_| (false, true)), [2, 12, 32, 72, 152, 312, 612, 912]);
        // The started process holds the lock for a second each time.
        assert_eq!(attempts(40, |session| ([3, 13, 33].contains(&session), true)), [2, 12, 32]);
    }

    #[test]
    fn a_try_that_helped_delays_no_later_one() {
        // Mainstay is killed every five seconds, and runs again when the clients are let in.
        assert_eq!(attempts(20, |session| (session % 5 > 2, session % 5 < 4)), [2, 7, 12, 17]);
    }

    #[test]
    fn nothing_is_tried_while_mainstay_runs_or_nobody_waits() {
        assert!(attempts(20, |session| (session < 10, session < 10)).is_empty());
    }
}
