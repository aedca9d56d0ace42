//! Decides for each cluster of a recovered database what a disaster recovery does with it.
//!
//! A restore point is a backup, with or without WAL to replay after it. A cluster's inventory lists
//! the backups and the WAL that the storages have. A history is like a timeline of PostgreSQL:
//! whatever replaces the data begins a new one. The live history is the one that was in use last.

use super::{GroupChoice, Options, coverage, objections};
use crate::{
    plan::backups::{
        damage::describe_restore_losses,
        histories::describe,
        restore_points::{self, Inventory, RestorePoint},
    },
    requests::restores::reconcile::{RECOVERED_AT, findings::Gaps},
    services::backups::offsite,
};
use mainstay_model::{
    ClusterId, OptionalExtension, Result, StorageId, Time,
    backup::Backup,
    cluster::{Cluster, DesiredState},
    group::Group,
    node::Node,
    restore::RestoreStatus,
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, Paging, Store, restores::RestoreFilter, storages::StorageRow};
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// The ways to restore it, the best first. There is at least one.
    Restore(Vec<RestorePoint>),
    /// An earlier run of the recovery has switched it to the data of this time.
    Done(Time),
    /// One of its nodes has data, or may have.
    Leave,
    /// It has data, but not the data that was asked for.
    Refuse(String),
    /// A recovery does not bring it back, for this reason.
    Skip(String),
    /// It has no backup, or none that is old enough.
    NoBackup(String),
    /// A storage that may have newer data could not be read, or the user has to choose.
    Wait(String),
}

#[derive(Debug, Clone)]
pub struct ClusterPlan {
    pub project: String,
    pub cluster: Cluster,
    pub nodes: Vec<Node>,
    pub action: Action,
    /// What limits its restore point, a sentence each.
    pub notes: Vec<String>,
    /// What is damaged and newer than the backup that is restored, a sentence each.
    pub damage: Vec<String>,
    pub(super) inventory: Inventory,
}

impl ClusterPlan {
    /// The best restore point, and its backup.
    pub fn best(&self) -> Option<(&RestorePoint, &Backup)> {
        let Action::Restore(points) = &self.action else { return None };
        Some((points.first()?, self.backup(points.first()?)?))
    }

    pub(super) fn backup(&self, point: &RestorePoint) -> Option<&Backup> {
        self.inventory.backups.iter().find(|backup| backup.id == point.backup)
    }

    /// The name of the storage with the best restore point.
    pub fn storage(&self) -> Option<&str> {
        let (point, backup) = self.best()?;
        backup
            .copies
            .iter()
            .find(|copy| copy.storage == point.storage)
            .map(|copy| copy.storage_name.as_str())
    }

    /// Explains why the data is not that of the newest backup in the storage.
    fn origin_note(&self, until: Option<Time>) -> Option<String> {
        self.best()?;
        // A member of a group may get older data for the group's sake, which has its own note.
        let own = self.inventory.restore_points(until).into_iter().next()?;
        let live = self.inventory.lineage.live().filter(|live| live.number != own.history)?;
        let event = describe(live);
        Some(match until.is_some_and(|until| until < live.began_at) {
            true => format!("it gets the data that it had at that time, before {event}"),
            false => format!(
                "no good backup was stored after {event}, so it gets the data that it went back to \
                 then; data that was replaced is not used"
            ),
        })
    }

    /// Whether the cluster has lost its data and should get it back, even if that is not possible
    /// now.
    pub fn is_lost(&self) -> bool {
        matches!(self.action, Action::Restore(_) | Action::NoBackup(_) | Action::Wait(_))
    }
}

