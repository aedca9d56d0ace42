//! Helpers for any engine that need no connection to the server, such as a node's process state and
//! derived secrets.
//!
//! An instance is a process of the engine. The *served* instance is the one that clients reach. An
//! *isolated* one is temporary, and only the agent can connect to it.

use aws_lc_rs::hmac;
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    files,
    runtime::{InstanceId, InstanceState},
};
use mainstay_model::{
    Error, ErrorCode, Time,
    node::{EngineState, NodeObservation},
};
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

/// Returns the ID of the instance that serves a node. The ID of an isolated instance is known only
/// to the code that started it.
pub fn served_instance(node: &Node) -> InstanceId {
    InstanceId(node.plan.id.to_string())
}

/// Derives a secret for one purpose from the admin password. All nodes of a cluster get the same
/// secret, and it reveals nothing about the secrets for other purposes.
pub fn derive_secret(node: &Node, purpose: &str) -> [u8; 32] {
    let tag = hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, node.plan.accounts.admin.reveal().as_bytes()),
        purpose.as_bytes(),
    );
    std::array::from_fn(|i| tag.as_ref()[i])
}

/// The error of a node that must not start empty.
pub fn data_lost(node: &Node, missing: &Path) -> Error {
    let message = format!(
        "{} has lost its data ({} is missing) and does not start empty",
        node.plan.name,
        missing.display()
    );
    Error::failed(ErrorCode::DataLost, message)
}

/// Returns the observation of a node whose server does not accept connections.
pub async fn observe_without_server(node: &Node, now: Time) -> NodeObservation {
    observe_by_process(
        node,
        NodeObservation::unknown(now, "the server does not accept connections"),
        None,
    )
    .await
}

/// Whether a connection to a Unix socket failed because the server listens, but has stopped
/// accepting. Probes of a server that hangs fill its backlog, and such a server is not starting.
pub fn is_backlog_full(error: &dyn std::error::Error) -> bool {
    let Some(source) = error.source() else { return false };
    // The Redis client wraps its causes in an `Arc`.
    let shared = source
        .downcast_ref::<Arc<dyn std::error::Error + Send + Sync>>()
        .and_then(|cause| cause.downcast_ref::<io::Error>());
    source
        .downcast_ref::<io::Error>()
        .or(shared)
        .is_some_and(|cause| cause.kind() == io::ErrorKind::WouldBlock)
}

/// Observes a node that does not accept connections, by the state of its process. Returns `unknown`
/// for an isolated node, or if the runtime does not answer. `role_file` is a file without which the
/// server does not start.
pub async fn observe_by_process(
    node: &Node,
    unknown: NodeObservation,
    role_file: Option<PathBuf>,
) -> NodeObservation {
    let data_loss = role_file.filter(|file| !files::is_file(file)).map(|file| {
        let reason = "The node does not start empty, to protect the data of its replicas";
        format!(
            "{} is missing, which means that this node has lost its data. {reason}",
            file.display()
        )
    });
    let (state, detail) =
        match node.runtime.inspect(&served_instance(node)).await.map(|instance| instance.state) {
            _ if node.exposure == Exposure::Isolated => return unknown,
            Ok(InstanceState::Running) => (
                EngineState::Starting,
                Some("the process is running, but does not accept connections yet".into()),
            ),
            Ok(InstanceState::Crashed { detail }) => {
                (EngineState::Crashed, data_loss.or(Some(detail)))
            }
            Ok(InstanceState::Stopped) => (EngineState::Stopped, data_loss),
            Err(_) => return unknown,
        };
    NodeObservation { state, detail, ..unknown }
}

/// Turns a failed connection into `None` if the node has no running process, for callers that
/// accept a stopped node.
pub async fn unless_stopped<T>(node: &Node, session: Result<T>) -> Result<Option<T>> {
    match session {
        Err(_)
            if node.runtime.inspect(&served_instance(node)).await?.state
                != InstanceState::Running =>
        {
            Ok(None)
        }
        session => session.map(Some),
    }
}

/// Returns the stem for the names of an instance's files, so that an isolated instance does not
/// overwrite those of the served one.
pub fn instance_file_stem(node: &Node) -> &'static str {
    if node.exposure == Exposure::Served { "served" } else { "isolated" }
}
