//! All fakes in one place: a machine, two engines, a storage, an endpoint and a directory. They
//! outlive agents and control planes. [`FakeWorld::snapshot`] describes their state, so that the
//! results of two runs can be compared.

use crate::{
    FakeEndpoint, FakeEngine, FakeRuntime, FakeStorages, Faults,
    fake_engine::{PAUSES, create_engines, read_db, read_log},
    fake_runtime::Process,
    fake_storage,
};
use mainstay_drivers::{
    engine::{Chunking, ClusterPeer, Engine, NodePlan},
    runtime::InstanceId,
    storage::{RepositoryKeys, RepositoryRef, SnapshotLabel, StorageLocation, StorageSpec},
};
use mainstay_model::{
    BackupId, ClusterId, ClusterName, NodeId, ProjectId, Secret, StorageId,
    credentials::{Accounts, Credentials},
    route::ClusterRoute,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    sync::Arc,
};

pub struct FakeWorld {
    pub faults: Faults,
    pub runtime: Arc<FakeRuntime>,
    /// The engine `memo`, which pauses writes for a promotion.
    pub memo: Arc<FakeEngine>,
    /// The engine `ledger`, which stops its server for a promotion.
    pub ledger: Arc<FakeEngine>,
    pub storages: Arc<FakeStorages>,
    pub endpoint: Arc<FakeEndpoint>,
    storage: StorageSpec,
    project: ProjectId,
    dir: tempfile::TempDir,
}

/// A comparable description of the world. Pids, times and generations are not in it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// State and address of every recorded process.
    pub processes: BTreeMap<String, String>,
    /// A summary of each complete database directory, by its path.
    pub databases: BTreeMap<String, String>,
    /// All paths below the data directory and the sockets' directory.
    pub directories: BTreeSet<String>,
    /// Backups by repository.
    pub repositories: BTreeMap<String, Vec<String>>,
    /// The targets and access rules of each cluster's route.
    pub routes: BTreeMap<String, String>,
}

/// A saved state of the world, so that tests with the same starting point build it only once.
pub struct Saved {
    processes: BTreeMap<InstanceId, Process>,
    storages: fake_storage::Saved,
    routes: BTreeMap<ClusterId, ClusterRoute>,
    files: tempfile::TempDir,
}

impl Default for FakeWorld {
    fn default() -> Self {
        FakeWorld::new()
    }
}

impl FakeWorld {
    pub fn new() -> FakeWorld {
        let faults = Faults::default();
        let runtime = Arc::new(FakeRuntime::new(faults.clone()));
        let [memo, ledger] = create_engines(&runtime, &faults);
        let dir = temporary_dir();
        let storage = StorageSpec {
            id: StorageId::new(),
            name: "local".into(),
            place: StorageLocation::Local { path: dir.path().join("storage") },
            secret: None,
            limits: Default::default(),
            edition: 1,
            holds_backups: false,
        };
        FakeWorld {
            storages: Arc::new(FakeStorages::new(faults.clone())),
            endpoint: Arc::new(FakeEndpoint::new(faults.clone())),
            project: ProjectId::new(),
            storage,
            faults,
            runtime,
            memo,
            ledger,
            dir,
        }
    }

    pub fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    pub fn sockets_root(&self) -> PathBuf {
        self.dir.path().join("s")
    }

    /// Returns the temporary directory of this world.
    pub fn scratch(&self) -> PathBuf {
        self.dir.path().into()
    }

    pub fn engines(&self) -> Vec<Arc<dyn Engine>> {
        vec![Arc::clone(&self.memo) as Arc<dyn Engine>, Arc::clone(&self.ledger) as Arc<dyn Engine>]
    }

    pub fn engine(&self, name: &str) -> &Arc<FakeEngine> {
        if name == self.memo.name() { &self.memo } else { &self.ledger }
    }

    /// Returns the plan of the node `shop-<number>` in `cluster`.
    pub fn plan(&self, engine: &str, cluster: &ClusterId, number: u8) -> NodePlan {
        let user = Credentials {
            user: "app".into(),
            password: Secret::new("users-password"),
            database: Some("app".into()),
        };
        NodePlan {
            id: NodeId::new(),
            name: format!("shop-{number}"),
            cluster: cluster.clone(),
            cluster_name: ClusterName::parse("shop").expect("a name"),
            engine: engine.into(),
            version: "3.1".into(),
            address: IpAddr::V4(Ipv4Addr::new(127, 99, 0, number)),
            port: 7000,
            settings: BTreeMap::new(),
            accounts: Accounts {
                user,
                users: vec![],
                admin: Secret::new("admins-password"),
                replication: Secret::new("links-password"),
            },
            archives_wal: false,
            limits: None,
            allow_list: vec![],
            server_defaults: true,
            locale: None,
            peers: None,
            shard: None,
            remote_nodes: Default::default(),
            upgraded_from: None,
            is_updating: false,
            masked: false,
            endpoint: None,
        }
    }

