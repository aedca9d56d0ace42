//! Galera: MariaDB's multi-primary mode.
//!
//! Each commit is sent to all nodes, which certify it independently and in the same order. So all
//! nodes share one position: the cluster's state UUID and the sequence number of the last change.
//! The server saves it on a clean stop. After a crash, it must be recovered from the tables with
//! `--wsrep-recover` before the next start, or the node would receive a full state transfer. That
//! is why Mainstay restarts a crashed node, and the process supervisor does not.
//!
//! New nodes get their data from another node, through the server's own state transfer scripts.

use crate::{
    MariaDb,
    config::{self, first_two_values, main_file},
    connect::{Session, admin_session},
    event_owners,
    galera_config::provider_library,
    role::{self, Role},
    storage_engines,
    tools::{require_success, tool},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Exposure, Node, ServiceSpec},
    files::{self, unblocked},
    multi_primary::{ClusterBootstrap, MultiPrimary, QuorumStatus},
    progress::Progress,
    runtime::{FileSpec, InstanceState},
};
use mainstay_engine_support::{arg, served_instance};
use mainstay_model::{Error, ErrorCode, node::WalPosition};
use std::{collections::BTreeMap, path::Path};

/// Galera's saved state: the state UUID and the sequence number.
const STATE_FILE: &str = "grastate.dat";
/// This file exists while a state snapshot transfer (SST) is being received.
const SST_MARKER: &str = "sst_in_progress";
/// A state snapshot transfer deletes this file first, and restores it when it is complete.
const SYSTEM_TABLESPACE: &str = "ibdata1";
/// The state UUID of a server that crashed during DDL or during a state snapshot transfer.
const NIL_UUID: &str = "00000000-0000-0000-0000-000000000000";

const WSREP_STATUS: &str = "SHOW GLOBAL STATUS WHERE Variable_name IN ('wsrep_ready', 'wsrep_cluster_status', \
                        'wsrep_local_state_comment', 'wsrep_cluster_state_uuid', 'wsrep_last_committed')";
const MEMBERS: &str = "SELECT node_name FROM mysql.wsrep_cluster_members";

#[async_trait]
impl MultiPrimary for MariaDb {
    fn notes(&self) -> &'static [&'static str] {
        &[
            "All nodes accept writes. A committed write is on all connected nodes, so the crash of one loses nothing.",
            "If two transactions change the same rows on different nodes, one of them fails at commit; retry it in the application.",
            "While a table's structure is changed (DDL), writes wait on all nodes.",
            "Only InnoDB tables with a primary key are replicated reliably. Rows of other storage engines stay on the node that wrote them.",
            "Writes need a majority of the nodes: with two nodes, the crash of one stops them. Use three or more.",
            "Writes are as slow as the slowest node. Point-in-time recovery is not available.",
        ]
    }

    fn bootstrap(&self) -> Option<&dyn ClusterBootstrap> {
        Some(self)
    }

    /// Creates the data directory with only a role file, because an empty one would count as lost.
    async fn join(&self, node: &Node, _member: &ClusterPeer, progress: &Progress) -> Result<()> {
        progress.start_phase("the other nodes send their data when it starts");
        node.put_dir(&node.paths.data).await?;
        role::write(node, &node.paths.data, &Role::Primary).await.map(drop)
    }

    async fn sole_copies(&self, node: &Node, absent: &ClusterPeer) -> Result<Option<String>> {
        storage_engines::describe_unreplicated_rows(node, absent).await
    }

    async fn take_over_jobs(&self, node: &Node, leaving: &ClusterPeer) -> Result<()> {
        event_owners::take_over(node, leaving).await
    }

    async fn membership(&self, node: &Node) -> Result<QuorumStatus> {
        let mut session = admin_session(node).await?;
        let status = wsrep_status(&mut session).await?;
        let field = |key: &str| status.get(key).map(String::as_str).unwrap_or_default();
        let serves = field("wsrep_ready") == "ON" && field("wsrep_cluster_status") == "Primary";
        let mut others = vec![];
        if serves {
            let names = session
                .rows("looking for the other nodes", MEMBERS)
                .await?
                .into_iter()
                .flatten()
                .flatten();
            others = names.filter(|name| *name != node.plan.name).collect();
        }
        let reason = format!(
            "it is not connected to a majority of the nodes (state {}, {})",
            field("wsrep_cluster_status"),
            field("wsrep_local_state_comment")
        );
        Ok(QuorumStatus {
            serves,
            others,
            position: parse_position(&status),
            detail: (!serves).then_some(reason),
        })
    }
}

#[async_trait]
impl ClusterBootstrap for MariaDb {
    fn bootstrap_service(&self, node: &Node) -> ServiceSpec {
        let mut service = config::service(node);
        service.spec.args.push("--wsrep-new-cluster".into());
        service
    }

