//! Clients for the agents of all hosts. A verb (an RPC request) about a node goes to that node's
//! host, any other to the first host. Where a host is an `Option<HostId>`, `None` is the first
//! host.

use super::leadership::Leadership;
use futures::future::BoxFuture;
use mainstay_drivers::{
    progress::Snapshot,
    runtime::HostFacts,
    storage::{RepositoryKeys, RepositoryRef},
};
use mainstay_model::{
    Error, ErrorCode, HostId, NodeId, OptionalExtension, Result, Secret, Time,
    fleet::{Host, Tunnels},
};
use mainstay_operations::Clock;
use mainstay_rpc::{
    Agent, Chunks, Verb,
    verbs::{
        Description, HostedNode, Watch,
        peers::{Rights, Ticket},
    },
};
use mainstay_store as store;
use mainstay_store::Store;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, OnceLock},
};

/// How long a repository ticket is valid: longer than any backup or restore takes.
const TICKET_DAYS: i64 = 7;

/// Connects to other hosts, and signs certificates with the installation's CA.
pub trait Network: Send + Sync {
    fn agent(&self, host: &Host) -> Agent;
    /// The fingerprint of the CA certificate.
    fn fingerprint(&self) -> Result<String>;
    /// Signs a host's certificate. Returns the chain, including the CA, and its expiry.
    fn sign(&self, host: &Host, public_key: &str) -> Result<(String, Time)>;
    /// Issues a node's certificate for these names. Returns the chain with the private key, and its
    /// expiry.
    fn sign_node(&self, names: &[String]) -> Result<(Secret, Time)>;
}

/// A host that has joined, with its agent's client and its last known state.
#[derive(Clone)]
pub struct Known {
    pub host: Host,
    pub(crate) agent: Agent,
    pub seen: Seen,
}

/// The last known state of a host. It is kept only in memory.
#[derive(Debug, Clone, Default)]
pub struct Seen {
    pub answered_at: Option<Time>,
    /// When the host first answered, or last answered again after being unreachable.
    pub back_at: Option<Time>,
    /// The error of the last health check, if the host did not answer.
    pub silent: Option<String>,
    /// The error of the last update of the host's tunnels. Its nodes may be unable to reach those
    /// of other hosts.
    pub trouble: Option<String>,
    /// The problem with one of the host's endpoints, if any.
    pub endpoint_trouble: Option<String>,
    /// Whether the host was last told to be a standby. `None` before it was told.
    pub standby: Option<bool>,
    /// The last instruction sent to the host about monitoring the first host. `Some(None)` is not
    /// to monitor it.
    pub watch: Option<Option<Watch>>,
    /// Whether the host's certificate is known to include the names of the shared address.
    pub has_names: bool,
    pub facts: Option<HostFacts>,
    pub description: Option<Description>,
}

impl Seen {
    /// `None` before the host has answered.
    pub fn protocol(&self) -> Option<u32> {
        self.description.as_ref().map(|description| description.protocol)
    }
}

/// Routes calls to the agent of the right host, and tracks which hosts answer.
pub struct Agents {
    first: Agent,
    store: Store,
    clock: Arc<dyn Clock>,
    leadership: Arc<Leadership>,
    network: OnceLock<Arc<dyn Network>>,
    known: Mutex<BTreeMap<HostId, Known>>,
    /// The tunnel table that each host's gateway has confirmed. Locked during an update, so that an
    /// older table never overwrites a newer one.
    pub(crate) tunnels: tokio::sync::Mutex<HashMap<Option<HostId>, Tunnels>>,
    /// The census's `nodes_version` and the hosts from which the tunnel tables were last computed.
    pub(crate) tunnels_of: Mutex<(u64, Vec<Host>)>,
    /// The nodes that each host has reported and that have no row in the store.
    pub(crate) unknown_nodes: Mutex<BTreeMap<Option<HostId>, Vec<HostedNode>>>,
}

