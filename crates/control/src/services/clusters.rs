//! Creates the records of clusters and nodes, and has the guards that most requests share.
//!
//! A *copy* is a cluster that was made from the data of another one (its *source*), usually for
//! tests. An *attached* cluster is run by the user, and Mainstay only backs it up.

pub mod certificates;
pub mod data_loss;
pub mod gateways;
pub mod lost_endpoint;
pub(crate) mod masking;
pub mod plans;
pub mod pooling;
pub mod preconditions;
pub(crate) mod rolling_update;
pub mod routes;
pub mod settings;
pub mod slots;
pub mod topology;
pub mod unlogged;
pub mod updates;

use crate::{App, app, plan::hosts::placement::Placement, services::hosts::placement};
use mainstay_model::{
    ActionKind, ClusterId, ClusterName, Error, ErrorCode, HostId, Message, NodeId, Result,
    cluster::{
        Cluster, ClusterMode, ClusterSetup, ClusterStatus, CopyConfig, DesiredState, SocketAddress,
    },
    credentials::{Accounts, Credentials},
    node::{Node, NodeStatus},
    project::Project,
    shard::{MAX_SHARDS, Shard},
    size_plan::SizePlan,
};
use mainstay_rpc::verbs::NameAccounts;
use mainstay_store as store;
use std::collections::BTreeMap;

pub const MAX_REPLICAS: u32 = 7;

/// The cluster to create, as `--dry-run` shows it.
#[derive(Debug, Clone)]
pub struct Deployment {
    /// The hosts of its nodes, if they are already chosen.
    pub hosts: Vec<Option<mainstay_model::HostId>>,
    pub name: ClusterName,
    pub engine: String,
    pub version: String,
    pub mode: ClusterMode,
    /// The number of replicas. In a sharded cluster, each shard has this many.
    pub replicas: u32,
    pub shards: Option<u32>,
    pub port: u16,
    /// The size of its nodes. `None`: they share the whole machine.
    pub plan: Option<SizePlan>,
    pub warnings: Vec<Message>,
}

/// Stores a new cluster with its nodes and accounts. A restore to a new cluster uses it too.
pub(crate) async fn insert_rows(
    app: &App,
    tx: &mut mainstay_operations::Tx,
    cluster: &Cluster,
    nodes: &[Node],
    accounts: &Accounts,
) -> Result<()> {
    store::clusters::insert(tx, cluster).await?;
    for node in nodes {
        store::nodes::insert(tx, node).await?;
    }
    store::accounts::put(tx, app.store.sealer(), &cluster.id, accounts).await
}

/// Builds the record of a cluster that is being created, without nodes and without saving it.
pub(crate) fn new_cluster_record(app: &App, project: &Project, deployment: &Deployment) -> Cluster {
    Cluster {
        id: ClusterId::new(),
        project: project.id.clone(),
        name: deployment.name.clone(),
        engine: deployment.engine.clone(),
        version: deployment.version.clone(),
        mode: deployment.mode,
        desired_state: DesiredState::Running,
        phase: Some(ClusterStatus::Creating),
        phase_reason: Some("being created".into()),
        primary: None,
        protected: false,
        auto_failover: true,
        settings: BTreeMap::new(),
        allow_list: vec![],
        read_write: unassigned_address(deployment.port),
        read_only: None,
        next_node: 1,
        generation: 0,
        created_at: app.now(),
        deleted_at: None,
        bin: None,
        setup: ClusterSetup {
            server_defaults: true,
            plan: deployment.plan.clone(),
            replication: Some(mainstay_model::leader::ReplicationMode::Sync),
            ..ClusterSetup::default()
        },
        failover: None,
        pitr: None,
    }
}

/// An empty host means that no address has been assigned yet.
fn unassigned_address(port: u16) -> SocketAddress {
    SocketAddress { host: String::new(), port }
}

/// Chooses the hosts for the nodes of a new cluster: `count` nodes, or that many for each of
/// `shards`. `hosts` are the names that the user gave, if any.
pub(crate) async fn choose_hosts(
    app: &App,
    cluster: &Cluster,
    shards: Option<u32>,
    count: u32,
    hosts: &[String],
) -> Result<Placement> {
    let Some(shards) = shards else {
        return placement::choose(app, cluster, count as usize, hosts, None).await;
    };
    validate_shard_count(app, shards)?;
    placement::choose_shards(app, cluster, shards as usize, count as usize, hosts).await
}

