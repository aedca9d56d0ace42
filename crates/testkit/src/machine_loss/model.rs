//! The expected state of one cluster in the *walk*: a test that runs random commands on an
//! installation, and repeatedly loses and recovers its machine.

use super::{Content, Login, Status, Target};
use mainstay_model::Time;

#[derive(Debug, Clone, Copy)]
pub(super) struct Row {
    pub number: u64,
    pub sent_at: Time,
    pub acknowledged_at: Time,
}

/// The rows of one history, in the order of their numbers.
#[derive(Debug, Clone, Default)]
pub(super) struct Data {
    pub rows: Vec<Row>,
    pub version: String,
}

impl Data {
    pub fn content(&self) -> Content {
        let rows = self.rows.iter().map(|row| row.number).collect();
        Content { rows, version: self.version.clone() }
    }

    pub fn acknowledged_until(&self, time: Time) -> &[Row] {
        &self.rows[..self.rows.partition_point(|row| row.acknowledged_at <= time)]
    }

    /// Returns the earlier state of this data that had `content`, if there was one.
    pub fn rewound_to(&self, content: &Content) -> Option<Data> {
        let rows = self.rows.get(..content.rows.len())?.to_vec();
        Some(Data { rows, version: self.version.clone() }).filter(|data| data.content() == *content)
    }
}

/// The last restore or upgrade, and the data that it replaced.
pub(super) struct Undo {
    /// The ID of the restore, or `None` for an upgrade.
    pub restore: Option<String>,
    pub replaced: Data,
}

pub(super) struct Cluster {
    pub target: Target,
    pub has_pitr: bool,
    /// Whether the cluster belongs to a group.
    pub is_member: bool,
    pub is_stopped: bool,
    pub is_deleted: bool,
    pub data: Data,
    /// The data that restores, undos, upgrades and recoveries have replaced.
    pub past: Vec<Data>,
    /// The ID of each backup, with the data in it.
    pub backups: Vec<(String, Data)>,
    pub undo: Option<Undo>,
    /// The time that the off-site restore point must reach without any further command. `Time(0)`
    /// demands any restore point, and `None` demands none.
    pub due_until: Option<Time>,
    /// The logins that must work. The first one is that of the cluster's default user.
    pub logins: Vec<Login>,
    /// The logins whose password was replaced, which must be refused.
    pub old_logins: Vec<Login>,
    /// The logins that have had time to get off-site, which a recovery must restore.
    pub settled: Option<Settled>,
}

pub(super) struct Settled {
    pub logins: Vec<Login>,
    pub old_logins: Vec<Login>,
}

impl Cluster {
    pub fn new(target: Target, has_pitr: bool, version: String, login: Login) -> Cluster {
        Cluster {
            target,
            has_pitr,
            is_member: false,
            is_stopped: false,
            is_deleted: false,
            data: Data { rows: vec![], version },
            past: vec![],
            backups: vec![],
            undo: None,
            due_until: None,
            logins: vec![login],
            old_logins: vec![],
            settled: None,
        }
    }

    pub fn is_running(&self) -> bool {
        !self.is_stopped && !self.is_deleted
    }

    pub fn status<'a>(&self, all: &'a [Status]) -> Option<&'a Status> {
        all.iter().find(|status| status.name == self.target.name)
    }

    /// Returns the off-site restore point that the status shows.
    pub fn promise(&self, all: &[Status]) -> Option<Time> {
        self.status(all)?.promise
    }

    /// Demands an off-site restore point at `until` or later. For a member of a group any restore
    /// point will do, because the group's common point may be older than the member's own.
    pub fn expect_offsite(&mut self, until: Time) {
        self.due_until = Some(if self.is_member { Time(0) } else { until });
    }

    /// Makes `data` the current data. The previous data is added to `past`, and returned.
    pub fn replace(&mut self, data: Data) -> Data {
        self.past.push(self.data.clone());
        std::mem::replace(&mut self.data, data)
    }

    /// Records that the current logins have had time to get off-site.
    pub fn settle(&mut self) {
        let logins = self.logins.clone();
        self.settled = Some(Settled { logins, old_logins: self.old_logins.clone() });
    }
}