    async fn last_position(&self, node: &Node) -> Result<WalPosition> {
        let saved = SavedState::read(node)?;
        if is_partial(&node.paths.data, saved.as_ref()) {
            let message = format!(
                "{} has only a part of the data: it was being copied from another node",
                node.plan.name
            );
            return Err(Error::conflict(ErrorCode::CopyIncomplete, message));
        }
        let known = match &saved {
            Some(state) if state.seqno >= 0 => state.clone(),
            _ => recover_state(node).await?,
        };
        let missing = || {
            Error::failed(
                ErrorCode::NoPosition,
                format!("the data of {} does not say which changes it has", node.plan.name),
            )
        };
        bootstrap_position(saved.as_ref(), &known).ok_or_else(missing)
    }
}

async fn wsrep_status(session: &mut Session) -> Result<BTreeMap<String, String>> {
    Ok(session
        .rows("looking for the other nodes", WSREP_STATUS)
        .await?
        .into_iter()
        .filter_map(first_two_values)
        .collect())
}

fn parse_position(status: &BTreeMap<String, String>) -> Option<WalPosition> {
    let state = SavedState {
        uuid: status.get("wsrep_cluster_state_uuid")?.clone(),
        seqno: status.get("wsrep_last_committed")?.parse().ok()?,
    };
    state.position()
}

/// Returns the position of the running node, for its backups.
pub(super) async fn position(session: &mut Session) -> Result<Option<WalPosition>> {
    Ok(parse_position(&wsrep_status(session).await?))
}

/// A position as Galera saves it in `grastate.dat`.
#[derive(Debug, Clone, PartialEq)]
struct SavedState {
    /// The cluster's state UUID.
    uuid: String,
    /// The sequence number of the last transaction, or -1 if it is unknown.
    seqno: i64,
}

impl SavedState {
    /// Returns `None` if there is no saved state, as on a new node or in restored data.
    fn read(node: &Node) -> Result<Option<SavedState>> {
        match files::read_to_string(node.paths.data.join(STATE_FILE)) {
            Ok(text) => Ok(SavedState::parse(&text)),
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(e) => {
                Err(Error::from(e).context(format!("reading {STATE_FILE} of {}", node.plan.name)))
            }
        }
    }

    fn parse(text: &str) -> Option<SavedState> {
        let value = |key: &str| text.lines().find_map(|line| line.strip_prefix(key)).map(str::trim);
        Some(SavedState { uuid: value("uuid:")?.into(), seqno: value("seqno:")?.parse().ok()? })
    }

    /// Returns the content of `grastate.dat`. Every node is marked `safe_to_bootstrap`, because
    /// Mainstay chooses the one that bootstraps.
    fn text(&self) -> String {
        let uuid = &self.uuid;
        let seqno = self.seqno;
        format!(
            "# GALERA saved state\nversion: 2.1\nuuid:    {uuid}\nseqno:   {seqno}\nsafe_to_bootstrap: 1\n"
        )
    }

    /// Returns `None` if the UUID or the sequence number is unknown.
    fn position(&self) -> Option<WalPosition> {
        if self.uuid == NIL_UUID {
            return None;
        }
        let seqno = u64::try_from(self.seqno).ok()?;
        let text = format!("{}:{seqno}", self.uuid);
        Some(WalPosition::from_transactions(format!("galera/{}", self.uuid), text, seqno))
    }
}

/// Whether the data is from an interrupted state snapshot transfer. If the saved state has a
/// sequence number, the transfer had not begun to replace the data.
fn is_partial(data: &Path, saved: Option<&SavedState>) -> bool {
    // A failed transfer deletes its marker, but leaves no system tablespace either.
    let is_transfer =
        files::exists(data.join(SST_MARKER)) || !files::exists(data.join(SYSTEM_TABLESPACE));
    is_transfer && saved.is_none_or(|state| state.seqno < 0)
}

/// Returns the position by which the node that bootstraps the cluster is chosen. That is `known`,
/// lowered by less than one transaction if the saved state shows an interruption that may have left
/// the data incomplete. Another node with equal data then wins, and this one gets a state transfer.
fn bootstrap_position(saved: Option<&SavedState>, known: &SavedState) -> Option<WalPosition> {
    let position = known.position()?;
    let penalty = u64::from(saved.is_some_and(|state| state.uuid == NIL_UUID));
    Some(WalPosition { bytes: position.bytes.saturating_sub(penalty), ..position })
}

/// Runs `--wsrep-recover`, which performs crash recovery and prints the last position.
async fn recover_state(node: &Node) -> Result<SavedState> {
    let args = vec![format!("--defaults-file={}", arg(&main_file(node))), "--wsrep-recover".into()];
    let output = require_success(
        "mariadbd --wsrep-recover",
        node,
        node.runtime.exec(tool(node, "mariadbd", args)?).await?,
    )?;
    let missing = || {
        Error::failed(
            ErrorCode::NoPosition,
            format!("the server does not say which changes {} has", node.plan.name),
        )
    };
    parse_recovered_state(&output.stderr).ok_or_else(missing)
}

