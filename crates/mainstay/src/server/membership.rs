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

/// Written last when a machine joins. A data directory that has it is that of an agent.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Membership {
    pub host: HostId,
    pub name: String,
    pub address: IpAddr,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen_address: Option<IpAddr>,
    pub first_host: IpAddr,
}

pub fn require_joined(data_dir: &Path) -> Result<()> {
    let why = format!(
        "{} has not joined yet; `mainstay host token` on the first host prints the command",
        data_dir.display()
    );
    if has_joined(data_dir) { Ok(()) } else { Err(Error::conflict(ErrorCode::NotJoined, why)) }
}

/// A connection to the control plane. `silent` is the error if it cannot be reached.
pub(super) fn first_host(data_dir: &Path, silent: &str) -> Result<mainstay_rpc::AgentClient> {
    let membership: Membership = serde_json::from_slice(&std::fs::read(membership_file(data_dir))?)
        .map_err(Error::internal)?;
    let address = membership.listen_address.unwrap_or(membership.address);
    if mainstay_agent::lacks_address(address) {
        let why = format!(
            "this machine lacks the address {address} of host {}, and may be a clone of it",
            membership.name
        );
        return Err(Error::conflict(ErrorCode::OtherHost, why));
    }
    Ok(mainstay_rpc::AgentClient::remote(
        mainstay_agent::dial_first(data_dir, (membership.first_host, AGENT_PORT).into()),
        silent,
    ))
}

/// For a host that may have been the first one. It is told where the first host is now.
pub(super) fn step_back(data_dir: &Path, own: &StandbyConfig) -> Result<()> {
    let _ = std::fs::remove_file(data_dir.join("server.json"));
    if has_joined(data_dir) {
        return Ok(());
    }
    let membership = Membership {
        host: own.host.clone(),
        name: own.name.clone(),
        address: own.address,
        listen_address: None,
        first_host: own.address,
    };
    data_dir::write_secret(
        &membership_file(data_dir),
        &serde_json::to_vec(&membership).map_err(Error::internal)?,
    )
}
