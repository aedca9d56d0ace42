//! One backup of all components. The order is Camunda's, and another one can lose data without a sign: pause exporting; the web
//! applications and Optimize; the exported records; Zeebe; resume exporting.
//!
//! An attempt that is interrupted is never continued: the next one has a new number, and first deletes what Mainstay made before.

use super::{
    REPOSITORY, REPOSITORY_DIR, SEARCH_URL, STORE_DIR,
    components::{Components, Search},
    exporting::Turn,
    setting,
    steps::{ID, INDICES, PARTITIONS, SNAPSHOT_NAMES},
    stores::{Listing, SNAPSHOTS, Stores, ZEEBE, listing},
};
use crate::{
    attached::Captured,
    common::{private_file, remove_file},
    http::{each, text},
    staged::{STILL, facts_now},
};
use mainstay_drivers::{Result, attached::URL, engine::Node, progress::Progress};
use mainstay_model::{Error, backup::Facts, error::shown};
use serde_json::Value;
use std::{collections::BTreeSet, path::Path, time::Duration};
use tokio::time::{Instant, sleep};

/// In the node's directory, followed by the number: a backup that may be in Camunda's stores.
const MADE: &str = "made-";
/// How long a component may not know all parts of a backup that it has begun.
const UNKNOWN_FOR: Duration = Duration::from_secs(60);
const LIST_EVERY: Duration = Duration::from_secs(10);

struct Attempt<'a> {
    components: &'a Components,
    stores: &'a Stores,
    progress: &'a Progress,
    id: u64,
}

pub(super) async fn capture(node: &Node, progress: &Progress) -> Result<Captured> {
    let turn =
        Turn::take(node)?.ok_or_else(|| Error::unavailable("backup_running", "an earlier backup of this cluster is still ending"))?;
    turn.resume(node).await?;
    let (components, stores) = (Components::find(node).await?, Stores::of(node)?);
    progress.say("deleting the previous backup from Camunda's own stores");
    let id = next_id(node, &components).await?;
    let (attempt, mut facts) = (Attempt { components: &components, stores: &stores, progress, id }, facts_now(node));
    let before = stores.listing().await.unwrap_or_default();
    let made = async { turn.pause(node).await.and(Ok(&attempt))?.back_up().await }.await;
    progress.say("resuming exporting");
    let resumed = turn.resume(node).await;
    let ((zeebe, snapshots), ()) = (made?, resumed?);

    let items = stores.items()?;
    let listed = listing(&items);
    has_all(&before, &listed, &snapshots)?;
    describe(&mut facts, node, &attempt, &zeebe, &snapshots);
    let finish = Box::new(move || {
        let _until_read = &turn;
        let changed = || Error::unavailable("stores_changed", "another program changed Camunda's backup stores while they were read");
        if listing(&stores.items()?) == listed { Ok(()) } else { Err(changed()) }
    });
    Ok(Captured { items, facts, finish })
}

/// Greater than every number that was ever used, also by a backup that failed or was deleted. It is on disk before it is used.
async fn next_id(node: &Node, components: &Components) -> Result<u64> {
    let (names, file) = (std::fs::read_dir(&node.paths.data)?.flatten(), |id| node.paths.data.join(format!("{MADE}{id}")));
    let earlier: Vec<u64> = names.filter_map(|entry| entry.file_name().to_str()?.strip_prefix(MADE)?.parse().ok()).collect();
    let used = earlier.iter().copied().fold(components.highest_id().await?, u64::max);
    let id = jiff::Timestamp::now().as_second().unsigned_abs().max(used.saturating_add(1));
    node.runtime.put_files(node.installed.user.as_deref(), vec![private_file(file(id), "")]).await?;
    for id in earlier {
        match components.delete(id).await {
            Ok(()) => remove_file(&file(id)).await?,
            Err(e) => tracing::warn!("backup {id} stays in the stores of {} until the next one: {e}", node.plan.cluster_name),
        }
    }
    Ok(id)
}

