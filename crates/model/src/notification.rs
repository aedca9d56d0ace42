//! Notifications (notices) about events, and the choice of events that a notification channel
//! (notifier) receives.

use crate::{Error, NotificationId, ProjectId, Result, Time, error::sanitize};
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
#[schema(as = NoticeKind)]
pub enum NotificationKind {
    BackupFailed,
    /// A backup was made, but a copy is missing in a storage.
    BackupPartial,
    BackupOverdue,
    BackupSucceeded,
    /// A restore test has failed.
    DrillFailed,
    /// A restore or its undo has ended, successfully or not.
    RestoreDone,
    /// A promotion has ended, successfully or not.
    PromotionDone,
    /// The rebuild of a replica has ended, successfully or not.
    ResyncDone,
    /// An upgrade, resize, change of shards or maintenance has ended, successfully or not.
    UpgradeDone,
    /// A migration has ended, successfully or not.
    MigrationDone,
    /// A primary was lost: a replica took over, or a user must decide.
    Failover,
    AlertRaised,
    AlertCleared,
    /// The health check of a backup storage has failed.
    StorageUnwell,
    /// Sent every minute while Mainstay runs, to channels that have only this event.
    Heartbeat,
    /// A test notification that a user requested. Every channel receives it.
    Test,
}

impl NotificationKind {
    /// The types that a notification channel can choose in any combination: all but `Heartbeat` and
    /// `Test`.
    pub const SELECTABLE: [NotificationKind; 14] = [
        NotificationKind::BackupFailed,
        NotificationKind::BackupPartial,
        NotificationKind::BackupOverdue,
        NotificationKind::BackupSucceeded,
        NotificationKind::DrillFailed,
        NotificationKind::RestoreDone,
        NotificationKind::PromotionDone,
        NotificationKind::ResyncDone,
        NotificationKind::UpgradeDone,
        NotificationKind::MigrationDone,
        NotificationKind::Failover,
        NotificationKind::AlertRaised,
        NotificationKind::AlertCleared,
        NotificationKind::StorageUnwell,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            NotificationKind::BackupFailed => "backup_failed",
            NotificationKind::BackupPartial => "backup_partial",
            NotificationKind::BackupOverdue => "backup_overdue",
            NotificationKind::BackupSucceeded => "backup_succeeded",
            NotificationKind::DrillFailed => "drill_failed",
            NotificationKind::RestoreDone => "restore_done",
            NotificationKind::PromotionDone => "promotion_done",
            NotificationKind::ResyncDone => "resync_done",
            NotificationKind::UpgradeDone => "upgrade_done",
            NotificationKind::MigrationDone => "migration_done",
            NotificationKind::Failover => "failover",
            NotificationKind::AlertRaised => "alert_raised",
            NotificationKind::AlertCleared => "alert_cleared",
            NotificationKind::StorageUnwell => "storage_unwell",
            NotificationKind::Heartbeat => "heartbeat",
            NotificationKind::Test => "test",
        }
    }
}

/// The notifications that a channel receives. `all` includes kinds that later versions add.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventFilter {
    All,
    /// Notifications that need attention, and those that an alert was cleared or a restore has
    /// ended.
    #[default]
    Problems,
    /// Only notifications of these kinds, and test notifications.
    Only(BTreeSet<NotificationKind>),
}

const ALL: &str = "all";
const PROBLEMS: &str = "problems";

impl EventFilter {
    /// Parses the event names that a user chose: `all`, `problems`, `heartbeat`, or names of kinds.
    pub fn parse(names: &[String]) -> Result<EventFilter> {
        if names.is_empty() {
            return Err(Error::invalid(
                "events",
                format!("choose at least one event, or \"{ALL}\""),
            ));
        }
        if names.iter().any(|n| n == NotificationKind::Heartbeat.as_str()) {
            let alone = || {
                Error::invalid(
                    "events",
                    "a channel for heartbeats gets no other events; add a second channel for those",
                )
            };
            return (names.len() == 1)
                .then(|| EventFilter::Only([NotificationKind::Heartbeat].into()))
                .ok_or_else(alone);
        }
        if names.iter().any(|n| n == ALL) {
            return Ok(EventFilter::All);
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
            return (names.len() == 1).then_some(EventFilter::Problems).ok_or_else(alone);
        }
        // `storage_unhealthy` is accepted as another spelling of `storage_unwell`.
        let kind = |name: &String| {
            NotificationKind::SELECTABLE.into_iter().find(|k| k.as_str() == name.replace("unhealthy", "unwell")).ok_or_else(|| {
                let known: Vec<_> = NotificationKind::SELECTABLE.iter().map(|k| k.as_str()).collect();
                Error::invalid(
                    "events",
                    format!("\"{}\" is not an event; available events: {PROBLEMS}, {ALL}, {}, heartbeat", sanitize(name), known.join(", ")),
                )
            })
        };
        names.iter().map(kind).collect::<Result<_>>().map(EventFilter::Only)
    }

