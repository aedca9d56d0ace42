//! Inspects the machine on which a recovery runs: its addresses, its disk, and the other hosts that
//! it reaches.

use mainstay_control::requests::restores::disaster::prepare::Addresses;
use mainstay_model::{
    NodeId,
    fleet::{AGENT_PORT, Host},
};
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    path::Path,
    time::Duration,
};
use tokio::{net::TcpStream, time::timeout};

/// A host that restarts its agent is back within this time.
const HOSTS_ANSWER_WITHIN: Duration = Duration::from_secs(15);

/// Returns the hosts on which no agent accepts a connection. No request is sent.
pub(super) async fn silent_hosts(hosts: Vec<Host>) -> Vec<Host> {
    let is_silent = async |host: Host| {
        let address = host.address?;
        let connect = async {
            while TcpStream::connect((address, AGENT_PORT)).await.is_err() {
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        };
        timeout(HOSTS_ANSWER_WITHIN, connect).await.is_err().then_some(host)
    };
    futures::future::join_all(hosts.into_iter().map(is_silent))
        .await
        .into_iter()
        .flatten()
        .collect()
}

pub(super) fn has_data(data_dir: &Path, node: &NodeId) -> bool {
    std::fs::read_dir(data_dir.join("nodes").join(node.as_str()).join("data"))
        .is_ok_and(|mut files| files.next().is_some())
}

/// Returns the free space of the disk on which the directory is, or would be created.
pub(super) fn free_bytes(dir: &Path) -> Option<u64> {
    dir.ancestors()
        .find_map(|dir| rustix::fs::statvfs(dir).ok())
        .map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Returns this machine's address on the route to `other`. No packet is sent.
pub(super) fn address_towards(other: IpAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if other.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((other, AGENT_PORT)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The addresses that this machine takes in place of those of the lost one.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Moves {
    /// The new address of the host, or `None` if it stays the same.
    pub host: Option<IpAddr>,
    /// The old and the new address of each endpoint that moves.
    pub endpoints: Vec<(IpAddr, IpAddr)>,
}

/// Addresses that the user has given.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct GivenAddresses {
    pub host: Option<IpAddr>,
    pub endpoints: Option<IpAddr>,
}

/// Chooses the new addresses. `towards` returns this machine's address on the route to another
/// address, or that address if this machine has it. No endpoint moves to a public address unless
/// the user gives one.
pub(super) fn choose_addresses(
    old: &Addresses,
    given: GivenAddresses,
    towards: impl Fn(IpAddr) -> Option<IpAddr>,
) -> Moves {
    let loopback = IpAddr::from(Ipv4Addr::LOCALHOST);
    let host = given.host.or_else(|| old.host.map(|old| towards(old).unwrap_or(loopback)));
    let endpoint = |old: IpAddr| {
        let nearby = towards(old).filter(|new| *new == old || is_private(*new));
        (old, given.endpoints.or(nearby).unwrap_or(loopback))
    };
    let endpoints =
        old.endpoints.iter().map(|old| endpoint(*old)).filter(|(old, new)| old != new).collect();
    Moves { host: host.filter(|new| Some(*new) != old.host), endpoints }
}

fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(ip) => ip.is_private(),
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn endpoints_move_to_a_public_address_only_if_it_is_given() {
        let old = Addresses { host: Some(ip("10.0.0.1")), endpoints: [ip("10.0.0.1")].into() };
        let rows = [
            (None, Some("10.0.0.1"), None, None),
            (None, Some("10.0.0.9"), Some("10.0.0.9"), Some("10.0.0.9")),
            (None, Some("203.0.113.9"), Some("203.0.113.9"), Some("127.0.0.1")),
            (None, None, Some("127.0.0.1"), Some("127.0.0.1")),
            (Some("203.0.113.9"), Some("10.0.0.1"), None, Some("203.0.113.9")),
        ];
        for (given, local, host, endpoint) in rows {
            let moves = choose_addresses(
                &old,
                GivenAddresses { host: None, endpoints: given.map(ip) },
                |_| local.map(ip),
            );
            let endpoints = Vec::from_iter(endpoint.map(|to| (ip("10.0.0.1"), ip(to))));
            assert_eq!(moves, Moves { host: host.map(ip), endpoints }, "{given:?} {local:?}");
        }
    }
}