/// The agent of one host.
#[derive(Clone, Copy)]
pub struct On<'a> {
    agents: &'a Agents,
    host: Option<&'a HostId>,
}

impl Agents {
    pub(crate) fn new(
        first: Agent,
        store: Store,
        clock: Arc<dyn Clock>,
        leadership: Arc<Leadership>,
    ) -> Agents {
        let (network, known, tunnels, tunnels_of, unknown_nodes) = Default::default();
        Agents {
            first,
            store,
            clock,
            leadership,
            network,
            known,
            tunnels,
            tunnels_of,
            unknown_nodes,
        }
    }

    pub(crate) fn set_network(&self, network: Arc<dyn Network>) {
        let _ = self.network.set(network);
    }

    pub(crate) fn network(&self) -> Result<&dyn Network> {
        self.network.get().map(|network| &**network).ok_or_else(|| {
            Error::conflict(ErrorCode::NoHosts, "this server does not support other hosts")
        })
    }

    /// Updates the cached row of a host. Call it whenever a host's row was stored.
    pub(crate) fn remember(&self, host: &Host) -> Result<()> {
        let Some(id) = host.key() else { return Ok(()) };
        let network = self.network()?;
        let mut known = self.known.lock();
        match known.get_mut(&id) {
            Some(same) if (same.host.address, &same.host.name) == (host.address, &host.name) => {
                same.host = host.clone()
            }
            _ => {
                let agent = network.agent(host).with_claim(&self.leadership.claim);
                known.insert(id, Known { host: host.clone(), agent, seen: Seen::default() });
            }
        }
        Ok(())
    }

    pub(crate) fn forget(&self, id: &HostId) {
        self.known.lock().remove(id);
    }

    /// Updates the last known state of a host.
    pub(crate) fn note(&self, id: &HostId, change: impl FnOnce(&mut Seen)) {
        if let Some(known) = self.known.lock().get_mut(id) {
            change(&mut known.seen);
        }
    }

    /// All hosts except the first one.
    pub fn others(&self) -> Vec<Known> {
        self.known.lock().values().cloned().collect()
    }

    pub fn known(&self, id: &HostId) -> Option<Known> {
        self.known.lock().get(id).cloned()
    }

    /// Whether the first host is the only host.
    pub fn is_alone(&self) -> bool {
        self.known.lock().is_empty()
    }

    /// Whether the host is unknown or did not answer its last health check. Always false for the
    /// first host.
    pub fn is_silent(&self, host: Option<&HostId>) -> bool {
        host.is_some_and(|id| {
            self.known.lock().get(id).is_none_or(|known| known.seen.silent.is_some())
        })
    }

    /// The first host, and the others that answer.
    pub fn answering(&self) -> Vec<Option<HostId>> {
        std::iter::once(None)
            .chain(
                self.known
                    .lock()
                    .values()
                    .filter(|k| k.seen.silent.is_none())
                    .map(|k| k.host.key()),
            )
            .collect()
    }

    /// The client of a host's agent. Fails at once if the host did not answer last time; a task
    /// calls it every few seconds until it does.
    pub(crate) fn agent(&self, host: Option<&HostId>) -> Result<Agent> {
        let Some(id) = host else { return Ok(self.first.clone()) };
        // Hosts of earlier versions would obey a replaced control plane.
        self.leadership.require()?;
        let all = self.known.lock();
        let known = all.get(id).ok_or_else(|| {
            Error::conflict(ErrorCode::HostRemoved, format!("host {id} was removed"))
        })?;
        match known.seen.silent {
            Some(_) => Err(Error::unavailable(ErrorCode::AgentUnreachable, silence(&known.host))),
            None => Ok(known.agent.clone()),
        }
    }

