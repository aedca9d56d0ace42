//! The first host's network: it calls the agents of other hosts, signs their certificates, and
//! answers them on its own port.

use super::{hand_over, now, tls};
use async_trait::async_trait;
use mainstay_agent::dial;
use mainstay_api::{CallingHost, HostConnection};
use mainstay_control::{
    App,
    app::agents::{HostNetwork, unreachable_message},
    requests::hosts::{clones, join},
    services::hosts,
};
use mainstay_drivers::progress::Progress;
use mainstay_gateway::{Authority, Identity, Peer, Role};
use mainstay_model::{
    Error, ErrorCode, HostId, Result, Secret, Time,
    fleet::{AGENT_PORT, Host},
};
use mainstay_rpc::{
    AgentClient, CallStreams, IncomingCall, PeerStream, Verb, VerbHandler,
    verbs::peers::{self, HandOverPrimaries, JoinInstallation, ReportMissingAddress},
};
use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::TcpListener,
    sync::{Semaphore, mpsc},
};
use tokio_util::sync::CancellationToken;

/// The most connections whose caller is not authenticated yet.
const MAX_UNAUTHENTICATED: usize = 256;
/// How long a machine without a certificate may stay connected.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
const LISTEN_RETRY_INTERVAL: Duration = Duration::from_secs(15);
const RENEW_INTERVAL: Duration = Duration::from_secs(86_400);

/// Connects to other hosts and signs their certificates.
pub struct Hosts {
    pub data_dir: PathBuf,
    /// The names that clients use for the endpoints of all hosts.
    pub endpoint_names: Vec<String>,
}

impl Hosts {
    fn authority(&self) -> Result<Authority> {
        Authority::read(&tls::authority_dir(&self.data_dir), now())
    }

    /// Signs and installs this machine's certificate, as the control plane and as the host `first`.
    fn sign_own(&self, first: &HostId, address: IpAddr) -> Result<()> {
        let identity = Identity::of(&self.data_dir);
        let roles = [Role::ControlPlane, Role::Host(first)];
        let (chain, _) =
            self.authority()?.sign_host(&identity.public_key()?, address, &roles, &[], now())?;
        identity.install(&chain)
    }
}

impl HostNetwork for Hosts {
    fn agent_client(&self, host: &Host) -> AgentClient {
        let address = host.address.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        AgentClient::remote(
            dial(&self.data_dir, (address, AGENT_PORT).into(), Some(&host.id)),
            unreachable_message(host),
        )
    }

    fn ca_fingerprint(&self) -> Result<String> {
        Ok(self.authority()?.fingerprint())
    }

    fn sign_host(&self, host: &Host, public_key: &str) -> Result<(String, Time)> {
        self.authority()?.sign_host(
            public_key,
            host.address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
            &[Role::Host(&host.id)],
            &self.endpoint_names,
            now(),
        )
    }

    /// Signs a node's certificate. If the endpoint listens on all addresses, clients use this
    /// machine's outward address, so that name is added.
    fn sign_node(&self, names: &[String]) -> Result<(Secret, Time)> {
        let is_everywhere = names
            .iter()
            .any(|name| name.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified()));
        let outward =
            is_everywhere.then(tls::outward_address).flatten().map(|address| address.to_string());
        let all_names: Vec<String> = names.iter().cloned().chain(outward).collect();
        self.authority()?.sign_node(&all_names, now())
    }
}

pub(crate) async fn listen(address: IpAddr, hint: &str) -> Result<TcpListener> {
    let address = SocketAddr::new(address, AGENT_PORT);
    TcpListener::bind(address).await.map_err(|e| {
        let holder = mainstay_gateway::holder_of(address)
            .map(|(pid, name)| format!(", in use by {name} (process {pid})"))
            .unwrap_or_default();
        Error::conflict(
            ErrorCode::AddressInUse,
            format!("cannot listen for other hosts on {address}{holder}: {e}; {hint}"),
        )
    })
}

/// Passes the connections of the command line on other hosts to the API.
#[derive(Clone)]
pub(crate) struct Commands {
    app: Arc<App>,
    first: Host,
    api: mpsc::Sender<HostConnection>,
}