/// Parses the log line `… WSREP: Recovered position: 6c2…:17`. More may follow after a comma.
fn parse_recovered_state(log: &str) -> Option<SavedState> {
    let position = log.lines().rev().find_map(|line| line.split("Recovered position: ").nth(1))?;
    let (uuid, seqno) = position.split(',').next()?.trim().rsplit_once(':')?;
    Some(SavedState { uuid: uuid.into(), seqno: seqno.parse().ok()? })
}

/// Saves the node's recovered position before a start, so that an incremental state transfer is
/// enough.
pub(super) async fn prepare_start(node: &Node) -> Result<()> {
    if node.plan.peers.is_none() || node.exposure == Exposure::Isolated {
        return Ok(());
    }
    provider_library(node)?;
    if node.runtime.inspect(&served_instance(node)).await?.state == InstanceState::Running {
        return Ok(());
    }
    let Some(mut state) = SavedState::read(node)? else { return Ok(()) };
    let is_intact = state.uuid != NIL_UUID && !files::exists(node.paths.data.join(SST_MARKER));
    if state.seqno < 0 && is_intact {
        let recovered = recover_state(node).await?;
        state.seqno = if recovered.uuid == state.uuid { recovered.seqno } else { state.seqno };
    }
    let spec = FileSpec {
        path: node.paths.data.join(STATE_FILE),
        content: state.text().into_bytes(),
        mode: 0o600,
    };
    node.put_files(vec![spec]).await
}

/// Writes the role file, which a state transfer deletes. Also deletes a leftover transfer marker,
/// which would make the data count as partial after the next crash.
pub(super) async fn after_start(node: &Node) -> Result<()> {
    if node.plan.peers.is_none() {
        return Ok(());
    }
    match unblocked::remove_file(node.paths.data.join(SST_MARKER)).await {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            return Err(Error::from(e).context(format!("removing {SST_MARKER}")));
        }
        _ => {}
    }
    match role::is_replica(&node.paths.data) {
        Some(_) => Ok(()),
        None => role::write(node, &node.paths.data, &Role::Primary).await.map(drop),
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::*;
    use mainstay_model::node::TRANSACTION_BYTES;

    const HISTORY: &str = "6c2d0f1e-e0a6-11f0-8d0a-3f1c5f4b6a7e";

    #[test]
    fn a_state_is_read_as_it_is_written() {
        let state = SavedState { uuid: HISTORY.into(), seqno: 17 };
        assert_eq!(SavedState::parse(&state.text()), Some(state.clone()));
        let position = state.position().unwrap();
        assert_eq!(
            (position.text, position.bytes),
            (format!("{HISTORY}:17"), 17 * TRANSACTION_BYTES)
        );
        for (uuid, seqno) in [(HISTORY, -1), (NIL_UUID, 17)] {
            assert_eq!(SavedState { uuid: uuid.into(), seqno }.position(), None);
        }
        assert_eq!(SavedState::parse("uuid: x\n"), None);
    }

    #[test]
    fn doubtful_data_is_older_than_equal_data_only() {
        let known = |seqno| SavedState { uuid: HISTORY.into(), seqno };
        let crashed = SavedState { uuid: NIL_UUID.into(), seqno: -1 };
        let bytes = |saved, seqno| bootstrap_position(saved, &known(seqno)).unwrap().bytes;
        assert!(bytes(None, 16) < bytes(Some(&crashed), 17));
        assert!(bytes(Some(&crashed), 17) < bytes(Some(&known(-1)), 17));
    }

    #[test]
    fn an_interrupted_copy_is_told_from_data() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str| std::fs::write(dir.path().join(name), "").unwrap();
        let [clean, running] = [17, -1].map(|seqno| SavedState { uuid: HISTORY.into(), seqno });
        let is_partial = |saved| is_partial(dir.path(), saved);
        assert!(is_partial(None), "it is empty");
        assert!(is_partial(Some(&running)), "it is empty");
        write(SYSTEM_TABLESPACE);
        assert!(!is_partial(None));
        assert!(!is_partial(Some(&running)));
        write(SST_MARKER);
        assert!(is_partial(Some(&running)));
        assert!(!is_partial(Some(&clean)));
    }

    #[test]
    fn the_server_says_what_it_found() {
        let line = |rest: &str| {
            format!(
                "2026-12-23 16:58:03 0 [Note] WSREP: Recovered position: {HISTORY}:17{rest}\n2026 [Note] bye\n"
            )
        };
        for log in [line(""), line(",0-1-9")] {
            assert_eq!(
                parse_recovered_state(&log),
                Some(SavedState { uuid: HISTORY.into(), seqno: 17 })
            );
        }
        assert_eq!(parse_recovered_state("[ERROR] no space"), None);
    }
}
