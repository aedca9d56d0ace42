//! A policy is the active route, with a signal that fires when nothing uses it any more.
//!
//! A connection holds the policy that it was checked against until it is checked against the next
//! one, or ends. So `Drop` means that no connection acts on the policy any more, and waiting for
//! that costs the same for ten sessions as for ten thousand.

use super::pause::Pause;
use mainstay_model::{
    Error, Result,
    allow_list::{self, MAX_ENTRIES},
    cluster::SocketAddress,
    connection::EndpointKind,
    extra_endpoint,
    route::{ClusterRoute, Route, RouteTarget},
};
use std::{collections::BTreeSet, net::IpAddr, sync::Arc};
use tokio_util::sync::CancellationToken;

/// Longer holds would only pile up clients that gave up long ago. The limit also keeps arithmetic
/// on instants from overflowing.
const MAX_HOLD_MS: u64 = 3_600_000;

/// Which of a cluster's endpoints a connection came to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EndpointRole {
    ReadWrite,
    ReadOnly,
    /// Clients of the pooler.
    Pooled,
    /// The pooler's own connections to the primary. Its clients have passed the allow-list.
    FromPooler,
    /// A node's own endpoint. Its port identifies it, because that stays the same when other nodes
    /// are added or removed.
    Node(u16),
    /// Clients of the engine's second protocol.
    Extra,
}

impl EndpointRole {
    /// The number of variants, and so of the values of [`Self::counter_index`].
    pub(crate) const KINDS: usize = 6;

    /// Lists the roles that a cluster can have, including those that this route has no endpoint
    /// for.
    pub(crate) fn all(route: &ClusterRoute) -> impl Iterator<Item = EndpointRole> {
        let nodes = route.nodes.iter().map(|node| EndpointRole::Node(node.listen.port));
        [
            EndpointRole::ReadWrite,
            EndpointRole::ReadOnly,
            EndpointRole::Pooled,
            EndpointRole::FromPooler,
            EndpointRole::Extra,
        ]
        .into_iter()
        .chain(nodes)
    }

    /// Returns the index of its counters. The endpoints of all nodes share one.
    pub(crate) fn counter_index(self) -> usize {
        match self {
            EndpointRole::ReadWrite => 0,
            EndpointRole::ReadOnly => 1,
            EndpointRole::Pooled => 2,
            EndpointRole::FromPooler => 3,
            EndpointRole::Node(_) => 4,
            EndpointRole::Extra => 5,
        }
    }

    /// Returns the endpoint's address, or `None` if the route has no such endpoint.
    pub(crate) fn listen(self, route: &ClusterRoute) -> Option<&SocketAddress> {
        match self {
            EndpointRole::ReadWrite => Some(&route.read_write.listen),
            EndpointRole::ReadOnly => route.read_only.as_ref().map(|role| &role.listen),
            EndpointRole::Pooled => route.pooled.as_ref().map(|pooled| &pooled.listen),
            EndpointRole::FromPooler => route.pooled.as_ref().map(|pooled| &pooled.pooler_upstream),
            EndpointRole::Node(port) => node_at(route, port).map(|node| &node.listen),
            EndpointRole::Extra => route.extra.as_ref().map(|extra| &extra.listen),
        }
    }

    pub(crate) fn kind(self) -> EndpointKind {
        match self {
            EndpointRole::ReadWrite => EndpointKind::ReadWrite,
            EndpointRole::ReadOnly => EndpointKind::ReadOnly,
            EndpointRole::Pooled | EndpointRole::FromPooler => EndpointKind::Pooled,
            EndpointRole::Node(_) => EndpointKind::Node,
            EndpointRole::Extra => EndpointKind::Extra,
        }
    }

    pub(crate) fn leads_to_primary(self) -> bool {
        matches!(self, EndpointRole::ReadWrite | EndpointRole::FromPooler)
    }
}

fn node_at(route: &ClusterRoute, port: u16) -> Option<&Route> {
    route.nodes.iter().find(|node| node.listen.port == port)
}

