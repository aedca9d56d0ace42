//! Clients for the agents of all hosts. An RPC request (a `Verb`) about a node goes to that node's
//! host, any other to the first host. Where a host is an `Option<HostId>`, `None` is the first
//! host.

use super::{leadership::Leadership, task_results::note_progress};
use crate::plan::monitoring::stalled_tasks::RunProgress;
use futures::future::BoxFuture;
use mainstay_drivers::{
    progress::{Progress, ProgressSample},
    runtime::HostResources,
    storage::{RepositoryKeys, RepositoryRef},
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, HostId, Message, NodeId, OptionalExtension, Result, Secret, Time,
    fleet::{Host, TunnelConfig},
};
use mainstay_operations::Clock;
use mainstay_rpc::{
    AgentClient, ChunkStream, ErasedVerb, OLDEST_PROTOCOL, PendingReply, ProgressCallback, Verb,
    ignore_progress,
    verbs::{
        AgentDescription, DeleteSnapshots, FirstHostWatch, HostedNode, PruneRepository,
        peers::{RepositoryRights, RepositoryTicket},
    },
};
use mainstay_store as store;
use mainstay_store::Store;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, OnceLock},
};

/// How long a [`RepositoryTicket`] is valid: longer than any backup or restore takes. Other hosts
/// get such a ticket instead of a storage's credentials and keys.
const TICKET_DAYS: i64 = 7;
/// The verbs that may take hours and report no progress.
const UNMEASURED_VERBS: [&str; 2] = [PruneRepository::NAME, DeleteSnapshots::NAME];

/// Connects to other hosts, and signs certificates with the installation's CA.
pub trait HostNetwork: Send + Sync {
    /// Creates an RPC client for the agent on this host.
    fn agent_client(&self, host: &Host) -> AgentClient;
    /// The fingerprint of the CA certificate.
    fn ca_fingerprint(&self) -> Result<String>;
    /// Signs a host's certificate. Returns the chain, including the CA, and its expiry.
    fn sign_host(&self, host: &Host, public_key: &str) -> Result<(String, Time)>;
    /// Issues a node's certificate for these names. Returns the chain with the private key, and its
    /// expiry.
    fn sign_node(&self, names: &[String]) -> Result<(Secret, Time)>;
}

/// A host that has joined, with its agent's client and its last known state.
#[derive(Clone)]
pub struct HostEntry {
    /// The host's record in Mainstay's database, such as its name and address.
    pub host: Host,
    pub(crate) agent: AgentClient,
    /// The host's state at the last health checks.
    pub last_seen: HostObservation,
}

/// The last known state of a host. It is kept only in memory.
#[derive(Debug, Clone, Default)]
pub struct HostObservation {
    /// When the host's agent last answered. `None` if it has not since Mainstay started.
    pub answered_at: Option<Time>,
    /// When the host first answered, or last answered again after being unreachable.
    pub reachable_since: Option<Time>,
    /// The error of the last health check, if the host did not answer.
    pub health_error: Option<String>,
    /// The error of the last update of the tunnels that connect this host's nodes to those of other
    /// hosts. While it is set, they may be unable to reach each other.
    pub tunnel_error: Option<String>,
    /// The problem with one of the host's endpoints, if any.
    pub endpoint_error: Option<String>,
    /// Whether the host was last configured as a standby of the control plane. `None` if nothing
    /// was sent to it yet.
    pub standby: Option<bool>,
    /// The configuration last sent to this host for alerting when the first (control-plane) host is
    /// unreachable. `None` if none was sent yet; `Some(None)` turned the alerting off.
    pub watch: Option<Option<FirstHostWatch>>,
    /// Whether the host's certificate is known to cover the DNS name and floating IP that all hosts
    /// share for their endpoints.
    pub has_shared_names: bool,
    /// The host's CPUs, memory and disk space, as it last reported them.
    pub resources: Option<HostResources>,
    /// The agent's description of itself, with its protocol version and engines. `None` before the
    /// host has answered.
    pub description: Option<AgentDescription>,
}

impl HostObservation {
    /// The version of the RPC protocol that the host's agent speaks. `None` before it has answered.
    pub fn protocol(&self) -> Option<u32> {
        self.description.as_ref().map(|description| description.protocol)
    }
}

