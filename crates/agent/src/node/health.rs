//! Adds the results of the engine's background checks to a probe.

use crate::{
    node::{paced_check::PacedCheck, replaced_files::ReplacedFiles},
    text::clean,
};
use mainstay_builds::Catalogue;
use mainstay_drivers::engine::{Engine, Node};
use mainstay_model::{
    NodeId, Result, Time,
    build::is_pinned,
    health::{
        CreatedExtension, EngineWarning, HealthReport, OutdatedExtension, SLOW_SESSION_SECONDS,
    },
    node::{NodeObservation, NodeRole},
    node_limit::NodeLimit,
    sequence_cache::SequenceCache,
    workload::PreparedTransaction,
};
use parking_lot::Mutex;
use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

const CHECK_PAUSE: Duration = Duration::from_secs(15);
/// Slow answers of a busy server must not hide a new fault for hours.
const MAX_CHECK_PAUSE: Duration = Duration::from_secs(300);
/// A warning must end soon after its cause, even if the check is slow.
const PAUSE_AFTER_WARNING: Duration = Duration::from_secs(30);

/// This check connects to every database, and its result rarely changes.
const EXTENSIONS_PAUSE: Duration = Duration::from_secs(60);
/// How many outdated extensions are named. The list is short, as every probe carries it.
const MAX_OUTDATED_EXTENSIONS: usize = 5;

/// The background checks of each node, with their latest results.
#[derive(Default)]
pub(crate) struct HealthResults(Mutex<HashMap<NodeId, Arc<ProcessChecks>>>);

/// The checks of one server process. A new process may have other data, so it gets new checks.
struct ProcessChecks {
    pid: Option<i32>,
    report: PacedCheck<HealthReport>,
    /// The sequence or auto-increment column that is closest to its limit, if there is one.
    sequences: PacedCheck<Vec<NodeLimit>>,
    sequence_cache: tokio::sync::Mutex<SequenceCache>,
    extensions: PacedCheck<Vec<CreatedExtension>>,
    /// When each prepared transaction was first seen, by its name.
    first_seen: Mutex<HashMap<String, Instant>>,
    /// The files of the server that were replaced since it started.
    replaced_files: ReplacedFiles,
}

impl ProcessChecks {
    /// Takes all prepared transactions of the server and adds their ages. Returns them oldest
    /// first, with texts that are safe to print.
    fn with_ages(&self, mut transactions: Vec<PreparedTransaction>) -> Vec<PreparedTransaction> {
        let mut first_seen = self.first_seen.lock();
        first_seen.retain(|name, _| transactions.iter().any(|prepared| prepared.name == *name));
        for prepared in &mut transactions {
            let since = first_seen.entry(prepared.name.clone()).or_insert_with(Instant::now);
            prepared.seconds = prepared.seconds.or(Some(since.elapsed().as_secs()));
        }
        transactions.sort_by_key(|prepared| Reverse(prepared.seconds));
        transactions.into_iter().map(cleaned).collect()
    }
}

fn cleaned(prepared: PreparedTransaction) -> PreparedTransaction {
    PreparedTransaction {
        name: clean(&prepared.name),
        user: prepared.user.as_deref().map(clean),
        database: prepared.database.as_deref().map(clean),
        rollback: clean(&prepared.rollback),
        ..prepared
    }
}

impl HealthResults {
    /// Returns the checks of the node's process `pid`. Those of an earlier process are replaced.
    fn for_process(&self, node: &NodeId, pid: Option<i32>) -> Arc<ProcessChecks> {
        let mut processes = self.0.lock();
        if let Some(process) = processes.get(node).filter(|process| process.pid == pid) {
            return process.clone();
        }
        let new = Arc::new(ProcessChecks {
            pid,
            report: PacedCheck::new(CHECK_PAUSE),
            sequences: PacedCheck::new(CHECK_PAUSE),
            sequence_cache: tokio::sync::Mutex::default(),
            extensions: PacedCheck::new(EXTENSIONS_PAUSE),
            first_seen: Mutex::default(),
            replaced_files: ReplacedFiles::default(),
        });
        processes.insert(node.clone(), new.clone());
        new
    }

    pub(crate) fn forget(&self, node: &NodeId) {
        self.0.lock().remove(node);
    }

    /// Ends the pause of the check of extensions, after they have changed.
    pub(crate) fn check_extensions_soon(&self, node: &NodeId) {
        if let Some(process) = self.0.lock().get(node) {
            process.extensions.repeat_within(Duration::ZERO);
        }
    }