/// Returns a plan for each cluster. `is_lost` says whether a node has lost its data. The smallest
/// clusters come first, so that a large one delays no other.
pub async fn plan(
    database: &Store,
    options: &Options,
    is_lost: &(dyn Fn(&Node) -> bool + Sync),
) -> Result<Vec<ClusterPlan>> {
    coverage::require_unambiguous_names(database, options).await?;
    let conn = &mut *database.read().await?;
    let mut groups = vec![];
    for project in store::projects::list(conn).await? {
        groups.extend(store::groups::list(conn, &project.id).await?);
    }
    let mut context = RecoveryContext {
        gaps: Gaps::load(conn).await?,
        storages: store::storages::all(conn).await?,
        options,
    };
    // Clusters wait for an unread storage, unless the user has left it out. Either way, no restore
    // point is taken from a storage that could not be read at all.
    let is_needed = |id: &StorageId| {
        context
            .storages
            .iter()
            .any(|row| row.id == *id && !options.without_storages.contains(&row.name.to_string()))
    };
    let (unread, skipped) = context
        .gaps
        .unread
        .iter()
        .cloned()
        .partition::<Vec<_>, _>(|unread| is_needed(&unread.storage));
    context.gaps.unread = unread;
    let mut readable: Vec<StorageId> = context.storages.iter().map(|row| row.id.clone()).collect();
    readable.retain(|id| {
        !skipped
            .iter()
            .chain(&context.gaps.unread)
            .any(|unread| unread.storage == *id && unread.cluster.is_none())
    });
    // Decide for each cluster by itself, before consent and groups are considered.
    let mut plans = vec![];
    let clusters = store::clusters::all_alive(conn).await?;
    for cluster in clusters.into_iter().filter(|cluster| !cluster.is_system()) {
        let nodes = store::nodes::of_cluster(conn, &cluster.id).await?;
        let everything = offsite::load_inventory(conn, &cluster.id).await?;
        let unread = context.find_unread_storage(conn, &cluster, &everything).await?;
        let inventory = everything.within(&readable);
        let action = match nodes.iter().all(is_lost) || cluster.setup.attached {
            true => action_for_lost(&cluster, &inventory, unread, options.until),
            false => action_for_surviving(restored_to(conn, &cluster.id).await?, options.until),
        };
        let project = store::projects::get(conn, &cluster.project).await?.name.to_string();
        plans.push(ClusterPlan {
            project,
            cluster,
            nodes,
            action,
            notes: vec![],
            damage: vec![],
            inventory,
        });
    }
    for plan in &mut plans {
        let is_member = groups.iter().any(|group| group.members.contains(&plan.cluster.id));
        context.wait_for_consent_if_needed(plan, is_member);
    }
    for group in &groups {
        align_group(conn, group, &mut plans, options).await?;
    }
    plans.iter_mut().filter(|plan| plan.is_lost()).for_each(|plan| context.add_notes(plan));
    plans.sort_by_key(|plan| {
        (plan.best().and_then(|(_, backup)| backup.data_bytes), plan.cluster.name.to_string())
    });
    Ok(plans)
}

struct RecoveryContext<'a> {
    gaps: Gaps,
    storages: Vec<StorageRow>,
    options: &'a Options,
}

