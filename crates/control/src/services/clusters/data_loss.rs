//! The guard of planned operations against the loss of volatile data: rows or messages that only a
//! running server has. The engine says what a [`Disruption`] would lose.

use crate::{
    App,
    services::{
        clusters::{
            slots,
            topology::{self, Topology},
        },
        hosts::engines,
        monitoring::probe,
    },
};
pub use mainstay_drivers::volatile::Disruption;
use mainstay_drivers::volatile::VolatileKind;
use mainstay_model::{
    Action, ActionKind, Error, ErrorCode, Message, NodeId, Result, cluster::Cluster,
    error::sanitize, node::Node,
};
use mainstay_rpc::verbs::{FindVolatileData, ListUnloggedTables};
use std::time::Duration;

/// How long a node may take to answer. Its engine may have to visit every database.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// The most names that a refusal lists.
const MAX_LISTED: usize = 5;

/// The part of a cluster that an operation disrupts.
#[derive(Debug, Clone, Copy)]
pub enum Scope<'a> {
    Cluster,
    Node(&'a NodeId),
    Database(&'a str),
}

/// Like [`check`], but passes if the user has allowed the loss, and otherwise says how to allow it.
pub async fn guard(
    app: &App,
    cluster: &Cluster,
    disruption: Disruption,
    scope: Scope<'_>,
    allows_data_loss: bool,
) -> Result<()> {
    if allows_data_loss {
        return Ok(());
    }
    let option = ActionKind::OptionAllowDataLoss.action();
    check(app, cluster, disruption, scope).await.map_err(|e| with_advice(e, option))
}

/// Adds the option or command with which a user accepts the loss to an error of [`check`].
pub fn with_advice(error: Error, accept: Action) -> Error {
    error.with_hint(Message::new(format!("to accept the loss, use {accept}"), [accept]))
}

/// Like [`check_volatile`], and also fails if a promotion would lose a replication slot, whose
/// consumer would then miss changes.
pub async fn check(
    app: &App,
    cluster: &Cluster,
    disruption: Disruption,
    scope: Scope<'_>,
) -> Result<()> {
    Box::pin(check_volatile(app, cluster, disruption, scope)).await?;
    let is_replica = matches!(scope, Scope::Node(node) if cluster.primary.as_ref() != Some(node));
    if disruption != Disruption::Promotion || is_replica {
        return Ok(());
    }
    Box::pin(slots::require_all_follow(app, &topology::load(app, &cluster.id).await?)).await
}

/// Fails if the disruption would lose volatile data, or if that is unknown. Only nodes that accept writes are
/// asked, as a replica has nothing of its own. One that does not serve is skipped: its volatile data
/// cannot be saved any more, and must not stand in the way of a repair.
pub async fn check_volatile(
    app: &App,
    cluster: &Cluster,
    disruption: Disruption,
    scope: Scope<'_>,
) -> Result<()> {
    let Some(kind) = kind_lost_by(app, cluster, disruption).await? else { return Ok(()) };
    let topology = topology::load(app, &cluster.id).await?;
    // Futures are boxed here to save stack, as the dry runs of `cluster repair` nest them deeply.
    Box::pin(probe::probe_cluster(app, &topology)).await?;
    let (only_node, database) = match scope {
        Scope::Cluster => (None, None),
        Scope::Node(node) => (Some(node), None),
        Scope::Database(name) => (None, Some(name)),
    };
    for node in &topology.nodes {
        let is_affected = only_node.is_none_or(|id| *id == node.id)
            && topology.writable().any(|writable| writable.id == node.id);
        if !is_affected || !app.observed(&node.id).is_serving() {
            continue;
        }
        let unknown =
            |e: Error| e.context(format!("it is unknown whether {} would be lost", kind.term));
        let found = Box::pin(find(app, &topology, node, &kind, disruption, database));
        let names = found.await.map_err(unknown)?;
        if !names.is_empty() {
            return Err(refusal(node, &kind, &names));
        }
    }
    Ok(())
}

/// Describes the engine's volatile data, if the disruption can lose it.
pub async fn kind_lost_by(
    app: &App,
    cluster: &Cluster,
    disruption: Disruption,
) -> Result<Option<VolatileKind>> {
    let properties = engines::properties(app, &cluster.engine).await?;
    let kind = properties.and_then(|properties| properties.volatile_data);
    Ok(kind.filter(|kind| kind.lost_by.contains(&disruption)))
}

async fn find(
    app: &App,
    topology: &Topology,
    node: &Node,
    kind: &VolatileKind,
    disruption: Disruption,
    database: Option<&str>,
) -> Result<Vec<String>> {
    let plan = topology.plan(node)?;
    let verb = FindVolatileData { plan, disruption, database: database.map(Into::into) };
    let reply = async {
        match app.agent.call(&verb).await {
            // A host that is not upgraded yet can name only the data that survives a stop.
            Err(e)
                if e.code == ErrorCode::HostOutdated
                    && !kind.lost_by.contains(&Disruption::Stop) =>
            {
                let tables =
                    app.agent.call(&ListUnloggedTables { plan: verb.plan.clone() }).await?;
                Ok(tables.into_iter().map(|table| table.name).collect())
            }
            reply => reply,
        }
    };
    let timed_out = |_| Err(Error::timed_out(format!("{} does not answer", node.name)));
    tokio::time::timeout(REPLY_TIMEOUT, reply).await.unwrap_or_else(timed_out)
}

fn refusal(node: &Node, kind: &VolatileKind, names: &[String]) -> Error {
    let mut listed: Vec<String> =
        names.iter().take(MAX_LISTED).map(|name| sanitize(name)).collect();
    if names.len() > MAX_LISTED {
        listed.push(format!("and {} more", names.len() - MAX_LISTED));
    }
    let message = format!(
        "{} on {} would be lost: {}; to keep them, {}",
        kind.term,
        node.name,
        listed.join(", "),
        kind.advice
    );
    Error::conflict(ErrorCode::WouldLoseData, message)
}
