//! Says why the Mainstay of this machine does not answer, where that can be seen from outside: its
//! data or its address is missing.

use crate::server::{data_dir, data_disk, late_address};
use mainstay_cli::{
    args::Common,
    exit::{Exit, Failure},
    is_server_named,
    service_marker::local_data_dir,
};
use std::{net::SocketAddr, path::Path};

/// Any other failure stays as it is.
pub fn explain(failure: Failure, common: &Common) -> Failure {
    if is_server_named(common) {
        return failure;
    }
    let dir = local_data_dir(common.data_dir.as_deref());
    let is_unreachable = failure.exit == Exit::Unreachable;
    let why = match data_dir::holder(&dir) {
        Some(_) if is_unreachable => missing_address(&dir),
        // With --data-dir, the failure is that the directory names no server.
        None if is_unreachable || common.data_dir.is_some() => data_disk::why_missing(&dir)
            .map(|why| format!("Mainstay on this machine does not start: {why}")),
        _ => None,
    };
    why.map_or(failure, |why| Failure::new(Exit::Unreachable, why))
}

fn missing_address(dir: &Path) -> Option<String> {
    let noted: serde_json::Value =
        serde_json::from_slice(&std::fs::read(dir.join("server.json")).ok()?).ok()?;
    let (_, address) = noted["server"].as_str()?.split_once("://")?;
    let ip = address.parse::<SocketAddr>().ok()?.ip();
    late_address::is_missing(ip).then(|| {
        format!(
            "Mainstay runs on this machine, but its address {ip} is on no interface. Bring that interface up, or start Mainstay with \
             another --listen"
        )
    })
}
