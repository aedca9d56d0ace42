//! `mainstay up`: control plane and agent in one process. The agent is served on a Unix socket and
//! reached through it, as one on another host would be.

use super::{
    acme,
    claim::{self, ClaimStatus},
    control_plane_config::ControlPlaneConfig,
    data_dir, data_disk, finish, hand_over, listeners, network, orphans,
    pause_points::PausePoints,
    scratch_dir,
    serving::{ServedAgent, serve_agent},
    tls,
};
use crate::{
    args::engine::Source,
    output::{self, note},
};
use mainstay_builds::Catalogue;
use mainstay_control::{
    App, AppDependencies, ControlOptions,
    plan::{clusters::plans_file, monitoring::certificate::Certificate},
    requests::{
        clusters, hosts,
        people::{self, tokens},
        restores::stale_database,
    },
    tasks,
};
use mainstay_drivers::runtime::Runtime;
use mainstay_gateway::Authority;
use mainstay_model::{Error, ErrorCode, Result, Secret, fleet};
use mainstay_operations::{RunnerOptions, SystemClock};
use mainstay_store::Store;
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Everything `up` was told, resolved and checked.
#[derive(Debug, Clone)]
pub struct Config {
    pub data_dir: PathBuf,
    pub listen: SocketAddr,
    pub endpoint_address: Option<IpAddr>,
    pub shared_address: fleet::SharedAddress,
    /// Where other hosts reach this one. It is remembered.
    pub host_address: Option<IpAddr>,
    pub host_listen_address: Option<IpAddr>,
    /// The members of the user's own etcd, and the login there.
    pub etcd: Option<(Vec<String>, mainstay_model::leader::EtcdLogin)>,
    pub store_file: Option<PathBuf>,
    /// `agent run` has none of the flags of a control plane.
    pub is_of_agent: bool,
    pub log_spool_bytes: u64,
    pub engine_user: Option<String>,
    pub engine_dirs: Vec<PathBuf>,
    pub catalogue: Catalogue,
    pub public_url: Option<String>,
    /// Certificate and key, where HTTPS is served with one's own.
    pub tls: Option<(PathBuf, PathBuf)>,
    pub acme: Option<mainstay_identity::acme::Settings>,
    pub copy_again_after: u32,
    /// Below these a project's owner may add storages.
    pub storage_roots: Vec<PathBuf>,
    pub lease_ms: Option<u64>,
    pub machine_timeout: Option<Duration>,
    /// The directory in which a test names the steps at which operations pause.
    pub pause_dir: Option<PathBuf>,
    pub tasks: tasks::Overrides,
    /// For a rehearsal, whose storages refuse every write.
    pub read_only: Option<mainstay_storages::ReadOnly>,
}

impl Config {
    /// On a free port of loopback.
    pub fn local(data_dir: PathBuf, engine_dirs: Vec<PathBuf>) -> Config {
        Config {
            data_dir,
            listen: (Ipv4Addr::LOCALHOST, 0).into(),
            endpoint_address: None,
            shared_address: Default::default(),
            host_address: None,
            host_listen_address: None,
            etcd: None,
            store_file: None,
            is_of_agent: false,
            log_spool_bytes: 4 << 30,
            engine_user: None,
            engine_dirs,
            catalogue: catalogue(&Source::default()).unwrap_or_default(),
            public_url: None,
            tls: None,
            acme: None,
            copy_again_after: 600,
            storage_roots: vec![],
            lease_ms: None,
            machine_timeout: None,
            pause_dir: None,
            tasks: tasks::Overrides::default(),
            read_only: None,
        }
    }
}

/// The builds of this version of Mainstay, and those of the user's file.
pub fn catalogue(source: &Source) -> Result<Catalogue> {
    let mut catalogue = Catalogue::new(
        mainstay_engines::RECIPES,
        mainstay_engines::ADVISORIES,
        source.mirror.clone(),
    )?;
    catalogue.add(mainstay_engines::CATALOGUE.as_bytes())?;
    if let Some(file) = &source.catalogue {
        let json =
            std::fs::read(file).map_err(|e| Error::invalid("engine_catalogue", e.to_string()));
        json.and_then(|json| catalogue.add(&json))
            .map_err(|e| e.context(format!("cannot use the catalogue {}", file.display())))?;
    }
    Ok(catalogue)
}

/// How long after a signal the process waits for what it is doing before it leaves it to be
/// adopted.
pub(super) const LINGER: Duration = Duration::from_secs(5);

