//! Upgrades a node's data to a newer version of its engine, next to the data that the old version
//! served. The result can replace that data like a restored backup.
//!
//! Restored data is staged: it is written to a directory next to the node's data, which a label
//! names. A marker file records how far the restore has come. An isolated instance is a temporary
//! server on that directory, which clients cannot reach.

use crate::{
    agent::{Agent, CallContext},
    host::files::blocking,
    host::tree::tree_bytes,
    node::{
        heartbeat::with_heartbeat,
        lifecycle::{IfUnknown, staging_lock_key},
        volumes::{DirectoryState, Label},
    },
    restore::{
        disk_watch::{RestorePurpose, mib},
        markers::{Marker, Stage},
        stage_restore::isolated_instance_id,
    },
};
use mainstay_drivers::{
    engine::{Engine, Exposure, InstalledEngine, Node, NodePlan},
    runtime::{InstanceId, StopMode},
    upgrade::{MinorUpgradePlan, UpgradePlan, Upgrades, compare_versions},
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result,
    backup::{BackupMetadata, Check},
    build::{build_ids, is_pinned},
    engine::PRELOAD_SETTING,
};
use mainstay_rpc::verbs::{PlanUpgrade, StageUpgrade, StagedData};
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

/// The hint if the package was upgraded to a version that cannot serve the data. An upgrade needs
/// the old version too.
const OLD_VERSION_HINT: &str = "the database runs on until it is stopped; unpack the packages of its version into a directory and name that \
                        with `up --engine-dir`, then upgrade the cluster";

/// The space for the new version's own files, besides the copy of the data.
const OWN_FILES_BYTES: u64 = 128 << 20;

/// The results of the new version's isolated instance.
struct UpgradeChecks {
    checks: Vec<Check>,
    test_checks: Vec<Check>,
    start_seconds: f64,
    /// The time of the test's checks, which a real upgrade does not need.
    test_seconds: f64,
}

impl Agent {
    /// Determines the target version, and whether a restart is enough to reach it. If a copy of the
    /// data has to be converted, it also checks the free space and asks the engine for obstacles.
    pub(crate) async fn plan_upgrade(
        &self,
        verb: PlanUpgrade,
        _: &CallContext,
    ) -> Result<UpgradePlan> {
        let engine = self.engine(&verb.plan.engine)?;
        let version = self.target_version(engine.as_ref(), &verb).await?;
        // A build and a package sort text with different libraries, and have different extensions.
        // So do builds from different sources, and builds with different versions of ICU.
        let changes_origin = engine.info().sorts_by_locale
            && self.origin(&verb.plan.version) != self.origin(&version);
        let (settings, mut warnings) = known_settings(engine.as_ref(), &verb.plan, &version);
        let mut minor = self.plan_minor_upgrade(&verb.plan, &version, &mut warnings).await?;
        let restart_only = minor.is_some()
            || engine.info().is_data_compatible(&verb.plan.version, &version) && !changes_origin;
        if !restart_only {
            let upgrades = upgrade_support(engine.as_ref())?;
            let node = self.node(&verb.plan).await?;
            let upgraded = self
                .node(&NodePlan {
                    version: version.clone(),
                    settings: settings.clone(),
                    ..verb.plan
                })
                .await?;
            self.require_space_for_copy(&node).await?;
            warnings.extend(upgrades.obstacles(&node, &upgraded).await?);
        } else if let Some(warning) = self.one_way_warning(&verb.plan, &version).await? {
            warnings.push(warning);
            // `can_downgrade: false` tells the control plane that this restart cannot be undone.
            minor =
                Some(MinorUpgradePlan { level: None, can_downgrade: false, has_old_version: true });
        }
        Ok(UpgradePlan { version, restart_only, settings, warnings, minor })
    }

    /// Returns a warning if the node's current build cannot use the data any more once the version
    /// `to` has run on it.
    async fn one_way_warning(&self, plan: &NodePlan, to: &str) -> Result<Option<String>> {
        let upgrades = self.engine(&plan.engine)?.capabilities().upgrades;
        let Some(upgrades) = upgrades.filter(|_| is_pinned(&plan.version)) else { return Ok(None) };
        let node = self.node(plan).await?;
        let patched = self.node(&NodePlan { version: to.into(), ..plan.clone() }).await?;
        Ok(upgrades.one_way_warning(&node, &patched))
    }

    /// Returns a value that differs between versions that may sort text differently: the APT
    /// repositories of the build, and the name of its ICU package, which has ICU's major version.
    /// The list is empty for a build from conda-forge. `None` stands for a package of the machine.
    fn origin(&self, version: &str) -> Option<Vec<String>> {
        let Ok(build) = self.find_build(build_ids(version).first()?) else { return Some(vec![]) };
        let repositories = build.indexes().iter().map(|index| &index.repository);
        let icu = build.debs().map(|deb| &deb.name).filter(|name| name.starts_with("libicu"));
        Some(repositories.chain(icu).cloned().collect())
    }

