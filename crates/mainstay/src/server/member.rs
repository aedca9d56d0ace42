//! `mainstay agent join` and `mainstay agent run`: a machine that runs nodes for a control plane
//! elsewhere.

use super::{
    clones,
    config::Config,
    data_dir, down, late_address,
    membership::{Membership, has_joined},
    network, orphans, tls,
};
use async_trait::async_trait;
use mainstay_cli::{
    args::host::Join,
    data_dir::membership_file,
    output::{self, note},
};
use mainstay_drivers::progress::Progress;
use mainstay_gateway::{Identity, Peer, Role, TlsNotes};
use mainstay_model::{
    Error, ErrorCode, HostId, Result,
    fleet::{self, AGENT_PORT, JoinToken},
    host_name,
};
use mainstay_rpc::{CallStreams, Dialer, IncomingCall, PeerStream, VerbHandler, verbs::peers};
use mainstay_store as store;
use mainstay_store::Store;
use std::{
    net::{IpAddr, SocketAddr},
    path::Path,
    sync::Arc,
    time::Duration,
};

pub(crate) async fn join(asked: Join, data_dir: &Path) -> Result<()> {
    let token = JoinToken::parse(&asked.token)?;
    let server = resolve(&asked.server).await?;
    let data_dir = data_dir::prepare(data_dir)?;
    refuse_installation(&data_dir).await?;
    let (dial, own) = connect(server, &token).await?;
    let address = fleet::check_reachable("address", asked.address.unwrap_or(own))?;
    let running = data_dir::holder(&data_dir);
    let is_elsewhere = || {
        std::net::UdpSocket::bind((address, 0))
            .is_err_and(|e| e.kind() == std::io::ErrorKind::AddrNotAvailable)
    };
    let listen_address = (asked.nat && is_elsewhere()).then_some(own);
    if running.is_none() {
        let way_out = "use another address with --address, or add --nat if that one is forwarded to this machine";
        network::listen(listen_address.unwrap_or(address), way_out).await?;
    }
    let identity = Identity::of(&data_dir);
    let name = asked
        .name
        .unwrap_or_else(|| rustix::system::uname().nodename().to_string_lossy().into_owned());
    let has_nodes = std::fs::read_dir(data_dir.join("agent/nodes"))
        .is_ok_and(|mut nodes| nodes.next().is_some());
    let verb = peers::JoinInstallation {
        secret: token.secret,
        public_key: identity.public_key()?,
        name,
        address,
        listen_address,
        has_nodes,
        protocol: mainstay_rpc::PROTOCOL_VERSION,
    };
    let joined =
        mainstay_rpc::AgentClient::remote(dial, "the connection was lost; run this command again")
            .call(&verb)
            .await?;
    identity.install(&joined.chain)?;
    // It may be of another installation. A standby gets it again.
    let _ = std::fs::remove_file(data_dir.join(mainstay_agent::STANDBY));
    let _ = std::fs::remove_file(data_dir.join(mainstay_agent::CLAIM));
    let membership = Membership {
        host: joined.host,
        name: joined.name,
        address,
        listen_address,
        first_host: server.ip(),
    };
    data_dir::write_secret(
        &membership_file(&data_dir),
        &serde_json::to_vec(&membership).map_err(Error::internal)?,
    )?;
    let _ =
        output::write(&format!("This machine is now the host {}, at {address}.", membership.name));
    match running {
        Some(pid) => {
            down::stop_up(&data_dir, pid).await?;
            note(
                "the service starts again by itself, as an agent; without a service, run `mainstay agent run`",
            );
        }
        None => note(format!("next: mainstay agent run --data-dir {}", data_dir.display())),
    }
    Ok(())
}

/// A URL of the dashboard is taken for its machine.
async fn resolve(server: &str) -> Result<SocketAddr> {
    let (name, _) = host_name::parse_with_port("server", host_name::url_authority(server.trim()))?;
    let found = tokio::net::lookup_host((name.as_str(), AGENT_PORT))
        .await
        .ok()
        .and_then(|mut all| all.next());
    let found = found.ok_or_else(|| {
        Error::invalid(
            "server",
            format!("the name {name} is unknown; use the IP address of the first host"),
        )
    })?;
    fleet::check_reachable("server", found.ip()).map(|_| found)
}

/// The package starts an empty installation on every machine. One that was used does not become an
/// agent.
async fn refuse_installation(data_dir: &Path) -> Result<()> {
    let database = data_dir.join("mainstay.db");
    let mut is_used = data_dir.join(mainstay_agent::STANDBY).exists();
    if has_joined(data_dir) {
        return Ok(());
    }
    if database.exists() {
        let store =
            Store::open(&store::sqlite_url(&database)?, data_dir::sealer(data_dir)?).await?;
        is_used |= store::hosts::is_installation_used(&mut *store.read().await?).await?;
        store.close().await;
    }
    let why = format!(
        "{} belongs to a Mainstay installation with clusters or hosts of its own; run this on the new machine, or use --data-dir",
        data_dir.display()
    );
    if is_used { Err(Error::conflict(ErrorCode::InstallationInUse, why)) } else { Ok(()) }
}

