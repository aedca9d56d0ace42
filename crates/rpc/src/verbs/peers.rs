//! What other machines ask of the first host. All but [`Join`] only for hosts of the installation.

use super::{Done, GroupBarrier, Verb};
use mainstay_drivers::{
    chunks::ChunkRule,
    storage::{RepositoryRef, SnapshotLabel},
};
use mainstay_model::{BackupId, HostId, Secret, Time, build::Build};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

verbs! {
    /// The caller becomes a host. With the key of a host that is known, it stays that one.
    Join { secret: Secret, public_key: String, name: String, address: IpAddr, #[serde(default)] listen_address: Option<IpAddr>, has_nodes: bool, #[serde(default = "super::first_protocol")] protocol: u32 } -> Joined;
    /// The caller is about to shut down: replicas on other hosts take over from its primaries. The reply says what happened.
    HandOver {} -> Vec<String>;
    /// The caller has the identity of a host, but not its address. The reply says whether that host runs elsewhere.
    ReportMissingAddress {} -> bool;
    /// Work in the repository that the ticket stands for. Input and chunks are the frames of the agent's `relay`.
    UseRepository { ticket: Secret, work: RepositoryWork, #[serde(default)] compress_reply: bool } -> Done;
    /// A capture on another host takes part in a group's barrier, for as long as its input is open.
    Meet { barrier: GroupBarrier, waits_for_transactions: bool } -> Done;
    /// The entry of a build. With `install`, the first host installs it first, and then has its packages.
    ProvideBuild { id: String, install: bool } -> Build;
    /// The chunks are a package of a build.
    SendPackage { sha256: String } -> Done;
}

pub const ALL: &[&str] = NAMES;

/// What hosts may ask of each other, the first one or not.
pub const OF_EVERY_HOST: [&str; 5] =
    [super::Promise::NAME, super::Seal::NAME, super::ReplicasData::NAME, super::CopyNode::NAME, super::CoversFirstHost::NAME];

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Joined {
    pub host: HostId,
    pub name: String,
    /// Its certificate and that of the CA, in PEM.
    pub chain: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum RepositoryWork {
    /// The reply is [`Opened`].
    Open {
        create: bool,
        #[serde(default)]
        can_compress: bool,
    },
    List,
    Free,
    Facts {
        snapshot: String,
    },
    Entries {
        snapshot: String,
    },
    Base {
        snapshot: String,
        lists: Vec<String>,
    },
    Get {
        snapshot: String,
        #[serde(default)]
        compress: bool,
        /// These files need not be sent. An older host sends them all the same.
        #[serde(default)]
        skipped: Vec<std::path::PathBuf>,
    },
    /// The input is the selection, as JSON in parts.
    GetSelection {
        snapshot: String,
    },
    Put {
        label: SnapshotLabel,
        base: Option<String>,
        expected_bytes: Option<u64>,
        /// The input offers its chunks first. This needs a rule in [`Opened`].
        #[serde(default)]
        deduplicate: bool,
    },
    Delete {
        snapshots: Vec<String>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Opened {
    /// Whether the storage has bases. The reply if either host is too old to compress.
    Plain(bool),
    /// The first host takes compressed frames.
    Compressed {
        has_bases: bool,
        /// It is missing if the storage needs all bytes, or the first host is too old to deduplicate.
        #[serde(default)]
        chunk_rule: Option<ChunkRule>,
    },
}

/// What a ticket allows. Only the first host can read it, so no other host ever has a storage's login or a repository's
/// key. It takes the place of the repository's own key in verbs for other hosts.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Ticket {
    pub repository: RepositoryRef,
    pub rights: Rights,
    pub until: Time,
}

impl Ticket {
    /// What it is sealed as, for its host.
    pub const KIND: &str = "ticket";
}

/// What may be done in a repository besides reading.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Rights {
    /// The backup that may be stored, or replaced.
    pub store: Option<BackupId>,
    /// Snapshots that may be deleted.
    pub delete: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_that_do_not_compress_are_understood() {
        let work = |json| serde_json::from_str::<RepositoryWork>(json).unwrap();
        assert!(matches!(work(r#"{"Open":{"create":true}}"#), RepositoryWork::Open { create: true, can_compress: false }));
        assert!(matches!(work(r#"{"Get":{"snapshot":"a"}}"#), RepositoryWork::Get { compress: false, .. }));
        assert_eq!(serde_json::from_str::<Opened>("true").unwrap(), Opened::Plain(true));
        assert_eq!(serde_json::to_string(&Opened::Plain(false)).unwrap(), "false");
    }

    #[test]
    fn hosts_that_do_not_deduplicate_are_understood() {
        let opened: Opened = serde_json::from_str(r#"{"has_bases":true}"#).unwrap();
        assert!(matches!(opened, Opened::Compressed { has_bases: true, chunk_rule: None, .. }));
        let verb: UseRepository = serde_json::from_str(r#"{"ticket":"a","work":"List"}"#).unwrap();
        assert!(!verb.compress_reply);
    }
}
