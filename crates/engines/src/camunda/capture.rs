//! Takes one backup of all components. Camunda prescribes the order, and any other order can lose
//! data silently: pause exporting; back up the web applications and Optimize, then the exported
//! records, then Zeebe; resume exporting.
//!
//! An interrupted attempt is never continued. The next attempt has a new backup ID, and first
//! deletes Mainstay's earlier backups from Camunda's stores.

use super::{
    REPOSITORY, REPOSITORY_DIR, S3_CA, S3_REGION, S3_URL, SEARCH_URL, STORE_DIR,
    components::{Components, SearchServer},
    exporting::ExportLock,
    is_safe_name, setting,
    steps::{BACKUP_ID, INDEX_PATTERNS, PARTITIONS, SNAPSHOT_NAMES},
    stores::{Stores, file_sizes, require_all_partitions, require_all_shards},
};
use crate::{
    attached::CapturedFiles,
    http::{elements, text},
};
use mainstay_drivers::{
    Result,
    attached::{OpenBucket, URL_SETTING},
    engine::Node,
    files,
    progress::Progress,
};
use mainstay_engine_support::{
    private_file, remove_file,
    staged::{SERVER_STALL_TIMEOUT, new_backup_metadata},
};
use mainstay_model::{Error, ErrorCode, backup::BackupMetadata};
use serde_json::Value;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The name of a marker file, followed by a backup ID. Each marker in the node's directory stands
/// for a backup that may be in Camunda's stores.
const BACKUP_MARKER_PREFIX: &str = "made-";
/// How long a component may report a started backup as unknown or incomplete.
const GRACE_PERIOD: Duration = Duration::from_secs(60);
const LIST_INTERVAL: Duration = Duration::from_secs(10);

/// One attempt to make all components write a backup with the backup ID `id`.
struct BackupAttempt<'a> {
    components: &'a Components,
    stores: &'a Stores,
    progress: &'a Progress,
    id: u64,
}

/// The components' reports about their completed parts of a backup.
struct ComponentReports {
    /// The ID of Zeebe's backup. It differs from the attempt's if Zeebe assigns its own IDs.
    zeebe_id: u64,
    zeebe: Value,
    /// The search server's reports about the snapshots of the web applications and Optimize.
    applications: Vec<Value>,
    /// The snapshot of the exported records, or `None` if the cluster exports none.
    records: Option<Value>,
}

impl ComponentReports {
    fn snapshots(&self) -> impl Iterator<Item = &Value> {
        self.applications.iter().chain(&self.records)
    }
}

/// Makes Camunda write a backup to its own stores, and returns the files to copy from there. Their
/// `finish` fails if the stores have changed during the copy.
pub(super) async fn capture(
    node: &Node,
    open_bucket: OpenBucket,
    progress: &Progress,
) -> Result<CapturedFiles> {
    let lock = ExportLock::try_acquire(node)?.ok_or_else(|| {
        Error::unavailable(
            ErrorCode::BackupRunning,
            "an earlier backup of this cluster is still ending",
        )
    })?;
    // An interrupted backup may have left exporting paused.
    lock.resume(node).await?;
    let components = Components::find(node).await?;
    let stores = Stores::for_node(node, open_bucket, Duration::from_secs(60))?;
    progress.start_phase("deleting the previous backup from Camunda's own stores");
    let id = reserve_id_and_delete_earlier(node, &components).await?;
    let attempt = BackupAttempt { components: &components, stores: &stores, progress, id };
    let mut metadata = new_backup_metadata(node);
    let reports = async {
        lock.pause(node).await?;
        attempt.back_up().await
    }
    .await;
    progress.start_phase("resuming exporting");
    // Exporting is resumed even after a failure, and the backup's error is reported first.
    let resumed = lock.resume(node).await;
    let reports = reports?;
    let () = resumed?;

    let items = stores.items(Some(reports.zeebe_id)).await?;
    let listed_files = file_sizes(&items);
    require_all_partitions(&listed_files, &reports.zeebe)?;
    reports.snapshots().try_for_each(|snapshot| require_all_shards(&listed_files, snapshot))?;
    fill_in_metadata(&mut metadata, node, &components, &reports)?;
    let finish = Box::new(move || {
        // The closure owns the lock, so that it is held until the files were read.
        let _lock = &lock;
        let changed_error = || {
            Error::unavailable(
                ErrorCode::StoresChanged,
                "another program changed Camunda's backup stores while they were read",
            )
        };
        if file_sizes(&stores.items_blocking(Some(reports.zeebe_id))?) == listed_files {
            Ok(())
        } else {
            Err(changed_error())
        }
    });
    Ok(CapturedFiles { items, metadata, finish })
}