#[derive(PartialEq)]
pub(super) enum UpOutcome {
    Stopped,
    /// The process has to start again, for this reason.
    ToRestart(&'static str),
}

const RESTARTS: UpOutcome = UpOutcome::ToRestart(
    "Mainstay restarts, because it was replaced or takes over again; databases keep their data",
);

/// Serves until a signal. Engines and the gateway go on after it.
pub(super) async fn run(
    config: Config,
    leading: Option<(ControlPlaneConfig, i64)>,
    shutdown: CancellationToken,
) -> Result<UpOutcome> {
    let data_dir = config.data_dir.clone();
    let on_ready = |ready: ReadyBanner<'_>| {
        data_disk::remember(&data_dir);
        announce(ready);
    };
    let ended = serve_as(config, leading, shutdown.child_token(), on_ready).await?;
    if ended != UpOutcome::Stopped && !shutdown.is_cancelled() {
        return Ok(ended);
    }
    note(format!(
        "Mainstay stopped. Databases and their endpoints keep running; to stop them: mainstay down --engines --data-dir {}",
        data_dir.display()
    ));
    Ok(UpOutcome::Stopped)
}

/// What is told once it serves.
pub struct ReadyBanner<'a> {
    pub app: &'a Arc<App>,
    pub address: SocketAddr,
    pub url: String,
    pub data_dir: &'a Path,
    /// Of the CA that has signed its certificate, where that is its own.
    pub fingerprint: Option<&'a str>,
    pub has_acme: bool,
    /// The link for the first administrator, if there is no user yet.
    pub first_link: Option<Secret>,
}

