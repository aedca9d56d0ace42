//! Fills the database of a cluster from one that runs elsewhere, or from a dump that was uploaded.
//!
//! The database that runs elsewhere is the `source` of a request; `None` stands for the dump. A
//! live migration follows the source's changes until the cutover, through replication objects that
//! are called `name`. `before` is the source's original state, which is needed to make it writable
//! again. `mark` is made when the source's writes are stopped, and reveals any later write.

use crate::{
    agent::{Agent, CallContext},
    host::files::{self, blocking},
    node::{heartbeat::with_heartbeat, lifecycle::IfUnknown, locks, registry::Record},
};
use mainstay_drivers::{
    engine::Node,
    migration::{
        LiveMigration, LiveVerification, MigratedData, MigrationComparison, MigrationOptions,
        Migrator,
    },
    progress::Progress,
};
use mainstay_model::{
    ClusterId, Error, ErrorCode, ErrorKind, Result,
    migration::{MigrationCheck, describe_blockers},
};
use mainstay_rpc::verbs::{
    AllowSourceWrites, CheckMigration, CleanSource, CompareSource, CopySource, CountDatabase,
    CutOverSource, DetachSource, Done, DrainSource, DropDump, EmptyDatabase, FollowSource,
    GetSourceLag, ListImportedLogins, MigrationSurvey, OpenMigratedDatabase, StopSourceWrites,
    StoreDump, VerifySource,
};
use std::{path::PathBuf, time::Duration};

/// The space that an uploaded dump must leave free for the databases on the same disk.
const MIN_FREE_BYTES_FOR_DUMP: u64 = 2 << 30;
/// A copy is stopped when less space than this is free.
const MIN_FREE_BYTES_FOR_COPY: u64 = 512 << 20;

impl Agent {
    pub(crate) fn migrator(&self, engine: &str) -> Result<&dyn Migrator> {
        let engine = self.engine(engine)?;
        let unsupported = || {
            Error::conflict(
                ErrorCode::NoMigration,
                format!("{} does not support migrations", engine.info().title),
            )
        };
        engine.capabilities().migration.ok_or_else(unsupported)
    }

    /// Runs the engine's checks before a migration. Without a source, it also checks that a dump
    /// was uploaded, and that it is the right kind of file.
    pub(crate) async fn check_migration(
        &self,
        verb: CheckMigration,
        context: &CallContext,
    ) -> Result<MigrationSurvey> {
        self.registry.get(&verb.plan.id)?;
        let node = with_options(self.node(&verb.plan).await?, &verb.options);
        let migrator = self.migrator(&verb.plan.engine)?;
        let mut preflight =
            cancellable(&context.progress, migrator.check(&node, verb.source.as_ref())).await?;
        if verb.source.is_none() {
            let dump = self.dump_file(&verb.plan.cluster);
            let stop = |detail: &str, fix: &str| vec![MigrationCheck::stop("dump", detail, fix)];
            preflight.checks.extend(match std::fs::metadata(&dump).map(|file| file.len()) {
                Ok(0) => stop("the dump is empty", "check the command that made it"),
                Ok(bytes) => {
                    let checking = migrator.check_dump(&node, &dump);
                    let mut checks = cancellable(&context.progress, checking).await?;
                    if describe_blockers(&checks).is_none() {
                        checks.insert(0, MigrationCheck::ok("dump", format!("{bytes} bytes")));
                    }
                    checks
                }
                Err(_) => stop("no dump was uploaded", "upload a dump of the database first"),
            });
        }
        Ok(MigrationSurvey {
            preflight,
            has_trial: Some(migrator.trial().is_some()),
            keeps_serving: migrator.keeps_serving(),
            keeps_database_name: migrator.keeps_database_name(),
        })
    }

    pub(crate) async fn open_migrated_database(
        &self,
        verb: OpenMigratedDatabase,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = with_options(self.initialised_node(&verb.plan).await?, &verb.options);
        self.migrator(&verb.plan.engine)?.open_target(&node).await?;
        Ok(Done {})
    }

    pub(crate) async fn list_imported_logins(
        &self,
        verb: ListImportedLogins,
        _: &CallContext,
    ) -> Result<Vec<String>> {
        let node = with_options(self.node(&verb.plan).await?, &verb.options);
        self.migrator(&verb.plan.engine)?.imported_logins(&node).await
    }