pub(crate) struct Policy {
    pub(crate) route: ClusterRoute,
    /// While this is set, tracked sessions leave their node as soon as they can.
    pub(crate) pause: Option<Arc<Pause>>,
    /// The target of the pooled endpoint. It is closed whenever the read-write endpoint is.
    to_pooler: RouteTarget,
    /// The target of the endpoint for the second protocol, derived from the read-write target.
    to_extra: RouteTarget,
    released: CancellationToken,
}

impl Policy {
    pub(crate) fn new(route: ClusterRoute, pause: Option<Arc<Pause>>) -> Self {
        let pooled =
            route.pooled.as_ref().filter(|_| route.read_write.target != RouteTarget::Closed);
        let to_pooler = pooled
            .map_or(RouteTarget::Closed, |pooled| RouteTarget::To(vec![pooled.pooler.clone()]));
        let to_extra = match route.extra {
            Some(_) => extra_endpoint::target(&route.read_write.target),
            None => RouteTarget::Closed,
        };
        Policy { route, pause, to_pooler, to_extra, released: CancellationToken::new() }
    }

    /// Returns a token that is cancelled when the last holder drops this policy.
    pub(crate) fn released(&self) -> CancellationToken {
        self.released.clone()
    }

    pub(crate) fn target(&self, role: EndpointRole) -> &RouteTarget {
        match role {
            EndpointRole::FromPooler if self.route.pooled.is_none() => &RouteTarget::Closed,
            EndpointRole::ReadWrite | EndpointRole::FromPooler => &self.route.read_write.target,
            EndpointRole::Pooled => &self.to_pooler,
            EndpointRole::Extra => &self.to_extra,
            EndpointRole::ReadOnly => {
                self.route.read_only.as_ref().map_or(&RouteTarget::Closed, |r| &r.target)
            }
            EndpointRole::Node(port) => {
                node_at(&self.route, port).map_or(&RouteTarget::Closed, |r| &r.target)
            }
        }
    }

    /// Whether a connection may be accepted, or may keep waiting.
    pub(crate) fn admits(&self, role: EndpointRole, peer: IpAddr) -> bool {
        *self.target(role) != RouteTarget::Closed
            && (role == EndpointRole::FromPooler && peer.is_loopback()
                || allow_list::allows(&self.route.allow_list, peer))
    }

    /// Whether TLS is required. The pooler is exempt: it uses loopback, and its clients were
    /// checked at the pooled endpoint.
    pub(crate) fn refuses_plain_text(&self, role: EndpointRole) -> bool {
        self.route.require_tls && role != EndpointRole::FromPooler
    }

    /// The error for a client outside the allow-list, in the protocol of its endpoint.
    pub(crate) fn refusal(&self, role: EndpointRole) -> &[u8] {
        match (role, &self.route.extra) {
            (EndpointRole::Extra, Some(extra)) => &extra.refusal,
            _ => &self.route.refusal,
        }
    }

    /// The error for a client that lacks the required TLS, in the protocol of its endpoint.
    pub(crate) fn plain_text_refusal(&self, role: EndpointRole) -> &[u8] {
        match (role, &self.route.extra) {
            (EndpointRole::Extra, Some(extra)) => &extra.plain_text_refusal,
            _ => &self.route.plain_text_refusal,
        }
    }

    /// Whether an open session to `backend` may continue.
    pub(crate) fn allows_open_session(
        &self,
        role: EndpointRole,
        peer: IpAddr,
        backend: &SocketAddress,
    ) -> bool {
        let is_target = match self.target(role) {
            RouteTarget::To(targets) => targets.contains(backend),
            RouteTarget::Hold => true,
            RouteTarget::HoldAndCut | RouteTarget::Closed => false,
        };
        is_target && self.admits(role, peer)
    }
}

impl Drop for Policy {
    fn drop(&mut self) {
        self.released.cancel();
    }
}