/// Serves until `shutdown`; says once where.
pub(crate) async fn serve(
    config: Config,
    shutdown: CancellationToken,
    ready: impl FnOnce(ReadyBanner<'_>) + Send,
) -> Result<()> {
    let replaced = "another Mainstay has replaced this one; run `mainstay up`, and `mainstay status` then says what to do";
    match serve_as(config, None, shutdown, ready).await? {
        UpOutcome::Stopped => Ok(()),
        UpOutcome::ToRestart(_) => Err(Error::conflict(ErrorCode::ControlPlaneReplaced, replaced)),
    }
}

async fn open_store(data_dir: &Path, leading: Option<&(ControlPlaneConfig, i64)>) -> Result<Store> {
    let Some((seat, term)) = leading else {
        return Store::open(
            &mainstay_store::sqlite_url(&data_dir.join("mainstay.db"))?,
            data_dir::sealer(data_dir)?,
        )
        .await;
    };
    let store = Store::open(seat.shared.url.reveal(), seat.sealer()?).await?;
    store.lead_in(*term);
    let public_key = mainstay_gateway::Identity::of(data_dir).public_key()?;
    hosts::become_first::become_first(&store, &seat.own.host, (&seat.own.name, &public_key), now())
        .await
        .map(|()| store)
}

/// `leading` is set if the store is in PostgreSQL: this host's seat, and its term.
async fn serve_as(
    config: Config,
    leading: Option<(ControlPlaneConfig, i64)>,
    shutdown: CancellationToken,
    ready: impl FnOnce(ReadyBanner<'_>) + Send,
) -> Result<UpOutcome> {
    let data_dir = data_dir::prepare(&config.data_dir)?;
    orphans::refuse(&data_dir).await?;
    let lock = data_dir::Lock::take(&data_dir)?;
    // A recovery that was killed has left keys there.
    if let Some(staging) = scratch_dir::find(&data_dir, scratch_dir::STAGING) {
        scratch_dir::remove(&staging)?;
    }
    data_dir::sealer(&data_dir)?;
    let seat = leading.as_ref().map(|(seat, _)| seat);
    let host_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let tls = tls::prepare(&config, &data_dir, &host_name)?;
    tls::note_for_gateway(&config, &data_dir, &host_name)?;
    let listener = listeners::for_api(config.listen, &data_dir).await?;
    // With a standby, a host that others cannot reach leaves the lead to that one.
    listeners::check_host_address(
        &config,
        seat.is_none() && finish::had_host_address(&config, &data_dir),
    )
    .await?;
    let agent = serve_agent(&config, &data_dir, seat).await?;
    finish::note(&config, &data_dir)?;
    let store = open_store(&data_dir, leading.as_ref()).await?;
    let certificate = tls.as_ref().map(|t| Certificate {
        until: t.until,
        file: config.tls.as_ref().map(|(file, _)| file.clone()),
    });
    let app = open_app(
        &config,
        &data_dir,
        listener.local_addr()?,
        certificate,
        store.clone(),
        &agent,
        seat,
    )
    .await?;
    let runner = match claim::settle(&app, &agent, &data_dir, &shutdown).await? {
        ClaimStatus::Leads => Some(lead(&app, &agent, &data_dir, &shutdown).await?),
        ClaimStatus::Replaced => None,
        ClaimStatus::MustRestart => return Ok(RESTARTS),
    };
    let fatal = stop_without_data(&app, lock.lost(&data_dir), &shutdown);
    acme::start(&app, &config, tls.as_ref(), &data_dir, &shutdown);
    let rehearsals = start_tasks(
        &app,
        Config { data_dir: data_dir.clone(), ..config.clone() },
        runner.is_some(),
        &shutdown,
    )?;
    write_token(&app, &data_dir).await?;
    let address = listener.local_addr()?;
    let url = url_here(address, tls.is_some());
    let (authority, fingerprint) = tls
        .as_ref()
        .and_then(|t| t.own.as_ref())
        .map(|(file, print)| (file, print.as_str()))
        .unzip();
    record_address(&data_dir, &url, authority.map(PathBuf::as_path))?;
    let first_link = people::ensure_first_link(&app).await?;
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
    let options =
        mainstay_api::Options { public_url: config.public_url.clone(), tls: tls.map(|t| t.config) };
    let served = mainstay_api::serve(listener, app.clone(), options, shutdown.clone()).await;
    shutdown.cancel();
    let _ = tokio::time::timeout(
        LINGER,
        futures::future::join_all(runner.into_iter().chain(rehearsals)),
    )
    .await;
    // Steps that are ended by the shutdown still speak to the agent, so it outlives them.
    agent.end().await;
    store.close().await;
    match fatal.await {
        Ok(Some(fatal)) => Err(fatal),
        _ if app.leadership.restart.is_cancelled() => Ok(RESTARTS),
        _ => served.map(|()| UpOutcome::Stopped),
    }
}

/// Returns the task that runs rehearsals, which has to clean up after the shutdown.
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
    let rehearses = !config.tasks.disabled.remove(super::rehearsal::TASK);
    tasks::start(app, config.tasks.clone(), shutdown)?;
    Ok(rehearses.then(|| super::rehearsal::start(app.clone(), config, shutdown.clone())))
}

/// Starts what only a leading control plane does. Returns the runner of operations.
async fn lead(
    app: &Arc<App>,
    agent: &ServedAgent,
    data_dir: &Path,
    shutdown: &CancellationToken,
) -> Result<JoinHandle<()>> {
    if let Err(e) = stale_database::check(app).await {
        tracing::warn!(
            inside = e.internal_detail,
            "could not check whether the database of Mainstay was set back to an older state: {e}"
        );
    }
    network::open(app.clone(), agent.agent.clone(), data_dir.into(), shutdown.clone()).await?;
    hand_over::serve(app.clone(), data_dir, shutdown)?;
    Ok(app.runner.start(shutdown.clone()).await)
}

async fn note_endpoints_elsewhere(app: &App) -> Result<()> {
    for cluster in clusters::elsewhere(app).await? {
        let name = &cluster.name;
        note(format!(
            "the endpoint of {name} is still {}; to move it: mainstay cluster move-endpoint {name}",
            cluster.read_write
        ));
    }
    Ok(())
}

/// Without a journal nothing may be acknowledged: when its disk fails or the data directory is
/// `lost`, the process ends. Databases and their endpoints go on. A restart ends it too.
fn stop_without_data(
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
                died = runner.fatal_error() => died,
                lost = lost => Some(lost),
                () = restart.cancelled() => None,
            }
        };
        let fatal = shutdown.run_until_cancelled(fatal).await.flatten();
        shutdown.cancel();
        fatal
    })
}

/// Where the server is reached from this machine.
fn url_here(address: SocketAddr, tls: bool) -> String {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        ip => ip,
    };
    format!("{}://{}", if tls { "https" } else { "http" }, SocketAddr::new(ip, address.port()))
}

/// The runtime of a data directory, also for `down`.
pub fn open_runtime(data_dir: &Path) -> Result<Arc<dyn Runtime>> {
    open_runtime_in(&instances(data_dir))
}

/// The records of the processes of a data directory.
pub fn instances(data_dir: &Path) -> PathBuf {
    data_dir.join("agent/instances")
}

/// One that keeps its records in this directory.
pub(super) fn open_runtime_in(records: &Path) -> Result<Arc<dyn Runtime>> {
    let driver = mainstay_runtimes::all()
        .into_iter()
        .next()
        .ok_or_else(|| Error::internal("no runtime is built in"))?;
    Ok(Arc::new(mainstay_runtimes::TracedRuntime::new((driver.open)(records.into())?)))
}