/// The connection, and this machine's address in it. The token is not sent to a server that it is
/// not from.
async fn connect(server: SocketAddr, token: &JoinToken) -> Result<(Dialer, IpAddr)> {
    let stream = mainstay_gateway::connect_to_join(server, &token.fingerprint).await.map_err(|e| {
        let hint = "check the address, that Mainstay runs there, that no firewall blocks the port, and that both clocks are right";
        Error::unavailable(ErrorCode::ServerUnreachable, format!("cannot connect to {server}: {e}; {hint}"))
    })?;
    let own = stream.get_ref().0.local_addr()?.ip();
    let once = parking_lot::Mutex::new(Some(Box::new(stream) as Box<dyn PeerStream>));
    let take = move || once.lock().take().ok_or_else(|| std::io::Error::other("closed"));
    Ok((Arc::new(move || Box::pin(std::future::ready(take()))), own))
}

/// Serves until `shutdown`. Engines and the gateway go on after it.
pub(super) async fn run(
    data_dir: &Path,
    config: &Config,
    shutdown: tokio_util::sync::CancellationToken,
) -> Result<()> {
    let data_dir = data_dir::prepare(data_dir)?;
    orphans::refuse(&data_dir).await?;
    let lock = data_dir::Lock::take(&data_dir)?;
    let damaged = |_| {
        Error::integrity(format!("{} is damaged; join again", membership_file(&data_dir).display()))
    };
    let Membership { name, address, listen_address, first_host, .. } =
        serde_json::from_slice(&std::fs::read(membership_file(&data_dir))?).map_err(damaged)?;
    // The package's empty installation may have left it.
    let _ = std::fs::remove_file(data_dir.join("server.json"));
    let local = listen_address.unwrap_or(address);
    let way_out = "if this machine has another address now, join again";
    let listener = if mainstay_agent::lacks_address(local) {
        tracing::warn!(
            "this machine lacks the address {local} of host {name}, so it takes no part in failover; {way_out}"
        );
        late_address::listen((local, AGENT_PORT).into())?
    } else {
        network::listen(local, way_out).await?
    };
    let [chain, key, _] = Identity::of(&data_dir).files();
    TlsNotes { names: vec![], given: Some((chain, key)), clients: tls::of_clients() }
        .write(&tls::authority_dir(&data_dir))?;
    let silent = format!("host {name} cannot reach the first host on port {AGENT_PORT}");
    let first = mainstay_rpc::AgentClient::remote(
        mainstay_agent::dial_first(&data_dir, (first_host, AGENT_PORT).into()),
        &silent,
    );
    tokio::spawn(shutdown.clone().run_until_cancelled_owned(clones::watch_as_member(
        first.clone(),
        name.clone(),
        local,
    )));
    let serving = super::serving::serve_agent_of(Some(first), &data_dir, config, None).await?;
    let agent = serving.agent.clone();
    let admit = move |peer: &Peer, _| {
        let other = || {
            agent
                .peers()
                .into_iter()
                .find(|id| peer.is(Role::Host(id)))
                .map(|host| Arc::new(ForHost(agent.clone(), host)) as _)
        };
        let performer: Option<Arc<dyn VerbHandler>> = if peer.is(Role::ControlPlane) {
            Some(Arc::new(ForControlPlane(agent.clone())))
        } else {
            other()
        };
        performer.map(|performer| (performer, None::<Duration>))
    };
    let _ = output::write(&format!("Mainstay is running as the host {name}, at {address}."));
    let served = tokio::select! {
        served = network::serve(listener, &data_dir, admit) => served,
        lost = lock.lost(&data_dir) => Err(lost),
        never = serving.agent.watch_first_host(Arc::new(mainstay_notifiers::OpenNotifiers)) => match never {},
        () = shutdown.cancelled() => Ok(()),
    };
    serving.end().await;
    served
}

/// A control plane, and the agent beside it, may ask for everything unless that control plane was
/// replaced.
struct ForControlPlane(Arc<mainstay_agent::Agent>);

#[async_trait]
impl VerbHandler for ForControlPlane {
    async fn perform(
        &self,
        call: IncomingCall,
        progress: Progress,
        out: CallStreams,
    ) -> Result<String> {
        self.0.check_claim(&call).await?;
        self.0.perform(call, progress, out).await
    }
}

/// What the agent of another host may ask for.
struct ForHost(Arc<mainstay_agent::Agent>, HostId);

#[async_trait]
impl VerbHandler for ForHost {
    fn allows(&self, verb: &str) -> bool {
        peers::HOST_TO_HOST.contains(&verb) && self.0.peers().contains(&self.1)
    }

    async fn perform(
        &self,
        call: IncomingCall,
        progress: Progress,
        out: CallStreams,
    ) -> Result<String> {
        self.0.perform_for(&self.1, call, progress, out).await
    }
}
