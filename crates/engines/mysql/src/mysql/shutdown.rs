//! Turns on `offline_mode` before a stop, which disconnects everyone but administrators and does
//! not survive a restart. Otherwise, while a replica or the archive reads its binary log, a
//! stopping server first waits 8 seconds without serving clients.

use crate::connect::admin_session;
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
};

pub(super) async fn prepare(node: &Node) -> Result<()> {
    set_offline(node, "preparing its stop", "ON").await
}

/// Turns `offline_mode` off, for a node that is started again although its stop never happened.
pub(super) async fn cancel(node: &Node) -> Result<()> {
    set_offline(node, "letting clients in", "OFF").await
}

/// Does nothing for a group member, because group replication sets the mode itself.
async fn set_offline(node: &Node, action: &str, value: &str) -> Result<()> {
    if node.exposure == Exposure::Isolated || node.plan.peers.is_some() {
        return Ok(());
    }
    admin_session(node).await?.run(action, &format!("SET GLOBAL offline_mode = {value}")).await
}
