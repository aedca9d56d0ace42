//! Binds and checks the addresses on which `mainstay up` listens.
//!
//! An address is *missing* while it is on no interface, such as that of a VPN just after a boot.

use super::{config::Config, data_disk, late_address, network};
use mainstay_model::{Error, ErrorCode, Result, fleet};
use std::{net::SocketAddr, path::Path};
use tokio::net::TcpListener;

/// Checks that `--host-address` can be bound. A new address is stored and sent to all hosts, so
/// only one that has worked before may be missing.
pub(crate) async fn check_host_address(config: &Config, may_be_missing: bool) -> Result<()> {
    let Some(address) = config.host_address else { return Ok(()) };
    let local =
        config.host_listen_address.unwrap_or(fleet::check_reachable("host_address", address)?);
    let local = fleet::check_reachable("host_listen_address", local)?;
    if may_be_missing && late_address::is_missing(local) {
        return Ok(());
    }
    let hint = "use another address with --host-address, or add --host-listen-address if that one is forwarded to this machine";
    network::listen(local, hint).await.map(drop)
}

/// Binds the API's address. A missing address counts as a mistake only at the first start.
pub(crate) async fn bind_api(address: SocketAddr, data_dir: &Path) -> Result<TcpListener> {
    let is_late_address =
        late_address::is_missing(address.ip()) && data_disk::has_installation(data_dir);
    let bound = if is_late_address {
        late_address::listen(address)
    } else {
        TcpListener::bind(address).await
    };
    bound.map_err(|e| {
        let holder = mainstay_gateway::holder_of(address)
            .map(|(pid, name)| format!(", in use by {name} (process {pid})"))
            .unwrap_or_default();
        Error::conflict(
            ErrorCode::AddressInUse,
            format!("cannot listen on {address}{holder}: {e}; use another address with --listen"),
        )
    })
}
