//! The record that a machine has joined an installation as one of its hosts.

use super::data_dir;
pub use mainstay_cli::data_dir::has_joined;
use mainstay_cli::data_dir::membership_file;
use mainstay_model::{
    Error, ErrorCode, HostId, Result,
    fleet::{AGENT_PORT, StandbyConfig},
};
use serde::{Deserialize, Serialize};
use std::{net::IpAddr, path::Path};

/// The file that is written last when a machine joins. A data directory that has it belongs to an
/// agent.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Membership {
    pub host: HostId,
    pub name: String,
    pub address: IpAddr,
    /// The local address to which `address` is forwarded, if that is on no interface.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen_address: Option<IpAddr>,
    pub first_host: IpAddr,
}

pub fn require_joined(data_dir: &Path) -> Result<()> {
    let message = format!(
        "{} has not joined yet; `mainstay host token` on the first host prints the command",
        data_dir.display()
    );
    if has_joined(data_dir) { Ok(()) } else { Err(Error::conflict(ErrorCode::NotJoined, message)) }
}

/// Returns a client of the control plane. `unreachable` is the error's message if it cannot be
/// reached.
pub(super) fn connect_to_first_host(
    data_dir: &Path,
    unreachable: &str,
) -> Result<mainstay_rpc::AgentClient> {
    let membership: Membership = serde_json::from_slice(&std::fs::read(membership_file(data_dir))?)
        .map_err(Error::internal)?;
    let address = membership.listen_address.unwrap_or(membership.address);
    if mainstay_agent::lacks_address(address) {
        let message = format!(
            "this machine lacks the address {address} of host {}, and may be a clone of it",
            membership.name
        );
        return Err(Error::conflict(ErrorCode::OtherHost, message));
    }
    Ok(mainstay_rpc::AgentClient::remote(
        mainstay_agent::dial_first(data_dir, (membership.first_host, AGENT_PORT).into()),
        unreachable,
    ))
}

/// Turns a host that may have been the first one into a member. The control plane tells it later
/// where the first host is now; until then, `first_host` is this host's own address.
pub(super) fn become_member(data_dir: &Path, standby: &StandbyConfig) -> Result<()> {
    // `server.json` has the address of the API, and marks a host that runs the control plane.
    let _ = std::fs::remove_file(data_dir.join("server.json"));
    if has_joined(data_dir) {
        return Ok(());
    }
    let membership = Membership {
        host: standby.host.clone(),
        name: standby.name.clone(),
        address: standby.address,
        listen_address: None,
        first_host: standby.address,
    };
    data_dir::write_secret(
        &membership_file(data_dir),
        &serde_json::to_vec(&membership).map_err(Error::internal)?,
    )
}