/// Returns a backup ID above every ID that was ever used, even by a failed or deleted backup, and
/// deletes Mainstay's earlier backups. The ID is written to disk before it is used.
///
/// A backup that Zeebe has numbered itself is left to Zeebe's retention. It can be part of a range
/// of continuous backups, and Zeebe cannot restore across a gap in such a range.
async fn reserve_id_and_delete_earlier(node: &Node, components: &Components) -> Result<u64> {
    let entries = files::read_dir(&node.paths.data)?.flatten();
    let marker = |id| node.paths.data.join(format!("{BACKUP_MARKER_PREFIX}{id}"));
    let earlier_ids: Vec<u64> = entries
        .filter_map(|entry| {
            entry.file_name().to_str()?.strip_prefix(BACKUP_MARKER_PREFIX)?.parse().ok()
        })
        .collect();
    let highest_id =
        earlier_ids.iter().copied().fold(components.highest_backup_id().await?, u64::max);
    let id = jiff::Timestamp::now().as_second().unsigned_abs().max(highest_id.saturating_add(1));
    node.put_files(vec![private_file(marker(id), "")]).await?;
    for id in earlier_ids {
        match components.delete(id).await {
            Ok(()) => remove_file(&marker(id)).await?,
            Err(e) => tracing::warn!(
                "backup {id} stays in the stores of {} until the next one: {e}",
                node.plan.cluster_name
            ),
        }
    }
    Ok(id)
}