/// An error unless a cluster can have so many shards here.
pub(crate) fn validate_shard_count(app: &App, shards: u32) -> Result<()> {
    if !(1..=MAX_SHARDS).contains(&shards) {
        return Err(Error::invalid(
            "shards",
            format!(
                "a cluster can have 1 to {MAX_SHARDS} shards; for none, restore a backup with `--new NAME --shards 0`"
            ),
        ));
    }
    super::nodes::shards::validate_endpoint_address(app.options.endpoint_address)
}

/// Creates the rows of new nodes on the hosts that [`choose_hosts`] chooses. The first node of the
/// cluster, and of each shard, is the primary.
pub(crate) async fn new_node_records(
    app: &App,
    cluster: &mut Cluster,
    shards: Option<u32>,
    count: u32,
    hosts: &[String],
) -> Result<Vec<Node>> {
    cluster.mode = if shards.is_some() { ClusterMode::Sharded } else { cluster.mode };
    let hosts = choose_hosts(app, cluster, shards, count, hosts).await?.hosts;
    Ok(new_node_records_on(app, cluster, shards, count, hosts))
}

/// Like [`new_node_records`], with one node on each of `hosts`. With shards, every `count`
/// consecutive nodes form one shard. The cluster's primary, shards and next node number are set
/// too.
pub(crate) fn new_node_records_on(
    app: &App,
    cluster: &mut Cluster,
    shards: Option<u32>,
    count: u32,
    hosts: Vec<Option<HostId>>,
) -> Vec<Node> {
    let first = cluster.next_node;
    let nodes: Vec<Node> = (0..)
        .zip(hosts)
        .map(|(i, host)| Node {
            host,
            id: NodeId::new(),
            cluster: cluster.id.clone(),
            name: format!("{}-{}", cluster.name, first + i),
            number: first + i,
            address: unassigned_address(cluster.read_write.port),
            phase: Some(NodeStatus::Creating),
            unverified: None,
            created_at: app.now(),
        })
        .collect();
    cluster.next_node += nodes.len() as i64;
    cluster.primary = nodes.first().map(|n| n.id.clone());
    let shard = |(number, nodes): (u32, &[Node])| Shard {
        number,
        primary: nodes[0].id.clone(),
        nodes: nodes.iter().map(|n| n.id.clone()).collect(),
    };
    cluster.set_shards(
        (1..=shards.unwrap_or(0)).zip(nodes.chunks(count as usize)).map(shard).collect(),
    );
    nodes
}

/// Generates the accounts of a new cluster that gets the data of a backup.
pub(crate) async fn accounts_for_backup(
    app: &App,
    cluster: &Cluster,
    metadata: Option<&mainstay_model::backup::BackupMetadata>,
) -> Result<Accounts> {
    let mut accounts = new_accounts(app, cluster).await?;
    if let Some(name) = metadata.and_then(|metadata| metadata.migrated_database.clone()) {
        accounts.user.database = Some(name);
    }
    Ok(accounts)
}

/// Generates the accounts of a new cluster. The engine chooses the names of the user and database.
pub(crate) async fn new_accounts(app: &App, cluster: &Cluster) -> Result<Accounts> {
    let names = app
        .agent
        .call(&NameAccounts { engine: cluster.engine.clone(), cluster: cluster.name.clone() })
        .await?;
    let user =
        Credentials { user: names.user, password: app::new_password(), database: names.database };
    Ok(Accounts {
        user,
        users: vec![],
        admin: app::new_password(),
        replication: app::new_password(),
    })
}

/// Fails if the cluster's desired state, primary, protection or expiry has changed since `cluster`
/// was read. Other fields are not compared.
pub(crate) async fn require_unchanged(
    tx: &mut mainstay_operations::Tx,
    cluster: &Cluster,
) -> Result<()> {
    let current = store::clusters::get(tx, &cluster.id).await?;
    let guarded_fields =
        |c: &Cluster| (c.desired_state, c.primary.clone(), c.protected, c.expires_at());
    if guarded_fields(&current) == guarded_fields(cluster) {
        return Ok(());
    }
    Err(Error::conflict(
        ErrorCode::ClusterChanged,
        format!("cluster {} was changed by another request; reload and retry", cluster.name),
    ))
}

/// An error if the cluster is deleted or being deleted.
pub fn require_not_deleted(cluster: &Cluster) -> Result<()> {
    if cluster.desired_state == DesiredState::Deleted {
        return Err(Error::conflict(
            ErrorCode::ClusterDeleted,
            format!("cluster {} was deleted", cluster.name),
        ));
    }
    Ok(())
}