impl Attempt<'_> {
    /// Returns Zeebe's report, and what the search server says of each snapshot.
    async fn back_up(&self) -> Result<(Value, Vec<Value>)> {
        let (Components { zeebe, applications, search }, id, mut names) = (self.components, self.id, vec![]);
        for application in applications {
            application.start(id).await?;
        }
        for application in applications {
            let report = self.until(application.title, |is_early| application.completed(id, is_early)).await?;
            let before = names.len();
            names.extend(each(&report["details"]).map(|part| text(&part["snapshotName"]).to_string()));
            if names.len() == before || !names.iter().all(|name| is_name(name)) {
                return Err(Error::failed("component_failed", format!("{} did not name its snapshots", application.title)));
            }
        }
        search.start(id).await?;
        let mut snapshots = vec![];
        for name in names.into_iter().chain([Search::records_name(id)]) {
            snapshots.push(self.until("the exported records", |_| search.completed(&name)).await?);
        }
        zeebe.start(id).await?;
        Ok((self.until(zeebe.title, |is_early| zeebe.completed(id, is_early)).await?, snapshots))
    }

    /// After a change of a partition's leader, a backup can stay in progress for ever. So it is given up when nothing is written.
    async fn until<F: Future<Output = Result<Option<Value>>>>(&self, what: &str, ask: impl Fn(bool) -> F) -> Result<Value> {
        let (mut last, mut moved, mut listed, mut pause) = (0, Instant::now(), None::<Instant>, Duration::from_millis(100));
        while moved.elapsed() < STILL {
            if self.progress.is_cancelled() {
                return Err(Error::conflict("cancelled", "the backup was cancelled"));
            }
            if listed.is_none_or(|at| at.elapsed() > LIST_EVERY) {
                let bytes = self.stores.listing().await.map_or(last, |all| all.values().sum());
                moved = if std::mem::replace(&mut last, bytes) == bytes { moved } else { Instant::now() };
                listed = Some(Instant::now());
                self.progress.say(&format!("exporting is soft-paused; backing up {what}, {} MiB so far", bytes >> 20));
            }
            match ask(moved.elapsed() < UNKNOWN_FOR).await {
                Ok(Some(report)) => return Ok(report),
                Err(e) if !e.is_transient() || moved.elapsed() > UNKNOWN_FOR => return Err(e),
                _ => sleep(pause).await,
            }
            pause = (pause * 2).min(Duration::from_secs(2));
        }
        Err(Error::failed(
            "component_failed",
            format!("the backup of {what} has written nothing for {} s and was given up", STILL.as_secs()),
        ))
    }
}

fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// An error unless the directories are those that this backup was written to.
fn has_all(before: &Listing, now: &Listing, snapshots: &[Value]) -> Result<()> {
    let elsewhere =
        |name: &str, what: String| Err(Error::failed("wrong_directory", format!("{name} does not have {what}; check that setting")));
    if !now.keys().any(|path| path.starts_with(ZEEBE) && !before.contains_key(path)) {
        return elsewhere(STORE_DIR, "the backup that Zeebe reported".into());
    }
    let is_there = |snapshot: &&Value| now.contains_key(&Path::new(SNAPSHOTS).join(format!("snap-{}.dat", text(&snapshot["uuid"]))));
    match snapshots.iter().find(|snapshot| !is_there(snapshot)) {
        Some(missing) => elsewhere(REPOSITORY_DIR, format!("the snapshot {}", shown(text(&missing["snapshot"])))),
        None => Ok(()),
    }
}

fn describe(facts: &mut Facts, node: &Node, attempt: &Attempt<'_>, zeebe: &Value, snapshots: &[Value]) {
    let version = each(&zeebe["details"]).map(|partition| text(&partition["brokerVersion"])).find(|version| is_name(version));
    facts.engine_version = version.map_or(facts.engine_version.clone(), Into::into);
    let titles: Vec<_> = attempt.components.all().map(|component| component.title).collect();
    facts.contents = Some(format!("{}, exported records", titles.join(", ")));
    let names: Vec<_> = snapshots.iter().map(|snapshot| text(&snapshot["snapshot"])).collect();
    let indices = snapshots.iter().flat_map(|snapshot| each(&snapshot["indices"]).map(text));
    // Newer indices of the same applications have to go before a restore too.
    let prefixes: BTreeSet<_> = indices.filter_map(|index| index.split(['-', '_']).next()).filter(|prefix| is_name(prefix)).collect();
    facts.names.extend([URL, SEARCH_URL, REPOSITORY, REPOSITORY_DIR, STORE_DIR].map(|name| (name.into(), setting(node, name))));
    facts.names.extend([
        (ID.into(), attempt.id.to_string()),
        (PARTITIONS.into(), each(&zeebe["details"]).count().to_string()),
        (SNAPSHOT_NAMES.into(), names.join(",")),
        (INDICES.into(), prefixes.iter().map(|prefix| format!("{prefix}*")).collect::<Vec<_>>().join(",")),
    ]);
}
