//! Multi-primary clusters of KeyDB, whose nodes all accept writes and replicate from each other.

use crate::{
    RedisFamily, config,
    connect::{Session, admin_session, admin_session_with_timeout, peer_admin_session},
    info::Info,
    keydb::{BOOTSTRAP_SETTING, PARTIAL_COPY_FILE},
    names::DUMP_FILE,
    replicate,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node, ServiceSpec},
    files::{self, unblocked},
    multi_primary::{ClusterBootstrap, MultiPrimary, QuorumStatus},
    progress::Progress,
    runtime::InstanceState,
};
use mainstay_engine_support::{remove_file, served_instance, staged::SERVER_STALL_TIMEOUT};
use mainstay_model::{Error, ErrorCode, node::WalPosition};
use redis::cmd;
use std::{collections::BTreeMap, net::IpAddr, time::UNIX_EPOCH};

/// Deletes the snapshot that a stopped node has left from an unfinished join.
pub(super) async fn remove_partial_copy(node: &Node) -> Result<()> {
    let is_multi_primary = node.plan.peers.is_some();
    if !is_multi_primary
        || node.runtime.inspect(&served_instance(node)).await?.state == InstanceState::Running
    {
        return Ok(());
    }
    remove_file(&node.paths.data.join(PARTIAL_COPY_FILE)).await
}

/// Saves a snapshot if a multi-primary node has none, as it would otherwise count as an unfinished
/// copy.
pub(super) async fn save_first_snapshot(node: &Node) -> Result<()> {
    let is_multi_primary = node.plan.peers.is_some();
    if !is_multi_primary || files::is_file(node.paths.data.join(DUMP_FILE)) {
        return Ok(());
    }
    admin_session_with_timeout(node, SERVER_STALL_TIMEOUT)
        .await?
        .query("writing a snapshot", &cmd("SAVE"))
        .await
}

/// Returns the addresses that a node replicates from, each with whether all of that node's data has
/// arrived.
pub(super) fn replication_links(info: &Info) -> BTreeMap<String, bool> {
    let link = |i: usize| {
        let field = |name: &str| {
            info.text(&if i == 0 { format!("master_{name}") } else { format!("master_{i}_{name}") })
        };
        Some((format!("{}:{}", field("host")?, field("port")?), field("link_status") == Some("up")))
    };
    (0..).map_while(link).collect()
}

fn peer_address(node: &ClusterPeer) -> String {
    format!("{}:{}", node.address, node.port)
}

/// Opens a session with each peer that accepts connections.
async fn running_peers(node: &Node) -> Result<Vec<(&ClusterPeer, Session)>> {
    let mut sessions = vec![];
    for peer in node.plan.peers.iter().flatten() {
        match peer_admin_session(node, peer).await {
            Ok(session) => sessions.push((peer, session)),
            Err(e) if e.code == ErrorCode::NoServer => {}
            Err(e) => return Err(e),
        }
    }
    Ok(sessions)
}

/// Adds a primary to replicate from. Succeeds if the node replicates from it already.
async fn follow(session: &mut Session, address: IpAddr, port: u16) -> Result<()> {
    session
        .query("following another node", cmd("REPLICAOF").arg(address.to_string()).arg(port))
        .await
}

/// Takes a joining node one step further: it copies the data of all running peers, saves it, and
/// then opens its port. Call this again until the node is ready.
async fn advance_join(node: &Node) -> Result<()> {
    let mut session = admin_session_with_timeout(node, SERVER_STALL_TIMEOUT).await?;
    let others = running_peers(node).await?;
    for (peer, _) in &others {
        follow(&mut session, peer.address, peer.port).await?;
    }
    let links = replication_links(&session.info().await?);
    let has_all_data = !others.is_empty()
        && others.iter().all(|(peer, _)| links.get(&peer_address(peer)) == Some(&true));
    // `SAVE` is refused while another snapshot is being written. The next call tries again.
    if !has_all_data || session.query::<()>("writing a snapshot", &cmd("SAVE")).await.is_err() {
        return Ok(());
    }
    session
        .query::<()>("opening its port", cmd("CONFIG").arg("SET").arg("port").arg(node.plan.port))
        .await?;
    // List the peers again, so that of two nodes that join at once, the later one finds the other.
    for (peer, mut peer_session) in running_peers(node).await? {
        follow(&mut session, peer.address, peer.port).await?;
        follow(&mut peer_session, node.plan.address, node.plan.port).await?;
    }
    // An earlier call may have renamed the file already. The probe takes the new `dbfilename` as
    // the sign that the node has joined.
    match unblocked::rename(
        node.paths.data.join(PARTIAL_COPY_FILE),
        node.paths.data.join(DUMP_FILE),
    )
    .await
    {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(e.into()),
        _ => {
            session
                .query(
                    "naming its snapshot",
                    cmd("CONFIG").arg("SET").arg("dbfilename").arg(DUMP_FILE),
                )
                .await
        }
    }
}

