//! Retention for several clusters: a group backup is kept or deleted as a whole.
//!
//! Each cluster is planned alone first. Then every member's backup is kept if the backup of another
//! member is. This may keep older backups that these depend on, so it is repeated until nothing
//! changes. It only ever keeps more, so it ends.

use crate::backups::retention::{
    Clock, KeepReason, Pins, Policy, RetentionItem, RetentionPlan, plan,
};
use mainstay_model::GroupBackupId;
use std::collections::{BTreeSet, HashMap};

/// A cluster with everything the planning needs.
#[derive(Debug, Clone)]
pub struct RetentionInput<'a> {
    pub policy: &'a Policy,
    pub catalogue: &'a [RetentionItem],
    pub pins: &'a Pins,
    /// Whether a user has confirmed the deletions. Without it, a plan that needs a confirmation
    /// deletes nothing, and so keeps the other members' backups too.
    pub confirmed: bool,
}

/// One plan for each cluster, in the same order.
pub fn together(asked: &[RetentionInput], clock: Clock) -> Vec<RetentionPlan> {
    let mut staying: BTreeSet<GroupBackupId> = BTreeSet::new();
    loop {
        let plans: Vec<RetentionPlan> = asked.iter().map(|a| planned(a, &staying, clock)).collect();
        let now: BTreeSet<GroupBackupId> =
            asked.iter().zip(&plans).flat_map(|(a, p)| stay(a, p)).collect();
        if now.is_subset(&staying) {
            return plans;
        }
        staying.extend(now);
    }
}

fn planned(
    asked: &RetentionInput,
    staying: &BTreeSet<GroupBackupId>,
    clock: Clock,
) -> RetentionPlan {
    let mut pins = asked.pins.clone();
    pins.groups.extend(staying.iter().cloned());
    plan(asked.policy, asked.catalogue, &pins, clock)
}

/// The group backups that this cluster keeps. Backups that are being deleted do not count.
fn stay(asked: &RetentionInput, plan: &RetentionPlan) -> Vec<GroupBackupId> {
    let items: HashMap<_, &RetentionItem> = asked.catalogue.iter().map(|i| (&i.id, i)).collect();
    let waits = plan.to_confirm.is_some() && !asked.confirmed;
    let held = plan.delete.iter().filter(|_| waits).map(|(id, _)| id);
    let kept = plan.keep.iter().filter(|(_, why)| *why != KeepReason::Leaving).map(|(id, _)| id);
    kept.chain(held).filter_map(|id| items.get(id)?.group.clone()).collect()
}
