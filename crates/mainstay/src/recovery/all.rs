//! `mainstay recover --all`: plans the recovery of Mainstay and all its clusters, and runs it in
//! this process.
//!
//! Until the plan is run, nothing but a staging directory is written. A data directory that an
//! earlier run has filled is continued.

use super::{
    new_machine::{self, GivenAddresses, Moves},
    staging::{self, Staging},
    storages::open_storages,
};
use crate::server::{
    config::Config,
    data_dir::{self, local_storage},
    embedded::Server,
    now,
};
use mainstay_agent::{DATABASE_FILE, SELF_BACKUP_DIR, recovery};
use mainstay_control::{
    requests::restores::{
        disaster::{
            Options, Watcher,
            coverage::{self, Coverage},
            plan::{self, ClusterPlan},
            prepare,
            restore::{self, ClusterResult},
        },
        reconcile,
    },
    services::backups::{control_plane_key, own_history, self_backup_timing},
    tasks::backups::self_backup,
};
use mainstay_drivers::storage::Storages;
use mainstay_model::{
    Error, ErrorCode, Result, Time, amount::approximate_size, fleet::Host, node::Node,
};
use mainstay_recovery::{Kit, StageRequest};
use mainstay_storages::ReadOnly;
use mainstay_store::{self as store, Store};
use std::{net::IpAddr, path::PathBuf};

/// These tasks would delete what the recovery may need, compete with it, or raise alerts about
/// clusters that it is about to restore.
const PAUSED_TASKS: [&str; 22] = [
    "schedule",
    "drill",
    "expire",
    "expire_wal",
    "expire_copies",
    "prune",
    "scrub",
    "undeletable",
    "retry_copies",
    "catch_up",
    "refresh",
    "maintenance",
    "maintenance_window",
    "unused_machines",
    "self_backup",
    "store_builds",
    "check_storages",
    "compare_storages",
    "overdue",
    "health",
    "offsite_alerts",
    "heartbeat",
];

#[derive(Clone)]
pub struct Request {
    pub kit: Kit,
    /// Whether the storage's login was given in place of the kit's.
    pub has_new_login: bool,
    /// The ID of Mainstay's own backup, or `None` for the newest.
    pub backup: Option<String>,
    pub options: Options,
    /// Whether hosts that do not answer are kept, with the clusters on them.
    pub keep_hosts: bool,
    pub is_dry_run: bool,
    pub config: Config,
}

pub struct PlannedRecovery {
    pub data_dir: PathBuf,
    /// One sentence for each step besides the restores.
    pub steps: Vec<String>,
    pub warnings: Vec<String>,
    pub clusters: Vec<ClusterPlan>,
    request: Request,
    store: Store,
    /// `None` if an earlier run has recovered Mainstay itself.
    staging: Option<Staging>,
    /// The data directory's lock in a continued recovery. In a new one, `staging` holds it.
    lock: Option<data_dir::Lock>,
    /// The addresses that change on this machine.
    moves: Moves,
    /// The hosts that are removed, because a cluster that is recovered had a node there.
    lost_hosts: Vec<Host>,
    /// All hosts that do not answer.
    silent_hosts: Vec<Host>,
    /// The storages that could not be read, and the clusters that only the storages know.
    pub coverage: Coverage,
}

pub struct RecoveryReport {
    pub clusters: Vec<ClusterResult>,
    pub warnings: Vec<String>,
    /// One sentence for each storage that could not be read and may have more data. The recovery is
    /// then incomplete.
    pub unread: Vec<String>,
    /// Notes on the data that the storages have besides the recovered clusters.
    pub notes: Vec<String>,
    /// The address to pass to `mainstay up`, so that new clusters get it too.
    pub endpoint_address: Option<IpAddr>,
}

pub(crate) async fn plan(request: Request) -> Result<PlannedRecovery> {
    let opened = open_storages(ReadOnly::default())?;
    let is_continued = request.config.data_dir.join(DATABASE_FILE).exists();
    let mut planned = if is_continued {
        continue_recovery(request, &opened.storages).await?
    } else {
        begin_recovery(request, &opened.storages).await?
    };
    planned.coverage = coverage::load(&planned.store, &planned.request.options).await?;
    planned.plan_clusters().await?;
    planned.plan_addresses().await?;
    Ok(planned)
}

