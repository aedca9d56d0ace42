//! The addresses that `mainstay up` is told to listen on.

use super::{config::Config, data_disk, late_address, network};
use mainstay_model::{Error, ErrorCode, Result, fleet};
use std::{net::SocketAddr, path::Path};
use tokio::net::TcpListener;

/// A new address is stored and told to all hosts, so only one that has worked may be missing.
pub(crate) async fn check_host_address(config: &Config, may_be_missing: bool) -> Result<()> {
    let Some(address) = config.host_address else { return Ok(()) };
    let local =
        config.host_listen_address.unwrap_or(fleet::check_reachable("host_address", address)?);
    let local = fleet::check_reachable("host_listen_address", local)?;
    if may_be_missing && late_address::is_missing(local) {
        return Ok(());
    }
    let way_out = "use another address with --host-address, or add --host-listen-address if that one is forwarded to this machine";
    network::listen(local, way_out).await.map(drop)
}

/// At the first start, a missing address is taken for a mistake.
pub(crate) async fn for_api(address: SocketAddr, data_dir: &Path) -> Result<TcpListener> {
    let comes_later =
        late_address::is_missing(address.ip()) && data_disk::has_installation(data_dir);
    let bound =
        if comes_later { late_address::listen(address) } else { TcpListener::bind(address).await };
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
