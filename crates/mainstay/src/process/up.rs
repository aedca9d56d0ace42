//! `mainstay up`: control plane and agent in one process. The agent is served on a Unix socket and
//! reached through it, as one on another host would be.

use super::{
    acme, data_dir, data_disk, finish, gateway, hand_over, listeners, network, orphans,
    seat::{BothKeys, Seat},
    tls,
};
use crate::{
    args::engine::Source,
    output::{self, note},
};
use mainstay_agent::{Agent, BorrowedStorages, Gateway, GatewayProcesses};
use mainstay_builds::Catalogue;
use mainstay_control::{
    App, Options, Parts,
    plan::{clusters::plans_file, monitoring::certificate::Certificate},
    requests::{
        clusters, hosts,
        people::{self, tokens},
        restores::stale_database,
    },
    tasks,
};
use mainstay_drivers::{runtime::Runtime, storage::Storages};
use mainstay_gateway::Authority;
use mainstay_model::{Error, Result, Secret, fleet};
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
    pub tasks: tasks::Overrides,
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
            tasks: tasks::Overrides::default(),
        }
    }
}

/// The builds of this version of Mainstay, and those of the user's file.
pub fn catalogue(source: &Source) -> Result<Catalogue> {
    let mut catalogue = Catalogue::new(mainstay_engines::RECIPES, mainstay_engines::ADVISORIES, source.mirror.clone())?;
    catalogue.add(mainstay_engines::CATALOGUE.as_bytes())?;
    if let Some(file) = &source.catalogue {
        let json = std::fs::read(file).map_err(|e| Error::invalid("engine_catalogue", e.to_string()));
        json.and_then(|json| catalogue.add(&json)).map_err(|e| e.context(format!("cannot use the catalogue {}", file.display())))?;
    }
    Ok(catalogue)
}

/// How long after a signal the process waits for what it is doing before it leaves it to be adopted.
const LINGER: Duration = Duration::from_secs(5);

/// Serves until a signal. Engines and the gateway go on after it.
pub(super) async fn run(config: Config, leading: Option<(Seat, i64)>, shutdown: CancellationToken) -> Result<()> {
    let data_dir = config.data_dir.clone();
    let on_ready = |ready: Ready<'_>| {
        data_disk::remember(&data_dir);
        announce(ready);
    };
    serve_as(config, leading, shutdown, on_ready).await?;
    note(format!(
        "Mainstay stopped. Databases and their endpoints keep running; to stop them: mainstay down --engines --data-dir {}",
        data_dir.display()
    ));
    Ok(())
}

