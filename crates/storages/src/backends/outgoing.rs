//! Refuses link-local addresses for storages, because clouds serve the machine's credentials there.
//! The check runs when the connection is made, so that a host name cannot resolve to another
//! address in between.

use mainstay_drivers::egress::EgressPolicy;
use mainstay_model::{Error, ErrorCode, Result};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use std::net::{IpAddr, SocketAddr};

pub fn require_allowed_address(address: IpAddr) -> Result<()> {
    // The port matters only for Mainstay's own addresses, which the control plane checks.
    EgressPolicy::default().check_address("host", SocketAddr::new(address, 0)).map_err(|_| {
        Error::forbidden(format!(
            "{address} is not allowed as a storage address (link-local, metadata or invalid)"
        ))
        .with_code(ErrorCode::AddressRefused)
    })
}

/// The system's resolver, without the forbidden addresses.
pub struct GuardedResolver;

impl Resolve for GuardedResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let addresses = resolve(name.as_str(), 0).await?;
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

/// Resolves `host` to the addresses that may be connected to.
pub async fn resolve(host: &str, port: u16) -> Result<Vec<SocketAddr>> {
    let unresolved = |e: std::io::Error| {
        Error::unavailable(
            ErrorCode::UnknownHost,
            format!("the host name {host} cannot be resolved: {e}"),
        )
    };
    let addresses: Vec<SocketAddr> =
        tokio::net::lookup_host((host, port)).await.map_err(unresolved)?.collect();
    allowed_addresses(host, &addresses)
}

/// Returns the allowed ones of a host's addresses, or an error if there are none.
fn allowed_addresses(host: &str, addresses: &[SocketAddr]) -> Result<Vec<SocketAddr>> {
    let allowed: Vec<SocketAddr> = addresses
        .iter()
        .copied()
        .filter(|address| require_allowed_address(address.ip()).is_ok())
        .collect();
    match (allowed.is_empty(), addresses.first()) {
        (false, _) => Ok(allowed),
        (true, Some(first)) => Err(require_allowed_address(first.ip())
            .err()
            .unwrap_or_else(|| Error::internal("an address changed"))),
        (true, None) => Err(Error::unavailable(
            ErrorCode::UnknownHost,
            format!("the host name {host} has no address"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_good_addresses_of_a_host_are_left() {
        let bad: SocketAddr = "169.254.169.254:22".parse().unwrap();
        let good: SocketAddr = "10.0.0.1:22".parse().unwrap();
        assert_eq!(allowed_addresses("box", &[bad, good]), Ok(vec![good]));
        assert_eq!(allowed_addresses("box", &[bad]).unwrap_err().code, "address_refused");
        assert_eq!(allowed_addresses("box", &[]).unwrap_err().code, "unknown_host");
    }
}
