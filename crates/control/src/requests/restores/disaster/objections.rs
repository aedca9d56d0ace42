//! Finds the reasons why a cluster's best restore point needs the user's consent.
//!
//! A shortfall is data that was off-site and cannot be restored. A history is like a timeline of
//! PostgreSQL: whatever replaces the data begins a new one.

use crate::{
    plan::backups::{
        histories::describe,
        restore_points::{Inventory, RestorePoint},
    },
    requests::restores::reconcile::findings::Gaps,
};
use mainstay_model::{Time, backup::Backup, cluster::Cluster};

/// Says why the point `best` is, or may be, older than the data that was off-site, a sentence for
/// each reason. There are none if it is exactly at the requested time `until`.
pub(super) fn describe_shortfalls(
    cluster: &Cluster,
    inventory: &Inventory,
    best: &RestorePoint,
    gaps: &Gaps,
    until: Option<Time>,
) -> Vec<String> {
    if until == Some(best.at) {
        return vec![];
    }
    // Without a WAL archive, data after `until` does not matter. With one it does, as missing WAL
    // also affects the times before its end.
    let limit = until.filter(|_| cluster.pitr.is_none());
    let matters = |at: Option<Time>| {
        at.is_none_or(|at| at > best.at && limit.is_none_or(|limit| at <= limit))
    };
    let all = gaps.shortfalls.iter().chain(&gaps.damage);
    let own = all.filter(|gap| gap.cluster == cluster.id && matters(gap.at));
    let mut sentences: Vec<String> = own.map(|gap| gap.sentence.clone()).collect();
    let newer =
        inventory.suspicious_after(Some(best), until).filter(|backup| backup.is_restorable());
    if let Some(Backup { id, .. }) = newer.max_by_key(|backup| backup.data_as_of()) {
        sentences.push(format!(
            "the newer backup {id} is suspicious, and has not passed a restore test; when Mainstay \
             runs, `mainstay restore run {id} --to {}` restores it",
            cluster.name
        ));
    }
    if let Some(end) = inventory.wal_after_gap(best) {
        sentences.push(format!("WAL until {end} is stored, but it has a gap"));
    }
    sentences
}

/// Names the data that an earlier recovery left out, and how to choose it.
pub(super) fn describe_competing_histories(
    inventory: &Inventory,
    tolerance_seconds: i64,
    until: Option<Time>,
) -> Vec<String> {
    let mut left_out = inventory.rivals_of_recoveries(tolerance_seconds);
    left_out.retain(|(recovery, _)| until.is_none_or(|until| until >= recovery.began_at));
    let mut sentences = vec![];
    for (recovery, RestorePoint { at, .. }) in left_out {
        let just_before = Time(recovery.began_at.micros() - 1);
        sentences.push(format!(
            "two histories compete: {} may have been a trial, and left out the data until {at}. To \
             get that data in place of what was written after that recovery, repeat this command \
             with --until {}",
            describe(recovery),
            just_before.format_for_flag()
        ));
    }
    sentences
}

/// Says that only replaced data is left. `with_replaced` is the inventory that has that data. The
/// result is `None` if it ends with the same history as `live`.
pub(super) fn describe_replaced_data(
    live: &Inventory,
    with_replaced: &Inventory,
    best: &RestorePoint,
) -> Option<String> {
    let next = live.lineage.get(with_replaced.lineage.live_number() + 1)?;
    let backup = with_replaced.backups.iter().find(|backup| backup.id == best.backup)?;
    Some(format!(
        "no storage has a good backup of its live data. Only data from before {} is left, with \
         version {}",
        describe(next),
        backup.engine_version
    ))
}