#[async_trait]
impl MultiPrimary for RedisFamily {
    fn notes(&self) -> &'static [&'static str] {
        &[
            "Every node accepts writes and sends them to the others afterwards. If two nodes change one key, they may keep different values.",
            "A node that crashes loses the writes that it had not sent yet. If all nodes crash, up to a minute of writes is lost.",
            "A node that starts again copies all data from the others. A restore stops all nodes, as they would merge old data back in.",
        ]
    }

    fn bootstrap(&self) -> Option<&dyn ClusterBootstrap> {
        Some(self)
    }

    async fn join(&self, node: &Node, _member: &ClusterPeer, _progress: &Progress) -> Result<()> {
        replicate::bootstrap(node).await
    }

    async fn admit_member(&self, node: &Node) -> Result<()> {
        advance_join(node).await.or_else(|e| if e.is_transient() { Ok(()) } else { Err(e) })
    }

    async fn remove_member(&self, node: &Node, leaving: &ClusterPeer) -> Result<()> {
        let others = running_peers(node).await?.into_iter().map(|(_, session)| session);
        for mut session in
            others.chain(crate::connect::admin_session_if_running(node).await?).collect::<Vec<_>>()
        {
            if replication_links(&session.info().await?).contains_key(&peer_address(leaving)) {
                session
                    .query::<()>(
                        "forgetting a node",
                        cmd("REPLICAOF")
                            .arg("REMOVE")
                            .arg(leaving.address.to_string())
                            .arg(leaving.port),
                    )
                    .await?;
            }
        }
        Ok(())
    }

    async fn sole_copies(&self, node: &Node, absent: &ClusterPeer) -> Result<Option<String>> {
        if absent.name == node.plan.name {
            // A running node forwards each write at once.
            return Ok(None);
        }
        Err(Error::conflict(
            ErrorCode::CoverageUnknown,
            "KeyDB acknowledges a write before the other nodes have it",
        ))
    }

    async fn membership(&self, node: &Node) -> Result<QuorumStatus> {
        let links = replication_links(&admin_session(node).await?.info().await?);
        let linked = node
            .plan
            .peers
            .iter()
            .flatten()
            .filter(|peer| links.get(&peer_address(peer)) == Some(&true));
        Ok(QuorumStatus {
            serves: true,
            others: linked.map(|peer| peer.name.clone()).collect(),
            position: None,
            detail: None,
        })
    }
}

#[async_trait]
impl ClusterBootstrap for RedisFamily {
    fn bootstrap_service(&self, node: &Node) -> ServiceSpec {
        let mut first = node.clone();
        first.plan.settings.insert(BOOTSTRAP_SETTING.into(), String::new());
        config::service(self.flavour, &first)
    }

    /// Uses the time of the snapshot. The nodes have no common replication offset, but they share a
    /// host and its clock.
    async fn last_position(&self, node: &Node) -> Result<WalPosition> {
        let written = match files::metadata(node.paths.data.join(DUMP_FILE)) {
            Err(e)
                if e.kind() == std::io::ErrorKind::NotFound
                    && files::is_file(crate::role::file_path(&node.paths.data)) =>
            {
                return Err(Error::conflict(
                    ErrorCode::CopyIncomplete,
                    format!("{} had not copied all data yet", node.plan.name),
                ));
            }
            found => found?.modified()?,
        };
        let micros =
            written.duration_since(UNIX_EPOCH).map_err(Error::internal)?.as_micros() as u64;
        Ok(WalPosition::from_bytes(
            node.plan.cluster.to_string(),
            format!("snapshot of {}", mainstay_model::Time(micros as i64)),
            micros,
        ))
    }
}
