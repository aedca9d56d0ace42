//! Reads the inputs of the off-site restore points: completed copies and archived WAL, in storages
//! that a saved kit can access.
//!
//! A *kit* is a file with the keys and storage logins that a user saves for disaster recovery. The
//! recovery kit opens the backups of Mainstay's own database (*own backups*), and a project's
//! kit opens those of the project's clusters. A restore point counts only if a recovery with the
//! kit would find it.

use crate::{
    App,
    plan::{
        backups::{
            histories::history_number_of,
            offsite::{Assessment, Obstacle, Offsite, OffsitePoint},
            overdue::Intervals,
            restore_points::{self, Inventory, RestorePoint},
        },
        storages::{health, location},
    },
    services::{
        backups::{
            cluster_storages, control_plane_key, groups::GROUP_BACKUPS_SEARCHED, histories,
            last_writes, own_history::OwnHistory, self_backup,
        },
        restores::{kits, recovery_keys},
    },
};
use mainstay_model::{
    ClusterId, ProjectId, Result, StorageId, Time,
    backup::Backup,
    cluster::Cluster,
    group::{Group, GroupBackup},
    history::Lineage,
    schedule::{Schedule, ScheduleOwner, Timing},
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, Paging, storages::StorageRow};
use std::collections::{BTreeMap, HashMap};

/// The storages and records of one project that a recovery could read after the loss of this
/// machine.
pub struct RecoveryScope {
    offsite: Vec<StorageRow>,
    /// The off-site storages that a recovery finds and can log in to.
    reachable: Vec<StorageId>,
    /// The off-site storages that a recovery finds, but that Mainstay could not reach or log in to
    /// at their last check.
    unreachable: Vec<StorageId>,
    kit: Kit,
    groups: Vec<Group>,
}

/// The kit that a recovery would use.
#[derive(Clone, Copy)]
enum Kit {
    /// A recovery knows what Mainstay knew at its newest off-site backup, if there is one.
    /// `is_unreachable` says that none of the kit's storages could be reached at its last check.
    ControlPlane { own_backup_at: Option<Time>, is_unreachable: bool },
    /// The project's kit, if it is saved.
    Project,
}

impl RecoveryScope {
    /// Reads the scope of a project. A storage counts only if it has not changed since the kit, or
    /// Mainstay's own backup, last recorded it.
    pub async fn load(app: &App, project: &ProjectId) -> Result<RecoveryScope> {
        let mut offsite = store::storages::list(&mut *app.store.read().await?, project).await?;
        offsite.retain(location::is_offsite);
        if offsite.is_empty() {
            return Ok(RecoveryScope {
                offsite,
                reachable: vec![],
                unreachable: vec![],
                kit: Kit::Project,
                groups: vec![],
            });
        }
        let kit = find_usable_kit(app).await?;
        let mut conn = app.store.read().await?;
        let kit_knows_until = match kit {
            Kit::ControlPlane { own_backup_at, .. } => own_backup_at,
            Kit::Project => recovery_keys::kit_exported_at(&mut conn, project).await?,
        };
        let mut reachable = vec![];
        let mut unreachable = vec![];
        for row in &offsite {
            if Some(kits::changed_at(&mut conn, row, &offsite).await?) <= kit_knows_until {
                let list = if is_unreachable(row) { &mut unreachable } else { &mut reachable };
                list.push(row.id.clone());
            }
        }
        Ok(RecoveryScope {
            offsite,
            reachable,
            unreachable,
            kit,
            groups: store::groups::list(&mut conn, project).await?,
        })
    }