/// Rejects a route that could never be served, whatever the machine's state.
pub(crate) fn validate(route: &ClusterRoute) -> Result<()> {
    if route.allow_list.len() > MAX_ENTRIES {
        return Err(Error::invalid(
            "allow_list",
            format!("an allow-list can have at most {MAX_ENTRIES} entries"),
        ));
    }
    if route.hold_ms > MAX_HOLD_MS {
        return Err(Error::invalid(
            "hold_ms",
            format!("a connection can be held for at most {MAX_HOLD_MS} ms"),
        ));
    }
    validate_endpoint("read_write", &route.read_write)?;
    if route.nodes.iter().map(|node| node.listen.port).collect::<BTreeSet<_>>().len()
        < route.nodes.len()
    {
        return Err(Error::invalid("nodes", "the endpoint of each node needs its own port"));
    }
    route.nodes.iter().try_for_each(|node| validate_endpoint("nodes", node))?;
    if route.pooled.as_ref().is_some_and(|pooled| {
        !pooled.pooler_upstream.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }) {
        return Err(Error::invalid(
            "pooled.back",
            "the port for the pooler has no allow-list, so it must be on loopback",
        ));
    }
    if let Some(extra) = &route.extra {
        let target = extra_endpoint::target(&route.read_write.target);
        validate_endpoint("extra", &Route { listen: extra.listen.clone(), target })?;
    }
    let Some(read_only) = &route.read_only else { return Ok(()) };
    if read_only.listen == route.read_write.listen {
        return Err(Error::invalid(
            "read_only.listen",
            format!("{} is already the read-write endpoint", read_only.listen),
        ));
    }
    validate_endpoint("read_only", read_only)
}