/// Begins a new recovery by restoring Mainstay's own backup into a staging directory.
async fn begin_recovery(request: Request, storages: &dyn Storages) -> Result<PlannedRecovery> {
    let staging = Staging::begin(&request.config.data_dir, request.is_dry_run).await?;
    let dir = staging.data_dir.clone();
    let stage = StageRequest {
        kit: &request.kit,
        backup: request.backup.as_deref(),
        options: &request.options,
        dir: &staging.files(),
        local_storage: &local_storage(&dir),
        is_rehearsal: false,
        now: now(),
    };
    let (staged, _) = mainstay_recovery::stage(storages, &stage).await?;
    if let Some(storage) = staged.storage_id().filter(|_| request.has_new_login) {
        prepare::record_new_login(&staged.store, &storage, now()).await?;
    }
    let storage = staged.storage_name().await;
    let at = staged.backup.created_at;
    let mut steps = vec![
        format!(
            "Mainstay's own data of {at} comes from storage {storage}, and goes to {}",
            dir.display()
        ),
        "passwords, database users, schedules and settings are those of that time".into(),
    ];
    steps.extend(prepare::retire_lost_storages(&staged.store, &local_storage(&dir), now()).await?);
    let warnings = [vec![staged.replacement_warning()], staged.warnings].concat();
    Ok(PlannedRecovery {
        steps,
        warnings,
        staging: Some(staging),
        ..PlannedRecovery::new(request, dir, staged.store, None)
    })
}

/// Continues a recovery whose earlier run has already restored Mainstay itself.
async fn continue_recovery(request: Request, storages: &dyn Storages) -> Result<PlannedRecovery> {
    let dir = data_dir::resolve(&request.config.data_dir)?;
    if data_dir::is_in_use(&dir) {
        let message = format!(
            "Mainstay is running in {0}. To continue a recovery there, first run `mainstay down --data-dir {0}`; databases keep running. \
             For a new recovery, use an empty --data-dir",
            dir.display()
        );
        return Err(Error::conflict(ErrorCode::DataDirUsed, message));
    }
    let lock = data_dir::Lock::take(&dir)?;
    let store = mainstay_recovery::open(&dir).await?;
    if !control_plane_key::was_recovered_with(&store, &request.kit.key).await? {
        store.close().await;
        // The database exists, so this call fails with the usual error for a used directory.
        return staging::refuse_existing_installation(&dir)
            .and(Err(Error::internal("the database has vanished")));
    }
    if let Some((requested, used)) =
        request.backup.as_ref().zip(own_history::used_backup(&store).await?)
        && requested != used.as_str()
    {
        store.close().await;
        let message = format!(
            "an earlier run has recovered Mainstay in {0} from backup {used}. For another backup, run \
             `mainstay down --engines --data-dir {0}`, and use an empty --data-dir",
            dir.display()
        );
        return Err(Error::conflict(ErrorCode::DataDirUsed, message));
    }
    let mut steps = vec![format!(
        "Mainstay itself is already recovered in {}; the recovery of its clusters continues",
        dir.display()
    )];
    if !request.is_dry_run {
        let local = local_storage(&dir);
        reconcile::search_again(&store, storages, &local, recovery::describe_backup, now()).await?;
        steps.extend(prepare::retire_lost_storages(&store, &local, now()).await?);
    }
    Ok(PlannedRecovery { steps, ..PlannedRecovery::new(request, dir, store, Some(lock)) })
}

impl PlannedRecovery {
    fn new(
        request: Request,
        data_dir: PathBuf,
        store: Store,
        lock: Option<data_dir::Lock>,
    ) -> PlannedRecovery {
        PlannedRecovery {
            data_dir,
            steps: vec![],
            warnings: vec![],
            clusters: vec![],
            request,
            store,
            staging: None,
            lock,
            moves: Moves::default(),
            lost_hosts: vec![],
            silent_hosts: vec![],
            coverage: Coverage::default(),
        }
    }

    /// Decides what happens to each cluster and each other host, and describes that in `steps` and
    /// `warnings`.
    async fn plan_clusters(&mut self) -> Result<()> {
        let mut hosts = store::hosts::all(&mut *self.store.read().await?).await?;
        // This leaves out the first host, which this machine replaces.
        hosts.retain(|host| host.member.is_some());
        self.silent_hosts = new_machine::silent_hosts(hosts.clone()).await;
        // A node of the first host is lost if its data is not on this machine. Any other node is
        // lost if its host does not answer, unless `--keep-hosts` is given.
        let is_lost = |node: &Node| match &node.host {
            None => !new_machine::has_data(&self.data_dir, &node.id),
            Some(id) => {
                !self.request.keep_hosts && self.silent_hosts.iter().any(|host| host.id == *id)
            }
        };
        self.clusters = plan::plan(&self.store, &self.request.options, &is_lost).await?;
        for host in hosts {
            let name = &host.name;
            let has_cluster_to_recover = self
                .clusters
                .iter()
                .filter(|plan| plan.is_lost())
                .flat_map(|plan| &plan.nodes)
                .any(|node| node.host == host.id_unless_first());
            if has_cluster_to_recover {
                self.warnings.push(format!(
                    "host {name} does not answer. It will be removed, and newer data on it will not be used. If it is only down, start it \
                     first, or add --keep-hosts"
                ));
                self.lost_hosts.push(host);
            } else if self.silent_hosts.contains(&host) {
                self.warnings
                    .push(format!("host {name} does not answer; if it is lost, run `mainstay host remove {name} --gone` afterwards"));
            } else {
                self.steps.push(format!(
                    "host {name} is taken back, and refuses the previous Mainstay from then on"
                ));
            }
        }
        let lacks_primary = |plan: &&ClusterPlan| {
            plan.nodes
                .iter()
                .any(|node| Some(&node.id) == plan.cluster.primary.as_ref() && is_lost(node))
        };
        for plan in self
            .clusters
            .iter()
            .filter(|plan| plan.action == plan::Action::Leave && plan.cluster.auto_failover)
            .filter(lacks_primary)
        {
            self.steps.push(format!(
                "{} has lost its primary; unless a replica has taken over, the one with the most data does",
                plan.cluster.name
            ));
        }
        self.warn_if_disk_too_small();
        Ok(())
    }

