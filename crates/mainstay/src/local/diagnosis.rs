//! Explains why the Mainstay on this machine does not answer, if the cause is missing data or a
//! missing address.

use crate::server::{data_dir, data_disk, late_address};
use mainstay_cli::{
    args::Common,
    exit::{Exit, Failure},
    is_server_named,
    service_marker::local_data_dir,
};
use std::{net::SocketAddr, path::Path};

/// Replaces a failure to reach the local server with its cause, if that is known. Other failures
/// stay unchanged.
pub fn explain(failure: Failure, common: &Common) -> Failure {
    if is_server_named(common) {
        return failure;
    }
    let dir = local_data_dir(common.data_dir.as_deref());
    let is_unreachable = failure.exit == Exit::Unreachable;
    let reason = match data_dir::lock_holder(&dir) {
        Some(_) if is_unreachable => missing_address(&dir),
        // With --data-dir, the failure is that the directory names no server.
        None if is_unreachable || common.data_dir.is_some() => data_disk::explain_missing(&dir)
            .map(|reason| format!("Mainstay on this machine does not start: {reason}")),
        _ => None,
    };
    reason.map_or(failure, |reason| Failure::new(Exit::Unreachable, reason))
}

/// Says so if the server's recorded address is on no interface.
fn missing_address(dir: &Path) -> Option<String> {
    let recorded: serde_json::Value =
        serde_json::from_slice(&std::fs::read(dir.join("server.json")).ok()?).ok()?;
    let (_, address) = recorded["server"].as_str()?.split_once("://")?;
    let ip = address.parse::<SocketAddr>().ok()?.ip();
    late_address::is_missing(ip).then(|| {
        format!(
            "Mainstay runs on this machine, but its address {ip} is on no interface. Bring that interface up, or start Mainstay with \
             another --listen"
        )
    })
}