fn validate_endpoint(role: &str, route: &Route) -> Result<()> {
    let Route { listen, target } = route;
    if listen.port == 0 || listen.host.parse::<IpAddr>().is_err() {
        return Err(Error::invalid(
            &format!("{role}.listen"),
            format!("an endpoint needs an IP address and a port, but this is \"{listen}\""),
        ));
    }
    match target {
        RouteTarget::To(targets) if targets.contains(listen) => Err(Error::invalid(
            &format!("{role}.target"),
            format!("{listen} would forward to itself"),
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{AllowEntry, ClusterId};

    fn at(port: u16) -> SocketAddress {
        SocketAddress { host: "127.64.0.1".into(), port }
    }

    fn route(target: RouteTarget, allow: &[&str]) -> ClusterRoute {
        ClusterRoute {
            cluster: ClusterId::new(),
            generation: 1,
            allow_list: allow.iter().map(|a| AllowEntry::parse(a, "", 0).unwrap()).collect(),
            read_write: Route { listen: at(1), target },
            read_only: None,
            in_order: false,
            hold_ms: 8_000,
            cancel_request_code: None,
            protocol: None,
            login_protocol: None,
            pooled: None,
            extra: None,
            nodes: vec![],
            refusal: vec![],
            require_tls: false,
            plain_text_refusal: vec![],
        }
    }

    #[test]
    fn every_target_has_its_row() {
        let peer: IpAddr = "10.0.0.1".parse().unwrap();
        // Each row has: the target, whether the peer is allowed, is admitted, and keeps its session
        // to backend 5.
        let to = |ports: &[u16]| RouteTarget::To(ports.iter().map(|p| at(*p)).collect());
        for (target, allowed, admits, keeps) in [
            (to(&[5, 6]), true, true, true),
            (to(&[6]), true, true, false),
            (to(&[]), true, true, false),
            (RouteTarget::Hold, true, true, true),
            (RouteTarget::HoldAndCut, true, true, false),
            (RouteTarget::Closed, true, false, false),
            (to(&[5]), false, false, false),
            (RouteTarget::Hold, false, false, false),
        ] {
            let shown = format!("{target:?} {allowed}");
            let policy = Policy::new(
                route(target, if allowed { &["10.0.0.0/8"] } else { &["192.0.2.1"] }),
                None,
            );
            assert_eq!(policy.admits(EndpointRole::ReadWrite, peer), admits, "{shown}");
            assert_eq!(
                policy.allows_open_session(EndpointRole::ReadWrite, peer, &at(5)),
                keeps,
                "{shown}"
            );
            assert!(!policy.admits(EndpointRole::ReadOnly, peer), "an absent side is closed");
        }
    }

    #[test]
    fn the_allow_list_is_for_the_poolers_clients_and_not_for_the_pooler() {
        let pooled = Some(mainstay_model::pooling::PooledRoute {
            listen: at(2),
            pooler: at(3),
            pooler_upstream: at(4),
        });
        let policy =
            Policy::new(ClusterRoute { pooled, ..route(RouteTarget::Hold, &["10.0.0.0/8"]) }, None);
        let admitted = |role| {
            ["10.0.0.1", "127.0.0.1", "192.0.2.1"]
                .map(|peer| policy.admits(role, peer.parse().unwrap()))
        };
        assert_eq!(
            [admitted(EndpointRole::Pooled), admitted(EndpointRole::FromPooler)],
            [[true, false, false], [true, true, false]]
        );
    }

    fn with_extra(target: RouteTarget) -> Policy {
        let extra = extra_endpoint::ExtraRoute {
            listen: at(2),
            refusal: b"no".to_vec(),
            plain_text_refusal: b"tls".to_vec(),
        };
        Policy::new(ClusterRoute { extra: Some(extra), ..route(target, &["10.0.0.0/8"]) }, None)
    }

    #[test]
    fn the_extra_endpoint_follows_the_read_write_one() {
        for target in [RouteTarget::Hold, RouteTarget::HoldAndCut, RouteTarget::Closed] {
            assert_eq!(*with_extra(target.clone()).target(EndpointRole::Extra), target);
        }
        let allowed: IpAddr = "10.0.0.1".parse().unwrap();
        let open = with_extra(RouteTarget::To(vec![at(5), at(6)]));
        assert_eq!(
            *open.target(EndpointRole::Extra),
            RouteTarget::To(vec![at(10_005), at(10_006)])
        );
        assert!(open.allows_open_session(EndpointRole::Extra, allowed, &at(10_005)));
        assert!(!open.allows_open_session(EndpointRole::Extra, allowed, &at(10_007)));
        assert!(!open.admits(EndpointRole::Extra, "127.0.0.1".parse().unwrap()));
        let off = Policy::new(route(RouteTarget::To(vec![at(5)]), &[]), None);
        assert!(!off.allows_open_session(EndpointRole::Extra, allowed, &at(10_005)));
    }

    #[test]
    fn each_endpoint_refuses_in_its_own_protocol() {
        let policy = with_extra(RouteTarget::Hold);
        assert_eq!(policy.refusal(EndpointRole::Extra), b"no");
        assert_eq!(policy.plain_text_refusal(EndpointRole::Extra), b"tls");
        assert!(policy.refusal(EndpointRole::ReadWrite).is_empty());
        assert!(policy.plain_text_refusal(EndpointRole::ReadWrite).is_empty());
    }

    #[test]
    fn what_cannot_be_served_is_refused_by_field() {
        let good = route(RouteTarget::Hold, &[]);
        assert!(validate(&good).is_ok());
        let same = ClusterRoute { read_only: Some(good.read_write.clone()), ..good.clone() };
        let endless = ClusterRoute { hold_ms: u64::MAX, ..good.clone() };
        let mut nowhere = good.clone();
        nowhere.read_write.listen = SocketAddress { host: "db.example".into(), port: 5432 };
        let mut round = good;
        round.read_write.target = RouteTarget::To(vec![at(1)]);
        for (bad, field) in [
            (same, "read_only.listen"),
            (endless, "hold_ms"),
            (nowhere, "read_write.listen"),
            (round, "read_write.target"),
        ] {
            assert_eq!(validate(&bad).unwrap_err().field.as_deref(), Some(field));
        }
    }
}