impl Commands {
    /// Returns the caller if it is a host of the installation.
    fn caller(&self, peer: &Peer, from: SocketAddr) -> Option<CallingHost> {
        let host = joined_host(&self.app, peer);
        // A clone of this host has its certificate, but not its address.
        let is_own = peer.is(Role::Host(&self.first.id)) && self.first.address == Some(from.ip());
        (host.is_some() || is_own).then_some(CallingHost { host, from })
    }
}

fn joined_host(app: &App, peer: &Peer) -> Option<HostId> {
    let mut ids = app.agent.joined_hosts().into_iter().map(|known| known.host.id);
    ids.find(|id| peer.is(Role::Host(id)))
}

/// Whether the caller is a command line. It speaks HTTP/1.1, whereas agents begin with the preface
/// of HTTP/2.
async fn is_command_line(stream: &mut BufReader<impl PeerStream>) -> Option<bool> {
    let begin = tokio::time::timeout(JOIN_TIMEOUT, stream.fill_buf()).await.ok()?.ok()?;
    Some(!begin.iter().zip(b"PRI ").all(|(byte, expected)| byte == expected))
}

/// Serves each caller with the handler that `admit` returns for it, and for at most the time that
/// it returns. A caller for which it returns `None` is disconnected.
pub(crate) async fn serve<F>(
    listener: TcpListener,
    data_dir: &Path,
    commands: Option<Commands>,
    admit: F,
) -> Result<()>
where
    F: Fn(&Peer, IpAddr) -> Option<(Arc<dyn VerbHandler>, Option<Duration>)>
        + Clone
        + Send
        + 'static,
{
    let identity = Identity::of(data_dir);
    let unauthenticated = Arc::new(Semaphore::new(MAX_UNAUTHENTICATED));
    let (admitted, connections) = mpsc::channel(16);
    let accept = async {
        loop {
            let Ok((stream, from)) = listener.accept().await else {
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            };
            let Ok(permit) = unauthenticated.clone().try_acquire_owned() else { continue };
            let identity = identity.clone();
            let admit = admit.clone();
            let admitted = admitted.clone();
            let commands = commands.clone();
            tokio::spawn(async move {
                let accepted = identity
                    .accept(stream)
                    .await
                    .inspect_err(|e| tracing::debug!("{from} could not connect: {e}"));
                let (stream, peer) = accepted.ok()?;
                let mut stream = BufReader::new(stream);
                if let Some(commands) = commands
                    && let Some(caller) = commands.caller(&peer, from)
                    && is_command_line(&mut stream).await?
                {
                    return commands.api.send((Box::new(stream), caller)).await.ok();
                }
                let (handler, limit) = admit(&peer, from.ip())?;
                let Some(limit) = limit else {
                    return admitted
                        .send((Box::new(stream) as Box<dyn PeerStream>, handler))
                        .await
                        .ok();
                };
                // The bytes are relayed through a pipe, so that this task can end the connection at
                // the limit. Until then, it counts as unauthenticated.
                let (served, mut inner) = tokio::io::duplex(16 << 10);
                admitted.send((Box::new(served), handler)).await.ok()?;
                let _ = tokio::time::timeout(
                    limit,
                    tokio::io::copy_bidirectional(&mut stream, &mut inner),
                )
                .await;
                drop(permit);
                Some(())
            });
        }
    };
    tokio::select! { served = mainstay_rpc::serve_connections(connections) => served, never = accept => never }
}

/// Opens the first host's port as soon as the host has an address. If that fails, the nodes on this
/// host are still managed.
pub(crate) async fn open(
    app: Arc<App>,
    agent: Arc<mainstay_agent::Agent>,
    data_dir: PathBuf,
    api: mpsc::Sender<HostConnection>,
    shutdown: CancellationToken,
) -> Result<()> {
    let mut first = hosts::first(&app).await?;
    if first.address.is_some() {
        open_at(Commands { app, first, api }, agent, data_dir, shutdown);
        return Ok(());
    }
    tokio::spawn(shutdown.clone().run_until_cancelled_owned(async move {
        while first.address.is_none() {
            app.signals.host_address_set.notified().await;
            first = hosts::first(&app).await.unwrap_or(first);
        }
        open_at(Commands { app, first, api }, agent, data_dir, shutdown);
    }));
    Ok(())
}

