//! Streams a node's data from one host to another: the first data of a replica, for engines whose
//! tools copy only on one machine; the capture of a shard or a stopped node; and files that an
//! engine serves to its peers.
//!
//! A request's field `lent` names the set of files that is wanted. Without it, the node's whole
//! data is sent, as in a backup. A request with a `barrier` is the capture of a shard.

use crate::{
    agent::{Agent, CallContext},
    backup::pipe::CHUNK_BYTES,
    host::{files::blocking, owner::Owner},
    node::volumes::DATA_DIR_NAME,
    peers::{
        relay::{RelayedSource, compressing, send_source},
        remote_storage::next_chunk,
        storage_proxy::blocking_sender,
    },
    restore::sinks::DirectorySink,
};
use async_trait::async_trait;
use mainstay_drivers::{
    engine::{ClusterPeer, Node, NodePlan, ReplicaSeeding},
    files,
    peers::RemoteFiles,
    progress::Progress,
    storage::{
        SnapshotEntry, SnapshotEntryKind, SnapshotSink, SnapshotSource, SourceEntry,
        SourceEntryKind,
    },
};
use mainstay_model::{Error, ErrorCode, HostId, NodeId, Result, Secret, backup::BackupMetadata};
use mainstay_rpc::verbs::{Done, StreamNodeData, Verb};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::{collections::BTreeMap, path::Path, sync::Arc};

/// The values of `lent` in a backup of stopped nodes. The first asks for the copy of the data that
/// was made on the node's disk during the stop, and the second for the stopped node's own data.
pub(crate) const COPY_FILE_SET: &str = "mainstay/backup-copy";
pub(crate) const STOPPED_FILE_SET: &str = "mainstay/stopped-data";

impl Agent {
    /// Sends a node's data to a host that knows the password of the cluster's replicas.
    pub(crate) async fn stream_node_data(
        &self,
        verb: StreamNodeData,
        context: &CallContext,
    ) -> Result<Done> {
        let plan = self.plan_for_peer(&verb.node, &verb.password)?;
        // Servers make one copy at a time.
        let _lock = self
            .locks
            .acquire(
                format!("copy/{}/{}", plan.id, verb.lent.as_deref().unwrap_or_default()),
                &context.progress,
            )
            .await?;
        let work = async {
            let node = self.node(&plan).await?;
            let source = match (&verb.barrier, &verb.lent) {
                (Some(barrier), _) => {
                    self.capture_as_group_member(&node, barrier, None, context).await?
                }
                (None, Some(name)) if name == COPY_FILE_SET || name == STOPPED_FILE_SET => {
                    let is_copied = name == COPY_FILE_SET;
                    self.capture_stopped_node(&plan, is_copied).await?
                }
                (None, Some(name)) => self.multi_primary(&node)?.serve_files(&node, name).await?,
                (None, None) => {
                    self.backups(&plan.engine)?.capture(&node, &context.progress).await?
                }
            };
            let send = compressing(blocking_sender(&context.streams), verb.compress);
            blocking(move || Ok(send_source(source, &send)?)).await
        };
        // This never ends. It only cancels the work when the caller is gone.
        let abandoned = async {
            context.streams.closed().await;
            context.progress.cancel();
            std::future::pending().await
        };
        tokio::select! { result = work => result.map(|()| Done {}), never = abandoned => never }
    }

    /// Returns the node's stored plan, if `password` is that of the cluster's replicas.
    pub(crate) fn plan_for_peer(&self, node: &NodeId, password: &Secret) -> Result<NodePlan> {
        // The hashes are compared, so that the time of the comparison reveals nothing about the
        // password.
        let hash = |secret: &Secret| Sha256::digest(secret.reveal());
        let plan = self.registry.find(node)?.map(|record| record.plan);
        let plan = plan.filter(|plan| hash(&plan.accounts.replication) == hash(password));
        plan.ok_or_else(|| {
            Error::forbidden(
                "this host has no such node, or the password of its replicas is another",
            )
        })
    }

    /// Fills the empty data directory of `node` from `upstream`, which runs on `host`.
    pub(crate) async fn seed_from(
        &self,
        host: &HostId,
        seeding: &dyn ReplicaSeeding,
        node: &Node,
        upstream: &ClusterPeer,
        progress: &Progress,
    ) -> Result<()> {
        let peer = self.peer_client(host, &upstream.name)?;
        progress.start_phase(&format!("copying the data of {}", upstream.name));
        let verb = StreamNodeData {
            node: upstream.node.clone(),
            password: node.plan.accounts.replication.clone(),
            barrier: None,
            lent: None,
            compress: false,
        };
        let engine = Arc::clone(self.engine(&node.plan.engine)?);
        let owner = Owner::for_user(node.installed.user.as_deref())?;
        let map_path =
            move |snapshot_path: &Path| engine.capabilities().backups?.restored_path(snapshot_path);
        let sink = DirectorySink::new(
            self.volumes.verified_root(&node.plan)?.open(DATA_DIR_NAME)?,
            owner,
            map_path,
        );
        let metadata = copy_from_peer(&peer, &verb, sink, progress).await?;
        let checks = self.backups(&node.plan.engine)?.prepare_restore(node, &metadata).await?;
        if let Some(failed) = checks.iter().find(|check| check.failed()) {
            return Err(Error::integrity(format!(
                "the copy of {} is damaged: {}",
                upstream.name, failed.detail
            )));
        }
        seeding.make_replica(node, upstream).await
    }

