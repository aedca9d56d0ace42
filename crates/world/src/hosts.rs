//! The connections to other hosts, which a test can cut. All of them lead to the one agent of the
//! simulated world. [`Relay`] lets that agent open storages with the tickets of other hosts.

use async_trait::async_trait;
use mainstay_drivers::storage::{RepositoryRef, Storage, StorageReport, StorageSpec, Storages};
use mainstay_model::{HostId, Result, fleet::Host};
use mainstay_rpc::{AgentClient, Dialer, PeerStream, verbs::peers::RepositoryTicket};
use mainstay_store::Sealer;
use parking_lot::Mutex;
use std::{collections::BTreeMap, io, path::PathBuf, sync::Arc};
use tokio::net::UnixStream;
use tokio_util::sync::CancellationToken;

/// The link to each host: a token that is cancelled while the host is unreachable.
#[derive(Default)]
pub struct Hosts(Mutex<BTreeMap<HostId, CancellationToken>>);

impl Hosts {
    /// Ends the host's connections, and refuses new ones. Its nodes keep running.
    pub fn silence(&self, host: &HostId) {
        self.link(host).cancel();
    }

    pub fn reconnect(&self, host: &HostId) {
        if self.is_silent(host) {
            self.0.lock().insert(host.clone(), CancellationToken::new());
        }
    }

    pub fn is_silent(&self, host: &HostId) -> bool {
        self.link(host).is_cancelled()
    }

    pub fn reconnect_all(&self) {
        self.ids().iter().for_each(|host| self.reconnect(host));
    }

    fn ids(&self) -> Vec<HostId> {
        self.0.lock().keys().cloned().collect()
    }

    /// Returns the host's token. A host that is not known yet is added as reachable.
    fn link(&self, host: &HostId) -> CancellationToken {
        self.0.lock().entry(host.clone()).or_default().clone()
    }

    /// Returns a client that reaches the agent at `socket` only while `host` is not silenced.
    pub(crate) fn agent(self: &Arc<Self>, host: &Host, socket: PathBuf) -> AgentClient {
        let hosts = self.clone();
        let id = host.id.clone();
        let dial: Dialer = Arc::new(move || Box::pin(connect(hosts.link(&id), socket.clone())));
        AgentClient::remote(dial, format!("host {} does not answer", host.name))
    }
}

/// Connects to `socket` through a pipe that breaks when `link` is cancelled.
async fn connect(link: CancellationToken, socket: PathBuf) -> io::Result<Box<dyn PeerStream>> {
    if link.is_cancelled() {
        return Err(io::ErrorKind::HostUnreachable.into());
    }
    let mut agent = UnixStream::connect(socket).await?;
    let (near, mut far) = tokio::io::duplex(64 * 1024);
    tokio::spawn(async move {
        link.run_until_cancelled(tokio::io::copy_bidirectional(&mut far, &mut agent)).await
    });
    Ok(Box::new(near))
}

/// Storages that also accept tickets. Other hosts get no repository key, but a ticket in its place:
/// the encrypted repository, which only the first host can decrypt. This type takes that role.
pub struct Relay {
    pub storages: Arc<dyn Storages>,
    pub hosts: Arc<Hosts>,
    pub sealer: Sealer,
}

impl Relay {
    /// Returns the repository that a ticket stands for, or `repository` if its key is no ticket.
    fn redeem(&self, repository: &RepositoryRef) -> RepositoryRef {
        let open = |host: HostId| {
            self.sealer
                .open(host.as_str(), RepositoryTicket::KIND, repository.keys.own.reveal())
                .ok()
        };
        let ticket = self
            .hosts
            .ids()
            .into_iter()
            .find_map(open)
            .and_then(|json| serde_json::from_slice::<RepositoryTicket>(&json).ok());
        ticket.map_or_else(|| repository.clone(), |ticket| ticket.repository)
    }
}

#[async_trait]
impl Storages for Relay {
    fn kinds(&self) -> Vec<&'static str> {
        self.storages.kinds()
    }

    async fn check(&self, spec: &StorageSpec) -> Result<StorageReport> {
        self.storages.check(spec).await
    }

    async fn open(&self, repository: &RepositoryRef, create: bool) -> Result<Arc<dyn Storage>> {
        self.storages.open(&self.redeem(repository), create).await
    }

    async fn remove(&self, repository: &RepositoryRef) -> Result<()> {
        self.storages.remove(&self.redeem(repository)).await
    }
}