/// Routes calls to the agent of the right host, and tracks which hosts answer.
pub struct AgentRouter {
    first: AgentClient,
    store: Store,
    clock: Arc<dyn Clock>,
    leadership: Arc<Leadership>,
    network: OnceLock<Arc<dyn HostNetwork>>,
    hosts: Mutex<BTreeMap<HostId, HostEntry>>,
    /// The tunnel table that each host's gateway has confirmed. Locked during an update, so that an
    /// older table never overwrites a newer one.
    pub(crate) tunnels: tokio::sync::Mutex<HashMap<Option<HostId>, TunnelConfig>>,
    /// The cluster cache's `nodes_version` and the hosts from which the tunnel tables were last
    /// computed.
    pub(crate) tunnel_inputs: Mutex<(u64, Vec<Host>)>,
    /// The nodes that each host has reported and that have no row in the store.
    pub(crate) unknown_nodes: Mutex<BTreeMap<Option<HostId>, Vec<HostedNode>>>,
}

/// A handle that sends RPC requests to the agent of one chosen host.
#[derive(Clone, Copy)]
pub struct HostAgent<'a> {
    agents: &'a AgentRouter,
    host: Option<&'a HostId>,
}

impl AgentRouter {
    pub(crate) fn new(
        first: AgentClient,
        store: Store,
        clock: Arc<dyn Clock>,
        leadership: Arc<Leadership>,
    ) -> AgentRouter {
        AgentRouter {
            first,
            store,
            clock,
            leadership,
            network: OnceLock::new(),
            hosts: Default::default(),
            tunnels: Default::default(),
            tunnel_inputs: Default::default(),
            unknown_nodes: Default::default(),
        }
    }

    /// Enables calls to other hosts. Only the first call has an effect.
    pub(crate) fn set_network(&self, network: Arc<dyn HostNetwork>) {
        let _ = self.network.set(network);
    }

    /// The network of hosts. An error if this server does not support other hosts.
    pub(crate) fn network(&self) -> Result<&dyn HostNetwork> {
        self.network.get().map(|network| &**network).ok_or_else(|| {
            Error::conflict(ErrorCode::NoHosts, "this server does not support other hosts")
        })
    }

    /// Updates the cached row of a host. Call it whenever a host's row was stored. A new address or
    /// name also replaces the host's client and resets its last known state. The first host is not
    /// cached.
    pub(crate) fn cache_host(&self, host: &Host) -> Result<()> {
        let Some(id) = host.id_unless_first() else { return Ok(()) };
        let network = self.network()?;
        let mut hosts = self.hosts.lock();
        match hosts.get_mut(&id) {
            Some(entry) if (entry.host.address, &entry.host.name) == (host.address, &host.name) => {
                entry.host = host.clone()
            }
            _ => {
                let agent = network.agent_client(host).with_claim(&self.leadership.claim);
                hosts.insert(
                    id,
                    HostEntry { host: host.clone(), agent, last_seen: HostObservation::default() },
                );
            }
        }
        Ok(())
    }

    /// Forgets the host's cached row, client and state.
    pub(crate) fn remove_host(&self, id: &HostId) {
        self.hosts.lock().remove(id);
    }

    /// Updates the last known state of a host.
    pub(crate) fn update_observation(
        &self,
        id: &HostId,
        change: impl FnOnce(&mut HostObservation),
    ) {
        if let Some(entry) = self.hosts.lock().get_mut(id) {
            change(&mut entry.last_seen);
        }
    }

    /// All hosts except the first (control-plane) host, each with its last known state.
    pub fn joined_hosts(&self) -> Vec<HostEntry> {
        self.hosts.lock().values().cloned().collect()
    }

    /// The host with its last known state. `None` if it is unknown, or is the first (control-plane)
    /// host.
    pub fn joined_host(&self, id: &HostId) -> Option<HostEntry> {
        self.hosts.lock().get(id).cloned()
    }

    /// Whether the first (control-plane) host is the only host.
    pub fn is_single_host(&self) -> bool {
        self.hosts.lock().is_empty()
    }

    /// Whether the host is unknown or did not answer its last health check. Always false for the
    /// first host.
    pub fn is_unreachable(&self, host: Option<&HostId>) -> bool {
        host.is_some_and(|id| {
            self.hosts.lock().get(id).is_none_or(|entry| entry.last_seen.health_error.is_some())
        })
    }

    /// The first (control-plane) host (as `None`), and the hosts whose last health check did not
    /// fail.
    pub fn reachable_hosts(&self) -> Vec<Option<HostId>> {
        std::iter::once(None)
            .chain(
                self.hosts
                    .lock()
                    .values()
                    .filter(|entry| entry.last_seen.health_error.is_none())
                    .map(|entry| entry.host.id_unless_first()),
            )
            .collect()
    }

