//! `mainstay up`: control plane and agent in one process. The agent is served on a Unix socket and
//! reached through it, as one on another host would be.

use super::{
    SHUTDOWN_GRACE, acme,
    app::{local_url, open_app},
    claim::{self, ClaimStatus},
    config::Config,
    control_plane_config::ControlPlaneConfig,
    data_dir::{self, token_path},
    data_disk, finish, hand_over, listeners, move_database, network, now, orphans, scratch_dir,
    serving::{ServedAgent, serve_agent},
    tls,
};
use mainstay_api::{HostConnection, HostPort};
use mainstay_cli::output::{self, note};
use mainstay_control::{
    App,
    plan::monitoring::certificate::Certificate,
    requests::{
        clusters, hosts,
        people::{self, tokens},
        restores::stale_database,
    },
    services::backups::own_history,
    tasks,
};
use mainstay_model::{Error, ErrorCode, Result, Secret, host_name::url_authority};
use mainstay_store::Store;
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::{sync::mpsc, task::JoinHandle};
use tokio_util::sync::CancellationToken;

#[derive(PartialEq)]
pub(super) enum UpOutcome {
    Stopped,
    /// The process has to start again, for this reason.
    ToRestart(&'static str),
}

/// This host's configuration, and its term (the number of its period as the leader) if the database
/// is in PostgreSQL.
type Leading = (ControlPlaneConfig, Option<i64>);

const RESTART_FOR_NEW_ROLE: UpOutcome = UpOutcome::ToRestart(
    "Mainstay restarts, because it was replaced or takes over again; databases keep their data",
);

/// Serves until a signal arrives. Engines and the gateway keep running afterwards.
pub(super) async fn run(
    config: Config,
    leading: Option<Leading>,
    shutdown: CancellationToken,
) -> Result<UpOutcome> {
    let data_dir = config.data_dir.clone();
    let on_ready = |ready: ReadyBanner<'_>| {
        data_disk::update_marker(&data_dir);
        announce(ready);
    };
    let outcome = run_server(config, leading, shutdown.child_token(), on_ready).await?;
    if outcome != UpOutcome::Stopped && !shutdown.is_cancelled() {
        return Ok(outcome);
    }
    note(format!(
        "Mainstay stopped. Databases and their endpoints keep running; to stop them: mainstay down --engines --data-dir {}",
        data_dir.display()
    ));
    Ok(UpOutcome::Stopped)
}

/// The facts that are announced when the server is ready.
pub struct ReadyBanner<'a> {
    pub app: &'a Arc<App>,
    pub address: SocketAddr,
    pub url: String,
    pub data_dir: &'a Path,
    /// The fingerprint of Mainstay's own CA, if that has signed the certificate.
    pub fingerprint: Option<&'a str>,
    pub has_acme: bool,
    /// The link for the first administrator, if there is no user yet.
    pub first_link: Option<Secret>,
}

