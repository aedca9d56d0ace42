//! Test helpers that take and restore backups as the agent does, and the sink that writes the
//! restored files.

use crate::conformance::fixture::{Fixture, chown_to, is_ready, served_instance};
use mainstay_drivers::{
    engine::{Exposure, Node, NodePaths, RestoreHooks},
    progress::Progress,
    runtime::{InstanceId, StopMode},
    storage::{
        FileSink, ScrubDepth, SnapshotEntry, SnapshotLabel, SnapshotSink, SnapshotSource,
        StoredSnapshot,
    },
};
use mainstay_model::{
    BackupId, Error, ErrorCode, Result, Time,
    backup::{BackupMetadata, Check},
};
use std::{
    fs::File,
    io::{self, Write},
    net::TcpStream,
    path::{Path, PathBuf},
    sync::Arc,
};

impl Fixture {
    /// Takes a backup, and stores it in the repository.
    pub async fn capture(&self, node: &Node) -> Result<StoredSnapshot> {
        let progress = Progress::default();
        let source = self.backups().capture(node, &progress).await?;
        self.store_snapshot(node, source, &progress).await
    }

    pub async fn store_snapshot(
        &self,
        node: &Node,
        source: Box<dyn SnapshotSource>,
        progress: &Progress,
    ) -> Result<StoredSnapshot> {
        let label = SnapshotLabel {
            backup: BackupId::new(),
            cluster: self.repository.cluster.clone(),
            cluster_name: node.plan.cluster_name.to_string(),
            kind: "manual".into(),
            description: String::new(),
            created_at: Time::from_micros(1_700_000_000_000_000),
        };
        self.storage.put(&label, source, progress).await
    }

    /// Takes a backup, checks its metadata, and reads it back in full.
    pub async fn backup(&self, node: &Node) -> StoredSnapshot {
        let stored = self.capture(node).await.unwrap();
        assert!(stored.checks.iter().all(|c| c.ok), "{:?}", stored.checks);
        assert_eq!(stored.facts.engine, self.engine.info().name);
        assert_eq!(stored.facts.engine_version, self.installed.version);
        assert_eq!(stored.facts.node, node.plan.name);
        self.storage
            .verify(&stored.snapshot, ScrubDepth::Data, &Progress::default())
            .await
            .unwrap();
        stored
    }

    /// Returns an isolated twin of the node, in which a restore is checked beside the live data.
    /// The two share no file.
    pub async fn isolated_node(&self, node: &Node, label: &str) -> Node {
        let subdir = format!("beside-{label}");
        let paths = NodePaths {
            root: node.paths.root.clone(),
            data: node.paths.root.join(label),
            run: node.paths.run.join(&subdir),
            log: node.paths.log.join(&subdir),
            sockets: self.new_socket_dir(),
        };
        for dir in [&paths.run, &paths.log, &paths.sockets, &paths.data] {
            self.create_owned_dir(dir).await;
        }
        Node { paths, exposure: Exposure::Isolated, ..node.clone() }
    }

    /// Writes the files of a backup to the isolated node's data directory.
    pub async fn fetch(&self, isolated: &Node, snapshot: &str) -> Result<BackupMetadata> {
        self.fetch_through(isolated, snapshot, None, false).await
    }

    /// Fetches through the engine's restore hooks. With `flips_bits`, some bits change before the
    /// hooks see them.
    pub async fn fetch_through(
        &self,
        isolated: &Node,
        snapshot: &str,
        restore: Option<Arc<dyn RestoreHooks>>,
        flips_bits: bool,
    ) -> Result<BackupMetadata> {
        let (_, metadata) = self.storage.metadata(snapshot).await?;
        let engine = self.engine.clone();
        let user = self.installed.user.clone();
        let map_path =
            Box::new(move |captured: &Path| engine.capabilities().backups?.restored_path(captured));
        let sink = Arc::new(DirectorySink {
            root: isolated.paths.data.clone(),
            user,
            map_path,
            restore,
            flips_bits,
        });
        self.storage.get(snapshot, sink, &Progress::default()).await?;
        Ok(metadata)
    }

    /// Restores a backup beside the live data, and checks it. No isolated instance is left running.
    pub async fn restore_beside(
        &self,
        node: &Node,
        snapshot: &str,
        label: &str,
    ) -> Result<Vec<Check>> {
        let isolated = self.isolated_node(node, label).await;
        let restore = self.backups().begin_restore(&isolated);
        let metadata = self.fetch_through(&isolated, snapshot, restore.clone(), false).await?;
        self.check_fetched(node, &isolated, label, &metadata, restore.as_deref()).await
    }

    /// Like [`Self::restore_beside`], but `alter` changes the files before they are checked.
    pub async fn restore_altered(
        &self,
        node: &Node,
        snapshot: &str,
        label: &str,
        alter: impl Fn(&Path),
    ) -> Result<Vec<Check>> {
        let isolated = self.isolated_node(node, label).await;
        let metadata = self.fetch(&isolated, snapshot).await?;
        alter(&isolated.paths.data);
        self.check_fetched(node, &isolated, label, &metadata, None).await
    }