    /// Returns the requested version, or else the newest installed one that can run on the
    /// unchanged data. Fails if that is older than the node's version.
    async fn target_version(&self, engine: &dyn Engine, verb: &PlanUpgrade) -> Result<String> {
        let from = &verb.plan.version;
        let is_successor = |found: &InstalledEngine| {
            build_ids(&found.version) == build_ids(from)
                && engine.info().is_data_compatible(from, &found.version)
        };
        // `Duration::ZERO` bypasses the cache of installed versions.
        let newest =
            self.installed_versions(engine, Duration::ZERO).await.into_iter().find(is_successor);
        let to = match (&verb.version, newest) {
            (None, Some(newest)) => newest.version,
            (Some(wanted), _) => self.installed_engine(engine, wanted).await?.version,
            (None, None) => {
                self.installed_engine(engine, from)
                    .await
                    .map_err(|e| e.with_hint(OLD_VERSION_HINT))?
                    .version
            }
        };
        match compare_versions(&to, from) {
            Ordering::Less => Err(Error::invalid(
                "to",
                format!("version {to} is older than {from}; only an upgrade can be undone"),
            )),
            _ => Ok(to),
        }
    }

    /// Writes an upgraded copy of the stopped node's data to the directory `verb.label`. A repeated
    /// call returns the earlier result. After a failure, the directory is deleted.
    pub(crate) async fn stage_upgrade(
        &self,
        verb: StageUpgrade,
        context: &CallContext,
    ) -> Result<StagedData> {
        let label = Label::parse(&verb.label)?;
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let _staging_lock =
            self.locks.acquire(staging_lock_key(&verb.plan.id), &context.progress).await?;
        // This only checks that the node is stopped.
        drop(self.stopped_root(&verb.plan).await?);
        if let Some(reply) = self.finished_upgrade(&verb, &label)? {
            return Ok(reply);
        }
        self.clear_unfinished(&verb.plan, &label).await?;
        let purpose = if verb.restore_test.is_some() {
            RestorePurpose::Test
        } else {
            RestorePurpose::Replacement
        };
        let work = Box::pin(self.upgrade(&verb, &label, context));
        let outcome = self.watch_disk(&verb.plan.id, purpose, &context.progress, work).await;
        if outcome.is_err()
            && let Err(e) = self.remove_staged_data(&verb.plan, &label).await
        {
            tracing::warn!(node = %verb.plan.id, "the data of a failed upgrade is still there; the next upgrade deletes it: {e}");
        }
        outcome
    }

    /// Returns the result if an earlier call has already upgraded the data.
    fn finished_upgrade(&self, verb: &StageUpgrade, label: &Label) -> Result<Option<StagedData>> {
        let marker =
            self.markers.get(&verb.plan.id, label)?.filter(|m| m.snapshot == marker_name(verb));
        let exists = self.volumes.verified_root(&verb.plan)?.dir_state(label.as_str())?
            == DirectoryState::NonEmpty;
        Ok(match marker.map(|m| m.stage) {
            Some(Stage::Ready { reply }) if exists => Some(*reply),
            _ => None,
        })
    }

    /// Converts a copy of the data, runs the new version on it in isolation, and syncs it to disk.
    async fn upgrade(
        &self,
        verb: &StageUpgrade,
        label: &Label,
        context: &CallContext,
    ) -> Result<StagedData> {
        let started_at = Instant::now();
        let (old, new) = self.old_and_new_nodes(verb, label).await?;
        let upgrades = upgrade_support(self.engine(&verb.plan.engine)?.as_ref())?;
        let bytes = self.require_space_for_copy(&old).await?;
        self.mark_upgrade(verb, label, Stage::Fetching).await?;
        context.progress.start_phase(&format!(
            "upgrading a copy of the data to version {}",
            new.installed.version
        ));
        upgrades.convert(&old, &new, &context.progress).await?;
        let instance = isolated_instance_id(&verb.plan.id, label);
        let outcome = self.run_upgraded(&new, &instance, verb, context).await;
        // The isolated instance always ends here.
        let ended = self.remove_isolated_instance(&instance, StopMode::Kill).await;
        let UpgradeChecks { checks, test_checks, start_seconds, test_seconds } = outcome?;
        ended?;
        let data = self.volumes.verified_root(&verb.plan)?.open(label.as_str())?;
        blocking(move || Ok(rustix::fs::syncfs(&data).map_err(std::io::Error::from)?)).await?;
        self.clear_isolated_files(&verb.plan.id, label).await?;
        let seconds = started_at.elapsed().as_secs_f64() - test_seconds;
        let reply = StagedData {
            checks,
            facts: BackupMetadata::default(),
            bytes,
            seconds,
            start_seconds,
            test_checks,
            answers: Default::default(),
            delta: None,
        };
        self.mark_upgrade(verb, label, Stage::Ready { reply: Box::new(reply.clone()) }).await?;
        Ok(reply)
    }