    /// Returns the cluster's off-site restore point, or the obstacle to having one. For a member of
    /// a group that the recovery knows, it is the point that the members have in common, if there
    /// is one. `last_good` saves a query if the caller has read the cluster's last good backup.
    pub async fn restore_point(
        &self,
        app: &App,
        cluster: &Cluster,
        last_good: Option<&Backup>,
    ) -> Result<Offsite> {
        if self.offsite.is_empty() {
            return Ok(Err(Obstacle::NoStorage));
        }
        let conn = &mut *app.store.read().await?;
        let lineage = histories::lineage(conn, &cluster.id).await?;
        let cluster_point = newest_restore_point(conn, cluster, last_good, &self.reachable).await?;
        let cluster_point = cluster_point.filter(|point| self.finds_history(&lineage, point));
        if let Some(cluster_point) =
            cluster_point.filter(|_| self.recovery_knows_of(cluster.created_at))
        {
            let group = self.groups.iter().find(|group| group.members.contains(&cluster.id));
            if let Some(group) = group.filter(|group| {
                matches!(self.kit, Kit::ControlPlane { .. })
                    && self.recovery_knows_of(group.created_at)
            }) && let Some(point) = self.group_restore_point(conn, group, &cluster.id).await?
            {
                return Ok(Ok(self.to_offsite_point(point, Some(group))));
            }
            return Ok(Ok(self.to_offsite_point(cluster_point, None)));
        }
        // There is no restore point. The rest finds out why.
        let is_own_backup_unreachable =
            matches!(self.kit, Kit::ControlPlane { is_unreachable: true, .. });
        if is_own_backup_unreachable
            || newest_restore_point(conn, cluster, last_good, &self.unreachable).await?.is_some()
        {
            return Ok(Err(Obstacle::StorageUnreachable));
        }
        let all: Vec<StorageId> = self.offsite.iter().map(|row| row.id.clone()).collect();
        Ok(Err(match (newest_restore_point(conn, cluster, last_good, &all).await?, self.kit) {
            (None, _) => Obstacle::NoBackup,
            (Some(_), Kit::ControlPlane { .. }) => Obstacle::OwnBackupMissing,
            (Some(point), Kit::Project) if !self.finds_history(&lineage, &point) => {
                Obstacle::NoBackup
            }
            (Some(_), Kit::Project) => Obstacle::KitNotSaved,
        }))
    }

    /// Whether a recovery knows of something that was created then. A project's kit finds every
    /// cluster by its repository.
    fn recovery_knows_of(&self, created_at: Time) -> bool {
        match self.kit {
            Kit::ControlPlane { own_backup_at, .. } => {
                own_backup_at.is_some_and(|at| at > created_at)
            }
            Kit::Project => true,
        }
    }

    /// Whether a recovery learns of the live history, from the point's backup or from Mainstay's
    /// own. Otherwise it would take replaced data for the newest.
    fn finds_history(&self, lineage: &Lineage, point: &RestorePoint) -> bool {
        lineage.live().is_none_or(|live| {
            point.history == live.number
                || matches!(self.kit, Kit::ControlPlane { .. })
                    && self.recovery_knows_of(live.began_at)
        })
    }

    /// Returns the cluster's restore point that is consistent with the other members of its group.
    async fn group_restore_point(
        &self,
        conn: &mut Tx,
        group: &Group,
        cluster: &ClusterId,
    ) -> Result<Option<RestorePoint>> {
        let mut members = BTreeMap::new();
        for member in cluster_storages::existing_group_members(conn, group).await? {
            members.insert(
                member.id.clone(),
                load_inventory(conn, &member.id).await?.within(&self.reachable),
            );
        }
        let mut backups = group_backups(conn, group).await?;
        backups.retain(|group_backup| {
            group_backup.finished_at.is_some_and(|at| self.recovery_knows_of(at))
        });
        let points = restore_points::consistent_group_points(&members, &backups, None)
            .and_then(|mut all| all.remove(cluster));
        Ok(points.and_then(|points| points.into_iter().next()))
    }

