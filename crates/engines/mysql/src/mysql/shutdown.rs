//! A server that stops while anything reads its binary log, a replica or the archive, first waits 8 seconds without serving.
//! In offline mode only administrators stay connected. No restart keeps that mode.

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