pub fn now() -> mainstay_model::Time {
    jiff::Timestamp::now().into()
}

/// Where the storage `local` of a data directory lies.
pub fn local_storage(data_dir: &Path) -> PathBuf {
    data_dir.join("storages/local")
}

pub(super) async fn open_app(
    config: &Config,
    data_dir: &Path,
    listen: SocketAddr,
    certificate: Option<Certificate>,
    store: Store,
    serving: &ServedAgent,
    seat: Option<&ControlPlaneConfig>,
) -> Result<Arc<App>> {
    let options = ControlOptions {
        dashboard_url: Some(
            config.public_url.clone().unwrap_or_else(|| url_here(listen, certificate.is_some())),
        ),
        certificate,
        ca_certificate: std::fs::read_to_string(Authority::certificate_file(&tls::authority_dir(
            data_dir,
        )))
        .ok(),
        endpoint_address: config.endpoint_address,
        shared_address: config.shared_address.clone(),
        wal_spool_bytes: config.log_spool_bytes,
        own_addresses: vec![listen],
        default_storage: local_storage(
            &seat.and_then(ControlPlaneConfig::elsewhere).map_or(data_dir.into(), |(dir, _)| dir),
        ),
        plans_file: Some(data_dir.join(plans_file::NAME)),
        self_backup_dir: Some(data_dir.join(mainstay_agent::COPIES)),
        copy_retry_seconds: config.copy_again_after.into(),
        storage_roots: config.storage_roots.clone(),
        lease_ms: config.lease_ms,
        machine_timeout: config
            .machine_timeout
            .unwrap_or(ControlOptions::default().machine_timeout),
        external_etcd: config.etcd.clone(),
        standby_secret: seat.map(|seat| seat.own.shared.clone()),
        ..ControlOptions::default()
    };
    let agent = mainstay_rpc::AgentClient::local(serving.socket.clone())?;
    let notifiers = Arc::new(mainstay_notifiers::OpenNotifiers);
    let providers = Arc::new(mainstay_providers::OpenProviders);
    let ssh = Arc::new(mainstay_providers::OpenSsh);
    let clock = Arc::new(SystemClock);
    let mut runner_options = RunnerOptions::default();
    if let Some(dir) = &config.pause_dir {
        runner_options.faults = Arc::new(PausePoints(dir.clone()));
    }
    let parts =
        AppDependencies { store, agent, clock, options, runner_options, notifiers, providers, ssh };
    let app = App::open(parts).await?;
    hosts::open(
        &app,
        Arc::new(network::Hosts(data_dir.into(), config.shared_address.names())),
        config.host_address,
        config.host_listen_address,
    )
    .await?;
    hosts::claims::open(&app, serving.claims.clone()).await?;
    Ok(app)
}

pub fn token_path(data_dir: &Path) -> PathBuf {
    data_dir.join("admin.token")
}

/// The administrator's token, for the command line on this machine.
async fn write_token(app: &App, data_dir: &Path) -> Result<()> {
    let path = token_path(data_dir);
    let existing = std::fs::read_to_string(&path).ok();
    let fresh: Option<Secret> =
        tokens::ensure_administrator(app, existing.as_deref().map(str::trim)).await?;
    match fresh {
        Some(token) => data_dir::write_secret(&path, token.reveal().as_bytes()),
        None => Ok(()),
    }
}

/// For command lines that are given nothing but the machine they run on.
fn record_address(data_dir: &Path, url: &str, authority: Option<&Path>) -> Result<()> {
    let text = serde_json::json!({ "server": url, "pid": std::process::id(), "ca": authority });
    data_dir::write_secret(&data_dir.join("server.json"), text.to_string().as_bytes())
}

/// What the packages wait for.
const RUNNING: &str = "Mainstay is running at";

fn announce(ready: ReadyBanner<'_>) {
    let ReadyBanner { url, data_dir, fingerprint, has_acme, first_link, .. } = ready;
    let mut lines = vec![format!(
        "{RUNNING} {url} (data directory: {0}, administrator token: {0}/admin.token)",
        data_dir.display()
    )];
    let certificate = if has_acme {
        "`mainstay status` shows the public certificate. Without it, the certificate"
    } else {
        "The certificate"
    };
    lines.extend(fingerprint.map(|print| {
        format!(
            "{certificate} is signed by Mainstay's own CA, {}/tls/ca.pem. Before you trust it, compare the SHA-256 fingerprint: {print}",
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
        assert_eq!(script.matches(super::RUNNING).count(), 2);
    }
}