impl RecoveryContext<'_> {
    /// Returns the name of a storage of the cluster that could not be read, and the reason.
    async fn find_unread_storage(
        &self,
        conn: &mut Tx,
        cluster: &Cluster,
        inventory: &Inventory,
    ) -> Result<Option<(String, String)>> {
        let mut used: Vec<StorageId> = cluster.setup.storages.clone();
        used.extend(cluster.pitr.iter().flat_map(|pitr| pitr.storages.clone()));
        used.extend(
            store::schedules::of_cluster(conn, &cluster.id)
                .await?
                .into_iter()
                .flat_map(|schedule| schedule.storages),
        );
        used.extend(
            inventory
                .backups
                .iter()
                .flat_map(|backup| &backup.copies)
                .map(|copy| copy.storage.clone()),
        );
        let mut unread = self.gaps.unread.iter();
        let found = unread.find(|unread| {
            unread.cluster.as_ref().map_or(used.contains(&unread.storage), |id| *id == cluster.id)
        });
        Ok(found.and_then(|unread| {
            Some((
                self.storages.iter().find(|row| row.id == unread.storage)?.name.to_string(),
                unread.why.clone(),
            ))
        }))
    }

    /// Holds the cluster back if it would get other data than the newest of its live history,
    /// unless the user has allowed that. `is_member` says whether it is in a group.
    fn wait_for_consent_if_needed(&self, plan: &mut ClusterPlan, is_member: bool) {
        let until = self.options.until;
        let name = &plan.cluster.name;
        let is_allowed = self.options.allows_loss(&plan.cluster.id, name.as_str());
        let (inventory, points) = match &plan.action {
            Action::Restore(points) => (plan.inventory.clone(), points.clone()),
            Action::NoBackup(why) => {
                let left = plan.inventory.with_replaced_data();
                let points = left.restore_points(until);
                if points.is_empty() && is_allowed {
                    plan.action = Action::Skip(why.clone());
                }
                (left, points)
            }
            _ => return,
        };
        let Some(best) = points.first() else { return };
        // A group comes back at a common time, so a member may lack its last seconds.
        let tolerance = if is_member { NOTABLE_SECONDS as i64 } else { 0 };
        let mut reasons =
            objections::describe_shortfalls(&plan.cluster, &inventory, best, &self.gaps, until);
        reasons.extend(objections::describe_replaced_data(&plan.inventory, &inventory, best));
        reasons.extend(objections::describe_competing_histories(&inventory, tolerance, until));
        if reasons.is_empty() {
            return;
        }
        if is_allowed {
            plan.notes.push("it lacks other or newer data, as --allow-data-loss permits".into());
            plan.inventory = inventory;
            plan.action = Action::Restore(points);
            return;
        }
        let for_group = match is_member && self.options.groups != Some(GroupChoice::Newest) {
            true => ". As a member of a group, it gets these times only with --groups newest",
            false => "",
        };
        plan.action = Action::Wait(format!(
            "{}. To restore the data of {} all the same, repeat this command with \
             --allow-data-loss {name}{for_group}",
            reasons.join("; "),
            best.at
        ));
    }

    /// Adds the notes and the damage that the user should know about a lost cluster.
    fn add_notes(&self, plan: &mut ClusterPlan) {
        let since = plan.best().map(|(_, backup)| backup.created_at);
        let damage = self.gaps.damage.iter().filter(|damage| {
            damage.cluster == plan.cluster.id && (damage.at.is_none() || damage.at >= since)
        });
        if !matches!(plan.action, Action::Wait(_)) {
            plan.damage = damage.map(|damage| damage.sentence.clone()).collect();
        }
        plan.notes.extend(plan.origin_note(self.options.until));
        plan.notes.extend(
            plan.best().and_then(|(point, _)| plan.inventory.unfinished_restore_note(point)),
        );
        plan.notes.extend(
            plan.best().and_then(|(_, backup)| describe_restore_losses(backup.metadata.as_ref()?)),
        );
        plan.notes.extend(
            plan.best().and_then(|(_, backup)| plan.inventory.missing_messages_warning(backup)),
        );
        if matches!(plan.action, Action::NoBackup(_)) {
            let skipped = self.options.without_storages.iter();
            plan.notes.extend(
                skipped.map(|name| {
                    format!("storage {name} was left out, and may have a backup of it")
                }),
            );
        }
        if self.options.until.is_none() {
            plan.notes.extend(plan.inventory.describe_unusable_data());
        }
    }
}

/// Decides on a cluster that has data. `restored_to` is the time to which an earlier run of this
/// recovery restored it.
fn action_for_surviving(restored_to: Option<Time>, until: Option<Time>) -> Action {
    match restored_to {
        Some(at) if until.is_some_and(|until| at > until) => Action::Refuse(format!(
            "an earlier run has restored it to {at}, and its data is not replaced. For an earlier \
             time, run `mainstay down --engines`, and start again with an empty --data-dir"
        )),
        Some(at) => Action::Done(at),
        None => Action::Leave,
    }
}