impl BackupAttempt<'_> {
    /// Backs up the applications, the exported records and Zeebe, and waits for each of the three
    /// before it starts the next. Exporting must be paused.
    async fn back_up(&self) -> Result<ComponentReports> {
        let Components { zeebe, applications, search } = self.components;
        let id = self.id;
        let mut snapshots = vec![];
        let failed = |title: &str, reason: &str| {
            Err(Error::failed(ErrorCode::ComponentFailed, format!("{title} {reason}")))
        };
        for application in applications {
            application.start_backup(id).await?;
        }
        for application in applications {
            let report = self
                .wait_for_report(application.title, |is_early| {
                    application.report_if_complete(id, is_early)
                })
                .await?;
            let first_snapshot = snapshots.len();
            let names = elements(&report["details"])
                .map(|part| text(&part["snapshotName"]))
                .collect::<Vec<_>>();
            if names.is_empty() || !names.iter().all(|name| is_safe_name(name)) {
                return failed(application.title, "did not name its snapshots");
            }
            for name in names {
                snapshots.push(
                    self.wait_for_report(application.title, |_| search.report_if_complete(name))
                        .await?,
                );
            }
            // The search server reports a snapshot without any index as a success.
            if indices_in(&snapshots[first_snapshot..]).is_empty() {
                return failed(
                    application.title,
                    "made snapshots without any index; check its index prefix",
                );
            }
        }
        search.start_backup(id).await?;
        let name = SearchServer::records_name(id);
        let records = self
            .wait_for_report("the exported records", |_| search.report_if_complete(&name))
            .await?;
        let zeebe_id = zeebe.start_backup(id).await?;
        let report = self
            .wait_for_report(zeebe.title, |is_early| zeebe.report_if_complete(zeebe_id, is_early))
            .await?;
        if elements(&report["details"]).count() == 0 {
            return failed(zeebe.title, "did not name the partitions of its backup");
        }
        let records = Some(records).filter(|records| elements(&records["indices"]).count() > 0);
        Ok(ComponentReports { zeebe_id, zeebe: report, applications: snapshots, records })
    }

    /// Polls until a part of the backup is complete. After a partition's leader changes, a backup
    /// can stay in progress forever, so the wait fails once the stores stop growing. `poll` is told
    /// whether the backup may still be unknown to the component.
    async fn wait_for_report<F: Future<Output = Result<Option<Value>>>>(
        &self,
        part: &str,
        poll: impl Fn(bool) -> F,
    ) -> Result<Value> {
        let mut last_bytes = 0;
        let mut last_growth = Instant::now();
        let mut last_listing = None::<Instant>;
        let mut interval = Duration::from_millis(100);
        while last_growth.elapsed() < SERVER_STALL_TIMEOUT {
            if self.progress.is_cancelled() {
                return Err(Error::conflict(ErrorCode::Cancelled, "the backup was cancelled"));
            }
            if last_listing.is_none_or(|time| time.elapsed() > LIST_INTERVAL) {
                let bytes = self
                    .stores
                    .items(None)
                    .await
                    .map_or(last_bytes, |items| file_sizes(&items).values().sum());
                if bytes != last_bytes {
                    last_bytes = bytes;
                    last_growth = Instant::now();
                }
                last_listing = Some(Instant::now());
                self.progress.start_phase(&format!(
                    "exporting is soft-paused; backing up {part}, {} MiB so far",
                    bytes >> 20
                ));
            }
            match poll(last_growth.elapsed() < GRACE_PERIOD).await {
                Ok(Some(report)) => return Ok(report),
                Err(e) if !e.is_transient() || last_growth.elapsed() > GRACE_PERIOD => {
                    return Err(e);
                }
                _ => sleep(interval).await,
            }
            interval = (interval * 2).min(Duration::from_secs(2));
        }
        Err(Error::failed(
            ErrorCode::ComponentFailed,
            format!(
                "the backup of {part} has written nothing for {} s and was given up",
                SERVER_STALL_TIMEOUT.as_secs()
            ),
        ))
    }
}

fn indices_in(snapshots: &[Value]) -> Vec<&str> {
    snapshots.iter().flat_map(|snapshot| elements(&snapshot["indices"]).map(text)).collect()
}

/// Records what a manual restore needs: the version, the settings, and the names of all parts.
fn fill_in_metadata(
    metadata: &mut BackupMetadata,
    node: &Node,
    components: &Components,
    reports: &ComponentReports,
) -> Result<()> {
    let version = elements(&reports.zeebe["details"])
        .map(|partition| text(&partition["brokerVersion"]))
        .find(|version| is_safe_name(version));
    metadata.engine_version = version.map_or(metadata.engine_version.clone(), Into::into);
    let titles = components
        .all()
        .map(|component| component.title)
        .chain(reports.records.as_ref().map(|_| "exported records"));
    metadata.contents = Some(titles.collect::<Vec<_>>().join(", "));
    let names: Vec<_> = reports.snapshots().map(|snapshot| text(&snapshot["snapshot"])).collect();
    let patterns = components.search.selection.patterns_to_delete(
        &indices_in(&reports.applications),
        &indices_in(reports.records.as_slice()),
    )?;
    let settings =
        [URL_SETTING, SEARCH_URL, REPOSITORY, REPOSITORY_DIR, STORE_DIR, S3_URL, S3_REGION, S3_CA];
    metadata.names.extend(settings.map(|name| (name.into(), setting(node, name))));
    metadata.names.extend([
        (BACKUP_ID.into(), reports.zeebe_id.to_string()),
        (PARTITIONS.into(), elements(&reports.zeebe["details"]).count().to_string()),
        (SNAPSHOT_NAMES.into(), names.join(",")),
        (INDEX_PATTERNS.into(), Vec::from_iter(patterns).join(",")),
    ]);
    Ok(())
}
