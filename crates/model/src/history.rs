//! The histories of a cluster's data, or of Mainstay's own database.
//!
//! A history is like a timeline of PostgreSQL: whatever replaces the data begins a new one. So the
//! newest backup is not always that of the data that was in use.
//!
//! The *live* history is the one in use. A *claim* is the rank of a control plane, which decides
//! between two of them after a recovery.

use crate::{Time, claim::LeadershipClaim, cluster::ClientAccess};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

/// The most histories that a [`Lineage`] remembers. Every backup stores a copy of the lineage, so
/// older histories are dropped to keep it small.
pub const MAX_HISTORIES: usize = 16;

/// What began a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HistoryCause {
    Restore,
    /// A restore or an upgrade was undone.
    Undo,
    /// The data was converted to another major version.
    Upgrade,
    /// The data was restored after the loss of its machine.
    Recovery,
    /// The cluster was started empty, or a node with other data was promoted. It also stands for
    /// causes that only a later version knows.
    #[serde(other)]
    Other,
}

/// The data that one history had at one time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryPoint {
    /// The number of the history.
    pub history: u32,
    pub at: Time,
    /// If this is the data of a backup, when that backup began. Some engines report the time of
    /// their data in whole seconds, so two backups can have the same `at`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_created_at: Option<Time>,
}

impl HistoryPoint {
    pub fn new(history: u32, at: Time) -> HistoryPoint {
        HistoryPoint { history, at, backup_created_at: None }
    }
}

/// A history after the first one, which has the number 0 and no record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The history's number: one more than that of the history that was live (in use) before.
    pub number: u32,
    /// Two machines can begin histories with the same number, but not with the same ID.
    pub id: String,
    pub cause: HistoryCause,
    pub began_at: Time,
    /// The data that it began with. `None` if no earlier history is known to have had that data.
    pub origin: Option<HistoryPoint>,
}

/// The histories that were live one after the other, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage(Vec<History>);

impl Lineage {
    pub fn histories(&self) -> &[History] {
        &self.0
    }

    /// The live history. `None` while that is the first one.
    pub fn live(&self) -> Option<&History> {
        self.0.last()
    }

    pub fn live_number(&self) -> u32 {
        self.live().map_or(0, |history| history.number)
    }

    pub fn get(&self, number: u32) -> Option<&History> {
        self.0.iter().find(|history| history.number == number)
    }

    /// The number of the history that was live at that time. Before the oldest one that is
    /// remembered, it is the number before that.
    pub fn number_at(&self, at: Time) -> u32 {
        match self.0.iter().rfind(|history| history.began_at <= at) {
            Some(history) => history.number,
            None => self.0.first().map_or(0, |oldest| oldest.number.saturating_sub(1)),
        }
    }

    /// Whether `other` is this lineage, now or at an earlier time. Every lineage descends from the
    /// first history. If the live history of `other` is not remembered here, its ID cannot be
    /// compared, and a lower number is enough.
    pub fn descends_from(&self, other: &Lineage) -> bool {
        let Some(theirs) = other.live() else { return true };
        match self.get(theirs.number) {
            Some(own) => own.id == theirs.id,
            None => theirs.number < self.live_number(),
        }
    }

    /// This lineage as it was before the history with that number began.
    pub fn before(&self, number: u32) -> Lineage {
        Lineage(self.0.iter().filter(|history| history.number < number).cloned().collect())
    }

    /// Begins a history. Returns `false`, and changes nothing, if one has this ID already.
    pub fn begin(
        &mut self,
        id: &str,
        cause: HistoryCause,
        began_at: Time,
        origin: Option<HistoryPoint>,
    ) -> bool {
        if self.0.iter().any(|history| history.id == id) {
            return false;
        }
        let number = self.live_number().saturating_add(1);
        self.0.push(History { number, id: id.into(), cause, began_at, origin });
        self.0.drain(..self.0.len().saturating_sub(MAX_HISTORIES));
        true
    }
}

/// What a backup records about its history, its cluster, and the control plane that made it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Provenance {
    /// The backup belongs to the live history of this lineage.
    pub lineage: Lineage,
    /// The rank of the control plane that made the backup.
    pub claim: LeadershipClaim,
    /// The numbers of the claims that a user has decided against, by a take-over or by choosing
    /// another history.
    pub overruled: Vec<RangeInclusive<i64>>,
    /// Whether the backup was made during a recovery, before anybody started Mainstay on its
    /// result. Such a recovery may have been only a trial.
    pub is_attempt: bool,
    /// In a safety backup, whether a restore made it. Releases before 0.5.0 did not record that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub precedes_restore: Option<bool>,
    /// Which clients the cluster admitted. Releases before 0.5.0 did not record that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access: Option<ClientAccess>,
}

impl Provenance {
    /// Whether a user has decided against the control plane with this claim.
    pub fn overrules(&self, claim: &LeadershipClaim) -> bool {
        self.overruled.iter().any(|numbers| numbers.contains(&claim.number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lineage(ids: &[&str]) -> Lineage {
        let mut lineage = Lineage::default();
        for (at, id) in (1..).zip(ids) {
            lineage.begin(id, HistoryCause::Restore, Time(at * 10), None);
        }
        lineage
    }

    #[test]
    fn descent_goes_by_ids() {
        let own = lineage(&["a", "b"]);
        for (other, expected) in [
            (&[][..], true),
            (&["a"], true),
            (&["a", "b"], true),
            (&["x"], false),
            (&["a", "x"], false),
            (&["a", "b", "c"], false),
        ] {
            assert_eq!(own.descends_from(&lineage(other)), expected, "{other:?}");
        }
    }

    #[test]
    fn a_repeated_step_begins_one_history() {
        assert_eq!(lineage(&["a", "a"]), lineage(&["a"]));
    }

    #[test]
    fn old_histories_are_forgotten_and_stay_ancestors() {
        let ids: Vec<String> = (0..40).map(|number| number.to_string()).collect();
        let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
        let long = lineage(&ids);
        assert_eq!((long.histories().len(), long.live_number()), (MAX_HISTORIES, 40));
        assert!(long.descends_from(&lineage(&ids[..2])));
        assert_eq!([0, 399, 400].map(|at| long.number_at(Time(at))), [24, 39, 40]);
    }
}