    /// An error if the host is known to speak an older protocol.
    pub(crate) fn require(&self, host: Option<&HostId>, protocol: u32) -> Result<()> {
        let all = self.known.lock();
        match host
            .and_then(|id| all.get(id))
            .filter(|known| known.seen.protocol().is_some_and(|theirs| theirs < protocol))
        {
            Some(Known { host, .. }) => {
                let sentence = format!(
                    "host {} runs an older version of Mainstay, which cannot do this; upgrade it first",
                    host.name
                );
                Err(Error::conflict(ErrorCode::HostOutdated, sentence))
            }
            None => Ok(()),
        }
    }

    /// Addresses calls to this host, regardless of the verb's node.
    pub fn on<'a>(&'a self, host: Option<&'a HostId>) -> On<'a> {
        On { agents: self, host }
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

    /// Sends the verb to its node's host, or else to the first host, on behalf of an operation.
    /// `generation` is the fencing token.
    pub async fn perform<V: Verb>(
        &self,
        operation: &str,
        generation: i64,
        verb: &V,
        progress: impl FnMut(Snapshot) + Send,
    ) -> Result<V::Reply> {
        let host = self.host_of(verb.node().filter(|_| !self.is_alone())).await?;
        self.on(host.as_ref()).perform(operation, generation, verb, progress).await
    }

    /// Like `perform`, without an operation, generation or progress. Not read-only: the verb may
    /// change or delete data.
    pub async fn look<V: Verb>(&self, verb: &V) -> Result<V::Reply> {
        self.perform("", 0, verb, |_| {}).await
    }

    /// Sends a verb whose reply is a stream.
    pub async fn chunks<V: Verb>(&self, verb: &V) -> Result<Chunks> {
        self.agent(self.host_of(verb.node()).await?.as_ref())?.chunks(verb).await
    }

    /// Replaces the credentials and keys of each repository by an encrypted ticket for this host,
    /// which expires.
    fn lend(
        &self,
        host: &HostId,
        (repositories, rights): (Vec<&mut RepositoryRef>, Rights),
    ) -> Result<()> {
        for repository in repositories {
            let ticket = Ticket {
                repository: repository.clone(),
                rights: rights.clone(),
                until: self.clock.now().plus_days(TICKET_DAYS),
            };
            let sealed = self.store.sealer().seal(
                host.as_str(),
                Ticket::KIND,
                &serde_json::to_vec(&ticket).map_err(Error::internal)?,
            )?;
            repository.keys = RepositoryKeys { own: Secret::new(sealed), recovery: vec![] };
            repository.storage.secret = None;
        }
        Ok(())
    }
}

impl On<'_> {
    /// Sends the verb to this host on behalf of an operation. A dry run ends here unless the verb
    /// is read-only.
    pub async fn perform<V: Verb>(
        self,
        operation: &str,
        generation: i64,
        verb: &V,
        progress: impl FnMut(Snapshot) + Send,
    ) -> Result<V::Reply> {
        if !mainstay_rpc::verbs::READ_ONLY.contains(&V::NAME) {
            mainstay_store::dry_run::before_effect().await;
        }
        self.agents.require(self.host, mainstay_rpc::verbs::since(V::NAME))?;
        let mut lent = None;
        if let Some(host) = self.host {
            self.agents.lend(host, lent.insert(verb.clone()).repositories())?;
        }
        self.agents
            .agent(self.host)?
            .perform(operation, generation, lent.as_ref().unwrap_or(verb), progress)
            .await
    }

    /// Like `perform`, without an operation, generation or progress. Not read-only: the verb may
    /// change or delete data.
    pub async fn look<V: Verb>(self, verb: &V) -> Result<V::Reply> {
        self.perform("", 0, verb, |_| {}).await
    }
}

/// Whether a call has failed because the host is too old for its verb. A host whose version is not
/// known yet says so itself.
pub(crate) fn lacks_verb(e: &Error) -> bool {
    matches!(e.code, ErrorCode::HostOutdated | ErrorCode::Malformed)
}

/// The error message for a host whose agent does not answer.
pub fn silence(host: &Host) -> String {
    format!("host {0} does not answer; see `mainstay host show {0}`", host.name)
}
