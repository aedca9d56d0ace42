//! Verbs that other machines send to the first host. All but [`JoinInstallation`] are only for
//! hosts of the installation.

use super::{Done, GroupBarrier, Verb};
use mainstay_drivers::{
    chunks::ChunkerParams,
    storage::{RepositoryRef, SnapshotLabel},
};
use mainstay_model::{BackupId, HostId, Secret, Time, build::Build};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

verbs! {
    /// Registers the caller as a host, with the `secret` of a join token. `listen_address` is for a
    /// host behind NAT. A new host is refused if it `has_nodes`. A caller with the key of a known
    /// host stays that host.
    JoinInstallation as "Join" { secret: Secret, public_key: String, name: String, address: IpAddr, #[serde(default)] listen_address: Option<IpAddr>, has_nodes: bool, #[serde(default = "super::first_protocol")] protocol: u32 } -> JoinedHost;
    /// Switches the caller's primaries over to replicas on other hosts, as the caller is about to
    /// shut down. The reply says what happened.
    HandOverPrimaries as "HandOver" {} -> Vec<String>;
    /// Detects a cloned machine: the caller reports that it has a host's identity but not that
    /// host's IP address. Returns whether the host runs elsewhere, so that the caller is a clone.
    ReportMissingAddress {} -> bool;
    /// Makes the first (control-plane) host perform `work` for the caller, in the backup repository
    /// that `ticket` grants access to. Input and output are streamed in the frame format of the
    /// agent's `relay` module.
    UseRepository { ticket: Secret, work: RepositoryCall, #[serde(default)] compress_reply: bool } -> Done;
    /// Joins a capture on another host to a group's barrier, for as long as the call's input is
    /// open.
    JoinBarrier as "Meet" { barrier: GroupBarrier, waits_for_transactions: bool } -> Done;
    /// Returns an engine build's catalogue entry to another host. With `install`, the first
    /// (control-plane) host first installs the build, so that it can send its packages.
    /// A first host of 0.4.0 requires `unpacks_debs`.
    ProvideBuild { id: String, install: bool, #[serde(default)] unpacks_debs: bool } -> Build;
    /// Streams the package of a build that has this checksum (chunks).
    SendPackage { sha256: String } -> Done;
}

/// The wire names of the verbs that other machines send to the first (control-plane) host.
pub const ALL: &[&str] = NAMES;

/// The verbs that a host may send to any other host, not only to the first.
pub const HOST_TO_HOST: [&str; 7] = [
    super::PollReplica::NAME,
    super::DeferTakeover::NAME,
    super::SealReplica::NAME,
    super::GetReplicaPositions::NAME,
    super::StreamNodeData::NAME,
    super::StreamShardWal::NAME,
    super::IsFirstHostAlertHandled::NAME,
];

/// The identity that a machine gets when it joins the installation as a host.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct JoinedHost {
    /// The ID under which the machine is registered as a host.
    pub host: HostId,
    /// The name under which the machine is registered as a host.
    pub name: String,
    /// The host's certificate and that of the CA, in PEM.
    pub chain: String,
}

/// A call of a `Storage` method that the first host performs for another host.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum RepositoryCall {
    /// Opens the repository. The reply is [`OpenReply`].
    Open {
        /// Whether to create the repository if it is missing.
        create: bool,
        /// Whether the caller supports compressed frames.
        #[serde(default)]
        can_compress: bool,
    },
    /// Lists the repository's snapshots.
    List,
    /// Returns the storage's free space in bytes, if it reports that.
    #[serde(rename = "Free")]
    FreeBytes,
    /// Reads a snapshot's label and backup metadata.
    #[serde(rename = "Facts")]
    Metadata {
        /// The ID of the snapshot to describe.
        snapshot: String,
    },
    /// Lists a snapshot's files, directories and symlinks.
    Entries {
        /// The ID of the snapshot to list.
        snapshot: String,
    },
    /// Loads a snapshot as the base of an incremental backup.
    #[serde(rename = "Base")]
    LoadBase {
        snapshot: String,
        /// The paths of the manifest files whose full content is returned.
        lists: Vec<String>,
    },
    /// Streams a snapshot's files to the caller.
    Get {
        snapshot: String,
        /// Whether to compress the streamed files.
        #[serde(default)]
        compress: bool,
        /// Files that need not be sent. An older host sends them anyway.
        #[serde(default)]
        skipped: Vec<std::path::PathBuf>,
    },
    /// Streams only chunk checksums or byte ranges of a snapshot's files, for a delta restore. The
    /// input is the selection, as JSON in parts.
    GetSelection {
        /// The ID of the snapshot to read from.
        snapshot: String,
    },
    /// Stores the files in the call's input as a new snapshot.
    Put {
        /// The tags of the new snapshot: backup ID, cluster, kind and creation time.
        label: SnapshotLabel,
        /// The ID of the snapshot whose unchanged data is reused; `None` if all data is read.
        base: Option<String>,
        /// The expected size of the input, if known, for the progress bar.
        expected_bytes: Option<u64>,
        /// Whether the input offers its chunks before it sends them. This needs a `chunk_rule` in
        /// [`OpenReply`].
        #[serde(default)]
        deduplicate: bool,
    },
    /// Deletes snapshots. Refused unless the ticket allows it for all of them.
    Delete {
        /// The IDs of the snapshots to delete.
        snapshots: Vec<String>,
    },
}

/// The reply to `RepositoryCall::Open`: the features that the storage and the first host support.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum OpenReply {
    /// Whether the storage supports incremental backups. This is the reply if either host is too
    /// old to compress.
    Plain(bool),
    /// The first host accepts compressed frames.
    Compressed {
        /// Whether the storage supports incremental backups.
        has_bases: bool,
        /// The chunker parameters for source-side deduplication. `None` if the storage needs all
        /// bytes, or the first host is too old to deduplicate.
        #[serde(default)]
        chunk_rule: Option<ChunkerParams>,
    },
}