    pub async fn check_fetched(
        &self,
        node: &Node,
        isolated: &Node,
        label: &str,
        metadata: &BackupMetadata,
        restore: Option<&dyn RestoreHooks>,
    ) -> Result<Vec<Check>> {
        let mut checks = require_passed(
            restore
                .map_or_else(
                    || self.backups().prepare_restore(isolated, metadata),
                    |restore| restore.prepare_restore(metadata),
                )
                .await?,
        )?;
        let instance = InstanceId(format!("{}.{label}", node.plan.id));
        let checked = self.check_running(isolated, &instance, metadata, node).await;
        self.runtime.stop(&instance, StopMode::Kill).await?;
        self.runtime.remove(&instance).await?;
        checks.extend(checked?);
        restore
            .map_or_else(|| self.backups().finish_restore(isolated), RestoreHooks::finish_restore)
            .await?;
        Ok(checks)
    }

    async fn check_running(
        &self,
        isolated: &Node,
        instance: &InstanceId,
        metadata: &BackupMetadata,
        node: &Node,
    ) -> Result<Vec<Check>> {
        let listened = TcpStream::connect((node.plan.address, node.plan.port)).is_ok();
        self.launch(isolated, instance, Some(0)).await;
        self.try_wait_for(isolated, instance, is_ready)
            .await
            .map_err(|e| Error::failed(ErrorCode::StartFailed, e))?;
        if !listened {
            assert!(
                TcpStream::connect((node.plan.address, node.plan.port)).is_err(),
                "an isolated instance can be reached"
            );
        }
        let checks = require_passed(self.backups().check_restore(isolated, metadata).await?)?;
        self.runtime.stop(instance, StopMode::Graceful).await?;
        Ok(checks)
    }

    /// Replaces the data of a stopped node with the directory `label`, and keeps the old data as
    /// `aside`.
    pub fn swap_data_dir(&self, node: &Node, label: &str, aside: &str) {
        std::fs::rename(&node.paths.data, node.paths.root.join(aside)).unwrap();
        std::fs::rename(node.paths.root.join(label), &node.paths.data).unwrap();
    }

    /// Restores a backup to a new cluster, and starts it.
    pub async fn restore_to_new_cluster(&self, cluster: &str, snapshot: &str) -> Node {
        let node = self.node(cluster);
        self.create_dirs(&node).await;
        let checks = self.restore_beside(&node, snapshot, "restored").await.unwrap();
        assert!(checks.len() >= 2, "{checks:?}");
        self.swap_data_dir(&node, "restored", "before-restore");
        self.start(&node).await;
        self.account_manager().ensure(&node).await.unwrap();
        node
    }

    /// Stops the instance and starts it from what is on disk.
    pub async fn restart(&self, node: &Node) {
        self.runtime.stop(&served_instance(node), StopMode::Graceful).await.unwrap();
        self.start(node).await;
    }
}

/// Returns the checks if all have passed, and otherwise an error, as an agent does.
fn require_passed(checks: Vec<Check>) -> Result<Vec<Check>> {
    assert!(!checks.is_empty(), "nothing was checked");
    match checks.iter().find(|c| !c.ok) {
        None => Ok(checks),
        Some(bad) => Err(Error::integrity(format!("{}: {}", bad.name, bad.detail))),
    }
}

/// Maps a path in a backup to its path in the data directory. `None` leaves it out.
type PathMapper = Box<dyn Fn(&Path) -> Option<PathBuf> + Send + Sync>;

/// Writes the entries of a backup to a data directory.
struct DirectorySink {
    root: PathBuf,
    user: Option<String>,
    map_path: PathMapper,
    restore: Option<Arc<dyn RestoreHooks>>,
    flips_bits: bool,
}

impl DirectorySink {
    fn target_path(&self, entry: &SnapshotEntry) -> PathBuf {
        self.root.join((self.map_path)(&entry.path).expect("only what is wanted comes"))
    }
}

impl SnapshotSink for DirectorySink {
    fn wants(&self, entry: &SnapshotEntry) -> bool {
        (self.map_path)(&entry.path).is_some()
    }

    fn create_dir(&self, entry: &SnapshotEntry) -> io::Result<()> {
        use std::os::unix::fs::DirBuilderExt;
        let path = self.target_path(entry);
        match std::fs::DirBuilder::new().mode(0o700).create(&path) {
            Err(e) if e.kind() != io::ErrorKind::AlreadyExists => Err(e),
            _ => {
                chown_to(&path, self.user.as_deref());
                Ok(())
            }
        }
    }

    fn create_symlink(&self, entry: &SnapshotEntry, _target: &Path) -> io::Result<()> {
        Err(io::Error::other(format!("{} is a link", entry.path.display())))
    }

    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        use std::os::unix::fs::OpenOptionsExt;
        let path = self.target_path(entry);
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        chown_to(&path, self.user.as_deref());
        let out: Box<dyn FileSink> = match &self.restore {
            Some(restore) => restore
                .wrap_file(path.strip_prefix(&self.root).unwrap(), Box::new(PlainFileSink(file)))?,
            None => Box::new(PlainFileSink(file)),
        };
        // A log file has unused space at its end, where a flipped bit would go unnoticed.
        Ok(if self.flips_bits && !entry.path.starts_with("late") {
            Box::new(BitFlippingSink(out))
        } else {
            out
        })
    }
}

/// Changes one bit of each large write.
struct BitFlippingSink(Box<dyn FileSink>);

impl FileSink for BitFlippingSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut bytes = bytes.to_vec();
        bytes.iter_mut().skip(500_000).take(1).for_each(|byte| *byte ^= 1);
        self.0.write(&bytes)
    }
    fn finish(self: Box<Self>) -> io::Result<()> {
        self.0.finish()
    }
}

struct PlainFileSink(File);

impl FileSink for PlainFileSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes)
    }
    fn finish(self: Box<Self>) -> io::Result<()> {
        Ok(())
    }
}