    /// The filter as event names, in the form that `parse` accepts.
    pub fn names(&self) -> Vec<String> {
        match self {
            EventFilter::All => vec![ALL.into()],
            EventFilter::Problems => vec![PROBLEMS.into()],
            EventFilter::Only(kinds) => kinds.iter().map(|k| k.as_str().into()).collect(),
        }
    }

    /// Whether a channel with this filter receives the notification.
    pub fn includes(&self, notice: &Notification) -> bool {
        // `Problems` leaves out good news, except the kinds that a user is waiting for.
        let is_awaited = matches!(
            notice.kind,
            NotificationKind::AlertCleared | NotificationKind::RestoreDone | NotificationKind::Test
        );
        let is_routine = notice.needs_no_action && !is_awaited;
        self.includes_kind(notice.kind) && !(*self == EventFilter::Problems && is_routine)
    }

    /// Whether notifications of this kind can be included. `includes` decides for a single
    /// notification.
    pub fn includes_kind(&self, kind: NotificationKind) -> bool {
        match self {
            EventFilter::All | EventFilter::Problems => kind != NotificationKind::Heartbeat,
            EventFilter::Only(kinds) => kind == NotificationKind::Test || kinds.contains(&kind),
        }
    }
}

/// One notification. Its ID is the same for every delivery attempt and every channel.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Notification {
    pub id: NotificationId,
    pub project: ProjectId,
    /// The type of event that is reported, by which notification channels filter.
    pub kind: NotificationKind,
    /// When the event happened.
    pub at: Time,
    /// The cluster's name, if the notification is about a cluster.
    pub cluster: Option<String>,
    /// The type of the object that the notification is about, such as `backup`, `restore`,
    /// `cluster` or `storage`.
    pub object_kind: String,
    /// The ID of the object that the notification is about.
    pub object: String,
    /// Whether the notification reports good news, and so needs no action.
    #[serde(rename = "good")]
    pub needs_no_action: bool,
    /// The subject of the notification, in one line.
    pub title: String,
    /// The body, in a few sentences. Always plain text, whatever the names and messages in it
    /// contain.
    pub text: String,
    /// The URL of the related dashboard page. Set when the notification is sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
    /// The URL of the manual's section about a raised alert. Set when the notification is sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manual_link: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_switch_reads_back() {
        for kind in NotificationKind::SELECTABLE {
            assert_eq!(serde_json::to_value(kind).unwrap(), kind.as_str());
            let only = EventFilter::parse(&[kind.as_str().to_string()]).unwrap();
            assert!(only.includes_kind(kind), "{kind:?}");
            assert!(only.includes_kind(NotificationKind::Test), "{kind:?}");
            assert_eq!(only.names(), [kind.as_str()]);
            assert_eq!(
                NotificationKind::SELECTABLE.iter().filter(|k| only.includes_kind(**k)).count(),
                1
            );
        }
    }

    #[test]
    fn heartbeats_go_only_to_channels_of_their_own() {
        let parse = |names: &[&str]| {
            EventFilter::parse(&names.iter().map(ToString::to_string).collect::<Vec<_>>())
        };
        assert!(parse(&["heartbeat"]).unwrap().includes_kind(NotificationKind::Heartbeat));
        assert!(!EventFilter::All.includes_kind(NotificationKind::Heartbeat));
        assert!(parse(&["all", "heartbeat"]).is_err());
        assert!(parse(&["heartbeat", "failover"]).is_err());
    }

    #[test]
    fn all_is_all_and_nothing_is_refused() {
        assert_eq!(EventFilter::parse(&["all".into(), "failover".into()]), Ok(EventFilter::All));
        for bad in [
            vec![],
            vec!["test".to_string()],
            vec!["Backup_failed".to_string()],
            vec![String::new()],
        ] {
            assert_eq!(
                EventFilter::parse(&bad).unwrap_err().field.as_deref(),
                Some("events"),
                "{bad:?}"
            );
        }
    }
}
