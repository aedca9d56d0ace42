//! Retention for several clusters: a group backup is kept or deleted as a whole.
//!
//! Each cluster is planned alone first. Then every member's backup is kept if the backup of another
//! member is. This may keep older backups that these depend on, so it is repeated until nothing
//! changes. It only ever keeps more, so it ends.

use crate::backups::retention::{
    Clock, DeletionBlockers, KeepReason, Policy, RetentionItem, RetentionPlan, plan,
};
use mainstay_model::GroupBackupId;
use std::collections::{BTreeSet, HashMap};

/// A cluster with everything the planning needs.
#[derive(Debug, Clone)]
pub struct RetentionInput<'a> {
    pub policy: &'a Policy,
    pub catalogue: &'a [RetentionItem],
    pub pins: &'a DeletionBlockers,
    /// Whether a user has confirmed the deletions. Without it, a plan that needs a confirmation
    /// deletes nothing, and so keeps the other members' backups too.
    pub confirmed: bool,
}

/// One plan for each cluster, in the same order.
pub fn plan_clusters(inputs: &[RetentionInput], clock: Clock) -> Vec<RetentionPlan> {
    let mut kept_groups: BTreeSet<GroupBackupId> = BTreeSet::new();
    loop {
        let plans: Vec<RetentionPlan> =
            inputs.iter().map(|a| plan_cluster(a, &kept_groups, clock)).collect();
        let kept_this_round: BTreeSet<GroupBackupId> =
            inputs.iter().zip(&plans).flat_map(|(a, p)| kept_group_backups(a, p)).collect();
        if kept_this_round.is_subset(&kept_groups) {
            return plans;
        }
        kept_groups.extend(kept_this_round);
    }
}

fn plan_cluster(
    input: &RetentionInput,
    kept_groups: &BTreeSet<GroupBackupId>,
    clock: Clock,
) -> RetentionPlan {
    let mut pins = input.pins.clone();
    pins.groups.extend(kept_groups.iter().cloned());
    plan(input.policy, input.catalogue, &pins, clock)
}

/// The group backups that this cluster keeps. Backups that are being deleted do not count.
fn kept_group_backups(input: &RetentionInput, plan: &RetentionPlan) -> Vec<GroupBackupId> {
    let items: HashMap<_, &RetentionItem> = input.catalogue.iter().map(|i| (&i.id, i)).collect();
    let awaits_confirmation = plan.to_confirm.is_some() && !input.confirmed;
    let unconfirmed = plan.delete.iter().filter(|_| awaits_confirmation).map(|(id, _)| id);
    let kept = plan.keep.iter().filter(|(_, why)| *why != KeepReason::Leaving).map(|(id, _)| id);
    kept.chain(unconfirmed).filter_map(|id| items.get(id)?.group.clone()).collect()
}