/// Decides on a cluster without data. `unread` is the name of one of its storages that could not be
/// read, and the reason.
fn action_for_lost(
    cluster: &Cluster,
    inventory: &Inventory,
    unread: Option<(String, String)>,
    until: Option<Time>,
) -> Action {
    let name = &cluster.name;
    let points = inventory.restore_points(until);
    if cluster.setup.attached {
        return Action::Skip("Mainstay does not run this cluster; to back it up again, repeat its `mainstay cluster attach`".into());
    }
    if cluster.setup.copy.is_some() && points.is_empty() {
        return Action::Skip(format!(
            "it is a copy without backups of its own; to fill it again: mainstay cluster refresh {name}"
        ));
    }
    if let Some((storage, why)) = unread {
        let best = points.first().map_or("no other storage has a backup".into(), |point| {
            format!("others have the data of {}", point.at)
        });
        return Action::Wait(format!(
            "storage {storage} could not be read, and may have the newest data: {why}. Repeat this command when it works, or add \
             --without-storage {storage} to `mainstay recover`; {best}"
        ));
    }
    if !points.is_empty() {
        return Action::Restore(points);
    }
    let good = inventory.backups.iter().filter(|backup| backup.is_good());
    let oldest =
        good.map(Backup::data_as_of).filter(|at| until.is_some_and(|until| *at > until)).min();
    Action::NoBackup(match (oldest, inventory.backups.first()) {
        (Some(at), _) => format!(
            "it has no backup of the data that it had then, and the next one is from {at}; repeat this command with a later --until, or without it"
        ),
        (None, Some(Backup { id, .. })) => {
            format!(
                "it has no good backup; to restore the suspicious one when Mainstay runs: mainstay restore run {id} --to {name}"
            )
        }
        (None, None) => {
            format!(
                "no storage has a backup of it; to start it without data when Mainstay runs: mainstay cluster start {name} --empty"
            )
        }
    })
}

/// The time of the data that was last restored to the cluster, if that was after Mainstay's
/// database was recovered.
async fn restored_to(conn: &mut Tx, cluster: &ClusterId) -> Result<Option<Time>> {
    let recovered_at = store::kv::get(conn, RECOVERED_AT).await?.as_deref().and_then(Time::parse);
    let filter = RestoreFilter { target: Some(cluster.clone()), ..RestoreFilter::default() };
    let newest =
        store::restores::list(conn, &filter, &Paging::default()).await?.items.into_iter().find(
            |restore| matches!(restore.status, RestoreStatus::Completed | RestoreStatus::Running),
        );
    let Some(restore) = newest.filter(|restore| Some(restore.started_at) >= recovered_at) else {
        return Ok(None);
    };
    let backup = store::backups::get(conn, &restore.backup).await.optional()?;
    Ok(restore.until.or(backup.map(|backup| backup.data_as_of())))
}