    /// The client of a host's agent. Fails at once if the host did not answer its last health
    /// check. A background task repeats that check every few seconds.
    pub(crate) fn client(&self, host: Option<&HostId>) -> Result<AgentClient> {
        let Some(id) = host else { return Ok(self.first.clone()) };
        // A replaced control plane must not call other hosts, which may not know of its successor.
        self.leadership.require_active()?;
        let hosts = self.hosts.lock();
        let entry = hosts.get(id).ok_or_else(|| {
            Error::conflict(ErrorCode::HostRemoved, format!("host {id} was removed"))
        })?;
        match entry.last_seen.health_error {
            Some(_) => Err(Error::unavailable(
                ErrorCode::AgentUnreachable,
                unreachable_message(&entry.host),
            )),
            None => Ok(entry.agent.clone()),
        }
    }

    /// An error if the host is known to speak an older protocol.
    pub(crate) fn require_protocol(&self, host: Option<&HostId>, protocol: u32) -> Result<()> {
        let hosts = self.hosts.lock();
        let Some(entry) = host.and_then(|id| hosts.get(id)) else { return Ok(()) };
        let Some(theirs) = entry.last_seen.protocol().filter(|theirs| *theirs < protocol) else {
            return Ok(());
        };
        let name = &entry.host.name;
        require_supported(name, theirs)?;
        let message = format!(
            "host {name} runs an older version of Mainstay, which cannot do this; upgrade it first"
        );
        Err(Error::conflict(ErrorCode::HostOutdated, message))
    }

    /// Returns a handle that sends requests to this host, whichever node they are about. `None` is
    /// the first host.
    pub fn on<'a>(&'a self, host: Option<&'a HostId>) -> HostAgent<'a> {
        HostAgent { agents: self, host }
    }

    /// The host of a node. Temporary nodes have no row; they are on the first host unless their
    /// operation names another one.
    fn host_of<'a>(&'a self, node: Option<&'a NodeId>) -> BoxFuture<'a, Result<Option<HostId>>> {
        Box::pin(async move {
            let Some(node) = node else { return Ok(None) };
            Ok(store::nodes::get(&mut *self.store.read().await?, node)
                .await
                .optional()?
                .and_then(|node| node.host))
        })
    }

    /// Sends an operation's RPC request to the host of the node that it names, or else to the first
    /// host, and waits for the reply. `generation` is the fencing token.
    pub fn perform<'a, V: Verb>(
        &'a self,
        operation: &'a str,
        generation: i64,
        verb: &'a V,
        progress: impl FnMut(ProgressSample) + Send + 'a,
    ) -> PendingReply<'a, V::Reply> {
        PendingReply::new(self.perform_erased(operation, generation, verb, Box::new(progress)))
    }

    /// Like `perform`, for a verb of any type. Returns the reply as JSON.
    pub(super) fn perform_erased<'a>(
        &'a self,
        operation: &'a str,
        generation: i64,
        verb: &'a dyn ErasedVerb,
        progress: ProgressCallback<'a>,
    ) -> BoxFuture<'a, Result<String>> {
        Box::pin(async move {
            // With only one host, the node's host need not be read from the store.
            let node = if self.is_single_host() { None } else { verb.target_node() };
            let host = self.host_of(node).await?;
            self.on(host.as_ref()).perform_erased(operation, generation, verb, progress).await
        })
    }

    /// Sends an RPC request that belongs to no operation to its node's host, or else to the first
    /// host. Not read-only: the request may change or delete data.
    pub fn call<'a, V: Verb>(&'a self, verb: &'a V) -> PendingReply<'a, V::Reply> {
        PendingReply::new(self.perform_erased("", 0, verb, ignore_progress()))
    }

    /// Sends an RPC request whose reply is a stream of chunks.
    pub fn call_streaming<'a, V: Verb>(
        &'a self,
        verb: &'a V,
    ) -> BoxFuture<'a, Result<ChunkStream>> {
        self.stream_erased(verb)
    }

    fn stream_erased<'a>(&'a self, verb: &'a dyn ErasedVerb) -> BoxFuture<'a, Result<ChunkStream>> {
        Box::pin(async move {
            let host = self.host_of(verb.target_node()).await?;
            self.on(host.as_ref()).call_streaming(verb).await
        })
    }

    /// Replaces the credentials and keys of each repository by an encrypted ticket for this host,
    /// which expires.
    fn issue_tickets(
        &self,
        host: &HostId,
        (repositories, rights): (Vec<&mut RepositoryRef>, RepositoryRights),
    ) -> Result<()> {
        for repository in repositories {
            let ticket = RepositoryTicket {
                repository: repository.clone(),
                rights: rights.clone(),
                until: self.clock.now().plus_days(TICKET_DAYS),
            };
            let sealed = self.store.sealer().seal(
                host.as_str(),
                RepositoryTicket::KIND,
                &serde_json::to_vec(&ticket).map_err(Error::internal)?,
            )?;
            repository.keys = RepositoryKeys { own: Secret::new(sealed), recovery: vec![] };
            repository.storage.secret = None;
        }
        Ok(())
    }
}

