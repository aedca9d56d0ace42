//! Helpers for any engine that need no connection to the server, such as a node's process state and
//! derived secrets.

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

/// The instance that serves a node. (An isolated one has a name only its starter knows.)
pub fn served_instance(node: &Node) -> InstanceId {
    InstanceId(node.plan.id.to_string())
}

/// A secret for one purpose that all nodes of a cluster know, and that says nothing of the others.
pub fn derived(node: &Node, purpose: &str) -> [u8; 32] {
    let sum = hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, node.plan.accounts.admin.reveal().as_bytes()),
        purpose.as_bytes(),
    );
    std::array::from_fn(|at| sum.as_ref()[at])
}

/// The error of a node that must not start empty.
pub fn data_lost(node: &Node, missing: &Path) -> Error {
    let sentence = format!(
        "{} has lost its data ({} is missing) and does not start empty",
        node.plan.name,
        missing.display()
    );
    Error::failed(ErrorCode::DataLost, sentence)
}

pub async fn without_server(node: &Node, now: Time) -> NodeObservation {
    by_process(node, NodeObservation::unknown(now, "the server does not accept connections"), None)
        .await
}

/// Whether a connection to a Unix socket failed because the server listens, but has stopped
/// accepting. Probes of a server that hangs fill its backlog, and such a server is not starting.
pub fn is_backlog_full(error: &dyn std::error::Error) -> bool {
    let Some(source) = error.source() else { return false };
    // The Redis client shares its causes.
    let shared = source
        .downcast_ref::<Arc<dyn std::error::Error + Send + Sync>>()
        .and_then(|cause| cause.downcast_ref::<io::Error>());
    source
        .downcast_ref::<io::Error>()
        .or(shared)
        .is_some_and(|cause| cause.kind() == io::ErrorKind::WouldBlock)
}

/// The state of a node on whose address nobody listens: the runtime knows whether there is a
/// process. `role_file` is one without which the server does not start.
pub async fn by_process(
    node: &Node,
    unseen: NodeObservation,
    role_file: Option<PathBuf>,
) -> NodeObservation {
    let lost = role_file.filter(|file| !files::is_file(file)).map(|file| {
        let why = "The node does not start empty, to protect the data of its replicas";
        format!(
            "{} is missing, which means that this node has lost its data. {why}",
            file.display()
        )
    });
    let (state, detail) =
        match node.runtime.inspect(&served_instance(node)).await.map(|instance| instance.state) {
            _ if node.exposure == Exposure::Isolated => return unseen,
            Ok(InstanceState::Running) => (
                EngineState::Starting,
                Some("the process is running, but does not accept connections yet".into()),
            ),
            Ok(InstanceState::Crashed { detail }) => (EngineState::Crashed, lost.or(Some(detail))),
            Ok(InstanceState::Stopped) => (EngineState::Stopped, lost),
            Err(_) => return unseen,
        };
    NodeObservation { state, detail, ..unseen }
}

/// A session with a node that may rightly be stopped: `None` where there is no process.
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

/// For the names of files, so that a check beside a served node overwrites nothing.
pub fn stem(node: &Node) -> &'static str {
    if node.exposure == Exposure::Served { "served" } else { "isolated" }
}