    /// Returns the node as a peer that replicas can follow.
    pub fn upstream(&self, plan: &NodePlan) -> ClusterPeer {
        ClusterPeer {
            node: plan.id.clone(),
            name: plan.name.clone(),
            address: plan.address,
            port: plan.port,
        }
    }

    /// Returns the cluster's repository in the world's storage.
    pub fn repository(&self, cluster: &ClusterId) -> RepositoryRef {
        RepositoryRef {
            storage: self.storage.clone(),
            project: self.project.clone(),
            cluster: cluster.clone(),
            chunking: Chunking::Fixed(64 * 1024),
            keys: RepositoryKeys { own: Secret::new("repository-key"), recovery: vec![] },
        }
    }

    /// Returns the label of a new manual backup.
    pub fn label(&self, cluster: &ClusterId) -> SnapshotLabel {
        SnapshotLabel {
            backup: BackupId::new(),
            cluster: cluster.clone(),
            cluster_name: "shop".into(),
            kind: "manual".into(),
            description: String::new(),
            created_at: crate::now(),
        }
    }

    /// Saves the whole state, including the files. No operation may run meanwhile.
    pub fn save(&self) -> std::io::Result<Saved> {
        let files = temporary_dir();
        copy_tree(self.dir.path(), files.path())?;
        Ok(Saved {
            processes: self.runtime.processes(),
            storages: self.storages.save(),
            routes: self.endpoint.routes(),
            files,
        })
    }

    /// Restores a saved state, and discards all faults and all later changes.
    pub fn reset_to(&self, saved: &Saved) -> std::io::Result<()> {
        self.faults.clear();
        for entry in std::fs::read_dir(self.dir.path())?.flatten() {
            let is_dir = entry.file_type()?.is_dir();
            if is_dir {
                std::fs::remove_dir_all(entry.path())?
            } else {
                std::fs::remove_file(entry.path())?
            }
        }
        copy_tree(saved.files.path(), self.dir.path())?;
        self.runtime.restore(saved.processes.clone());
        self.storages.restore(saved.storages.clone());
        self.endpoint.restore(saved.routes.clone());
        Ok(())
    }

    /// Describes the processes, files, backups and routes that exist now.
    pub fn snapshot(&self) -> Snapshot {
        let mut snapshot = Snapshot::default();
        for (id, process) in self.runtime.processes() {
            let address = process.argument("--listen").unwrap_or("isolated");
            let paused = if PAUSES.iter().any(|key| process.memory.contains_key(*key)) {
                ", writes paused"
            } else {
                ""
            };
            snapshot.processes.insert(id.0, format!("{:?} {address}{paused}", process.state));
        }
        for root in [self.data_dir(), self.sockets_root()] {
            add_directory(&root, self.dir.path(), &mut snapshot);
        }
        snapshot.repositories = self.storages.published();
        let describe = |route: &ClusterRoute| {
            format!(
                "{:?} {:?} {:?} {}",
                route.read_write, route.read_only, route.allow_list, route.require_tls
            )
        };
        snapshot.routes = self
            .endpoint
            .routes()
            .into_iter()
            .map(|(id, route)| (id.to_string(), describe(&route)))
            .collect();
        snapshot
    }
}

/// Creates a temporary directory, in memory if possible, because tests need no durable syncs.
fn temporary_dir() -> tempfile::TempDir {
    let builder = || tempfile::Builder::new().prefix("mk").to_owned();
    let created = builder().tempdir_in("/dev/shm").or_else(|_| builder().tempdir());
    created.expect("a temporary directory can be made")
}

/// Copies directories and regular files with their modes. Sockets are skipped.
fn copy_tree(from: &Path, to: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let target = to.join(entry.file_name());
        if kind.is_dir() {
            std::fs::create_dir(&target)?;
            copy_tree(&entry.path(), &target)?;
            std::fs::set_permissions(&target, entry.metadata()?.permissions())?;
        } else if kind.is_file() {
            std::fs::copy(entry.path(), &target)?;
        }
    }
    Ok(())
}

/// Adds the paths and databases below `dir` to `snapshot`, relative to `root`.
fn add_directory(dir: &Path, root: &Path, snapshot: &mut Snapshot) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        let name = path.strip_prefix(root).unwrap_or(&path).to_string_lossy().into_owned();
        // A complete build stays when its operation fails later, so tests check builds separately.
        if name == "data/engines" {
            continue;
        }
        if let Ok(db) = read_db(&path) {
            let role = db
                .upstream
                .as_ref()
                .map_or("primary".to_string(), |u| format!("replica of {}", u.name));
            let users: Vec<_> = db.accounts.keys().collect();
            let slots: Vec<_> = db.slots.iter().collect();
            let summary = format!(
                "{role}, database {:?}, users {users:?}, slots {slots:?}, rows {:?}",
                db.name,
                read_log(&path)
            );
            snapshot.databases.insert(name.clone(), summary);
        }
        if entry.file_type().is_ok_and(|t| t.is_dir()) {
            add_directory(&path, root, snapshot);
        }
        snapshot.directories.insert(name);
    }
}