impl<'a> HostAgent<'a> {
    /// Sends an operation's RPC request to this host, and waits for the reply. During a dry run, a
    /// request that is not read-only is not sent, and ends the dry run.
    pub fn perform<V: Verb>(
        self,
        operation: &'a str,
        generation: i64,
        verb: &'a V,
        progress: impl FnMut(ProgressSample) + Send + 'a,
    ) -> PendingReply<'a, V::Reply> {
        PendingReply::new(self.perform_erased(operation, generation, verb, Box::new(progress)))
    }

    /// Like `perform`, for a verb of any type. Returns the reply as JSON. The verb's progress and
    /// its end count as progress of the background task that calls it.
    pub(super) fn perform_erased(
        self,
        operation: &'a str,
        generation: i64,
        verb: &'a dyn ErasedVerb,
        mut progress: ProgressCallback<'a>,
    ) -> BoxFuture<'a, Result<String>> {
        let clock = &self.agents.clock;
        let is_unmeasured = UNMEASURED_VERBS.contains(&verb.wire_name());
        let report = move |sample: ProgressSample| {
            let activity = sample.sentence.clone();
            note_progress(RunProgress { at: clock.now(), activity, is_unmeasured });
            progress(sample);
        };
        Box::pin(async move {
            let reply = self.send(operation, generation, verb, Box::new(report)).await;
            note_progress(RunProgress::at(clock.now()));
            reply
        })
    }

    fn send(
        self,
        operation: &'a str,
        generation: i64,
        verb: &'a dyn ErasedVerb,
        progress: ProgressCallback<'a>,
    ) -> BoxFuture<'a, Result<String>> {
        let HostAgent { agents, host } = self;
        Box::pin(async move {
            let name = verb.wire_name();
            if !mainstay_rpc::verbs::READ_ONLY.contains(&name) {
                mainstay_store::dry_run::before_effect().await;
            }
            agents.require_protocol(host, mainstay_rpc::verbs::min_protocol(name))?;
            let Some(other_host) = host else {
                return agents.first.perform_erased(operation, generation, verb, progress).await;
            };
            let mut with_tickets = verb.clone_boxed();
            agents.issue_tickets(other_host, with_tickets.repositories_mut())?;
            let client = agents.client(host)?;
            client.perform_erased(operation, generation, &*with_tickets, progress).await
        })
    }

    /// Sends an RPC request that belongs to no operation to this host. Not read-only: the request
    /// may change or delete data.
    pub fn call<V: Verb>(self, verb: &'a V) -> PendingReply<'a, V::Reply> {
        PendingReply::new(self.perform_erased("", 0, verb, ignore_progress()))
    }

    /// Sends an RPC request whose reply is a stream of chunks to this host.
    pub async fn call_streaming(self, verb: &dyn ErasedVerb) -> Result<ChunkStream> {
        self.agents.require_protocol(self.host, OLDEST_PROTOCOL)?;
        self.agents.client(self.host)?.stream_erased(verb, None, Progress::default()).await
    }
}

/// Fails if the host speaks a protocol that this version no longer works with.
pub(crate) fn require_supported(host: &str, protocol: u32) -> Result<()> {
    if protocol >= OLDEST_PROTOCOL {
        return Ok(());
    }
    let message = format!(
        "host {host} runs a version of Mainstay before 0.4.0, which this version cannot use; \
         upgrade that host to 0.4.0 first"
    );
    Err(Error::conflict(ErrorCode::HostOutdated, message))
}

/// The error message for a host whose agent does not answer.
pub fn unreachable_message(host: &Host) -> Message {
    let show = ActionKind::ShowHost.target(&host.name);
    Message::new(format!("host {} does not answer; see {show}", host.name), [show])
}
