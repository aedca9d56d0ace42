//! Decides the names in the certificate of a node that terminates TLS itself, and when the
//! certificate is replaced.

use crate::clusters::topology::{address_on, listen_on};
use mainstay_model::{
    Secret, Time,
    cluster::SocketAddress,
    fleet::{Host, SharedAddress},
};
use std::{collections::BTreeSet, net::IpAddr};

const RENEW_DAYS_LEFT: i64 = 30;

#[derive(Debug, Clone)]
pub struct NodeCertificate {
    pub names: Vec<String>,
    /// The chain and its key.
    pub pem: Secret,
    pub until: Time,
}

impl NodeCertificate {
    /// Whether the certificate has exactly these names, and is not yet due for renewal.
    pub fn is_current(&self, names: &[String], now: Time) -> bool {
        self.names == names && now.plus_days(RENEW_DAYS_LEFT) < self.until
    }
}

/// Returns the sorted names for a node's certificate: the address of each endpoint, and for one
/// that is not local, its address on every host and the names that all hosts share. The engine
/// holds the private key, so no other name of the machine or the dashboard is among them.
pub fn names(endpoints: &[&SocketAddress], hosts: &[Host], shared: &SharedAddress) -> Vec<String> {
    let mut names = BTreeSet::new();
    for endpoint in endpoints {
        names.insert(endpoint.host.clone());
        if !endpoint.is_local() {
            names.extend(shared.names());
            names.extend(hosts.iter().flat_map(|host| addresses_on(endpoint, host)));
        }
    }
    names.into_iter().collect()
}

/// The addresses at which clients reach the endpoint on this host. If it listens on the host's own
/// address, these are the host's announced and listen addresses, which differ behind NAT.
fn addresses_on(endpoint: &SocketAddress, host: &Host) -> Vec<String> {
    let listen_address = listen_on(endpoint, host).host;
    let is_own =
        |address: IpAddr| address.is_unspecified() || Some(address) == host.local_address();
    if listen_address.parse::<IpAddr>().is_ok_and(is_own) {
        host.address.iter().chain(&host.listen_address).map(ToString::to_string).collect()
    } else {
        vec![address_on(endpoint, host).host]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{HostId, fleet::HostIdentity};
    use serde_json::json;

    const NOW: i64 = 1_795_000_000_000_000;

    fn host(address: &str, listen_address: Option<&str>, has_joined: bool) -> Host {
        let now = Time::from_micros(NOW);
        let member =
            has_joined.then(|| HostIdentity { public_key: String::new(), certificate_until: now });
        let host = json!({
            "id": HostId::new(), "name": "a", "address": address, "listen_address": listen_address, "drained": false,
            "member": member, "joined_at": now,
        });
        serde_json::from_value(host).unwrap()
    }

    #[test]
    fn a_node_has_the_names_of_its_endpoints_and_no_others() {
        let hosts = [
            host("192.0.2.1", Some("10.0.0.1"), false),
            host("10.0.0.2", None, true),
            host("192.0.2.3", Some("10.0.0.3"), true),
        ];
        let shared =
            SharedAddress { name: Some("db.example".into()), floating: Some([10, 0, 0, 9].into()) };
        for (endpoints, expected) in [
            (["127.64.0.2", "127.64.0.3"], "127.64.0.2 127.64.0.3"),
            (["10.0.0.1"; 2], "10.0.0.1 10.0.0.2 10.0.0.3 10.0.0.9 192.0.2.1 192.0.2.3 db.example"),
            (["10.1.0.1"; 2], "10.0.0.2 10.0.0.3 10.0.0.9 10.1.0.1 192.0.2.3 db.example"),
            (
                ["0.0.0.0"; 2],
                "0.0.0.0 10.0.0.1 10.0.0.2 10.0.0.3 10.0.0.9 192.0.2.1 192.0.2.3 db.example",
            ),
        ] {
            let [read_write, read_only] =
                endpoints.map(|host| SocketAddress { host: host.into(), port: 3306 });
            assert_eq!(names(&[&read_write, &read_only], &hosts, &shared).join(" "), expected);
        }
    }

    #[test]
    fn it_is_replaced_a_month_before_its_end_and_for_other_names() {
        let now = Time::from_micros(NOW);
        let names = vec!["10.0.0.1".to_string()];
        let certificate = NodeCertificate {
            names: names.clone(),
            pem: Secret::new(""),
            until: now.plus_days(90),
        };
        assert!(certificate.is_current(&names, now.plus_days(59)));
        assert!(!certificate.is_current(&names, now.plus_days(60)));
        assert!(!certificate.is_current(&["10.0.0.1".into(), "10.0.0.2".into()], now));
    }
}
