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
use mainstay_gateway::{Identity, Peer, Role, TlsSettings};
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

/// Joins this machine to an installation: exchanges the token for a certificate, and records the
/// membership. A Mainstay that runs on the data directory is stopped, so that it can start again as
/// an agent.
pub(crate) async fn join(args: Join, data_dir: &Path) -> Result<()> {
    let token = JoinToken::parse(&args.token)?;
    let server = resolve(&args.server).await?;
    let data_dir = data_dir::prepare(data_dir)?;
    refuse_installation(&data_dir).await?;
    let (dial, local_ip) = connect(server, &token).await?;
    let address = fleet::check_reachable("address", args.address.unwrap_or(local_ip))?;
    let running_pid = data_dir::lock_holder(&data_dir);
    let is_on_no_interface = || {
        std::net::UdpSocket::bind((address, 0))
            .is_err_and(|e| e.kind() == std::io::ErrorKind::AddrNotAvailable)
    };
    let listen_address = (args.nat && is_on_no_interface()).then_some(local_ip);
    // Test that the agent's port can be bound, unless a running Mainstay may hold it.
    if running_pid.is_none() {
        let hint = "use another address with --address, or add --nat if that one is forwarded to this machine";
        network::listen(listen_address.unwrap_or(address), hint).await?;
    }
    let identity = Identity::of(&data_dir);
    let name = args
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
    // The standby's configuration and the rank of the last control plane may belong to another
    // installation. If the host needs them, it gets them again.
    let _ = std::fs::remove_file(data_dir.join(mainstay_agent::STANDBY_FILE));
    let _ = std::fs::remove_file(data_dir.join(mainstay_agent::CLAIM_FILE));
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
    match running_pid {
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

/// Resolves the first host's address. The URL of its dashboard is accepted too.
async fn resolve(server: &str) -> Result<SocketAddr> {
    let (name, _) = host_name::parse_with_port("server", host_name::url_authority(server.trim()))?;
    let address = tokio::net::lookup_host((name.as_str(), AGENT_PORT))
        .await
        .ok()
        .and_then(|mut addresses| addresses.next());
    let address = address.ok_or_else(|| {
        Error::invalid(
            "server",
            format!("the name {name} is unknown; use the IP address of the first host"),
        )
    })?;
    fleet::check_reachable("server", address.ip()).map(|_| address)
}

/// Fails if this machine has an installation that is in use. An empty one, which the package starts
/// on every machine, may become an agent. A host that has joined before may join again.
async fn refuse_installation(data_dir: &Path) -> Result<()> {
    let database = data_dir.join("mainstay.db");
    let mut is_used = data_dir.join(mainstay_agent::STANDBY_FILE).exists();
    if has_joined(data_dir) {
        return Ok(());
    }
    if database.exists() {
        let store =
            Store::open(&store::sqlite_url(&database)?, data_dir::sealer(data_dir)?).await?;
        is_used |= store::hosts::is_installation_used(&mut *store.read().await?).await?;
        store.close().await;
    }
    let message = format!(
        "{} belongs to a Mainstay installation with clusters or hosts of its own; run this on the new machine, or use --data-dir",
        data_dir.display()
    );
    if is_used { Err(Error::conflict(ErrorCode::InstallationInUse, message)) } else { Ok(()) }
}

/// Connects to the first host, and returns the connection and this machine's address in it. The
/// server must match the token's fingerprint, so the token goes to no other server.
async fn connect(server: SocketAddr, token: &JoinToken) -> Result<(Dialer, IpAddr)> {
    let stream = mainstay_gateway::connect_to_join(server, &token.fingerprint).await.map_err(|e| {
        let hint = "check the address, that Mainstay runs there, that no firewall blocks the port, and that both clocks are right";
        Error::unavailable(ErrorCode::ServerUnreachable, format!("cannot connect to {server}: {e}; {hint}"))
    })?;
    let local_ip = stream.get_ref().0.local_addr()?.ip();
    // The dialer hands out this one verified connection, and fails if it is called again.
    let unused_stream = parking_lot::Mutex::new(Some(Box::new(stream) as Box<dyn PeerStream>));
    let take_stream =
        move || unused_stream.lock().take().ok_or_else(|| std::io::Error::other("closed"));
    Ok((Arc::new(move || Box::pin(std::future::ready(take_stream()))), local_ip))
}

/// Runs the agent until `shutdown`. Engines and the gateway keep running afterwards.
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
    // This file has the address of the API, and marks a host that runs the control plane. The
    // package's empty installation may have left it.
    let _ = std::fs::remove_file(data_dir.join("server.json"));
    let local = listen_address.unwrap_or(address);
    let hint = "if this machine has another address now, join again";
    let listener = if mainstay_agent::lacks_address(local) {
        tracing::warn!(
            "this machine lacks the address {local} of host {name}, so it takes no part in failover; {hint}"
        );
        late_address::listen((local, AGENT_PORT).into())?
    } else {
        network::listen(local, hint).await?
    };
    // The gateway reads these settings. Database clients get the certificate of this host if its
    // names match.
    let [chain, key, _] = Identity::of(&data_dir).files();
    TlsSettings { names: vec![], given: Some((chain, key)), clients: tls::client_tls() }
        .write(&tls::authority_dir(&data_dir))?;
    let unreachable = format!("host {name} cannot reach the first host on port {AGENT_PORT}");
    let first = mainstay_rpc::AgentClient::remote(
        mainstay_agent::dial_first(&data_dir, (first_host, AGENT_PORT).into()),
        &unreachable,
    );
    tokio::spawn(shutdown.clone().run_until_cancelled_owned(clones::watch_as_member(
        first.clone(),
        name.clone(),
        local,
    )));
    let served_agent =
        super::serving::serve_agent_with(Some(first), &data_dir, config, None).await?;
    let agent = served_agent.agent.clone();
    // A control plane and the hosts that the agent knows may call, without a time limit. Any other
    // caller is disconnected.
    let admit = move |peer: &Peer, _| {
        let host_handler = || {
            agent
                .peers()
                .into_iter()
                .find(|id| peer.is(Role::Host(id)))
                .map(|host| Arc::new(HostHandler(agent.clone(), host)) as _)
        };
        let handler: Option<Arc<dyn VerbHandler>> = if peer.is(Role::ControlPlane) {
            Some(Arc::new(ControlPlaneHandler(agent.clone())))
        } else {
            host_handler()
        };
        handler.map(|handler| (handler, None::<Duration>))
    };
    let _ = output::write(&format!("Mainstay is running as the host {name}, at {address}."));
    let served = tokio::select! {
        served = network::serve(listener, &data_dir, None, admit) => served,
        lost = lock.lost(&data_dir) => Err(lost),
        never = served_agent.agent.watch_first_host(Arc::new(mainstay_notifiers::OpenNotifiers)) => match never {},
        () = shutdown.cancelled() => Ok(()),
    };
    served_agent.shut_down().await;
    served
}

/// Handles the calls of a control plane and of the agent beside it. All verbs are allowed, unless
/// that control plane was replaced.
struct ControlPlaneHandler(Arc<mainstay_agent::Agent>);

#[async_trait]
impl VerbHandler for ControlPlaneHandler {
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

/// Handles the calls of another host's agent, which may use only some verbs.
struct HostHandler(Arc<mainstay_agent::Agent>, HostId);

#[async_trait]
impl VerbHandler for HostHandler {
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