    /// Returns a client of the agent on `host`. The error names `node`.
    pub(crate) fn peer_client(
        &self,
        host: &HostId,
        node: &str,
    ) -> Result<mainstay_rpc::AgentClient> {
        self.dial_peer(host).ok_or_else(|| unknown_host(node))
    }

    /// Returns the means by which an engine fetches files from its peers on other hosts. Returns
    /// `None` unless the node is in a multi-primary cluster that spans hosts.
    pub(crate) fn remote_files(&self, plan: &NodePlan) -> Option<Arc<dyn RemoteFiles>> {
        let peers = plan.peers.as_ref().filter(|_| !plan.remote_nodes.is_empty())?.iter();
        let hosts = peers
            .filter_map(|peer| {
                Some((peer.node.clone(), self.dial_peer(plan.remote_nodes.get(&peer.node)?)?))
            })
            .collect();
        Some(Arc::new(PeerFileFetcher { hosts, password: plan.accounts.replication.clone() }))
    }
}

fn unknown_host(node: &str) -> Error {
    Error::unavailable(
        ErrorCode::AgentUnreachable,
        format!("this host does not know the host of {node} yet"),
    )
}

struct PeerFileFetcher {
    hosts: BTreeMap<NodeId, mainstay_rpc::AgentClient>,
    password: Secret,
}

#[async_trait]
impl RemoteFiles for PeerFileFetcher {
    async fn fetch(&self, peer: &NodeId, name: &str, into: &Path) -> Result<()> {
        let host = self.hosts.get(peer).ok_or_else(|| unknown_host(peer.as_str()))?;
        let verb = StreamNodeData {
            node: peer.clone(),
            password: self.password.clone(),
            barrier: None,
            lent: Some(name.into()),
            compress: false,
        };
        let sink =
            DirectorySink::new(files::open(into)?.into(), None, |path: &Path| Some(path.into()));
        copy_from_peer(host, &verb, sink, &Progress::default()).await.map(drop)
    }
}

/// Receives the error with which the other host ended a stream, as that comes only with the call's
/// reply.
pub(crate) type RemoteError = Arc<Mutex<Option<Error>>>;

/// Starts the stream of a node's files from another host. If reading the source fails, the second
/// value may have the cause.
pub(crate) async fn stream_from_peer(
    peer: &mainstay_rpc::AgentClient,
    verb: &impl Verb,
    progress: &Progress,
) -> Result<(RelayedSource, RemoteError)> {
    let mut chunks = peer.call_with_input(verb, None, progress).await?;
    let remote_error = RemoteError::default();
    let runtime = tokio::runtime::Handle::current();
    let read_progress = progress.clone();
    let error_slot = remote_error.clone();
    let messages = move || {
        runtime
            .block_on(next_chunk(&mut chunks, &read_progress))
            .map_err(|e| *error_slot.lock() = Some(e))
            .ok()
            .flatten()
    };
    Ok((RelayedSource::new(messages, None, None, progress), remote_error))
}

/// Writes the files that another host streams to `sink`, and returns their metadata.
pub(crate) async fn copy_from_peer(
    peer: &mainstay_rpc::AgentClient,
    verb: &impl Verb,
    sink: DirectorySink,
    progress: &Progress,
) -> Result<BackupMetadata> {
    let (source, remote_error) = stream_from_peer(peer, verb, progress).await?;
    let write_progress = progress.clone();
    blocking(move || write_source(source, &sink, &write_progress))
        .await
        .map_err(|e| remote_error.lock().take().unwrap_or(e))
}

/// Writes all entries of the source to the sink. A file that the sink does not want is still read,
/// as the stream has to move past it.
pub(crate) fn write_source(
    mut source: impl SnapshotSource,
    sink: &dyn SnapshotSink,
    progress: &Progress,
) -> Result<BackupMetadata> {
    let mut buffer = vec![0; CHUNK_BYTES];
    while let Some(SourceEntry { path, mode, mtime, kind }) = source.next().transpose()? {
        let entry = |kind| {
            Some(SnapshotEntry { path, mode, mtime, kind }).filter(|entry| sink.wants(entry))
        };
        match kind {
            SourceEntryKind::Dir => {
                if let Some(entry) = entry(SnapshotEntryKind::Dir) {
                    sink.create_dir(&entry)?;
                }
            }
            SourceEntryKind::Symlink { .. } => {
                return Err(Error::failed(
                    ErrorCode::UnexpectedFile,
                    "a copy for a replica has a symbolic link",
                ));
            }
            SourceEntryKind::File { size, open, .. } => {
                let mut file = entry(SnapshotEntryKind::File { size: size.unwrap_or(0) })
                    .map(|entry| sink.create_file(&entry))
                    .transpose()?;
                let mut reader = open()?;
                while let read @ 1.. = reader.read(&mut buffer)? {
                    if let Some(file) = &mut file {
                        file.write(&buffer[..read])?;
                    }
                    progress.add(read as u64);
                }
                if let Some(file) = file {
                    file.finish()?;
                }
            }
        }
    }
    source.finish()
}