/// What is told once it serves.
pub struct Ready<'a> {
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
pub(crate) async fn serve(config: Config, shutdown: CancellationToken, ready: impl FnOnce(Ready<'_>) + Send) -> Result<()> {
    serve_as(config, None, shutdown, ready).await
}

async fn open_store(data_dir: &Path, leading: Option<&(Seat, i64)>) -> Result<Store> {
    let Some((seat, term)) = leading else {
        return Store::open(&mainstay_store::sqlite_url(&data_dir.join("mainstay.db"))?, data_dir::sealer(data_dir)?).await;
    };
    let store = Store::open(seat.shared.url.reveal(), seat.sealer()?).await?;
    store.lead_in(*term);
    let public_key = mainstay_gateway::Identity::of(data_dir).public_key()?;
    hosts::first::become_first(&store, &seat.own.host, (&seat.own.name, &public_key), now()).await.map(|()| store)
}

/// `leading` is set if the store is in PostgreSQL: this host's seat, and its term.
async fn serve_as(
    config: Config,
    leading: Option<(Seat, i64)>,
    shutdown: CancellationToken,
    ready: impl FnOnce(Ready<'_>) + Send,
) -> Result<()> {
    let data_dir = data_dir::prepare(&config.data_dir)?;
    orphans::refuse(&data_dir).await?;
    let lock = data_dir::Lock::take(&data_dir)?;
    super::recover::tidy(&data_dir)?;
    data_dir::sealer(&data_dir)?;
    let seat = leading.as_ref().map(|(seat, _)| seat);
    let host_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let tls = tls::prepare(&config, &data_dir, &host_name)?;
    tls::note_for_gateway(&config, &data_dir, &host_name)?;
    let listener = listeners::for_api(config.listen, &data_dir).await?;
    // With a standby, a host that others cannot reach leaves the lead to that one.
    listeners::check_host_address(&config, seat.is_none() && finish::had_host_address(&config, &data_dir)).await?;
    let agent = serve_agent(&config, &data_dir, seat).await?;
    finish::note(&config, &data_dir)?;
    let store = open_store(&data_dir, leading.as_ref()).await?;
    let certificate = tls.as_ref().map(|t| Certificate { until: t.until, file: config.tls.as_ref().map(|(file, _)| file.clone()) });
    let app = open_app(&config, &data_dir, listener.local_addr()?, certificate, store.clone(), agent.socket.clone(), seat).await?;
    if let Err(e) = stale_database::check(&app).await {
        tracing::warn!(inside = e.inside, "could not check whether the database of Mainstay was set back to an older state: {e}");
    }
    network::open(app.clone(), agent.agent.clone(), data_dir.clone(), shutdown.clone()).await?;
    let runner = app.runner.start(shutdown.clone()).await;
    let fatal = stop_without_data(&app, lock.lost(&data_dir), &shutdown);
    acme::start(&app, &config, tls.as_ref(), &data_dir, &shutdown);
    tasks::start(&app, config.tasks.clone(), &shutdown)?;
    hand_over::serve(app.clone(), &data_dir, &shutdown)?;
    write_token(&app, &data_dir).await?;
    let address = listener.local_addr()?;
    let url = url_here(address, tls.is_some());
    let (authority, fingerprint) = tls.as_ref().and_then(|t| t.own.as_ref()).map(|(file, print)| (file, print.as_str())).unzip();
    record_address(&data_dir, &url, authority.map(PathBuf::as_path))?;
    let first_link = people::ensure_first_link(&app).await?;
    let base = config.public_url.clone().unwrap_or(url);
    ready(Ready { address, url: base, data_dir: &data_dir, fingerprint, has_acme: config.acme.is_some(), first_link });
    if config.endpoint_address.is_some() {
        for cluster in clusters::elsewhere(&app).await? {
            note(format!(
                "the endpoint of {name} is still {}; to move it: mainstay cluster move-endpoint {name}",
                cluster.read_write,
                name = cluster.name
            ));
        }
    }
    let options = mainstay_api::Options { public_url: config.public_url.clone(), tls: tls.map(|t| t.config) };
    let served = mainstay_api::serve(listener, app.clone(), options, shutdown.clone()).await;
    shutdown.cancel();
    let _ = tokio::time::timeout(LINGER, runner).await;
    // Steps that are ended by the shutdown still speak to the agent, so it outlives them.
    agent.end().await;
    store.close().await;
    match fatal.await {
        Ok(Some(fatal)) => Err(fatal),
        _ => served,
    }
}

/// Without a journal nothing may be acknowledged: when its disk fails or the data directory is `lost`, the process
/// ends. Databases and their endpoints go on.
fn stop_without_data(
    app: &Arc<App>,
    lost: impl Future<Output = Error> + Send + 'static,
    shutdown: &CancellationToken,
) -> JoinHandle<Option<Error>> {
    let (runner, shutdown) = (app.runner.clone(), shutdown.clone());
    tokio::spawn(async move {
        let fatal = async {
            tokio::select! {
                died = runner.died() => died,
                lost = lost => Some(lost),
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

/// The agent as it is served.
pub(super) struct Serving {
    pub(super) socket: PathBuf,
    pub(super) agent: Arc<Agent>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Serving {
    /// Nothing here watches over engines afterwards.
    pub(super) async fn end(mut self) {
        self.stop.cancel();
        if tokio::time::timeout(LINGER, &mut self.task).await.is_err() {
            self.task.abort();
        }
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Opens the agent and serves it; what runs already is found again, never restarted.
pub(super) async fn serve_agent(config: &Config, data_dir: &Path, seat: Option<&Seat>) -> Result<Serving> {
    serve_agent_of(None, data_dir, config, seat).await
}

/// With `first`, that of a host that joined.
pub(super) async fn serve_agent_of(
    first: Option<mainstay_rpc::Agent>,
    data_dir: &Path,
    config: &Config,
    seat: Option<&Seat>,
) -> Result<Serving> {
    let runtime = open_runtime(data_dir)?;
    let gateways = GatewayProcesses::open(runtime.clone(), std::env::current_exe()?, data_dir, gateway::socket(data_dir)?).await?;
    let stop = CancellationToken::new();
    tokio::spawn(stop.clone().run_until_cancelled_owned(gateways.clone().keep()));
    let borg = mainstay_storages::Borg::new(runtime.clone(), data_dir.join("agent/borg"));
    let own = mainstay_storages::OpenStorages::new().with_borg(borg).with_nodes(data_dir.join("nodes"));
    let own = own.with_elsewhere(seat.and_then(Seat::elsewhere));
    let storages: Arc<dyn Storages> = match &first {
        None => Arc::new(own.with_uploads(data_dir.join("agent/uploads")).with_scratch(data_dir.join("agent"))),
        Some(first) => Arc::new(BorrowedStorages(first.clone())),
    };
    let agent = Agent::open(mainstay_agent::Parts {
        data_dir: data_dir.into(),
        engines: mainstay_engines::with_buckets(mainstay_storages::open_bucket),
        runtime,
        storages,
        endpoint: Arc::new(Gateway(gateways)),
        sealer: Arc::new(BothKeys {
            own: data_dir::sealer(data_dir)?,
            store: seat.map_or_else(|| data_dir::sealer(data_dir), Seat::sealer)?,
        }),
        sockets_root: data_dir::sockets_root()?,
        engine_dirs: config.engine_dirs.clone(),
        catalogue: config.catalogue.clone(),
        engine_user: config.engine_user.clone(),
        clock: now,
        version: env!("CARGO_PKG_VERSION").into(),
    })
    .await?;
    first.into_iter().for_each(|first| agent.belongs_to(first));
    tokio::spawn(stop.clone().run_until_cancelled_owned(agent.clone().keep_rules_and_limits()));
    let leading = tokio::spawn(stop.clone().run_until_cancelled_owned(agent.clone().lead()));
    // An agent that answers, but takes no part in failover any more, is worse than one that is restarted.
    tokio::spawn(async move {
        if leading.await.is_err_and(|e| e.is_panic()) {
            std::process::abort();
        }
    });
    for found in agent.adopt().await? {
        tracing::info!("found node {} ({:?}, wanted {:?})", found.name, found.state, found.wanted);
    }
    let socket = data_dir::socket(data_dir, "agent.sock")?;
    let (path, served, stopped) = (socket.clone(), agent.clone(), stop.clone().cancelled_owned());
    let task = tokio::spawn(async move {
        if let Err(e) = mainstay_rpc::serve(&path, served, stopped).await {
            tracing::error!("the agent can no longer be reached: {e}");
            std::process::exit(1);
        }
    });
    Ok(Serving { socket, agent, stop, task })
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
    let driver = mainstay_runtimes::all().into_iter().next().ok_or_else(|| Error::internal("no runtime is built in"))?;
    Ok(Arc::new(mainstay_runtimes::Traced::new((driver.open)(records.into())?)))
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
    socket: PathBuf,
    seat: Option<&Seat>,
) -> Result<Arc<App>> {
    let options = Options {
        dashboard_url: Some(config.public_url.clone().unwrap_or_else(|| url_here(listen, certificate.is_some()))),
        certificate,
        ca_certificate: std::fs::read_to_string(Authority::certificate_file(&tls::authority_dir(data_dir))).ok(),
        endpoint_address: config.endpoint_address,
        shared_address: config.shared_address.clone(),
        log_spool_bytes: config.log_spool_bytes,
        own_addresses: vec![listen],
        default_storage: local_storage(&seat.and_then(Seat::elsewhere).map_or(data_dir.into(), |(dir, _)| dir)),
        plans_file: Some(data_dir.join(plans_file::NAME)),
        control_plane_copies: Some(data_dir.join(mainstay_agent::COPIES)),
        copy_again_seconds: config.copy_again_after.into(),
        storage_roots: config.storage_roots.clone(),
        lease_ms: config.lease_ms,
        machine_timeout: config.machine_timeout.unwrap_or(Options::default().machine_timeout),
        external_etcd: config.etcd.clone(),
        for_standbys: seat.map(|seat| seat.own.shared.clone()),
        ..Options::default()
    };
    let agent = mainstay_rpc::Agent::on_socket(socket)?;
    let notifiers = Arc::new(mainstay_notifiers::OpenNotifiers);
    let (providers, ssh) = (Arc::new(mainstay_providers::OpenProviders), Arc::new(mainstay_providers::OpenSsh));
    let (clock, runner_options) = (Arc::new(SystemClock), RunnerOptions::default());
    let parts = Parts { store, agent, clock, options, runner_options, notifiers, providers, ssh };
    let app = App::open(parts).await?;
    hosts::open(
        &app,
        Arc::new(network::Hosts(data_dir.into(), config.shared_address.names())),
        config.host_address,
        config.host_listen_address,
    )
    .await?;
    Ok(app)
}

pub fn token_path(data_dir: &Path) -> PathBuf {
    data_dir.join("admin.token")
}

/// The administrator's token, for the command line on this machine.
async fn write_token(app: &App, data_dir: &Path) -> Result<()> {
    let path = token_path(data_dir);
    let existing = std::fs::read_to_string(&path).ok();
    let fresh: Option<Secret> = tokens::ensure_administrator(app, existing.as_deref().map(str::trim)).await?;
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

fn announce(ready: Ready<'_>) {
    let Ready { url, data_dir, fingerprint, has_acme, first_link, .. } = ready;
    let mut lines = vec![format!("{RUNNING} {url} (data directory: {0}, administrator token: {0}/admin.token)", data_dir.display())];
    let certificate =
        if has_acme { "`mainstay status` shows the public certificate. Without it, the certificate" } else { "The certificate" };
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
