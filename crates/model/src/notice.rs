//! Notifications (notices) about events, and the choice of events that a notification channel
//! (notifier) receives.

use crate::{Error, NoticeId, ProjectId, Result, Time, error::shown};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The type of event that a notification reports. Each notification channel chooses the types that
/// it receives.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    utoipa::ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum NoticeKind {
    BackupFailed,
    BackupPartial,
    BackupOverdue,
    BackupSucceeded,
    DrillFailed,
    /// A restore or its undo has ended, successfully or not.
    RestoreDone,
    PromotionDone,
    ResyncDone,
    UpgradeDone,
    MigrationDone,
    Failover,
    AlertRaised,
    AlertCleared,
    StorageUnwell,
    /// Sent every minute while Mainstay runs, to channels that have only this event.
    Heartbeat,
    /// A test notification that a user requested. Every channel receives it.
    Test,
}

impl NoticeKind {
    /// The kinds that a channel can choose in any combination: all but `Heartbeat` and `Test`.
    pub const SWITCHES: [NoticeKind; 14] = [
        NoticeKind::BackupFailed,
        NoticeKind::BackupPartial,
        NoticeKind::BackupOverdue,
        NoticeKind::BackupSucceeded,
        NoticeKind::DrillFailed,
        NoticeKind::RestoreDone,
        NoticeKind::PromotionDone,
        NoticeKind::ResyncDone,
        NoticeKind::UpgradeDone,
        NoticeKind::MigrationDone,
        NoticeKind::Failover,
        NoticeKind::AlertRaised,
        NoticeKind::AlertCleared,
        NoticeKind::StorageUnwell,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            NoticeKind::BackupFailed => "backup_failed",
            NoticeKind::BackupPartial => "backup_partial",
            NoticeKind::BackupOverdue => "backup_overdue",
            NoticeKind::BackupSucceeded => "backup_succeeded",
            NoticeKind::DrillFailed => "drill_failed",
            NoticeKind::RestoreDone => "restore_done",
            NoticeKind::PromotionDone => "promotion_done",
            NoticeKind::ResyncDone => "resync_done",
            NoticeKind::UpgradeDone => "upgrade_done",
            NoticeKind::MigrationDone => "migration_done",
            NoticeKind::Failover => "failover",
            NoticeKind::AlertRaised => "alert_raised",
            NoticeKind::AlertCleared => "alert_cleared",
            NoticeKind::StorageUnwell => "storage_unwell",
            NoticeKind::Heartbeat => "heartbeat",
            NoticeKind::Test => "test",
        }
    }
}

/// The notifications that a channel receives. `all` includes kinds that later versions add.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Events {
    All,
    /// Notifications that need attention, and those that an alert was cleared.
    #[default]
    Problems,
    Only(BTreeSet<NoticeKind>),
}

const ALL: &str = "all";
const PROBLEMS: &str = "problems";

impl Events {
    pub fn parse(names: &[String]) -> Result<Events> {
        if names.is_empty() {
            return Err(Error::invalid(
                "events",
                format!("choose at least one event, or \"{ALL}\""),
            ));
        }
        if names.iter().any(|n| n == NoticeKind::Heartbeat.as_str()) {
            let alone = || {
                Error::invalid(
                    "events",
                    "a channel for heartbeats gets no other events; add a second channel for those",
                )
            };
            return (names.len() == 1)
                .then(|| Events::Only([NoticeKind::Heartbeat].into()))
                .ok_or_else(alone);
        }
        if names.iter().any(|n| n == ALL) {
            return Ok(Events::All);
        }
        if names.iter().any(|n| n == PROBLEMS) {
            let alone = || {
                Error::invalid(
                    "events",
                    format!(
                        "\"{PROBLEMS}\" cannot be combined with other events; list each event instead"
                    ),
                )
            };
            return (names.len() == 1).then_some(Events::Problems).ok_or_else(alone);
        }
        let kind = |name: &String| {
            NoticeKind::SWITCHES.into_iter().find(|k| k.as_str() == name.replace("unhealthy", "unwell")).ok_or_else(|| {
                let known: Vec<_> = NoticeKind::SWITCHES.iter().map(|k| k.as_str()).collect();
                Error::invalid(
                    "events",
                    format!("\"{}\" is not an event; available events: {PROBLEMS}, {ALL}, {}, heartbeat", shown(name), known.join(", ")),
                )
            })
        };
        names.iter().map(kind).collect::<Result<_>>().map(Events::Only)
    }

    pub fn names(&self) -> Vec<String> {
        match self {
            Events::All => vec![ALL.into()],
            Events::Problems => vec![PROBLEMS.into()],
            Events::Only(kinds) => kinds.iter().map(|k| k.as_str().into()).collect(),
        }
    }

    pub fn includes(&self, notice: &Notice) -> bool {
        let is_routine =
            notice.good && !matches!(notice.kind, NoticeKind::AlertCleared | NoticeKind::Test);
        self.wants(notice.kind) && !(*self == Events::Problems && is_routine)
    }

    /// Whether notifications of this kind can be included. `includes` decides for a single
    /// notification.
    pub fn wants(&self, kind: NoticeKind) -> bool {
        match self {
            Events::All | Events::Problems => kind != NoticeKind::Heartbeat,
            Events::Only(kinds) => kind == NoticeKind::Test || kinds.contains(&kind),
        }
    }
}

/// One notification. Its ID is the same for every delivery attempt and every channel.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Notice {
    pub id: NoticeId,
    pub project: ProjectId,
    pub kind: NoticeKind,
    pub at: Time,
    /// The cluster's name, if the notification is about a cluster.
    pub cluster: Option<String>,
    /// The type of the object that the notification is about, such as `backup`, `restore`,
    /// `cluster` or `storage`. `object` is its ID.
    pub object_kind: String,
    pub object: String,
    /// Whether the notification needs no action.
    pub good: bool,
    /// One line.
    pub title: String,
    /// A few sentences. Always plain text, whatever the names and messages in it contain.
    pub text: String,
    /// The URL of the related dashboard page. Set when the notification is sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_switch_reads_back() {
        for kind in NoticeKind::SWITCHES {
            assert_eq!(serde_json::to_value(kind).unwrap(), kind.as_str());
            let only = Events::parse(&[kind.as_str().to_string()]).unwrap();
            assert!(only.wants(kind), "{kind:?}");
            assert!(only.wants(NoticeKind::Test), "{kind:?}");
            assert_eq!(only.names(), [kind.as_str()]);
            assert_eq!(NoticeKind::SWITCHES.iter().filter(|k| only.wants(**k)).count(), 1);
        }
    }

    #[test]
    fn heartbeats_go_only_to_channels_of_their_own() {
        let parse = |names: &[&str]| {
            Events::parse(&names.iter().map(ToString::to_string).collect::<Vec<_>>())
        };
        assert!(parse(&["heartbeat"]).unwrap().wants(NoticeKind::Heartbeat));
        assert!(!Events::All.wants(NoticeKind::Heartbeat));
        assert!(parse(&["all", "heartbeat"]).is_err());
        assert!(parse(&["heartbeat", "failover"]).is_err());
    }

    #[test]
    fn all_is_all_and_nothing_is_refused() {
        assert_eq!(Events::parse(&["all".into(), "failover".into()]), Ok(Events::All));
        for bad in [
            vec![],
            vec!["test".to_string()],
            vec!["Backup_failed".to_string()],
            vec![String::new()],
        ] {
            assert_eq!(
                Events::parse(&bad).unwrap_err().field.as_deref(),
                Some("events"),
                "{bad:?}"
            );
        }
    }
}