    fn warn_if_disk_too_small(&mut self) {
        // A backup has the data of each shard once, and every node of that shard gets a copy.
        let restored_bytes = |plan: &ClusterPlan| {
            Some(
                plan.best()?.1.data_bytes?
                    * (plan.nodes.len() / plan.cluster.setup.shards.len().max(1)) as u64,
            )
        };
        let needed: u64 = self.clusters.iter().filter_map(restored_bytes).sum();
        if let Some(free) = new_machine::free_bytes(&self.data_dir).filter(|free| *free < needed) {
            self.warnings.push(format!(
                "the clusters need about {}, and the disk has {} free; those that do not fit fail. Enlarge the disk, and repeat this command",
                approximate_size(needed),
                approximate_size(free)
            ));
        }
    }

    /// Chooses this machine's addresses in place of the lost one's, and describes the changes.
    async fn plan_addresses(&mut self) -> Result<()> {
        let given = GivenAddresses {
            host: self.request.config.host_address,
            endpoints: self.request.config.endpoint_address,
        };
        if let Some(address) = given
            .endpoints
            .filter(|address| !address.is_unspecified() && mainstay_agent::lacks_address(*address))
        {
            return Err(Error::invalid(
                "endpoint_address",
                format!("this machine does not have the address {address}"),
            ));
        }
        let towards = |old| {
            if mainstay_agent::lacks_address(old) {
                new_machine::address_towards(old)
            } else {
                Some(old)
            }
        };
        self.moves =
            new_machine::choose_addresses(&prepare::addresses(&self.store).await?, given, towards);
        self.steps.extend(
            self.moves.host.map(|address| format!("other hosts reach this machine at {address}")),
        );
        for (from, to) in &self.moves.endpoints {
            self.steps
                .push(format!("the endpoints move from {from} to {to}, and keep their ports"));
            if to.is_loopback() && given.endpoints.is_none() {
                self.warnings.push(format!("only clients on this machine reach {to}; to choose another address, add --endpoint-address"));
            }
        }
        Ok(())
    }

    pub fn until(&self) -> Option<Time> {
        self.request.options.until
    }

    /// Runs the recovery. Afterwards, the databases and their endpoints keep running, and Mainstay
    /// does not.
    pub async fn run(mut self, watcher: &dyn Watcher) -> Result<RecoveryReport> {
        for (from, to) in &self.moves.endpoints {
            prepare::move_endpoints(&self.store, *from, *to).await?;
        }
        self.store.close().await;
        let mut warnings = vec![];
        if let Some(staging) = self.staging.take() {
            let has_ca = staging::publish(staging)?;
            if !has_ca && !self.silent_hosts.is_empty() {
                warnings.push("this backup has no CA, so other hosts do not trust this one; run `mainstay host token` for each".into());
            }
        }
        drop(self.lock.take());
        let mut config = Config {
            is_recovering: true,
            endpoint_address: None,
            host_address: self.moves.host,
            ..self.request.config
        };
        config.tasks.disabled.extend(PAUSED_TASKS.map(String::from));
        let server = Server::start(config).await?;
        let restored = restore::recover_all(
            &server.app,
            &self.request.options,
            &self.lost_hosts,
            &self.silent_hosts,
            watcher,
        )
        .await;
        // Mainstay backs itself up to every storage, and stops, even if the restores have failed.
        // Their error is returned only after that.
        let backed_up =
            self_backup::check(&server.app, &self.data_dir.join(SELF_BACKUP_DIR), &mut None, true)
                .await;
        let failed = self_backup_timing::list(&server.app)
            .await
            .unwrap_or_default()
            .into_iter()
            .filter_map(|copies| Some((copies.storage.name, copies.status.error?)));
        warnings.extend(failed.map(|(storage, reason)| {
            format!("Mainstay could not back itself up to storage {storage}: {reason}")
        }));
        warnings.extend(backed_up.err().map(|e| format!("Mainstay could not back itself up: {e}")));
        let stopped = server.stop().await;
        let clusters = restored?;
        let Coverage { unread, notes, .. } = self.coverage;
        let endpoint_address = self.moves.endpoints.first().map(|(_, to)| *to);
        stopped.map(|()| RecoveryReport { clusters, warnings, unread, notes, endpoint_address })
    }
}
