//! Which clients a cluster admits. Backups record it, so that a restored cluster is no more open
//! than its original, also if that is lost.

use crate::{AllowEntry, cluster::Cluster};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientAccess {
    /// Whether the endpoint is on loopback, where only its own machine reaches it.
    pub is_local: bool,
    pub allow_list: Vec<AllowEntry>,
    pub require_tls: bool,
    /// Whether TLS is required by Mainstay's default, and not by a user's choice.
    pub is_tls_by_default: bool,
}

impl ClientAccess {
    /// What is assumed of an original whose access is unknown.
    pub const LOCAL: ClientAccess = ClientAccess {
        is_local: true,
        allow_list: Vec::new(),
        require_tls: false,
        is_tls_by_default: false,
    };

    /// `None` for an attached cluster, whose clients do not connect through Mainstay.
    pub fn from_cluster(cluster: &Cluster) -> Option<ClientAccess> {
        (!cluster.setup.attached).then(|| ClientAccess {
            is_local: cluster.read_write.is_local(),
            allow_list: cluster.allow_list.clone(),
            require_tls: cluster.setup.require_tls,
            is_tls_by_default: cluster.setup.is_tls_by_default,
        })
    }

    /// Returns the access for an endpoint that moves to this network address. If it was on
    /// loopback, it now requires TLS, and an empty allow-list gets this machine as its only client.
    pub fn moved_to(mut self, address: IpAddr) -> ClientAccess {
        if !self.is_local {
            return self;
        }
        if self.allow_list.is_empty() {
            // A local client has the address that it connects to as its own.
            let own: Vec<IpAddr> = if address.is_unspecified() {
                vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]
            } else {
                vec![address]
            };
            let entry = |ip: IpAddr| AllowEntry { cidr: ip.into(), note: "this machine".into() };
            self.allow_list = own.into_iter().map(entry).collect();
        }
        self.is_tls_by_default |= !self.require_tls;
        ClientAccess { is_local: false, require_tls: true, ..self }
    }

    /// Gives the cluster this allow-list and this rule for TLS.
    pub fn apply_to(self, cluster: &mut Cluster) {
        cluster.allow_list = self.allow_list;
        cluster.setup.require_tls = self.require_tls;
        cluster.setup.is_tls_by_default = self.is_tls_by_default;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::allow_list::allows;

    #[test]
    fn a_move_from_loopback_admits_no_other_machine() {
        let other: IpAddr = "192.0.2.7".parse().unwrap();
        for (address, own) in [("192.0.2.1", "192.0.2.1"), ("0.0.0.0", "127.0.0.1"), ("::", "::1")]
        {
            let moved = ClientAccess::LOCAL.moved_to(address.parse().unwrap());
            assert!(moved.require_tls, "{address}");
            assert!(allows(&moved.allow_list, own.parse().unwrap()), "{address}");
            assert!(!allows(&moved.allow_list, other), "{address}");
        }
        let open = ClientAccess { is_local: false, ..ClientAccess::LOCAL };
        assert_eq!(open.clone().moved_to(other), open);
    }
}
