//! Invariants that must hold whenever no operation is running, whatever happened before.

use super::{Ack, World, snapshot::Rows};
use mainstay_control::services::clusters::{
    routes::{self, RoutingMode},
    topology::Topology,
};
use mainstay_drivers::runtime::InstanceId;
use mainstay_model::{
    NodeId, Result,
    backup::{Backup, BackupStatus, StoredCopy},
    cluster::{Cluster, DesiredState},
    node::Node,
    restore::RestoreStatus,
    route::ClusterRoute,
};
use mainstay_store as store;
use mainstay_testkit::fake_runtime::Process;
use std::collections::{BTreeMap, BTreeSet};

/// The state of a world that is being checked, and the violations found so far.
struct Checker<'a> {
    world: &'a World,
    rows: Rows,
    processes: BTreeMap<InstanceId, Process>,
    violations: Vec<String>,
}

impl World {
    /// Returns a sentence for each violated invariant. `may_be_lost` selects the acknowledged
    /// writes that were discarded on purpose, for example by a restore.
    pub async fn violations(&self, may_be_lost: impl Fn(&Ack) -> bool) -> Result<Vec<String>> {
        let rows = self.all_rows().await?;
        for cluster in &rows.clusters {
            // Fake replicas catch up when their primary is read.
            if let Some(primary) = &cluster.primary {
                let _ = self.fakes.engine(&cluster.engine).read(primary);
            }
        }
        let mut checker = Checker {
            world: self,
            rows,
            processes: self.fakes.runtime.processes(),
            violations: self.clients.violations(),
        };
        for cluster in checker.rows.clusters.clone() {
            checker.check_cluster(&cluster, &may_be_lost).await?;
        }
        for backup in checker.rows.backups.clone() {
            checker.check_backup(&backup);
        }
        checker.check_restores();
        checker.check_orphans();
        Ok(checker.violations)
    }
}

