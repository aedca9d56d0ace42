//! Finds the replication slots that were lost, and writes the warnings about them.

use mainstay_model::{NodeId, RestoreId, db_user::ReplicationSlot, restore::RestoreStatus};
use serde::{Deserialize, Serialize};

/// The slots that a cluster had at one time, and the data that they belonged to.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SeenSlots {
    pub names: Vec<String>,
    pub primary: Option<NodeId>,
    pub version: String,
    /// The latest restores into the cluster.
    pub restores: Vec<(RestoreId, RestoreStatus)>,
}

/// The names of the slots that a consumer can still read.
pub fn usable_names(slots: &[ReplicationSlot]) -> Vec<String> {
    slots.iter().filter(|slot| !slot.lost).map(|slot| slot.name.clone()).collect()
}

/// Returns the name and the alert sentence of each slot that was lost between `before` and `now`. A
/// slot counts as lost only after a restore, or a change of the primary or the version; otherwise
/// its consumer has dropped it. `copied`, if known, lists the slots that the new primary already
/// had as a replica. Any other slot was created anew, and misses changes.
pub fn find_lost(
    cluster: &str,
    before: &SeenSlots,
    now: &SeenSlots,
    copied: Option<&[String]>,
) -> Vec<(String, String)> {
    let cause = if before.restores != now.restores {
        "a restore replaced the data"
    } else if before.primary != now.primary {
        "another node became the primary"
    } else if before.version != now.version {
        "the version changed"
    } else {
        return vec![];
    };
    let is_kept = |name: &String| {
        now.names.contains(name) && copied.is_none_or(|copied| copied.contains(name))
    };
    let sentence = |name: &String| {
        let how_it_ends = if now.names.contains(name) {
            "A new slot has the same name, but not those changes. Acknowledge this alert to end it"
        } else {
            "This alert ends when the slot is created again, or when you acknowledge it"
        };
        format!(
            "the replication slot {name} of cluster {cluster} was lost when {cause}, so its consumer misses changes. Start the consumer \
             again from a new snapshot. {how_it_ends}"
        )
    };
    before
        .names
        .iter()
        .filter(|name| !is_kept(name))
        .map(|name| (name.clone(), sentence(name)))
        .collect()
}

/// The warning of a plan that loses these slots.
pub fn loss_warning(names: &[String]) -> Option<String> {
    match names {
        [] => None,
        [name] => Some(format!(
            "the replication slot {name} will be lost, so its consumer must start again from a new snapshot"
        )),
        _ => Some(format!(
            "the replication slots {} will be lost, so their consumers must start again from a new snapshot",
            names.join(", ")
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Vec<String> {
        text.split_whitespace().map(String::from).collect()
    }

    #[test]
    fn a_slot_is_lost_only_with_its_data() {
        let restore = RestoreId::new();
        let same = SeenSlots {
            names: names("a b"),
            primary: Some(NodeId::new()),
            version: "17.6".into(),
            restores: vec![(restore.clone(), RestoreStatus::Completed)],
        };
        let promoted = SeenSlots { primary: Some(NodeId::new()), ..same.clone() };
        let upgraded = SeenSlots { version: "18.1".into(), ..same.clone() };
        let undone = SeenSlots { restores: vec![(restore, RestoreStatus::Undone)], ..same.clone() };
        for (data, present, copied, expected, phrase) in [
            (&same, "a", None, "", ""),
            (&promoted, "a b c", Some("a b"), "", ""),
            (&promoted, "a", Some("a"), "b", "another node became the primary"),
            (&promoted, "a b", Some("a"), "b", "A new slot has the same name"),
            (&upgraded, "a b", None, "", ""),
            (&upgraded, "", None, "a b", "the version changed"),
            (&undone, "b", None, "a", "a restore replaced the data"),
        ] {
            let now = SeenSlots { names: names(present), ..data.clone() };
            let (found, sentences): (Vec<_>, Vec<_>) =
                find_lost("shop", &same, &now, copied.map(names).as_deref()).into_iter().unzip();
            assert_eq!(found, names(expected), "{now:?}");
            assert!(sentences.iter().all(|sentence| sentence.contains(phrase)), "{sentences:?}");
        }
    }

    #[test]
    fn a_plan_names_each_slot() {
        assert_eq!(loss_warning(&[]), None);
        assert!(loss_warning(&names("a")).unwrap().contains("slot a will be lost"));
        assert!(loss_warning(&names("a b")).unwrap().contains("slots a, b will be lost"));
    }
}