    /// Returns the node with the data that the old version left, and the node for the upgraded
    /// data.
    async fn old_and_new_nodes(&self, verb: &StageUpgrade, label: &Label) -> Result<(Node, Node)> {
        let mut old = self.node(&verb.plan).await?;
        let mut new = self.node(&verb.to).await?;
        // `source` names a staged directory that is read in place of the node's own data.
        if !verb.source.is_empty() {
            old.paths.data =
                self.volumes.staging_paths(&verb.plan.id, &Label::parse(&verb.source)?).data;
        }
        let owner = self.owner_of(&verb.to).await?;
        new.paths = self.volumes.prepare_staging(&verb.plan, label, owner.as_ref())?;
        new.exposure = Exposure::Isolated;
        Ok((old, new))
    }

    /// Returns the size of the node's data. Fails if there is no space for a copy.
    async fn require_space_for_copy(&self, node: &Node) -> Result<u64> {
        let data = node.paths.data.clone();
        let bytes = blocking(move || Ok(tree_bytes(&data))).await?;
        // The copy gets a margin of a tenth.
        let needed = bytes.saturating_add(bytes / 10).saturating_add(OWN_FILES_BYTES);
        let free = self.config.runtime.host_resources(&self.config.data_dir).await?.disk_free_bytes;
        if free >= needed {
            return Ok(bytes);
        }
        let data_dir = self.config.data_dir.display();
        let message = format!(
            "an upgrade needs space for a copy of the data, {}, but {data_dir} has only {} free",
            mib(needed),
            mib(free)
        );
        Err(Error::new(
            ErrorKind::NoSpace,
            ErrorCode::NoSpace,
            format!("{message}; free {} there", mib(needed - free)),
        ))
    }

    /// Starts the new version in isolation, lets the engine finish the upgrade, runs the checks of
    /// a restore test if there is one, and stops the instance.
    async fn run_upgraded(
        &self,
        node: &Node,
        instance: &InstanceId,
        verb: &StageUpgrade,
        context: &CallContext,
    ) -> Result<UpgradeChecks> {
        let engine = self.engine(&node.plan.engine)?;
        let progress = &context.progress;
        progress.start_phase("starting the new version in isolation");
        let mut service = engine.service_for(node).await?;
        service.spec.restarts = 0;
        let started_at = Instant::now();
        self.start_isolated(node, instance, &service, progress).await?;
        let start_seconds = started_at.elapsed().as_secs_f64();
        progress.start_phase("gathering statistics");
        let checks = with_heartbeat(
            progress,
            "gathering statistics",
            upgrade_support(engine.as_ref())?.finish(node, progress),
        )
        .await?;
        let test_started_at = Instant::now();
        let mut test_checks = match &verb.restore_test {
            Some(options) => {
                self.run_test_checks(node, instance, &BackupMetadata::default(), options, progress)
                    .await?
            }
            None => vec![],
        };
        if verb.restore_test.is_some() {
            test_checks.extend(
                with_heartbeat(
                    progress,
                    "trying the new version",
                    upgrade_support(engine.as_ref())?.test_compatibility(node),
                )
                .await?,
            );
        }
        let test_seconds = test_started_at.elapsed().as_secs_f64();
        self.stop_cleanly(instance, context).await?;
        if verb.restore_test.is_some() {
            test_checks.push(self.check_log(&node.plan.engine, instance).await?);
        }
        Ok(UpgradeChecks { checks, test_checks, start_seconds, test_seconds })
    }

    async fn mark_upgrade(&self, verb: &StageUpgrade, label: &Label, stage: Stage) -> Result<()> {
        let marker = Marker {
            snapshot: marker_name(verb),
            source: verb.plan.cluster.clone(),
            until: None,
            stage,
        };
        self.markers.put(&verb.plan.id, label, marker).await
    }
}

/// Returns the text that an upgrade's marker has in place of a snapshot's ID.
fn marker_name(verb: &StageUpgrade) -> String {
    format!("upgrade to {}", verb.to.version)
}

fn upgrade_support(engine: &dyn Engine) -> Result<&dyn Upgrades> {
    let title = engine.info().title;
    let message = format!(
        "{title} cannot be upgraded in place to this version; create a cluster with it and import the data"
    );
    engine.capabilities().upgrades.ok_or_else(|| Error::conflict(ErrorCode::NoUpgrades, message))
}

/// Returns the settings that `version` has too, and a warning for each of the others.
fn known_settings(
    engine: &dyn Engine,
    plan: &NodePlan,
    version: &str,
) -> (BTreeMap<String, String>, Vec<String>) {
    let known: BTreeSet<String> = engine.parameters(version).into_iter().map(|p| p.name).collect();
    let is_known = |(name, _): &(String, String)| {
        name == PRELOAD_SETTING || known.contains(name) || engine.custom_parameter(name).is_some()
    };
    let (supported, removed): (BTreeMap<_, _>, BTreeMap<_, _>) =
        plan.settings.clone().into_iter().partition(is_known);
    let warning = |name: &String| format!("version {version} has no setting {name}; it is removed");
    let warnings = removed.keys().map(warning).collect();
    (supported, warnings)
}