impl Checker<'_> {
    fn require(&mut self, holds: bool, describe: impl FnOnce() -> String) {
        if !holds {
            self.violations.push(describe());
        }
    }

    /// Checks that the cluster is in its desired state with no phase left over, has the right
    /// route, and holds each acknowledged write exactly once.
    async fn check_cluster(
        &mut self,
        cluster: &Cluster,
        may_be_lost: impl Fn(&Ack) -> bool,
    ) -> Result<()> {
        let nodes: Vec<Node> =
            self.rows.nodes.iter().filter(|n| n.cluster == cluster.id).cloned().collect();
        let route = self.world.fakes.endpoint.routes().remove(&cluster.id);
        if cluster.desired_state == DesiredState::Deleted {
            let is_gone = nodes.is_empty()
                && route.is_none()
                && cluster.deleted_at.is_some()
                && cluster.primary.is_none();
            self.require(is_gone, || format!("{} is deleted but not gone", cluster.name));
            return Ok(());
        }
        self.require(cluster.phase.is_none(), || {
            format!("{} is left {:?}", cluster.name, cluster.phase)
        });
        for node in &nodes {
            self.require(node.phase.is_none() || node.is_fenced(), || {
                format!("{} is left {:?}", node.name, node.phase)
            });
        }
        if cluster.setup.attached {
            let is_idle = nodes.len() == 1 && route.is_none() && !self.runs(&nodes[0].id);
            self.require(is_idle, || {
                format!("{} is attached and has a process or an endpoint", cluster.name)
            });
            return Ok(());
        }
        let database = self.world.store();
        let accounts =
            store::accounts::get(&mut *database.read().await?, database.sealer(), &cluster.id)
                .await?;
        let topology =
            Topology { cluster: cluster.clone(), nodes, accounts, hosts: Default::default() };
        match cluster.desired_state {
            DesiredState::Running => self.check_serving(&topology)?,
            _ => {
                let is_stopped = topology.nodes.iter().all(|n| !self.runs(&n.id));
                self.require(is_stopped, || {
                    format!("{} is stopped and something of it runs", cluster.name)
                });
            }
        }
        self.check_route(&topology, route);
        let rows = self.world.cluster_rows(&topology)?;
        let lost: Vec<Ack> = self
            .world
            .clients
            .acks(&cluster.id)
            .into_iter()
            .filter(|a| !may_be_lost(a) && !rows.contains(&a.row))
            .collect();
        self.require(lost.is_empty(), || {
            format!("{} lost acknowledged writes: {lost:?} of {rows:?}", cluster.name)
        });
        let distinct: BTreeSet<_> = rows.iter().collect();
        self.require(distinct.len() == rows.len(), || {
            format!("{} has rows twice: {rows:?}", cluster.name)
        });
        Ok(())
    }

    fn runs(&self, node: &NodeId) -> bool {
        self.processes.get(&InstanceId(node.to_string())).is_some_and(Process::runs)
    }

    /// Checks that all unfenced nodes run, that exactly the primaries accept writes, that replicas
    /// have their primary's rows, and that the current password works.
    fn check_serving(&mut self, topology: &Topology) -> Result<()> {
        let cluster = &topology.cluster;
        let primary = topology.primary()?.clone();
        for node in &topology.nodes {
            let should_run = !node.is_fenced();
            self.require(self.runs(&node.id) == should_run, || {
                format!("{} runs: {}, fenced: {}", node.name, !should_run, !should_run)
            });
        }
        let writable: BTreeSet<_> = self
            .world
            .clients
            .writable(&self.processes)
            .remove(&cluster.id)
            .unwrap_or_default()
            .into_iter()
            .collect();
        let expected: BTreeSet<_> = topology.writable().map(|n| n.id.clone()).collect();
        self.require(writable == expected, || {
            format!("{}: {writable:?} take writes, {expected:?} should", cluster.name)
        });
        for replica in topology.replicas() {
            let replica_rows = self.world.rows(&replica.id);
            let rows = self.world.rows(&topology.primary_of(&replica.id)?.id);
            self.require(replica_rows == rows, || {
                format!("{} has {replica_rows:?}, its primary {rows:?}", replica.name)
            });
        }
        let user = &topology.accounts.user;
        let can_log_in = self
            .world
            .fakes
            .engine(&cluster.engine)
            .log_in(&primary.id, &user.user, user.password.reveal())
            .unwrap_or(false);
        self.require(can_log_in, || format!("the password of {} does not open it", cluster.name));
        Ok(())
    }

    fn check_route(&mut self, topology: &Topology, route: Option<ClusterRoute>) {
        let mode = if topology.cluster.desired_state == DesiredState::Running {
            RoutingMode::ByRole { without: vec![] }
        } else {
            RoutingMode::Closed
        };
        let Some(route) = route else {
            return self.violations.push(format!("{} has no route", topology.cluster.name));
        };
        let expected = routes::build_route(topology, &mode, route.generation, route.hold_ms);
        self.require(route == expected, || {
            format!("{} is led by {route:?}, not by {expected:?}", topology.cluster.name)
        });
    }

    /// Checks that the backup's row is complete for its status, and agrees with the number of its
    /// snapshots in the storages.
    fn check_backup(&mut self, backup: &Backup) {
        let name = format!("backup {} ({:?})", backup.id, backup.status);
        let published = self
            .world
            .fakes
            .storages
            .published()
            .values()
            .flatten()
            .filter(|b| *b == backup.id.as_str())
            .count();
        match backup.status {
            BackupStatus::Completed => {
                // A deleted copy stays in its storage until its deletion can no longer be undone.
                let stored = backup
                    .copies
                    .iter()
                    .filter(|c| c.is_good() || c.deleting_until.is_some())
                    .count();
                self.require(backup.is_restorable() && published == stored, || {
                    format!("{name} is not restorable: {backup:?}")
                });
                let is_half_deleted = |c: &StoredCopy| {
                    c.status == BackupStatus::Deleting && c.deleting_until.is_none()
                };
                self.require(!backup.copies.iter().any(is_half_deleted), || {
                    format!("a copy of {name} is left being removed: {backup:?}")
                });
                self.require(backup.error.is_none() && backup.finished_at.is_some(), || {
                    format!("{name} has an error: {backup:?}")
                });
            }
            BackupStatus::Partial => {
                self.require(backup.is_restorable(), || format!("{name} is not restorable"))
            }
            BackupStatus::Failed => {
                self.require(backup.error.is_some() && backup.finished_at.is_some(), || {
                    format!("{name} says nothing: {backup:?}")
                });
            }
            BackupStatus::Expired => {}
            // The backup must stay complete while its deletion can still be undone.
            BackupStatus::Deleting if backup.deleting.is_some() => {
                let good_copies = backup.copies.iter().filter(|c| c.is_good()).count();
                self.require(published == good_copies, || {
                    format!("{name} could not be brought back: {backup:?}")
                });
            }
            BackupStatus::Running | BackupStatus::Deleting => {
                self.violations.push(format!("{name} is left so"))
            }
        }
    }

    fn check_restores(&mut self) {
        for restore in self.rows.restores.clone() {
            let has_ended_properly = match restore.status {
                RestoreStatus::Running => false,
                RestoreStatus::Failed => restore.error.is_some(),
                RestoreStatus::Completed | RestoreStatus::Undone => restore.error.is_none(),
            };
            self.require(has_ended_properly && restore.finished_at.is_some(), || {
                format!("restore {} is left so: {restore:?}", restore.id)
            });
        }
    }

    /// Checks that every process, file, route and snapshot belongs to a row of the store.
    fn check_orphans(&mut self) {
        let snapshot = self.world.fakes.snapshot();
        let nodes: BTreeSet<String> = self.rows.nodes.iter().map(|n| n.id.to_string()).collect();
        for id in
            snapshot.processes.keys().filter(|id| !nodes.contains(*id)).cloned().collect::<Vec<_>>()
        {
            self.violations.push(format!("the process {id} belongs to nobody"));
        }
        for path in snapshot
            .directories
            .iter()
            .filter(|p| !self.is_expected_path(p, &nodes))
            .cloned()
            .collect::<Vec<_>>()
        {
            self.violations.push(format!("{path} belongs to nobody"));
        }
        for cluster in snapshot
            .routes
            .keys()
            .filter(|c| self.rows.clusters.iter().all(|r| r.id.as_str() != **c))
            .cloned()
            .collect::<Vec<_>>()
        {
            self.violations.push(format!("a route of {cluster}, which there is not"));
        }
        let known: BTreeSet<String> = self
            .rows
            .backups
            .iter()
            // A backup that failed a restore test stays, because it may pass a later one.
            .filter(|b| {
                b.is_restorable()
                    || b.deleting.is_some()
                    || b.restore_test.as_ref().is_some_and(|d| !d.ok)
            })
            .map(|b| b.id.to_string())
            .chain(self.rows.log_parts.iter().map(ToString::to_string))
            .collect();
        for backup in snapshot
            .repositories
            .values()
            .flatten()
            .filter(|b| !known.contains(*b))
            .cloned()
            .collect::<Vec<_>>()
        {
            self.violations.push(format!("a snapshot of {backup}, which is no good backup"));
        }
        self.check_addresses(&nodes);
    }

    /// Checks that addresses are reserved for exactly the nodes and the clusters' endpoints. An
    /// attached cluster and its node have none.
    fn check_addresses(&mut self, nodes: &BTreeSet<String>) {
        let mut expected = nodes.clone();
        // A cluster in the recycle bin keeps its address.
        for cluster in self
            .rows
            .clusters
            .iter()
            .filter(|c| c.desired_state != DesiredState::Deleted || c.bin.is_some())
        {
            if cluster.setup.attached {
                expected
                    .retain(|node| cluster.primary.as_ref().is_none_or(|own| own.as_str() != node));
                continue;
            }
            expected.insert(format!("{}/rw", cluster.id));
            expected.extend(cluster.read_only.as_ref().map(|_| format!("{}/ro", cluster.id)));
        }
        let taken: BTreeSet<String> =
            self.rows.addresses.iter().map(|(owner, _)| owner.clone()).collect();
        self.require(taken == expected, || {
            format!("addresses are taken by {taken:?}, wanted by {expected:?}")
        });
    }

    /// Whether this path is expected to exist. It starts with `data/` for the data directory, or
    /// with `s/` for the sockets' directory. The first pattern that matches decides.
    fn is_expected_path(&self, path: &str, nodes: &BTreeSet<String>) -> bool {
        let parts: Vec<&str> = path.split('/').skip(1).collect();
        match parts.as_slice() {
            _ if path.starts_with("s/") => true,
            ["agent" | "nodes" | "tmp" | "logs"]
            | ["agent", "nodes" | "beside" | "logs" | "installation.json" | "last-backup.json"] => {
                true
            }
            ["agent", "logs", file] => {
                file.strip_suffix(".json").is_some_and(|c| self.archives_wal(c))
            }
            ["logs", cluster, ..] => self.archives_wal(cluster),
            ["agent", "nodes", file] => {
                file.strip_suffix(".json").is_some_and(|n| nodes.contains(n))
            }
            ["nodes", node] => nodes.contains(*node),
            // No files of a temporary server, whose names start with `beside`, may be left.
            ["nodes", node, "run" | "log", inside @ ..] => {
                nodes.contains(*node) && !inside.iter().any(|i| i.starts_with("beside"))
            }
            ["nodes", node, "identity.json"] | ["nodes", node, "data", ..] => nodes.contains(*node),
            ["nodes", node, "wal-spool", ..] => nodes.contains(*node),
            // The complete rows of a change are kept for an hour.
            ["nodes", node, dir, ..] if dir.starts_with("changed-rows-") => {
                nodes.contains(*node) && !dir.ends_with(".new")
            }
            ["nodes", node, aside, ..] => self.is_previous_data(node, aside),
            _ => false,
        }
    }

    fn archives_wal(&self, cluster: &str) -> bool {
        self.rows.clusters.iter().any(|c| c.id.as_str() == cluster && c.pitr.is_some())
    }

    /// Whether a restore or an upgrade still keeps previous data in this directory of the node.
    fn is_previous_data(&self, node: &str, aside: &str) -> bool {
        let is_kept_by = |r: &mainstay_model::restore::Restore| {
            r.previous_node.iter().chain(&r.previous_voters).any(|n| n.as_str() == node)
                && r.previous_label.as_deref() == Some(aside)
        };
        let is_old_version = |c: &Cluster| {
            c.setup
                .previous_version
                .as_ref()
                .is_some_and(|old| old.node.as_str() == node && old.label == aside)
        };
        self.rows.restores.iter().any(is_kept_by) || self.rows.clusters.iter().any(is_old_version)
    }
}