/// Temporary access to one repository. In verbs for other hosts it replaces the repository's own
/// key. Only the first host can decrypt it, so no other host ever has a storage's credentials or a
/// repository's key.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RepositoryTicket {
    /// The repository that the ticket gives access to, with its keys.
    pub repository: RepositoryRef,
    /// What the holder may store and delete, besides reading.
    pub rights: RepositoryRights,
    /// When the ticket expires.
    pub until: Time,
}

impl RepositoryTicket {
    /// The purpose label that a ticket's encryption is bound to, together with the ID of its host.
    pub const KIND: &str = "ticket";
}

/// What may be done in a repository besides reading.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RepositoryRights {
    /// The ID of the one backup that may be stored or replaced; `None` allows no new snapshot.
    pub store: Option<BackupId>,
    /// Snapshots that may be deleted.
    pub delete: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_that_do_not_compress_are_understood() {
        let work = |json| serde_json::from_str::<RepositoryCall>(json).unwrap();
        assert!(matches!(
            work(r#"{"Open":{"create":true}}"#),
            RepositoryCall::Open { create: true, can_compress: false }
        ));
        assert!(matches!(
            work(r#"{"Get":{"snapshot":"a"}}"#),
            RepositoryCall::Get { compress: false, .. }
        ));
        assert_eq!(serde_json::from_str::<OpenReply>("true").unwrap(), OpenReply::Plain(true));
        assert_eq!(serde_json::to_string(&OpenReply::Plain(false)).unwrap(), "false");
    }

    #[test]
    fn hosts_that_do_not_deduplicate_are_understood() {
        let opened: OpenReply = serde_json::from_str(r#"{"has_bases":true}"#).unwrap();
        assert!(matches!(opened, OpenReply::Compressed { has_bases: true, chunk_rule: None, .. }));
        let verb: UseRepository = serde_json::from_str(r#"{"ticket":"a","work":"List"}"#).unwrap();
        assert!(!verb.compress_reply);
    }
}
