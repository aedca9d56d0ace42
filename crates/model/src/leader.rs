//! Who the primary is where a cluster's nodes are on several hosts: the value in etcd, and what the control plane tells the
//! agents for it.

use crate::{ClusterId, HostId, NodeId, Secret, node::Position};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

/// Why failover cannot rely on this version of etcd, if it cannot. The version may be that of a package, such as `3.3.25+dfsg-7`.
pub fn etcd_flaw(version: &str) -> Option<String> {
    let numbers: Vec<u32> = version.split(['.', '-', '+', '~']).map_while(|number| number.parse().ok()).collect();
    match numbers[..] {
        [3, 5, 0..=2, ..] => Some(format!("etcd {version} can corrupt its data; upgrade it to 3.5.20 or later")),
        _ if numbers[..] < [3, 4, 23][..] => Some(format!("etcd {version} is too old; upgrade it to 3.4.23 or later")),
        _ => None,
    }
}

/// When a write is acknowledged: `async` (when the primary has it); `sync` (when a replica on another host has it too; without
/// such a replica the primary continues alone after 3 seconds); `strict` (the same, but writes wait for a replica).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Replication {
    #[default]
    Async,
    Sync,
    Strict,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// `node` has the role, and may be promoted.
    Held,
    /// It takes writes: endpoints lead there.
    Open,
    /// It has given the role up, and no client reaches it.
    Vacant,
    /// `node` finds out who has the most data.
    Choosing,
    /// That is `node`.
    Given,
}

/// One for each cluster. It is only ever replaced if its revision is the one that was seen, so there is one order of events.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Key {
    /// Grows with each attempt to change the primary.
    pub epoch: u64,
    pub phase: Phase,
    pub node: NodeId,
    /// Who took the role last, and so has every acknowledged write.
    pub by: NodeId,
    /// Who may take over.
    pub heirs: BTreeSet<NodeId>,
    /// Whether at least one heir has each acknowledged write.
    pub confirmed: bool,
    pub replication: Replication,
    /// The control plane decides the roles, and no agent takes over.
    pub paused: bool,
    /// Where the primary stood at its last renewal.
    pub position: Option<Position>,
    /// Primaries that were replaced since the control plane last decided, oldest first.
    pub replaced: Vec<Replaced>,
    /// Of the takeover that is under way or began this epoch. For people only.
    #[serde(default)]
    pub timeline: Option<Timeline>,
}

/// How long the parts of a takeover took, as far as they have ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Timeline {
    /// From the old primary's last sign of life.
    pub noticed_ms: u64,
    pub chosen_ms: Option<u64>,
    pub promoted_ms: Option<u64>,
}

impl Timeline {
    pub fn noticed(noticed_ms: u64) -> Timeline {
        Timeline { noticed_ms, chosen_ms: None, promoted_ms: None }
    }

    pub fn total_ms(self) -> u64 {
        self.noticed_ms + self.chosen_ms.unwrap_or(0) + self.promoted_ms.unwrap_or(0)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Replaced {
    pub node: NodeId,
    /// How much more it had at its last renewal than its successor. `None` where no acknowledged write can be missing.
    pub lost_bytes: Option<u64>,
}

impl Key {
    /// The first value after the control plane has decided.
    pub fn led_by(node: &NodeId, epoch: u64, replication: Replication) -> Key {
        let (node, by, heirs) = (node.clone(), node.clone(), BTreeSet::new());
        Key {
            epoch,
            phase: Phase::Open,
            node,
            by,
            heirs,
            confirmed: false,
            replication,
            paused: false,
            position: None,
            replaced: vec![],
            timeline: None,
        }
    }

    /// Whether `by` has the role now.
    pub fn is_led(&self) -> bool {
        !self.paused && matches!(self.phase, Phase::Held | Phase::Open)
    }

    /// Whether an heir may take over without the primary's answer.
    pub fn can_be_taken(&self) -> bool {
        !self.heirs.is_empty() && (self.confirmed || self.replication == Replication::Async)
    }
}

/// A key as etcd had it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Versioned {
    pub revision: i64,
    pub key: Key,
}

/// The nodes of a cluster that have data. No secrets.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Members {
    pub cluster: ClusterId,
    pub nodes: BTreeMap<NodeId, MemberNode>,
    /// The mode that the primary keeps while there is no key, or it is paused.
    #[serde(default)]
    pub replication: Replication,
    /// Nodes whose host is shutting down. The primary stops waiting for them, and they do not take over.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub leaving: BTreeSet<NodeId>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MemberNode {
    pub name: String,
    pub host: HostId,
    pub region: Option<String>,
    pub address: SocketAddr,
}

/// The hosts of the installation, and its etcd.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coordination {
    /// Grows each time etcd begins anew, empty. Nothing of an earlier life counts.
    pub life: i64,
    /// Three hosts, or none.
    pub etcd: Vec<HostId>,
    /// In their place: the members of the user's own etcd, each a host and a port.
    #[serde(default)]
    pub external: Vec<String>,
    pub hosts: BTreeMap<HostId, IpAddr>,
    /// Where the host that is told this listens, if that is not its address in `hosts`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen: Option<IpAddr>,
    /// The address of the first host, which changes when a standby takes over.
    #[serde(default)]
    pub first: Option<IpAddr>,
    /// Replaces [`DEFAULT_LEASE_MS`]. It changes only with a new life: a host that went by a shorter lease than the primary's
    /// would take over too early.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    /// The public keys of hosts that were removed. etcd refuses their certificates.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub removed: BTreeSet<String>,
}

/// How long clients reach a primary after its last confirmed renewal.
pub const DEFAULT_LEASE_MS: u64 = 4500;
pub const LONGEST_LEASE_MS: u64 = 60_000;

impl Coordination {
    pub fn lease_ms(&self) -> u64 {
        self.lease_ms.unwrap_or(DEFAULT_LEASE_MS)
    }

    /// The IDs of their hosts, or their addresses.
    pub fn members(&self) -> Vec<String> {
        self.etcd.iter().map(ToString::to_string).chain(self.external.iter().cloned()).collect()
    }

    pub fn has_etcd(&self) -> bool {
        !self.etcd.is_empty() || !self.external.is_empty()
    }
}

/// For the user's own etcd, in PEM format.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EtcdLogin {
    pub ca: String,
    /// A certificate and its key.
    pub client: Option<(String, Secret)>,
}

/// Where etcd is called, and where its members call each other.
pub const ETCD_PORT: u16 = 8422;
pub const ETCD_PEER_PORT: u16 = 8423;

/// What a node says once it was cut off from the old primary.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Sealed {
    /// It is the old primary, and no client reaches it.
    Primary,
    Replica(Position),
}

/// The gateway lets connections through to this node until then, in milliseconds since the machine started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gate {
    pub address: SocketAddr,
    pub until: u64,
    /// The node runs on this host, and its processes are frozen while the gate is closed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub freezes: bool,
}
