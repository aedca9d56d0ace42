//! One backup of all components. The order is Camunda's, and another one can lose data without a
//! sign: pause exporting; the web applications and Optimize; the exported records; Zeebe; resume
//! exporting.
//!
//! An attempt that is interrupted is never continued: the next one has a new number, and first
//! deletes what Mainstay made before.

use super::{
    REPOSITORY, REPOSITORY_DIR, S3_CA, S3_REGION, S3_URL, SEARCH_URL, STORE_DIR,
    components::{Components, Search},
    exporting::ExportLock,
    is_name, setting,
    steps::{ID, INDICES, PARTITIONS, SNAPSHOT_NAMES},
    stores::{Stores, has_partitions, has_shards, listing},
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
    staged::{STILL, facts_now},
};
use mainstay_model::{Error, ErrorCode, backup::BackupMetadata};
use serde_json::Value;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// In the node's directory, followed by the number: a backup that may be in Camunda's stores.
const MADE: &str = "made-";
/// How long a component may not know all parts of a backup that it has begun.
const UNKNOWN_FOR: Duration = Duration::from_secs(60);
const LIST_EVERY: Duration = Duration::from_secs(10);

struct BackupAttempt<'a> {
    components: &'a Components,
    stores: &'a Stores,
    progress: &'a Progress,
    id: u64,
}

/// What the components say of their completed parts.
struct ComponentReports {
    zeebe_id: u64,
    zeebe: Value,
    applications: Vec<Value>,
    /// `None` if the cluster has none.
    records: Option<Value>,
}

impl ComponentReports {
    fn snapshots(&self) -> impl Iterator<Item = &Value> {
        self.applications.iter().chain(&self.records)
    }
}

pub(super) async fn capture(
    node: &Node,
    open_bucket: OpenBucket,
    progress: &Progress,
) -> Result<CapturedFiles> {
    let turn = ExportLock::take(node)?.ok_or_else(|| {
        Error::unavailable(
            ErrorCode::BackupRunning,
            "an earlier backup of this cluster is still ending",
        )
    })?;
    turn.resume(node).await?;
    let components = Components::find(node).await?;
    let stores = Stores::of(node, open_bucket, Duration::from_secs(60))?;
    progress.start_phase("deleting the previous backup from Camunda's own stores");
    let id = next_id(node, &components).await?;
    let attempt = BackupAttempt { components: &components, stores: &stores, progress, id };
    let mut facts = facts_now(node);
    let made = async { turn.pause(node).await.and(Ok(&attempt))?.back_up().await }.await;
    progress.start_phase("resuming exporting");
    let resumed = turn.resume(node).await;
    let made = made?;
    let () = resumed?;

    let items = stores.items(Some(made.zeebe_id)).await?;
    let listed = listing(&items);
    has_partitions(&listed, &made.zeebe)?;
    made.snapshots().try_for_each(|snapshot| has_shards(&listed, snapshot))?;
    describe(&mut facts, node, &components, &made)?;
    let finish = Box::new(move || {
        let _until_read = &turn;
        let changed = || {
            Error::unavailable(
                ErrorCode::StoresChanged,
                "another program changed Camunda's backup stores while they were read",
            )
        };
        if listing(&stores.items_now(Some(made.zeebe_id))?) == listed {
            Ok(())
        } else {
            Err(changed())
        }
    });
    Ok(CapturedFiles { items, facts, finish })
}

/// Greater than every number that was ever used, also by a backup that failed or was deleted. It is
/// on disk before it is used.
async fn next_id(node: &Node, components: &Components) -> Result<u64> {
    let names = files::read_dir(&node.paths.data)?.flatten();
    let file = |id| node.paths.data.join(format!("{MADE}{id}"));
    let earlier: Vec<u64> = names
        .filter_map(|entry| entry.file_name().to_str()?.strip_prefix(MADE)?.parse().ok())
        .collect();
    let used = earlier.iter().copied().fold(components.highest_id().await?, u64::max);
    let id = jiff::Timestamp::now().as_second().unsigned_abs().max(used.saturating_add(1));
    node.put_files(vec![private_file(file(id), "")]).await?;
    for id in earlier {
        match components.delete(id).await {
            Ok(()) => remove_file(&file(id)).await?,
            Err(e) => tracing::warn!(
                "backup {id} stays in the stores of {} until the next one: {e}",
                node.plan.cluster_name
            ),
        }
    }
    Ok(id)
}

