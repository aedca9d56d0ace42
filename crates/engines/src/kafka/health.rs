//! Reports partitions that lack a leader or in-sync replicas, and whether the broker refuses the
//! login that Mainstay shows.

use super::{
    Kafka, client_login,
    cluster::{Cluster, Partition, describe_quorum},
    config::MAX_REPLICAS,
    wire::Connection,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, health::HealthChecks};
use mainstay_model::{
    ActionKind, Error, ErrorCode, NodeId, Time,
    health::{EngineWarning, EngineWarningKind, HealthReport},
    text::pluralize,
};
use parking_lot::Mutex;
use std::collections::BTreeSet;

/// The most partitions that a message names.
const MAX_NAMED: usize = 3;

#[async_trait]
impl HealthChecks for Kafka {
    async fn check_health(&self, node: &Node, _now: Time) -> Result<HealthReport> {
        let mut connection = Connection::open_local(node).await?;
        let nodes = describe_quorum(&mut connection).await?.current_voters.len();
        let partitions = Cluster::read_from(&mut connection).await?.partitions;
        let warnings = [
            too_few_copies_warning(&partitions, MAX_REPLICAS.min(nodes)),
            refused_login_warning(node).await?,
        ];
        Ok(HealthReport {
            warnings: warnings.into_iter().flatten().collect(),
            ..HealthReport::default()
        })
    }
}

fn too_few_copies_warning(partitions: &[Partition], expected: usize) -> Option<EngineWarning> {
    let leaderless = format_partitions(partitions.iter().filter(|p| !p.has_leader()))
        .map(|names| format!("there is no leader for {names}"));
    let under_replicated = format_partitions(
        partitions.iter().filter(|p| p.has_leader() && p.in_sync.len() < expected),
    )
    .map(|names| format!("fewer than {expected} copies are in sync for {names}"));
    let faults: Vec<_> = leaderless.into_iter().chain(under_replicated).collect();
    (!faults.is_empty()).then(|| EngineWarning {
        kind: EngineWarningKind::TooFewCopies,
        sentence: format!(
            "{}; start the nodes that do not run, resync one that has lost its data, or wait until all have caught up",
            faults.join(", and ")
        ),
        actions: vec![],
    })
}

/// Returns a text such as `5 partitions (a-0, a-1, a-2 and 2 more)`, or `None` if there are none.
fn format_partitions<'a>(partitions: impl Iterator<Item = &'a Partition>) -> Option<String> {
    let mut names: Vec<_> = partitions.map(Partition::name).collect();
    let count = names.len();
    names.truncate(MAX_NAMED);
    let more =
        if count > MAX_NAMED { format!(" and {} more", count - MAX_NAMED) } else { String::new() };
    (count > 0).then(|| format!("{} ({}{more})", pluralize(count, "partition"), names.join(", ")))
}

/// Warns if the broker refuses the cluster's login. The first refusal counts as unknown, because a
/// broker is ready a moment before a new cluster, a restore or a rotation sets the password.
async fn refused_login_warning(node: &Node) -> Result<Option<EngineWarning>> {
    static REFUSING_NODES: Mutex<BTreeSet<NodeId>> = Mutex::new(BTreeSet::new());
    let plan = &node.plan;
    if client_login::is_accepted(node).await? {
        REFUSING_NODES.lock().remove(&plan.id);
        return Ok(None);
    }
    if REFUSING_NODES.lock().insert(plan.id.clone()) {
        let message = format!("{} may not have the cluster's password yet", plan.name);
        return Err(Error::unavailable(ErrorCode::EngineBusy, message));
    }
    let rotate = ActionKind::RotateCredentials.on(&plan.cluster_name);
    Ok(Some(EngineWarning {
        kind: EngineWarningKind::LoginRefused,
        sentence: format!(
            "Kafka refuses the password of the user {}; set a new one with {rotate}",
            plan.accounts.user.user
        ),
        actions: vec![rotate],
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(index: i32, in_sync: &[i32]) -> Partition {
        Partition {
            topic: "orders".into(),
            index,
            leader: in_sync.first().copied().unwrap_or(-1),
            in_sync: in_sync.to_vec(),
            ..Partition::default()
        }
    }

    #[test]
    fn partitions_without_a_leader_or_with_too_few_copies_are_named() {
        assert_eq!(too_few_copies_warning(&[partition(0, &[1, 2])], 2), None);
        let mut partitions = vec![partition(0, &[1, 2, 3]), partition(1, &[])];
        partitions.extend((2..7).map(|index| partition(index, &[1, 2])));
        let warning = too_few_copies_warning(&partitions, 3).unwrap();
        assert_eq!(
            warning.sentence.split_once(';').unwrap().0,
            "there is no leader for 1 partition (orders-1), and fewer than 3 copies are in sync \
             for 5 partitions (orders-2, orders-3, orders-4 and 2 more)"
        );
    }
}