/// Gives the lost members of the group the restore point that all members have in common. They wait
/// instead if another member waits, or if that point leaves out notable data and the user has to
/// choose. Without a common point, each keeps its own and gets a note.
async fn align_group(
    conn: &mut Tx,
    group: &Group,
    plans: &mut [ClusterPlan],
    options: &Options,
) -> Result<()> {
    let until = options.until;
    let name = &group.name;
    let mut members: Vec<&mut ClusterPlan> =
        plans.iter_mut().filter(|plan| group.members.contains(&plan.cluster.id)).collect();
    if options.groups == Some(GroupChoice::Newest) {
        for plan in members.iter_mut().filter(|plan| plan.best().is_some()) {
            plan.notes.push(format!("it may not match the other members of group {name}"));
        }
        return Ok(());
    }
    let inventories: BTreeMap<_, _> =
        members.iter().map(|plan| (plan.cluster.id.clone(), plan.inventory.clone())).collect();
    let waiting_member = members
        .iter()
        .find(|plan| matches!(plan.action, Action::Wait(_)))
        .map(|plan| plan.cluster.name.clone());
    let surviving_member = members
        .iter()
        .find(|plan| plan.action == Action::Leave)
        .map(|plan| plan.cluster.name.clone());
    let restored = members
        .iter()
        .filter_map(|plan| if let Action::Done(at) = plan.action { Some(at) } else { None })
        .max();
    let backups = offsite::group_backups(conn, group).await?;
    // A member that has kept its data cannot go back, so there is no common point then.
    let common = restore_points::consistent_group_points(&inventories, &backups, until)
        .filter(|_| surviving_member.is_none());
    // The common point is of no use if an earlier run has restored a member to another time.
    let is_consistent = |plan: &&mut ClusterPlan| match (
        &plan.action,
        common.as_ref().and_then(|points| points.get(&plan.cluster.id)?.first()),
    ) {
        (Action::Done(at), point) => point.is_some_and(|point| point.at == *at),
        _ => true,
    };
    let is_group_consistent = members.iter().all(is_consistent);
    // A schedule shows that the group is meant to come back from its backups, and bounds their age.
    let is_scheduled = store::schedules::of_owner(conn, group.id.as_str())
        .await?
        .iter()
        .any(|schedule| schedule.enabled);
    // But the schedule does not run while a member is stopped.
    let is_stopped = |plan: &ClusterPlan| plan.cluster.desired_state == DesiredState::Stopped;
    let is_bounded = is_scheduled && !members.iter().any(|plan| is_stopped(plan));
    let must_choose = options.groups.is_none() && !is_bounded && restored.is_none();
    let choice_prompt = members.iter().filter(|_| must_choose).find_map(|plan| {
        let together = common.as_ref()?.get(&plan.cluster.id)?.first()?;
        let own = plan.best()?.0;
        let is_notable = own.at.seconds_since(together.at) >= NOTABLE_SECONDS;
        (is_notable || is_stopped(plan) && is_left_out(own, together)).then(|| {
            format!(
                "the members of group {name} match only at {}, and {} has data until {}. \
             Repeat this command with --groups together, or with --groups newest",
                together.at, plan.cluster.name, own.at
            )
        })
    });
    for plan in &mut members {
        let Action::Restore(own) = &plan.action else { continue };
        if let Some(question) = &choice_prompt {
            plan.action = Action::Wait(question.clone());
            continue;
        }
        let group_points = common.as_ref().and_then(|points| points.get(&plan.cluster.id));
        match (&waiting_member, group_points.filter(|_| is_group_consistent)) {
            (Some(member), _) => {
                let why =
                    format!("it comes back together with {member}, as both are in group {name}");
                plan.action = Action::Wait(why);
            }
            (None, Some(points)) => {
                let newer = own.first().filter(|own| is_left_out(own, &points[0]));
                plan.notes.extend(newer.map(|own| {
                    format!(
                        "its data until {} is left out, to match the other members of group \
                         {name}; --groups newest restores it",
                        own.at
                    )
                }));
                plan.action = Action::Restore(points.clone());
            }
            (None, None) => plan.notes.push(match (&surviving_member, restored) {
                (Some(member), _) => {
                    format!("it will not match {member} of group {name}, which still has its data")
                }
                (None, Some(at)) => format!(
                    "it will not match the members of group {name} that were restored \
                     to {at}"
                ),
                (None, None) => format!(
                    "the members of group {name} have no restore point in common, so their data \
                     will not match"
                ),
            }),
        }
    }
    Ok(())
}

/// Whether a member's own point has data worth a mention that the group's point lacks.
fn is_left_out(own: &RestorePoint, together: &RestorePoint) -> bool {
    let seconds = own.at.seconds_since(together.at);
    seconds >= NOTABLE_SECONDS || seconds > 0.0 && !together.replays_wal
}

/// Losing less than this is not worth a question, as the WAL archives of a group's members are
/// always some seconds apart.
const NOTABLE_SECONDS: f64 = 60.0;
