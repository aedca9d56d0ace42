//! Settings that nodes have only while slots move. They are in no file, so a restart ends them too.

use crate::{
    connect::{Session, admin, admin_at},
    parameters,
};
use mainstay_drivers::{Result, engine::Node};
use redis::{Cmd, cmd};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::timeout;

/// How long a node may be silent before the others declare it failed.
pub(super) const NODE_TIMEOUT: Duration = Duration::from_secs(3);
const TIMEOUT: &str = "cluster-node-timeout";
const MIN_REPLICAS: &str = "min-replicas-to-write";
pub(super) const NAMES: [&str; 2] = [TIMEOUT, MIN_REPLICAS];
/// A key arrives as one command, which these settings limit.
const SIZE_LIMITS: [&str; 2] = ["client-query-buffer-limit", "proto-max-bulk-len"];
const NO_SIZE_LIMIT: u64 = 1 << 40;
/// More replicas than a shard can have.
const TOO_MANY_REPLICAS: u32 = 1000;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// `settings` are the values of [`NAMES`] on one node.
pub(super) fn are_set(settings: &BTreeMap<String, String>) -> bool {
    let differs = |name: &str, usual: &str| settings.get(name).is_some_and(|value| value != usual);
    differs(TIMEOUT, &NODE_TIMEOUT.as_millis().to_string()) || differs(MIN_REPLICAS, "0")
}

/// A replica that takes over may not know which keys have left, or may lack keys that have arrived.
/// A client would create such a key again, without its old content. The setting has no effect while
/// the node is a replica.
pub(super) async fn refuse_writes_after_failover(replica: &mut Session) -> Result<()> {
    replica
        .ask(
            "preparing for a move of slots",
            cmd("CONFIG").arg("SET").arg(MIN_REPLICAS).arg(TOO_MANY_REPLICAS),
        )
        .await
}

pub(super) async fn allow_writes(primary: &mut Session) -> Result<()> {
    primary.ask("allowing writes", cmd("CONFIG").arg("SET").arg(MIN_REPLICAS).arg(0)).await
}

/// A server answers nothing while it sends or loads a key. The others wait `extra` longer before
/// they declare it failed.
pub(super) async fn allow_large_key(node: &Node, extra: Duration) {
    let mut change = cmd("CONFIG");
    change.arg("SET").arg(TIMEOUT).arg((NODE_TIMEOUT + extra).as_millis().to_string());
    for name in SIZE_LIMITS {
        change.arg(name).arg(NO_SIZE_LIMIT);
    }
    send_to_all(node, &change).await;
}

pub(super) async fn end_large_key(node: &Node) -> Result<()> {
    send_to_all(node, &usual_limits(node)?).await;
    Ok(())
}

pub(super) async fn reset_all(node: &Node) -> Result<()> {
    let mut change = usual_limits(node)?;
    change.arg(MIN_REPLICAS).arg(0);
    send_to_all(node, &change).await;
    Ok(())
}

fn usual_limits(node: &Node) -> Result<Cmd> {
    let mut change = cmd("CONFIG");
    change.arg("SET").arg(TIMEOUT).arg(NODE_TIMEOUT.as_millis().to_string());
    for setting in parameters::wanted("no", &node.plan.settings)?
        .iter()
        .filter(|setting| SIZE_LIMITS.contains(&setting.name))
    {
        change.arg(setting.name).arg(&setting.value);
    }
    Ok(change)
}

/// A node that does not answer is skipped. Its probes show what it has kept, and the control plane
/// has that reset.
async fn send_to_all(node: &Node, change: &Cmd) {
    let doing = "changing its settings for a move of slots";
    let _ =
        timeout(ANSWER_TIMEOUT, async { admin(node).await?.ask::<()>(doing, change).await }).await;
    let Some(shard) = &node.plan.shard else { return };
    for other in &shard.others {
        let _ = timeout(ANSWER_TIMEOUT, async {
            admin_at(node, other).await?.ask::<()>(doing, change).await
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn either_setting_shows_a_move() {
        for (node_timeout, min_replicas, expected) in
            [("3000", "0", false), ("73000", "0", true), ("3000", "1000", true)]
        {
            let settings = BTreeMap::from([
                (TIMEOUT.into(), node_timeout.into()),
                (MIN_REPLICAS.into(), min_replicas.into()),
            ]);
            assert_eq!(are_set(&settings), expected, "{node_timeout} {min_replicas}");
        }
    }
}