    /// Makes the source read-only, and returns the mark.
    pub(crate) async fn stop_source_writes(
        &self,
        verb: StopSourceWrites,
        context: &CallContext,
    ) -> Result<String> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = with_options(self.node(&verb.plan).await?, &verb.options);
        self.migrator(&verb.plan.engine)?.stop_writes(&node, &verb.source).await
    }

    pub(crate) async fn allow_source_writes(
        &self,
        verb: AllowSourceWrites,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = with_options(self.node(&verb.plan).await?, &verb.options);
        self.migrator(&verb.plan.engine)?
            .allow_writes(&node, &verb.source, verb.before.as_deref())
            .await?;
        Ok(Done {})
    }

    /// Copies the source or the dump. Returns one sentence for each thing that was left out.
    pub(crate) async fn copy_source(
        &self,
        verb: CopySource,
        context: &CallContext,
    ) -> Result<Vec<String>> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = with_options(self.initialised_node(&verb.plan).await?, &verb.options);
        let migrator = self.migrator(&verb.plan.engine)?;
        match &verb.source {
            Some(source) => {
                self.stop_on_full_disk(migrator.copy(&node, source, &context.progress)).await
            }
            None => {
                self.stop_on_full_disk(migrator.load_dump(
                    &node,
                    &self.dump_file(&verb.plan.cluster),
                    &context.progress,
                ))
                .await
            }
        }
    }

    /// Runs `work`, and drops it with an error when the disk gets too full.
    async fn stop_on_full_disk<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let disk_full = async {
            loop {
                tokio::time::sleep(Duration::from_secs(1)).await;
                self.require_free_space_for_copy().await?;
            }
        };
        tokio::select! {
            result = work => result,
            disk_full = disk_full => disk_full,
        }
    }

    async fn require_free_space_for_copy(&self) -> Result<()> {
        match self.config.runtime.host_resources(&self.config.data_dir).await {
            Ok(host) if host.disk_free_bytes < MIN_FREE_BYTES_FOR_COPY => {
                let data_dir = self.config.data_dir.display();
                let free = host.disk_free_bytes >> 20;
                let message = format!(
                    "the migration was stopped because {data_dir} has only {free} MB free; free disk space, and start it again"
                );
                Err(Error::new(ErrorKind::NoSpace, ErrorCode::NoRoom, message))
            }
            _ => Ok(()),
        }
    }

    pub(crate) async fn empty_database(
        &self,
        verb: EmptyDatabase,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = with_options(self.initialised_node(&verb.plan).await?, &verb.options);
        with_heartbeat(
            &context.progress,
            "emptying the database",
            self.migrator(&verb.plan.engine)?.clear_target(&node),
        )
        .await?;
        Ok(Done {})
    }

    pub(crate) async fn count_database(
        &self,
        verb: CountDatabase,
        context: &CallContext,
    ) -> Result<MigratedData> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = with_options(self.node(&verb.plan).await?, &verb.options);
        let migrator = self.migrator(&verb.plan.engine)?;
        cancellable(
            &context.progress,
            with_heartbeat(&context.progress, "counting the rows", migrator.count_target(&node)),
        )
        .await
    }

    /// Fails if the data differs, or if the source was written to since the mark. `verb.quickly`
    /// shortens the comparison in a cutover, when the content has just been verified. The reply
    /// also has the command that makes the source writable again.
    pub(crate) async fn compare_source(
        &self,
        verb: CompareSource,
        context: &CallContext,
    ) -> Result<MigrationComparison> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = with_options(self.node(&verb.plan).await?, &verb.options);
        let migrator = self.migrator(&verb.plan.engine)?;
        let comparing = migrator.compare(&node, &verb.source, &verb.mark, verb.quickly);
        let arrived = cancellable(
            &context.progress,
            with_heartbeat(&context.progress, "comparing the data on both sides", comparing),
        )
        .await?;
        Ok(MigrationComparison {
            arrived,
            to_allow_writes: migrator.allow_writes_command(
                &node,
                &verb.source,
                verb.before.as_deref(),
            ),
        })
    }

    /// Moves the messages out of the source into the cluster. A cancellation does not drop this
    /// work, as the engine has to stop what it has started.
    pub(crate) async fn drain_source(
        &self,
        verb: DrainSource,
        context: &CallContext,
    ) -> Result<MigratedData> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = with_options(self.initialised_node(&verb.plan).await?, &verb.options);
        let migrator = self.migrator(&verb.plan.engine)?;
        migrator.drain_source(&node, &verb.source, &verb.mark, &context.progress).await
    }

    fn live_migration(&self, engine: &str) -> Result<&dyn LiveMigration> {
        let unsupported =
            || Error::conflict(ErrorCode::NoLiveMigration, "this engine cannot follow a source");
        self.migrator(engine)?.live().ok_or_else(unsupported)
    }

    /// Starts a live migration. Returns one sentence for each thing that was left out.
    pub(crate) async fn follow_source(
        &self,
        verb: FollowSource,
        context: &CallContext,
    ) -> Result<Vec<String>> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = with_options(self.initialised_node(&verb.plan).await?, &verb.options);
        let live = self.live_migration(&verb.plan.engine)?;
        self.stop_on_full_disk(live.follow(
            &node,
            &verb.source,
            &verb.name,
            verb.before.as_deref(),
            &context.progress,
        ))
        .await
    }

    /// Returns the lag behind the source in bytes. Fails if the disk is too full, as the cluster
    /// keeps receiving changes between calls.
    pub(crate) async fn get_source_lag(&self, verb: GetSourceLag, _: &CallContext) -> Result<u64> {
        let node = with_options(self.node(&verb.plan).await?, &verb.options);
        self.require_free_space_for_copy().await?;
        self.live_migration(&verb.plan.engine)?.lag(&node, &verb.source, &verb.name).await
    }

    pub(crate) async fn verify_source(
        &self,
        verb: VerifySource,
        context: &CallContext,
    ) -> Result<LiveVerification> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = with_options(self.initialised_node(&verb.plan).await?, &verb.options);
        let verifying = self.live_migration(&verb.plan.engine)?.verify(
            &node,
            &verb.source,
            &verb.name,
            &context.progress,
        );
        cancellable(
            &context.progress,
            with_heartbeat(
                &context.progress,
                "comparing the data; the source still takes writes",
                verifying,
            ),
        )
        .await
    }

    /// Stops the source's writes, applies its last changes, and returns the mark.
    pub(crate) async fn cut_over_source(
        &self,
        verb: CutOverSource,
        context: &CallContext,
    ) -> Result<String> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = with_options(self.initialised_node(&verb.plan).await?, &verb.options);
        self.live_migration(&verb.plan.engine)?
            .cut_over(&node, &verb.source, &verb.name, &verb.verified)
            .await
    }

    /// Stops following the source, which need not be reachable.
    pub(crate) async fn detach_source(
        &self,
        verb: DetachSource,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = with_options(self.initialised_node(&verb.plan).await?, &verb.options);
        self.live_migration(&verb.plan.engine)?.detach(&node, &verb.name).await?;
        Ok(Done {})
    }

    /// Deletes what the live migration has left at the source.
    pub(crate) async fn clean_source(
        &self,
        verb: CleanSource,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = with_options(self.node(&verb.plan).await?, &verb.options);
        self.live_migration(&verb.plan.engine)?
            .clean_up_source(&node, &verb.source, &verb.name, verb.before.as_deref())
            .await?;
        Ok(Done {})
    }

    pub(crate) fn dump_file(&self, cluster: &ClusterId) -> PathBuf {
        self.dumps_dir().join(cluster.as_str())
    }

    /// Returns the directory of uploaded dumps, which only the agent reads.
    fn dumps_dir(&self) -> PathBuf {
        self.config.data_dir.join("agent/dumps")
    }

    pub(crate) async fn store_dump(&self, verb: StoreDump, _: &CallContext) -> Result<Done> {
        let dir = self.dumps_dir();
        let file = self.dump_file(&verb.cluster);
        if self.config.runtime.host_resources(&self.config.data_dir).await?.disk_free_bytes
            < MIN_FREE_BYTES_FOR_DUMP
        {
            let message = "there is not enough disk space on the host for this dump; free some, or migrate from the running database";
            return Err(Error::new(ErrorKind::NoSpace, ErrorCode::NoRoom, message));
        }
        blocking(move || {
            files::create_dir_with_mode(&dir, 0o700)?;
            files::write_part(&file, verb.offset, &verb.data)
        })
        .await?;
        Ok(Done {})
    }

    pub(crate) async fn drop_dump(&self, verb: DropDump, _: &CallContext) -> Result<Done> {
        self.remove_dump(&verb.cluster).await?;
        Ok(Done {})
    }

    /// Deletes the cluster's dump if `node`, which is being removed, is the cluster's last node on
    /// this host. So the removal of a temporary node, as after a restore test, leaves the dump.
    pub(crate) async fn remove_dump_if_last_node(&self, node: &Record) -> Result<()> {
        let plan = &node.plan;
        match self
            .registry
            .all()
            .iter()
            .any(|other| other.plan.cluster == plan.cluster && other.plan.id != plan.id)
        {
            true => Ok(()),
            false => self.remove_dump(&plan.cluster).await,
        }
    }

    /// Deletes a dump, and the directory if it was the last one.
    async fn remove_dump(&self, cluster: &ClusterId) -> Result<()> {
        let dir = self.dumps_dir();
        let file = self.dump_file(cluster);
        blocking(move || {
            if dir.is_dir() {
                files::remove_file(&file)?;
                // This fails if other dumps are in the directory.
                let _ = std::fs::remove_dir(&dir);
            }
            Ok(())
        })
        .await
    }
}

/// Returns the node as the engine needs it for a migration with these options. Its database is the
/// one that the migration fills.
pub(crate) fn with_options(mut node: Node, options: &MigrationOptions) -> Node {
    if options.database.is_some() {
        node.plan.accounts.user.database.clone_from(&options.database);
    }
    Node { migration: options.clone(), ..node }
}

/// Runs work that does not check for cancellation itself, and drops it when the call is cancelled.
async fn cancellable<T>(progress: &Progress, work: impl Future<Output = Result<T>>) -> Result<T> {
    const POLL_INTERVAL: Duration = Duration::from_millis(200);
    let cancelled = async {
        while !progress.is_cancelled() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        result = work => result,
        () = cancelled => Err(locks::cancelled()),
    }
}
