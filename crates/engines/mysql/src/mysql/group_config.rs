//! The group replication settings in a node's configuration file.

use super::events::format_uuid;
use crate::{connect::literal, names::REPLICATION, parameters::ConfigLine};
use mainstay_drivers::engine::{Exposure, Node};
use mainstay_engine_support::arg;
use mainstay_model::ClusterId;
use sha2::{Digest, Sha256};
use std::path::PathBuf;

pub(super) const PLUGIN: &str = "group_replication.so";

/// Returns a UUID that is always the same for a cluster, and differs from every server's.
pub(super) fn group_name(cluster: &ClusterId) -> String {
    format_uuid(&Sha256::digest(cluster.as_str().as_bytes())[..16])
}

/// Whether the server joins a group. An isolated instance of a multi-primary node does not.
pub(super) fn is_member(node: &Node) -> bool {
    node.plan.peers.is_some() && node.exposure == Exposure::Served
}

/// The option file with the group's addresses, which is written before each start.
pub(super) fn addresses_file(node: &Node) -> PathBuf {
    node.paths.run.join("group.cnf")
}

/// Returns the group's options. They must follow the chosen settings, because they override some of
/// those.
pub(super) fn lines(node: &Node) -> Vec<ConfigLine> {
    if !is_member(node) {
        return vec![];
    }
    vec![
        ("plugin_load_add", PLUGIN.into()),
        // The performance schema lists the group's members.
        ("performance_schema", "ON".into()),
        // Other members connect to this address for distributed recovery.
        ("report_host", node.plan.address.to_string()),
        ("group_replication_group_name", group_name(&node.plan.cluster)),
        ("group_replication_start_on_boot", "ON".into()),
        ("group_replication_single_primary_mode", "OFF".into()),
        ("group_replication_enforce_update_everywhere_checks", "ON".into()),
        ("group_replication_recovery_use_ssl", "ON".into()),
        // Group communication leaves the host only through tunnels, which encrypt it.
        ("group_replication_ssl_mode", "DISABLED".into()),
    ]
}

/// Returns the line with which a member's option file includes [`addresses_file`]. It is empty for
/// other servers.
pub(super) fn include_directive(node: &Node) -> String {
    if is_member(node) {
        format!("!include {}\n", arg(&addresses_file(node)))
    } else {
        String::new()
    }
}

/// Returns the statement that sets the credentials for distributed recovery.
pub(super) fn recovery_login(node: &Node) -> String {
    let user = literal(REPLICATION);
    let password = literal(node.plan.accounts.replication.reveal());
    format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_USER = {user}, SOURCE_PASSWORD = {password} FOR CHANNEL 'group_replication_recovery'"
    )
}