    fn to_offsite_point(&self, point: RestorePoint, group: Option<&Group>) -> OffsitePoint {
        let storage = self
            .offsite
            .iter()
            .find(|row| row.id == point.storage)
            .map(|row| row.name.to_string())
            .unwrap_or_default();
        OffsitePoint {
            at: point.at,
            storage,
            replays_wal: point.replays_wal,
            group: group.map(|group| group.name.to_string()),
        }
    }
}

/// Returns the recovery kit if it is saved and reaches an off-site storage, and otherwise the
/// project's kit.
async fn find_usable_kit(app: &App) -> Result<Kit> {
    let saved_at = control_plane_key::saved_at(app).await?;
    let mut rows = self_backup::all_storages(app).await?;
    rows.retain(location::is_offsite);
    let valid_since = OwnHistory::load(&mut *app.store.read().await?).await?.valid_since;
    // One entry for each storage that the saved kit can access: the time of the usable own backup
    // there, if it has one.
    let mut backups = vec![];
    let mut is_any_reached = false;
    for row in &rows {
        let changed_at = kits::changed_at(&mut *app.store.read().await?, row, &rows).await?;
        if Some(changed_at) <= saved_at {
            let last = self_backup::load_status(app, row).await?.last;
            // An own backup without `repository` was made by an earlier version for other keys, so
            // the recovery kit does not open it.
            backups.push(
                last.filter(|last| last.repository.is_some() && !is_unreachable(row))
                    .map(|last| last.at)
                    .filter(|at| Some(*at) >= valid_since),
            );
            is_any_reached |= !is_unreachable(row);
        }
    }
    Ok(backups.into_iter().max().map_or(Kit::Project, |own_backup_at| Kit::ControlPlane {
        own_backup_at,
        is_unreachable: !is_any_reached,
    }))
}

fn is_unreachable(row: &StorageRow) -> bool {
    row.last_check.as_ref().is_some_and(|check| health::is_content_unknown(&check.rows))
}

/// Whether a recovery kit was saved that reaches an off-site storage as it is now.
pub(crate) async fn is_kit_current(app: &App) -> Result<bool> {
    find_usable_kit(app).await.map(|kit| matches!(kit, Kit::ControlPlane { .. }))
}

/// How often the WAL of an idle cluster is stored again, if [`needs_idle_uploads`].
pub(crate) const IDLE_UPLOAD_SECONDS: f64 = 30.0;

/// Whether the storage itself must know that the cluster had no writes lately. Otherwise only
/// Mainstay's database knows it, and after the loss of that, a group would come back at the last
/// write of its most idle member.
pub(crate) async fn needs_idle_uploads(
    app: &App,
    cluster: &Cluster,
    storage: &StorageId,
) -> Result<bool> {
    let mut conn = app.store.read().await?;
    let is_member = store::groups::list(&mut conn, &cluster.project)
        .await?
        .iter()
        .any(|group| group.members.contains(&cluster.id));
    Ok(is_member && location::is_offsite(&store::storages::get(&mut conn, storage).await?))
}

pub(crate) async fn load_inventory(conn: &mut Tx, cluster: &ClusterId) -> Result<Inventory> {
    Ok(Inventory {
        backups: store::backups::of_cluster(conn, cluster).await?,
        parts: store::wal::parts(conn, cluster).await?,
        lineage: histories::lineage(conn, cluster).await?,
    })
}

pub(crate) async fn group_backups(conn: &mut Tx, group: &Group) -> Result<Vec<GroupBackup>> {
    let first_page = Paging { limit: GROUP_BACKUPS_SEARCHED, ..Paging::default() };
    Ok(store::groups::backups(conn, &group.project, Some(&group.id), &first_page).await?.items)
}