    /// Adds the ages of prepared transactions, where the server does not know them.
    pub(crate) fn with_ages(
        &self,
        node: &NodeId,
        transactions: Vec<PreparedTransaction>,
    ) -> Vec<PreparedTransaction> {
        let process = self.0.lock().get(node).cloned();
        match process {
            Some(process) => process.with_ages(transactions),
            None => transactions.into_iter().map(cleaned).collect(),
        }
    }

    pub(crate) async fn replaced_files(&self, node: &Node, pid: Option<i32>) -> Vec<String> {
        let process = self.for_process(&node.plan.id, pid);
        process.replaced_files.latest(node).await
    }

    /// Adds the latest results to an observation of the ready server process `pid`. Starts the
    /// checks that are due, and waits for none.
    pub(crate) fn add_to(
        &self,
        observation: &mut NodeObservation,
        engine: &Arc<dyn Engine>,
        node: &Node,
        pid: Option<i32>,
        catalogue: &Catalogue,
    ) {
        if engine.capabilities().health.is_none() {
            return;
        }
        let process = self.for_process(&node.plan.id, pid);
        let now = observation.at;
        observation.health.report = process
            .report
            .latest(&node.plan.name, || {
                check_health(process.clone(), engine.clone(), node.clone(), now)
            })
            .map(Box::new);
        let has_warnings = !observation.health.warnings().is_empty();
        process.report.repeat_within(if has_warnings {
            PAUSE_AFTER_WARNING
        } else {
            MAX_CHECK_PAUSE
        });
        observation.health.sequences = match observation.role {
            Some(NodeRole::Primary) => process.sequences.latest(&node.plan.name, || {
                check_sequences(process.clone(), engine.clone(), node.clone())
            }),
            _ => Some(vec![]),
        };
        // Advisories are known only for builds that Mainstay has installed itself.
        if observation.role == Some(NodeRole::Primary) && is_pinned(&node.plan.version) {
            let check = || check_extensions(engine.clone(), node.clone());
            let Some(created) = process.extensions.latest(&node.plan.name, check) else { return };
            let names = BTreeSet::from_iter(created.iter().map(|found| found.name.clone()));
            observation.health.extensions = Some(Vec::from_iter(names));
            observation.health.outdated_extensions = outdated(created, node, catalogue);
        }
    }
}

/// Selects the extensions whose version in the database has known faults that the node's build has
/// fixed, so that an update of the extension removes them.
fn outdated(
    created: Vec<CreatedExtension>,
    node: &Node,
    catalogue: &Catalogue,
) -> Vec<OutdatedExtension> {
    let with_faults = |extension: CreatedExtension| {
        let mut advisories = catalogue.extension_advisories(&extension.name, &extension.version);
        let of_build = node.extension_faults.get(&extension.name);
        advisories.retain(|advisory| of_build.is_none_or(|faults| !faults.contains(advisory)));
        (!advisories.is_empty()).then_some(OutdatedExtension { extension, advisories })
    };
    created.into_iter().filter_map(with_faults).take(MAX_OUTDATED_EXTENSIONS).collect()
}

async fn check_extensions(engine: Arc<dyn Engine>, node: Node) -> Result<Vec<CreatedExtension>> {
    let Some(checks) = engine.capabilities().health else { return Ok(vec![]) };
    checks.created_extensions(&node).await
}

/// Runs the engine's health check. The report keeps only the oldest prepared transaction, as every
/// probe carries it.
async fn check_health(
    process: Arc<ProcessChecks>,
    engine: Arc<dyn Engine>,
    node: Node,
    now: Time,
) -> Result<HealthReport> {
    let Some(checks) = engine.capabilities().health else { return Ok(HealthReport::default()) };
    let report = checks.check_health(&node, now).await?;
    let oldest = process.with_ages(report.prepared).into_iter().take(1);
    Ok(HealthReport {
        prepared: oldest
            .filter(|prepared| prepared.seconds >= Some(SLOW_SESSION_SECONDS))
            .collect(),
        warnings: report
            .warnings
            .into_iter()
            .map(|warning| EngineWarning { sentence: clean(&warning.sentence), ..warning })
            .collect(),
        ..report
    })
}

/// Returns the fullest sequence as a list, which is empty if there is none.
async fn check_sequences(
    process: Arc<ProcessChecks>,
    engine: Arc<dyn Engine>,
    node: Node,
) -> Result<Vec<NodeLimit>> {
    let Some(checks) = engine.capabilities().health else { return Ok(vec![]) };
    let mut cache = process.sequence_cache.lock().await;
    Ok(checks.fullest_sequence(&node, &mut cache).await?.into_iter().collect())
}
