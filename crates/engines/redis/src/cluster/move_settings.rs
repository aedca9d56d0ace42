//! Settings that nodes have only while slots move. They are in no file, so a restart resets them
//! too.

use crate::{
    connect::{Session, admin_session, peer_admin_session},
    parameters,
};
use mainstay_drivers::{Result, engine::Node};
use redis::{Cmd, cmd};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::timeout;

/// How long a node may be silent before the others declare it failed.
pub(super) const NODE_TIMEOUT: Duration = Duration::from_secs(3);
const NODE_TIMEOUT_SETTING: &str = "cluster-node-timeout";
const MIN_REPLICAS_SETTING: &str = "min-replicas-to-write";
pub(super) const PROBED_SETTINGS: [&str; 2] = [NODE_TIMEOUT_SETTING, MIN_REPLICAS_SETTING];
/// A key arrives as one command, which these settings limit.
const SIZE_LIMITS: [&str; 2] = ["client-query-buffer-limit", "proto-max-bulk-len"];
const NO_SIZE_LIMIT: u64 = 1 << 40;
/// More replicas than a shard can have.
const TOO_MANY_REPLICAS: u32 = 1000;
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether a node still has the settings of a move. `settings` are its values of
/// [`PROBED_SETTINGS`].
pub(super) fn has_move_settings(settings: &BTreeMap<String, String>) -> bool {
    let differs = |name: &str, usual: &str| settings.get(name).is_some_and(|value| value != usual);
    differs(NODE_TIMEOUT_SETTING, &NODE_TIMEOUT.as_millis().to_string())
        || differs(MIN_REPLICAS_SETTING, "0")
}

/// Makes a replica refuse writes if it is promoted during the move. It may not know which keys have
/// left, or may lack keys that have arrived, and a client would create such a key again without its
/// old content. The setting has no effect while the node is a replica.
pub(super) async fn refuse_writes_after_failover(replica: &mut Session) -> Result<()> {
    replica
        .query(
            "preparing for a move of slots",
            cmd("CONFIG").arg("SET").arg(MIN_REPLICAS_SETTING).arg(TOO_MANY_REPLICAS),
        )
        .await
}

/// Undoes [`refuse_writes_after_failover`] on a node that may have been promoted since.
pub(super) async fn allow_writes(primary: &mut Session) -> Result<()> {
    primary
        .query("allowing writes", cmd("CONFIG").arg("SET").arg(MIN_REPLICAS_SETTING).arg(0))
        .await
}

/// Lifts the size limits on all nodes, and extends their node timeout by `extra`. A server does not
/// reply while it sends or loads a key.
pub(super) async fn allow_large_key(node: &Node, extra: Duration) {
    let mut change = cmd("CONFIG");
    change.arg("SET").arg(NODE_TIMEOUT_SETTING).arg((NODE_TIMEOUT + extra).as_millis().to_string());
    for name in SIZE_LIMITS {
        change.arg(name).arg(NO_SIZE_LIMIT);
    }
    send_to_all(node, &change).await;
}

/// Undoes [`allow_large_key`] on all nodes.
pub(super) async fn reset_large_key_limits(node: &Node) -> Result<()> {
    send_to_all(node, &reset_limits_command(node)?).await;
    Ok(())
}

/// Undoes all settings of a move on all nodes.
pub(super) async fn reset_all(node: &Node) -> Result<()> {
    let mut change = reset_limits_command(node)?;
    change.arg(MIN_REPLICAS_SETTING).arg(0);
    send_to_all(node, &change).await;
    Ok(())
}

fn reset_limits_command(node: &Node) -> Result<Cmd> {
    let mut change = cmd("CONFIG");
    change.arg("SET").arg(NODE_TIMEOUT_SETTING).arg(NODE_TIMEOUT.as_millis().to_string());
    // "no" is the default of the `lazyfree` settings, which do not matter here.
    for setting in parameters::desired_settings("no", &node.plan.settings)?
        .iter()
        .filter(|setting| SIZE_LIMITS.contains(&setting.name))
    {
        change.arg(setting.name).arg(&setting.value);
    }
    Ok(change)
}

/// Sends the command to all nodes, and skips those that do not reply. Their probes show the
/// settings that remain, and the control plane then resets them.
async fn send_to_all(node: &Node, change: &Cmd) {
    let action = "changing its settings for a move of slots";
    let _ = timeout(REPLY_TIMEOUT, async {
        admin_session(node).await?.query::<()>(action, change).await
    })
    .await;
    let Some(shard) = &node.plan.shard else { return };
    for peer in &shard.others {
        let _ = timeout(REPLY_TIMEOUT, async {
            peer_admin_session(node, peer).await?.query::<()>(action, change).await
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
                (NODE_TIMEOUT_SETTING.into(), node_timeout.into()),
                (MIN_REPLICAS_SETTING.into(), min_replicas.into()),
            ]);
            assert_eq!(has_move_settings(&settings), expected, "{node_timeout} {min_replicas}");
        }
    }
}