/// Gives this machine the certificate of the control plane, if the first host has an address. A
/// failure is only logged.
pub(super) fn renew_certificate(data_dir: &Path, first: &Host) {
    let Some(address) = first.address else { return };
    let hosts = Hosts { data_dir: data_dir.into(), endpoint_names: vec![] };
    if let Err(e) = hosts.sign_own(&first.id, address) {
        tracing::error!(
            inside = e.internal_detail,
            "the certificate of this host could not be renewed: {e}"
        );
    }
}

/// Renews this host's certificate, now and daily, and serves other hosts on its port until
/// `shutdown`. A port that cannot be bound is retried.
fn open_at(
    commands: Commands,
    agent: Arc<mainstay_agent::Agent>,
    data_dir: PathBuf,
    shutdown: CancellationToken,
) {
    let Commands { app, first, .. } = commands.clone();
    let Some(local) = first.local_address() else { return };
    let renewal_dir = data_dir.clone();
    let renew = move || renew_certificate(&renewal_dir, &first);
    renew();
    let admit = move |peer: &Peer, from| {
        let host = joined_host(&app, peer);
        let limit = host.is_none().then_some(JOIN_TIMEOUT);
        let is_control_plane = peer.is(Role::ControlPlane);
        Some((
            Arc::new(PeerHandler {
                app: app.clone(),
                agent: agent.clone(),
                host,
                is_control_plane,
                from,
            }) as Arc<dyn VerbHandler>,
            limit,
        ))
    };
    tokio::spawn(shutdown.clone().run_until_cancelled_owned(async move {
        loop {
            let serving = async {
                serve(
                    listen(local, "use another address with --host-address").await?,
                    &data_dir,
                    Some(commands.clone()),
                    admit.clone(),
                )
                .await
            };
            if let Err(e) = serving.await {
                tracing::error!(
                    inside = e.internal_detail,
                    "other hosts cannot reach this one: {e}"
                );
            }
            tokio::time::sleep(LISTEN_RETRY_INTERVAL).await;
        }
    }));
    tokio::spawn(shutdown.clone().run_until_cancelled_owned(async move {
        loop {
            tokio::time::sleep(RENEW_INTERVAL).await;
            renew();
        }
    }));
}

/// Handles the calls of one peer of the first host.
struct PeerHandler {
    app: Arc<App>,
    agent: Arc<mainstay_agent::Agent>,
    /// The joined host that the caller's certificate names, if any.
    host: Option<HostId>,
    /// Whether the caller has the certificate of a first host.
    is_control_plane: bool,
    from: IpAddr,
}

#[async_trait]
impl VerbHandler for PeerHandler {
    /// This is checked for each call, because a connection outlasts the removal of its host.
    fn allows(&self, verb: &str) -> bool {
        verb == JoinInstallation::NAME
            || verb == ReportMissingAddress::NAME && self.is_control_plane
            || (peers::ALL.contains(&verb) || peers::HOST_TO_HOST.contains(&verb))
                && self.host.as_ref().is_some_and(|host| self.app.agent.joined_host(host).is_some())
    }

    async fn perform(
        &self,
        call: IncomingCall,
        progress: Progress,
        out: CallStreams,
    ) -> Result<String> {
        // The order matters: the last arm gets only `JoinInstallation`, as `allows` lets no other
        // verb of an unknown caller through.
        match &self.host {
            host if call.verb == ReportMissingAddress::NAME => {
                Ok(clones::report(&self.app, host.as_ref(), self.from).await?.to_string())
            }
            Some(host) if call.verb == HandOverPrimaries::NAME => {
                hand_over::perform(&self.app, Some(host.clone())).await
            }
            Some(host) if call.verb != JoinInstallation::NAME => {
                self.agent.perform_for(host, call, progress, out).await
            }
            _ => serde_json::to_string(&join::join(&self.app, call.parse()?, self.from).await?)
                .map_err(Error::internal),
        }
    }
}
