//! Turns on `offline_mode` before a stop, which disconnects everyone but administrators and does
//! not survive a restart. Otherwise, while a replica or the archive reads its binary log, a
//! stopping server first waits 8 seconds without serving clients.

use crate::connect::admin;
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
};

pub(super) async fn prepare(node: &Node) -> Result<()> {
    set_offline(node, "preparing its stop", "ON").await
}

/// For a node that is started although it was never stopped.
pub(super) async fn call_off(node: &Node) -> Result<()> {
    set_offline(node, "letting clients in", "OFF").await
}

/// A group of several primaries sets the mode of its members itself.
async fn set_offline(node: &Node, doing: &str, value: &str) -> Result<()> {
    if node.exposure == Exposure::Isolated || node.plan.peers.is_some() {
        return Ok(());
    }
    admin(node).await?.run(doing, &format!("SET GLOBAL offline_mode = {value}")).await
}
