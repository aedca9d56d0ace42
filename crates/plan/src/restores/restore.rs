//! The plan of a restore. Its hash covers the decisions, not numbers that change by themselves, so
//! that the user confirms exactly this restore.

use crate::backups::pitr::Span;
use mainstay_model::{
    ActionKind, BackupId, Message, StorageId, Time, allow_list,
    build::is_pinned,
    cluster::{ClientAccess, Cluster, ClusterMode},
    node::WalPosition,
};
use serde::Serialize;
use sha2::{Digest, Sha256};

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct RestorePlan {
    pub backup: BackupId,
    pub storage: StorageId,
    pub storage_name: String,
    pub snapshot: String,
    pub engine: String,
    pub engine_version: String,
    pub target: String,
    pub action: Action,
    /// What is lost, one sentence each; empty for a new cluster.
    pub loses: Vec<String>,
    pub steps: Vec<String>,
    pub recovery_point: Time,
    pub position: Option<WalPosition>,
    /// The target of a point-in-time recovery; `None` for a plain restore.
    pub until: Option<Time>,
    /// The recovery window that `until` is in.
    pub window: Option<Span>,
    pub gaps: Vec<Span>,
    /// The parts of the WAL archive that are replayed.
    pub log_parts: Vec<String>,
    /// The space that the restored data needs in addition to the current data.
    pub space_needed_bytes: u64,
    /// An estimate of how long clients wait. `None` unless it is a delta restore.
    pub expected_outage_seconds: Option<u64>,
    pub warnings: Vec<Message>,
    /// Facts that are not risks.
    pub notes: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    NewCluster,
    InPlace,
    /// Into another existing cluster; its data is replaced.
    OtherCluster,
}

impl RestorePlan {
    pub fn warn(&mut self, warning: impl Into<Message>) {
        self.warnings.push(warning.into());
    }

    pub fn warn_all(&mut self, warnings: impl IntoIterator<Item = impl Into<Message>>) {
        self.warnings.extend(warnings.into_iter().map(Into::into));
    }

    /// The hash by which a user confirms this plan. `basis` identifies the state of the target: its
    /// nodes and its primary.
    pub fn hash(&self, basis: &str) -> String {
        let mut hasher = Sha256::new();
        let until = self.until.map(|t| t.to_string()).unwrap_or_default();
        for part in [
            self.backup.as_str(),
            self.storage.as_str(),
            &self.snapshot,
            &self.target,
            &format!("{:?}", self.action),
            basis,
            &until,
        ] {
            hasher.update((part.len() as u64).to_be_bytes());
            hasher.update(part.as_bytes());
        }
        hex::encode(hasher.finalize())
    }
}

/// A warning if the backup was made with a build that Mainstay installs, and is restored with a
/// package of the operating system, or the other way round.
pub fn other_build_warning(made_by: &str, read_by: &str) -> Option<String> {
    let kind = |version: &str| {
        if is_pinned(version) {
            format!("the build {version}")
        } else {
            format!("a package of version {version}")
        }
    };
    let sentence = || {
        format!(
            "the backup was made by {}, and is restored with {}, which may have other extensions",
            kind(made_by),
            kind(read_by)
        )
    };
    (is_pinned(made_by) != is_pinned(read_by)).then(sentence)
}

/// The warning for an engine whose log has only whole seconds.
pub fn whole_second_warning(until: Time) -> Option<String> {
    let sentence = "this engine logs only whole seconds, so all writes of the chosen second are restored, even those after the point in \
                    time; to leave that second out, give the time without a fraction";
    (until.micros() % 1_000_000 != 0).then(|| sentence.into())
}

/// Adds what a new cluster inherits from the cluster that was backed up, if that is known.
/// `access` is that of the new cluster.
pub fn add_inherited_settings(
    plan: &mut RestorePlan,
    origin_name: &str,
    origin: Option<&Cluster>,
    access: &ClientAccess,
) {
    let has_same_list = origin.is_some_and(|origin| origin.allow_list == access.allow_list);
    if !access.is_local && allow_list::is_open(&access.allow_list) {
        plan.warn("any IP address can connect to the new cluster");
    } else if !has_same_list && !access.allow_list.is_empty() {
        let networks: Vec<String> =
            access.allow_list.iter().map(|entry| entry.cidr.to_string()).collect();
        let allow = ActionKind::ChangeAllowList.on(&plan.target).with_args("--add NETWORK");
        let warning = format!(
            "only {} can connect to the new cluster; admit other addresses with {allow}",
            networks.join(", ")
        );
        plan.warn(Message::new(warning, [allow]));
    }
    let tls = if access.require_tls { "; it requires TLS" } else { "" };
    let Some(origin) = origin else {
        plan.warn(format!(
            "only the data of {origin_name} is available here: the new cluster gets default settings{tls}"
        ));
        return;
    };
    let list = if has_same_list { " and the allow-list" } else { "" };
    let replicas = if origin.mode == ClusterMode::Single {
        ""
    } else {
        "; it has no replicas until you add them"
    };
    plan.notes
        .push(format!("the new cluster gets the settings{list} of {origin_name}{tls}{replicas}"));
    plan.notes.push("it gets its own address and login, so applications need its URL".into());
}

/// Says how a restored cluster is backed up. `origin` is the cluster that it is restored from.
pub fn describe_protection(origin: Option<&Cluster>, is_copy: bool) -> String {
    match origin.filter(|origin| origin.setup.copy.is_none()) {
        _ if is_copy => "it is a copy, and is not backed up".into(),
        None => "it gets the same backups and maintenance window as a new cluster".into(),
        Some(origin) => {
            let pitr = if origin.pitr.is_some() { "with" } else { "without" };
            let protected = if origin.protected { ", and has termination protection" } else { "" };
            format!(
                "it is backed up like {}, {pitr} point-in-time recovery{protected}",
                origin.name
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan() -> RestorePlan {
        RestorePlan {
            backup: BackupId::new(),
            storage: StorageId::new(),
            storage_name: "local".into(),
            snapshot: "s".into(),
            engine: "e".into(),
            engine_version: "1".into(),
            target: "abc".into(),
            action: Action::InPlace,
            loses: vec![],
            steps: vec![],
            recovery_point: Time(0),
            position: None,
            until: None,
            window: None,
            gaps: vec![],
            log_parts: vec![],
            space_needed_bytes: 1,
            expected_outage_seconds: None,
            warnings: vec![],
            notes: vec![],
        }
    }

    #[test]
    fn only_a_fraction_of_a_second_is_warned_of() {
        assert!(whole_second_warning(Time(5_000_000)).is_none());
        assert!(whole_second_warning(Time(5_000_001)).is_some());
    }

    #[test]
    fn the_hash_covers_decisions_and_not_moving_numbers() {
        let a = plan();
        let moved = RestorePlan { space_needed_bytes: 2, ..a.clone() };
        assert_eq!(a.hash("n1"), moved.hash("n1"));
        assert_ne!(a.hash("n1"), a.hash("n2"));
        assert_ne!(
            a.hash("n1"),
            RestorePlan { action: Action::OtherCluster, ..a.clone() }.hash("n1")
        );
        assert_ne!(a.hash("n1"), RestorePlan { until: Some(Time(1)), ..a.clone() }.hash("n1"));
        assert_ne!(a.hash("n1"), RestorePlan { target: "abd".into(), ..a.clone() }.hash("n1"));
    }
}
