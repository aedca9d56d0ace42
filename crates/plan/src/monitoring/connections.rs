//! Merges the reports of all hosts' gateways about the clients of a cluster.

use mainstay_model::{
    Time,
    connection::{ConnectionOutcome, ConnectionReport, NodeLink, PlainTextClient, SessionClient},
    db_user::DbAccount,
    open_enum::OpenEnum,
};
use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
};

/// A client whose last connection is older no longer counts as one that uses plain text.
pub const RECENT_DAYS: i64 = 7;

/// A gateway's report, with the name of its host.
pub type HostConnections = (String, ConnectionReport);

/// Returns the real client of each session, as a node sees only the gateway or tunnel that connects
/// to it. The key is the node's address, and the address that the node sees as its client's.
pub fn session_clients(reports: &[HostConnections]) -> HashMap<(String, String), SessionClient> {
    let tunnels: HashMap<_, _> = reports
        .iter()
        .flat_map(|(_, report)| &report.tunnels)
        .map(|end| (end.id, end.from))
        .collect();
    let mut clients = HashMap::new();
    for (host, report) in reports {
        for open in &report.open {
            let peer = match open.link {
                NodeLink::Local(address) => Some(address),
                NodeLink::Tunnel(id) => tunnels.get(&id).copied(),
            };
            let Some(peer) = peer else { continue };
            let client = SessionClient {
                address: open.client,
                tls: open.tls,
                endpoint: OpenEnum::Known(open.endpoint),
                host: host.clone(),
            };
            clients.insert((open.node.to_string(), peer.to_string()), client);
        }
    }
    clients
}

/// Lists the clients that connect without TLS: those with the most open connections first, then the
/// most recent ones.
pub fn plain_text_clients(reports: &[HostConnections], now: Time) -> Vec<PlainTextClient> {
    let mut clients: BTreeMap<IpAddr, PlainTextClient> = BTreeMap::new();
    let new_client = |address| PlainTextClient { address, open: 0, last_at: None };
    for (_, report) in reports {
        for address in
            report.open.iter().filter(|open| open.tls == Some(false)).filter_map(|open| open.client)
        {
            clients.entry(address).or_insert(new_client(address)).open += 1;
        }
        for entry in report.log.iter().filter(|entry| entry.last_at >= now.plus_days(-RECENT_DAYS))
        {
            let attempt = entry.attempt;
            if attempt.outcome == ConnectionOutcome::Accepted && attempt.tls == Some(false) {
                let client = clients.entry(attempt.address).or_insert(new_client(attempt.address));
                client.last_at = client.last_at.max(Some(entry.last_at));
            }
        }
    }
    let mut clients: Vec<_> = clients.into_values().collect();
    clients.sort_by_key(|client| std::cmp::Reverse((client.open, client.last_at)));
    clients
}

/// What the gateways know about the last login of a database user.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LastDbLogin {
    /// The time and the address of the last login that was recorded.
    pub recorded: Option<(Time, IpAddr)>,
    /// Whether no later login can be missing from the reports.
    pub is_certain: bool,
}

/// Whether the gateway has had clients, and does not record their logins.
pub fn lacks_logins(report: &ConnectionReport) -> bool {
    report.logins.is_none() && !report.log.is_empty()
}