/// Returns the cluster's newest restore point in these storages. Without a WAL archive it reads
/// only the newest backup in each storage, so that lists of clusters do not read all backups.
async fn newest_restore_point(
    conn: &mut Tx,
    cluster: &Cluster,
    last_good: Option<&Backup>,
    storages: &[StorageId],
) -> Result<Option<RestorePoint>> {
    if cluster.pitr.is_none() {
        let mut backups = Vec::from_iter(last_good.cloned());
        for storage in storages {
            if !last_good.is_some_and(|backup| {
                backup.copies.iter().any(|copy| copy.storage == *storage && copy.is_good())
            }) {
                backups.extend(store::backups::last_good_in(conn, &cluster.id, storage).await?);
            }
        }
        let lineage = histories::lineage(conn, &cluster.id).await?;
        let is_of_live_history =
            |backup: &Backup| history_number_of(&lineage, backup) == Some(lineage.live_number());
        if backups.iter().all(is_of_live_history) {
            return Ok(Inventory { backups, parts: vec![], lineage }.within(storages).newest());
        }
    }
    Ok(load_inventory(conn, &cluster.id).await?.within(storages).newest())
}

/// Assesses the clusters whose project has an off-site storage. Copies are left out, as their data
/// comes from another cluster.
pub(crate) async fn assess(
    app: &App,
    clusters: &[&Cluster],
) -> Result<HashMap<ClusterId, Assessment>> {
    let mut by_project: BTreeMap<&ProjectId, Vec<&Cluster>> = BTreeMap::new();
    for cluster in clusters.iter().filter(|cluster| cluster.setup.copy.is_none()) {
        by_project.entry(&cluster.project).or_default().push(cluster);
    }
    let mut intervals = Intervals::default();
    let mut assessments = HashMap::new();
    for (project, clusters) in by_project {
        let scope = RecoveryScope::load(app, project).await?;
        let writable: Vec<&StorageRow> =
            scope.offsite.iter().filter(|row| location::accepts_new_backups(row)).collect();
        let Some(first) = writable.first() else { continue };
        let mut schedules: Vec<Schedule> = vec![];
        for row in &writable {
            let of_storage =
                store::schedules::of_storage(&mut *app.store.read().await?, project, &row.id)
                    .await?;
            schedules.extend(of_storage.into_iter().filter(|schedule| schedule.enabled));
        }
        let timings = timings_by_cluster(&schedules, &scope.groups);
        for cluster in clusters {
            let storage = writable
                .iter()
                .find(|row| cluster.setup.storages.contains(&row.id))
                .unwrap_or(first);
            let timings = timings.get(&cluster.id).map_or(&[][..], Vec::as_slice);
            let unsaved_stop =
                last_writes::find_unsaved_stop(&mut *app.store.read().await?, cluster).await?;
            let assessment = Assessment {
                unsaved_stop,
                offsite: scope.restore_point(app, cluster, None).await?,
                storage: storage.name.to_string(),
                storage_added_at: storage.created_at,
                // A schedule with an invalid time zone has an alert of its own.
                interval_seconds: intervals.longest_seconds(timings, app.now()).ok().flatten(),
                archives_offsite: cluster
                    .pitr
                    .iter()
                    .any(|pitr| writable.iter().any(|row| pitr.storages.contains(&row.id))),
            };
            assessments.insert(cluster.id.clone(), assessment);
        }
    }
    Ok(assessments)
}

/// Returns the timings of the schedules that back up each cluster, by itself or in a group.
fn timings_by_cluster<'a>(
    schedules: &'a [Schedule],
    groups: &'a [Group],
) -> HashMap<&'a ClusterId, Vec<&'a Timing>> {
    let mut all: HashMap<&ClusterId, Vec<&Timing>> = HashMap::new();
    for schedule in schedules {
        let clusters = match &schedule.owner {
            ScheduleOwner::Cluster { cluster, .. } => std::slice::from_ref(cluster),
            ScheduleOwner::Group { group, .. } => groups
                .iter()
                .find(|known| known.id == *group)
                .map_or(&[][..], |group| &group.members),
        };
        clusters.iter().for_each(|cluster| all.entry(cluster).or_default().push(&schedule.timing));
    }
    all
}