impl BackupAttempt<'_> {
    async fn back_up(&self) -> Result<ComponentReports> {
        let Components { zeebe, applications, search } = self.components;
        let id = self.id;
        let mut snapshots = vec![];
        let failed = |title: &str, why: &str| {
            Err(Error::failed(ErrorCode::ComponentFailed, format!("{title} {why}")))
        };
        for application in applications {
            application.start(id).await?;
        }
        for application in applications {
            let report = self
                .until(application.title, |is_early| application.completed(id, is_early))
                .await?;
            let before = snapshots.len();
            let names = elements(&report["details"])
                .map(|part| text(&part["snapshotName"]))
                .collect::<Vec<_>>();
            if names.is_empty() || !names.iter().all(|name| is_name(name)) {
                return failed(application.title, "did not name its snapshots");
            }
            for name in names {
                snapshots.push(self.until(application.title, |_| search.completed(name)).await?);
            }
            // The search server calls a snapshot of nothing a success.
            if indices_in(&snapshots[before..]).is_empty() {
                return failed(
                    application.title,
                    "made snapshots without any index; check its index prefix",
                );
            }
        }
        search.start(id).await?;
        let name = Search::records_name(id);
        let records = self.until("the exported records", |_| search.completed(&name)).await?;
        let zeebe_id = zeebe.start(id).await?;
        let report =
            self.until(zeebe.title, |is_early| zeebe.completed(zeebe_id, is_early)).await?;
        if elements(&report["details"]).count() == 0 {
            return failed(zeebe.title, "did not name the partitions of its backup");
        }
        let records = Some(records).filter(|records| elements(&records["indices"]).count() > 0);
        Ok(ComponentReports { zeebe_id, zeebe: report, applications: snapshots, records })
    }

    /// After a change of a partition's leader, a backup can stay in progress for ever. So it is
    /// given up when nothing is written.
    async fn until<F: Future<Output = Result<Option<Value>>>>(
        &self,
        what: &str,
        ask: impl Fn(bool) -> F,
    ) -> Result<Value> {
        let mut last = 0;
        let mut moved = Instant::now();
        let mut listed = None::<Instant>;
        let mut pause = Duration::from_millis(100);
        while moved.elapsed() < STILL {
            if self.progress.is_cancelled() {
                return Err(Error::conflict(ErrorCode::Cancelled, "the backup was cancelled"));
            }
            if listed.is_none_or(|at| at.elapsed() > LIST_EVERY) {
                let bytes =
                    self.stores.items(None).await.map_or(last, |all| listing(&all).values().sum());
                moved = if std::mem::replace(&mut last, bytes) == bytes {
                    moved
                } else {
                    Instant::now()
                };
                listed = Some(Instant::now());
                self.progress.start_phase(&format!(
                    "exporting is soft-paused; backing up {what}, {} MiB so far",
                    bytes >> 20
                ));
            }
            match ask(moved.elapsed() < UNKNOWN_FOR).await {
                Ok(Some(report)) => return Ok(report),
                Err(e) if !e.is_transient() || moved.elapsed() > UNKNOWN_FOR => return Err(e),
                _ => sleep(pause).await,
            }
            pause = (pause * 2).min(Duration::from_secs(2));
        }
        Err(Error::failed(
            ErrorCode::ComponentFailed,
            format!(
                "the backup of {what} has written nothing for {} s and was given up",
                STILL.as_secs()
            ),
        ))
    }
}

fn indices_in(snapshots: &[Value]) -> Vec<&str> {
    snapshots.iter().flat_map(|snapshot| elements(&snapshot["indices"]).map(text)).collect()
}

fn describe(
    facts: &mut BackupMetadata,
    node: &Node,
    components: &Components,
    made: &ComponentReports,
) -> Result<()> {
    let version = elements(&made.zeebe["details"])
        .map(|partition| text(&partition["brokerVersion"]))
        .find(|version| is_name(version));
    facts.engine_version = version.map_or(facts.engine_version.clone(), Into::into);
    let titles = components
        .all()
        .map(|component| component.title)
        .chain(made.records.as_ref().map(|_| "exported records"));
    facts.contents = Some(titles.collect::<Vec<_>>().join(", "));
    let names: Vec<_> = made.snapshots().map(|snapshot| text(&snapshot["snapshot"])).collect();
    let patterns = components
        .search
        .selection
        .to_delete(&indices_in(&made.applications), &indices_in(made.records.as_slice()))?;
    let settings =
        [URL_SETTING, SEARCH_URL, REPOSITORY, REPOSITORY_DIR, STORE_DIR, S3_URL, S3_REGION, S3_CA];
    facts.names.extend(settings.map(|name| (name.into(), setting(node, name))));
    facts.names.extend([
        (ID.into(), made.zeebe_id.to_string()),
        (PARTITIONS.into(), elements(&made.zeebe["details"]).count().to_string()),
        (SNAPSHOT_NAMES.into(), names.join(",")),
        (INDICES.into(), Vec::from_iter(patterns).join(",")),
    ]);
    Ok(())
}