/// Finds the user's last login, with either of its names. Logins from before its creation are those
/// of a deleted user with the same name.
pub fn last_login(reports: &[HostConnections], account: &DbAccount) -> LastDbLogin {
    let names = account.logins();
    let mut recorded: Option<(Time, IpAddr)> = None;
    let mut last_unreadable: Option<Time> = None;
    let entries = reports.iter().filter_map(|(_, report)| report.logins.as_ref()).flatten();
    for entry in entries.filter(|entry| entry.last_at >= account.user.created_at) {
        match entry.user.as_deref() {
            None => last_unreadable = last_unreadable.max(Some(entry.last_at)),
            Some(name) if names.contains(&name) => {
                recorded = recorded.max(Some((entry.last_at, entry.address)));
            }
            Some(_) => {}
        }
    }
    let is_recording = reports.iter().any(|(_, report)| report.logins.is_some())
        && !reports.iter().any(|(_, report)| lacks_logins(report));
    LastDbLogin {
        recorded,
        is_certain: is_recording && last_unreadable <= recorded.map(|(at, _)| at),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{
        cluster::SocketAddress,
        connection::{
            ConnectionAttempt, EndpointKind, LoggedConnections, OpenConnection, TunnelEnd,
        },
    };

    const NODE: &str = "127.64.0.1:5432";
    const NOW: Time = Time::from_micros(1 << 50);

    fn open(client: Option<&str>, tls: Option<bool>, link: NodeLink) -> OpenConnection {
        let node = SocketAddress { host: "127.64.0.1".into(), port: 5432 };
        OpenConnection {
            client: client.map(|address| address.parse().unwrap()),
            tls,
            endpoint: EndpointKind::ReadWrite,
            node,
            link,
        }
    }

    fn local(port: u16) -> NodeLink {
        NodeLink::Local(([127, 0, 0, 1], port).into())
    }

    fn logged(
        address: &str,
        tls: bool,
        outcome: ConnectionOutcome,
        days_ago: i64,
    ) -> LoggedConnections {
        let attempt = ConnectionAttempt {
            address: address.parse().unwrap(),
            endpoint: EndpointKind::ReadWrite,
            tls: Some(tls),
            outcome,
        };
        LoggedConnections {
            attempt,
            first_at: NOW.plus_days(-days_ago),
            last_at: NOW.plus_days(-days_ago),
            count: 1,
        }
    }

    #[test]
    fn a_session_is_traced_through_the_gateway_of_another_host() {
        let near = ConnectionReport {
            open: vec![open(Some("10.0.0.1"), Some(true), local(1)), open(None, None, local(2))],
            tunnels: vec![TunnelEnd {
                id: [7; 16],
                node: NODE.parse().unwrap(),
                from: ([127, 0, 0, 1], 3).into(),
            }],
            ..ConnectionReport::default()
        };
        let through = |id| open(Some("10.0.0.2"), Some(false), NodeLink::Tunnel(id));
        let far = ConnectionReport {
            open: vec![through([7; 16]), through([8; 16])],
            ..ConnectionReport::default()
        };
        let clients = session_clients(&[("near".into(), near), ("far".into(), far)]);
        let at = |port: u16| {
            let client = &clients[&(NODE.to_string(), format!("127.0.0.1:{port}"))];
            (client.address.map(|address| address.to_string()), client.tls, client.host.clone())
        };
        assert_eq!(at(1), (Some("10.0.0.1".into()), Some(true), "near".into()));
        assert_eq!(at(2), (None, None, "near".into()), "the pooler is no client");
        assert_eq!(at(3), (Some("10.0.0.2".into()), Some(false), "far".into()));
        assert_eq!(clients.len(), 3, "a tunnel whose end is unknown names nobody");
    }

    #[test]
    fn open_and_recent_clients_without_tls_are_named() {
        use ConnectionOutcome::{Accepted, TlsRequired};
        let report = ConnectionReport {
            open: vec![
                open(Some("10.0.0.9"), Some(false), local(1)),
                open(Some("10.0.0.1"), Some(true), local(2)),
                open(None, None, local(3)),
            ],
            log: vec![
                logged("10.0.0.1", true, Accepted, 0),
                logged("10.0.0.2", false, Accepted, 1),
                logged("10.0.0.2", false, Accepted, 3),
                logged("10.0.0.3", false, Accepted, 8),
                logged("10.0.0.4", false, TlsRequired, 0),
            ],
            ..ConnectionReport::default()
        };
        let found =
            plain_text_clients(&[("one".into(), report.clone()), ("two".into(), report)], NOW);
        let found: Vec<_> = found
            .iter()
            .map(|client| (client.address.to_string(), client.open, client.last_at))
            .collect();
        assert_eq!(
            found,
            [
                ("10.0.0.9".to_string(), 2, None),
                ("10.0.0.2".to_string(), 0, Some(NOW.plus_days(-1)))
            ]
        );
    }
}