/// An error if the cluster runs without Mainstay.
pub fn require_managed(cluster: &Cluster) -> Result<()> {
    if cluster.setup.attached {
        let attach = ActionKind::AttachCluster.on(&cluster.name);
        let why = format!(
            "cluster {} is attached: Mainstay only backs it up. To change its addresses or login, \
             run {attach} again",
            cluster.name
        );
        return Err(Error::conflict(ErrorCode::Attached, why).with_action(attach));
    }
    Ok(())
}

/// An error unless Mainstay runs the cluster.
pub fn require_running(cluster: &Cluster) -> Result<()> {
    require_not_deleted(cluster)?;
    require_managed(cluster)?;
    if cluster.desired_state == DesiredState::Stopped {
        return Err(Error::conflict(
            ErrorCode::ClusterStopped,
            format!("cluster {} is stopped; start it first", cluster.name),
        ));
    }
    Ok(())
}

/// Loads the topology of a cluster whose servers can be queried. Fails for any other cluster.
pub(crate) async fn load_serving_topology(
    app: &App,
    cluster: &Cluster,
) -> Result<topology::Topology> {
    require_running(cluster)?;
    let topology = topology::load(app, &cluster.id).await?;
    match topology.primary_plan() {
        Ok(_) if cluster.phase != Some(ClusterStatus::Creating) => Ok(topology),
        _ => Err(Error::conflict(
            ErrorCode::ClusterCreating,
            format!("cluster {} is still being created", cluster.name),
        )),
    }
}

/// An error if the cluster has termination protection.
pub fn require_unprotected(cluster: &Cluster, action: &str) -> Result<()> {
    if cluster.protected {
        let disable = ActionKind::DisableProtection.on(&cluster.name).without_program();
        let why = format!(
            "cluster {} has termination protection and cannot be {action}; turn it off with \
             {disable}",
            cluster.name
        );
        return Err(Error::conflict(ErrorCode::DeletionProtected, why).with_action(disable));
    }
    Ok(())
}

/// Refuses a restore after which a disposable copy would have the data of another cluster than its
/// source.
pub(crate) async fn require_accepts_backup_of(
    app: &App,
    cluster: &Cluster,
    from: &ClusterId,
) -> Result<()> {
    if *from == cluster.id || cluster.setup.copy.as_ref().is_none_or(|copy| copy.source == *from) {
        return Ok(());
    }
    masking::require_unmasked_data_allowed(app, cluster, Some(from)).await?;
    require_no_expiry(cluster)
}

/// Fails if the cluster is a copy with an expiry time. Call it before the cluster gets data that
/// its source does not have, as the expiry would delete that data.
pub(crate) fn require_no_expiry(cluster: &Cluster) -> Result<()> {
    let Some(at) = cluster.expires_at() else { return Ok(()) };
    let name = &cluster.name;
    let keep = ActionKind::DisableExpiry.on(name);
    let why = format!(
        "cluster {name} is a copy that will be deleted at {at}; choose another cluster, or run \
         {keep}"
    );
    Err(Error::invalid("to", why).with_action(keep))
}

/// Returns the settings of a cluster that is a copy of another one, and fails for any other
/// cluster.
pub(crate) fn require_copy_config(cluster: &Cluster) -> Result<&CopyConfig> {
    let name = &cluster.name;
    let not_a_copy = || {
        let copy = ActionKind::CreateCopy.on(name).without_names();
        let why = format!("cluster {name} is not a copy; {copy} makes one");
        Error::conflict(ErrorCode::NoCopy, why).with_action(copy)
    };
    cluster.setup.copy.as_ref().ok_or_else(not_a_copy)
}

/// Changes and saves the settings of a cluster that is a copy, and returns the stored cluster. Any
/// other cluster stays as it is.
pub(crate) async fn change_copy(
    app: &App,
    cluster: &Cluster,
    change: impl FnOnce(&mut CopyConfig),
) -> Result<Cluster> {
    let mut tx = app.store.begin_write().await?;
    let mut row = store::clusters::get(&mut tx, &cluster.id).await?;
    if let Some(copy) = &mut row.setup.copy {
        change(copy);
    }
    store::clusters::update(&mut tx, &row).await?;
    store::commit(tx).await?;
    Ok(row)
}