/// Serves until `shutdown`, and calls `ready` once the API listens.
pub(crate) async fn serve(
    config: Config,
    shutdown: CancellationToken,
    ready: impl FnOnce(ReadyBanner<'_>) + Send,
) -> Result<()> {
    let replaced = "another Mainstay has replaced this one; run `mainstay up`, and `mainstay status` then says what to do";
    match run_server(config, None, shutdown, ready).await? {
        UpOutcome::Stopped => Ok(()),
        UpOutcome::ToRestart(_) => Err(Error::conflict(ErrorCode::ControlPlaneReplaced, replaced)),
    }
}

/// Opens Mainstay's database: SQLite, or PostgreSQL if `leading` has a configuration and a term. In
/// PostgreSQL it also records this host as the first one.
async fn open_store(data_dir: &Path, leading: Option<&Leading>) -> Result<Store> {
    let file = mainstay_store::sqlite_url(&data_dir.join("mainstay.db"))?;
    let Some((control_plane, term)) = leading else {
        return Store::open(&file, data_dir::sealer(data_dir)?).await;
    };
    let Some((url, term)) = control_plane.shared.url.as_ref().zip(*term) else {
        return Store::open(&file, control_plane.sealer()?).await;
    };
    let store = Store::open(url.reveal(), control_plane.sealer()?).await?;
    store.lead_in(term);
    let public_key = mainstay_gateway::Identity::of(data_dir).public_key()?;
    hosts::become_first::become_first(
        &store,
        &control_plane.own.host,
        (&control_plane.own.name, &public_key),
        now(),
    )
    .await
    .map(|()| store)
}

/// Starts the agent, the control plane and the API, and serves until `shutdown` or until the
/// process has to restart.
async fn run_server(
    config: Config,
    leading: Option<Leading>,
    shutdown: CancellationToken,
    ready: impl FnOnce(ReadyBanner<'_>) + Send,
) -> Result<UpOutcome> {
    let data_dir = data_dir::prepare(&config.data_dir)?;
    orphans::refuse(&data_dir).await?;
    let lock = data_dir::Lock::take(&data_dir)?;
    // A recovery that was killed may have left its staging directory, which holds secret keys.
    if let Some(staging) = scratch_dir::find(&data_dir, scratch_dir::STAGING) {
        scratch_dir::remove(&staging)?;
    }
    // This creates the key, or fails early if it is missing or damaged.
    data_dir::sealer(&data_dir)?;
    let control_plane = leading.as_ref().map(|(control_plane, _)| control_plane);
    let host_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let tls = tls::prepare(&config, &data_dir, &host_name)?;
    tls::prepare_for_gateway(&config, &data_dir, &host_name)?;
    let listener = listeners::bind_api(config.listen, &data_dir).await?;
    // A missing address is tolerated only if the last start had the same one, and there can be no
    // standby. Otherwise a host that others cannot reach might lead.
    listeners::check_host_address(
        &config,
        control_plane.is_none() && finish::had_host_address(&config, &data_dir),
    )
    .await?;
    // Start the agent, then the control plane, and decide whether that leads.
    let agent = serve_agent(&config, &data_dir, control_plane).await?;
    finish::save_start_options(&config, &data_dir)?;
    let store = open_store(&data_dir, leading.as_ref()).await?;
    let certificate = tls.as_ref().map(|https| Certificate {
        until: https.until,
        file: config.tls.as_ref().map(|(file, _)| file.clone()),
    });
    let app = open_app(
        &config,
        &data_dir,
        listener.local_addr()?,
        certificate,
        store.clone(),
        &agent,
        control_plane,
    )
    .await?;
    let (host_commands, connections) = mpsc::channel(16);
    let runner = match claim::settle(&app, &agent, &data_dir, &shutdown).await? {
        ClaimStatus::Leads => Some(lead(&app, &agent, &data_dir, host_commands, &shutdown).await?),
        ClaimStatus::Replaced => None,
        ClaimStatus::MustRestart => return Ok(RESTART_FOR_NEW_ROLE),
    };
    let leads = runner.is_some();
    if leads && !config.is_recovering {
        own_history::note_started(&app).await?;
    }
    let fatal = stop_on_fatal_error(&app, lock.lost(&data_dir), &shutdown);
    acme::start(&app, &config, tls.as_ref(), &data_dir, &shutdown);
    let task_config = Config { data_dir: data_dir.clone(), ..config.clone() };
    let rehearsals = start_tasks(&app, task_config, leads, &shutdown)?;
    // Tell the command line and the user how to reach the server.
    let token = write_token(&app, &data_dir).await?;
    let address = listener.local_addr()?;
    let url = local_url(address, tls.is_some());
    let (authority, fingerprint) = tls
        .as_ref()
        .and_then(|https| https.own_ca.as_ref())
        .map(|(file, fingerprint)| (file, fingerprint.as_str()))
        .unzip();
    record_address(&data_dir, &url, authority.map(PathBuf::as_path))?;
    let first_link = people::ensure_first_link(&app).await?;
    let host_port = HostPort { connections, authority: url_authority(&url).into(), token };
    let base = config.public_url.clone().unwrap_or(url);
    ready(ReadyBanner {
        app: &app,
        address,
        url: base,
        data_dir: &data_dir,
        fingerprint,
        has_acme: config.acme.is_some(),
        first_link,
    });
    if config.endpoint_address.is_some() {
        note_endpoints_elsewhere(&app).await?;
    }
    let options = mainstay_api::Options {
        public_url: config.public_url.clone(),
        tls: tls.map(|https| https.config),
        host_port: Some(host_port),
    };
    // Serve the API until the shutdown, then stop everything.
    let served = tokio::select! {
        served = mainstay_api::serve(listener, app.clone(), options, shutdown.clone()) => served,
        // Nothing is shut down, as the agent has to be back before a lease ends.
        reason = move_database::run(&app, &config, &data_dir), if leads && !config.is_recovering => {
            return Ok(UpOutcome::ToRestart(reason));
        }
    };
    shutdown.cancel();
    let _ = tokio::time::timeout(
        SHUTDOWN_GRACE,
        futures::future::join_all(runner.into_iter().chain(rehearsals)),
    )
    .await;
    // Steps that the shutdown interrupts still call the agent, so it stops after them.
    agent.shut_down().await;
    store.close().await;
    match fatal.await {
        Ok(Some(fatal)) => Err(fatal),
        _ if app.leadership.restart.is_cancelled() => Ok(RESTART_FOR_NEW_ROLE),
        _ => served.map(|()| UpOutcome::Stopped),
    }
}

/// Starts the background tasks. Returns the task that runs rehearsals, which has to clean up after
/// the shutdown.
fn start_tasks(
    app: &Arc<App>,
    mut config: Config,
    leads: bool,
    shutdown: &CancellationToken,
) -> Result<Option<JoinHandle<()>>> {
    if !leads {
        tasks::start_replaced(app, shutdown);
        return Ok(None);
    }
    // The task `rehearsals` is started here, and `tasks::start` refuses names that it does not
    // know. So the name is taken out of the disabled tasks.
    let runs_rehearsals = !config.tasks.disabled.remove("rehearsals");
    tasks::start(app, config.tasks.clone(), shutdown)?;
    let start = config.rehearsals.filter(|_| runs_rehearsals);
    Ok(start.map(|start| start(app.clone(), config, shutdown.clone())))
}

/// Starts the parts that only a leading control plane runs. Returns the runner of operations.
async fn lead(
    app: &Arc<App>,
    agent: &ServedAgent,
    data_dir: &Path,
    api: mpsc::Sender<HostConnection>,
    shutdown: &CancellationToken,
) -> Result<JoinHandle<()>> {
    if let Err(e) = stale_database::check(app).await {
        tracing::warn!(
            inside = e.internal_detail,
            "could not check whether the database of Mainstay was set back to an older state: {e}"
        );
    }
    network::open(app.clone(), agent.agent.clone(), data_dir.into(), api, shutdown.clone()).await?;
    hand_over::serve(app.clone(), data_dir, shutdown)?;
    Ok(app.runner.start(shutdown.clone()).await)
}

async fn note_endpoints_elsewhere(app: &App) -> Result<()> {
    for cluster in clusters::with_endpoint_elsewhere(app).await? {
        let name = &cluster.name;
        note(format!(
            "the endpoint of {name} is still {}; to move it: mainstay cluster move-endpoint {name}",
            cluster.read_write
        ));
    }
    Ok(())
}

/// Shuts the server down if the journal's disk fails or the data directory is `lost`, as nothing
/// may be acknowledged without a journal. A requested restart shuts it down too. Databases and
/// their endpoints keep running.
fn stop_on_fatal_error(
    app: &Arc<App>,
    lost: impl Future<Output = Error> + Send + 'static,
    shutdown: &CancellationToken,
) -> JoinHandle<Option<Error>> {
    let runner = app.runner.clone();
    let shutdown = shutdown.clone();
    let restart = app.leadership.restart.clone();
    tokio::spawn(async move {
        let fatal = async {
            tokio::select! {
                error = runner.fatal_error() => error,
                lost = lost => Some(lost),
                () = restart.cancelled() => None,
            }
        };
        let fatal = shutdown.run_until_cancelled(fatal).await.flatten();
        shutdown.cancel();
        fatal
    })
}

/// Writes the administrator's token for the command line on this machine, unless a valid one is
/// there. Returns the token.
async fn write_token(app: &App, data_dir: &Path) -> Result<Secret> {
    let path = token_path(data_dir);
    let existing = std::fs::read_to_string(&path).ok();
    let fresh: Option<Secret> =
        tokens::ensure_administrator(app, existing.as_deref().map(str::trim)).await?;
    match fresh {
        Some(token) => data_dir::write_secret(&path, token.reveal().as_bytes()).map(|()| token),
        None => Ok(Secret::new(existing.unwrap_or_default().trim())),
    }
}

/// Records the server's address for the command line on this machine.
fn record_address(data_dir: &Path, url: &str, authority: Option<&Path>) -> Result<()> {
    let text = serde_json::json!({ "server": url, "pid": std::process::id(), "ca": authority });
    data_dir::write_secret(&data_dir.join("server.json"), text.to_string().as_bytes())
}

/// The packages' script `packaging/started.sh` waits for this text in the log.
const RUNNING_LINE: &str = "Mainstay is running at";

fn announce(ready: ReadyBanner<'_>) {
    let ReadyBanner { url, data_dir, fingerprint, has_acme, first_link, .. } = ready;
    let mut lines = vec![format!(
        "{RUNNING_LINE} {url} (data directory: {0}, administrator token: {0}/admin.token)",
        data_dir.display()
    )];
    let certificate = if has_acme {
        "`mainstay status` shows the public certificate. Without it, the certificate"
    } else {
        "The certificate"
    };
    lines.extend(fingerprint.map(|fingerprint| {
        format!(
            "{certificate} is signed by Mainstay's own CA, {}/tls/ca.pem. Before you trust it, compare the SHA-256 fingerprint: {fingerprint}",
            data_dir.display()
        )
    }));
    lines.extend(first_link.map(|link| {
        format!("To create the administrator, open this link in a browser within one hour: {url}/welcome#token={}", link.reveal())
    }));
    // The process that started this one may have closed the pipe.
    let _ = output::write(&lines.join("\n"));
}

#[cfg(test)]
mod tests {
    #[test]
    fn packages_know_the_line_that_says_it_runs() {
        let script = include_str!("../../../../packaging/started.sh");
        assert_eq!(script.matches(super::RUNNING_LINE).count(), 2);
    }
}
