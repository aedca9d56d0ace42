//! Plans a restore, and checks whether it is possible.
//!
//! The hash of a plan covers what the user has confirmed. The restore starts only if a new plan has
//! the same hash.
//!
//! *Copy* has two meanings here. A `StoredCopy` is the backup in one storage. In `is_copy` and
//! `CopyConfig`, a copy is a cluster for tests that is made from the backup of another cluster.

use crate::{
    App,
    ops::backups::first_backup,
    ops::features,
    ops::restores::{restore_in_place, restore_new},
    plan::{
        backups::damage,
        hosts::builds::lost_extensions,
        restores::restore::{self, Action, RestorePlan},
    },
    requests::{
        self,
        clusters::protection,
        restores::{
            delta::Overwrite,
            kept_data,
            source::{self, RestoreRequest, Source},
            space,
            steps::step_titles,
        },
    },
    services::{
        self,
        clusters::{
            preconditions,
            topology::{self, Topology},
        },
        hosts::{self, engines},
        monitoring::probe,
    },
};
use mainstay_drivers::{storage::REFLINK_KIND, upgrade::compare_versions};
use mainstay_model::{
    ActionKind, ClusterName, Error, ErrorCode, Message, OptionalExtension, ProjectId, Result, Time,
    backup::{Backup, StoredCopy},
    build::plain_version,
    cluster::{Cluster, ClusterMode, CopyConfig, DesiredState, VersionConfig},
    node::Node,
};
use mainstay_operations::Operation;
use mainstay_rpc::verbs::{AccountNames, CheckRestoreTarget, NameAccounts, PlanUpgrade};
use mainstay_store as store;
use std::collections::BTreeMap;

/// A plan and the hash that confirms it.
#[derive(Debug, Clone)]
pub struct PlannedRestore {
    pub plan: RestorePlan,
    pub hash: String,
    pub(crate) backup: Backup,
    /// The kind of the storage that the backup is read from.
    copy_kind: String,
    pub(super) until: Option<Time>,
    /// The existing cluster whose data is replaced. `None` for a restore into a new cluster.
    pub(crate) target: Option<Cluster>,
    /// The cluster that was backed up, if this installation has it. A new cluster gets its
    /// settings.
    pub(crate) origin: Option<Cluster>,
    pub(super) accept_differences: bool,
    /// The version that the target gets together with the data.
    pub(super) upgrade: Option<VersionConfig>,
    /// The number of shards of a new cluster.
    pub(super) shards: Option<u32>,
    /// The node with which a new copy shares its blocks. The agent checks the space for the rest.
    pub(super) shares_with: Option<Node>,
    /// `None` unless it is a delta restore.
    pub(super) overwrite: Option<Overwrite>,
    /// `None` unless the new cluster is a copy.
    pub(crate) copy: Option<CopyConfig>,
}

/// Validates the request, chooses the backup and its copy, and plans a restore into an existing
/// cluster (`to`) or a new one (`new`). The warnings that apply to both are added here, after the
/// hash was computed.
pub async fn plan(
    app: &App,
    project: &ProjectId,
    request: &RestoreRequest,
) -> Result<PlannedRestore> {
    let neither_nor_both =
        || Error::invalid("to", "choose either an existing cluster (to) or a new one (new)");
    if request.to.is_some() == request.new.is_some() {
        return Err(neither_nor_both());
    }
    if request.to.is_some() && request.shards.is_some() {
        let change = ActionKind::ChangeShards.action();
        let why =
            format!("an existing cluster keeps its number of shards; change it with {change}");
        return Err(Error::invalid("shards", why).with_action(change));
    }
    if request.lifetime_seconds.is_some() && request.to.is_some() {
        return Err(Error::invalid("expires", "only a new cluster can expire"));
    }
    if request.delta && request.to.is_none() {
        return Err(Error::invalid("delta", "a delta restore needs an existing cluster (to)"));
    }
    if request.skip_safety_backup && !request.delta {
        return Err(Error::invalid(
            "skip_safety_backup",
            "only a delta restore can skip the safety backup",
        ));
    }
    let source = source::find(app, project, request).await?;
    let copy =
        source::choose_copy(app, project, &source.backup, request.storage.as_deref()).await?;
    let mut planned = match (&request.to, &request.new) {
        (Some(to), None) => plan_in_place(app, project, source, copy, to, request).await,
        (None, Some(new)) => plan_new(app, project, source, copy, new, request).await,
        _ => Err(neither_nor_both()),
    }?;
    planned.plan.warn_all(source::time_warning(app, &planned.backup.engine, request).await);
    let is_own = planned.target.as_ref().is_some_and(|target| target.id == planned.backup.cluster);
    if !is_own && app.engine_supports(&planned.backup.engine, "jobs").await? {
        let note = "if the data has scheduled jobs or foreign servers, they are turned off; the \
                    result says how to turn them on";
        planned.plan.notes.push(note.into());
    }
    if request.undoes.is_none() && !request.is_copy {
        let inventory = services::backups::offsite::load_inventory(
            &mut *app.store.read().await?,
            &planned.backup.cluster,
        )
        .await?;
        // Newer data would have the change that this restore leaves out on purpose.
        let at = planned.plan.recovery_point;
        if services::backups::changes::just_after(app, at).await?.is_empty() {
            planned.plan.warn_all(inventory.newer_data_warning(at, &planned.backup.cluster_name));
        }
        planned.plan.warn_all(inventory.replaced_data_warning(&planned.backup));
        planned.plan.warn_all(inventory.missing_messages_warning(&planned.backup));
    }
    if request.accept_differences {
        planned.accept_differences = true;
        planned.plan.warn_all(
            planned
                .backup
                .error
                .as_ref()
                .map(|why| format!("this backup has failed before: {why}")),
        );
        planned.plan.warn(
            "counts that differ from those of the backup are accepted and listed; other checks \
             must pass",
        );
    }
    // The space is not checked here if the restore shares disk blocks, with a reflink backup or
    // with a node, or if it overwrites the current files.
    if planned.copy_kind != REFLINK_KIND && !request.delta && planned.shares_with.is_none() {
        space::check_and_warn(app, planned.target.as_ref(), &mut planned.plan, request.is_copy)
            .await?;
    }
    Ok(planned)
}

impl PlannedRestore {
    /// Whether the restore waits for the first backup of a new cluster.
    pub fn has_first_backup(&self, app: &App) -> bool {
        let progress = first_backup::Progress::after_restore(app, self.backup.data_bytes);
        self.target.is_none() && self.copy.is_none() && progress.needs_step()
    }
}

/// Builds the part of a plan that follows from the backup and its WAL alone.
fn base_plan(
    source: &Source,
    copy: &StoredCopy,
    target: &str,
    action: Action,
    steps: Vec<String>,
) -> RestorePlan {
    let backup = &source.backup;
    let replay = source.replay.as_ref();
    let suspicious = backup.verification == mainstay_model::backup::Verification::Suspicious;
    RestorePlan {
        backup: backup.id.clone(),
        storage: copy.storage.clone(),
        storage_name: copy.storage_name.clone(),
        snapshot: copy.snapshot.clone().unwrap_or_default(),
        engine: backup.engine.clone(),
        engine_version: backup.engine_version.clone(),
        target: target.into(),
        action,
        loses: vec![],
        steps,
        recovery_point: replay.map_or(backup.data_as_of(), |r| r.until),
        position: backup
            .metadata
            .as_ref()
            .and_then(|f| f.stop.clone())
            .filter(|_| replay.is_none()),
        until: replay.map(|r| r.until),
        window: replay.and_then(|r| r.view.window()),
        gaps: replay.map(|r| r.view.gaps()).unwrap_or_default(),
        log_parts: replay.map(|r| r.parts.clone()).unwrap_or_default(),
        space_needed_bytes: backup.data_bytes.unwrap_or(0) + replay.map_or(0, |r| r.bytes),
        expected_outage_seconds: None,
        notes: vec![],
        warnings: match backup.metadata.as_ref().and_then(damage::describe_damage) {
            Some(damage) => {
                vec![format!(
                "this backup will fail the checks of a restore: {damage}; choose an older one"
            ).into()]
            }
            None if backup.is_incomplete() => {
                vec!["this backup is incomplete: it lacks data that no running node had".into()]
            }
            None if suspicious => {
                vec!["this backup is suspicious: it is very different from the previous one".into()]
            }
            None => vec![],
        },
    }
}

/// Plans a restore that replaces the data of the existing cluster `to`.
async fn plan_in_place(
    app: &App,
    project: &ProjectId,
    source: Source,
    copy: StoredCopy,
    to: &str,
    request: &RestoreRequest,
) -> Result<PlannedRestore> {
    let backup = &source.backup;
    let target = requests::clusters::resolve(app, project, to).await?;
    services::clusters::require_not_deleted(&target)?;
    services::clusters::require_managed(&target)?;
    services::clusters::require_accepts_backup_of(app, &target, &backup.cluster).await?;
    let topology = topology::load(app, &target.id).await?;
    preconditions::require_hosts(app, topology.primary_first()).await?;
    let upgrade =
        if request.follow_version { newer_release(app, &topology, backup).await? } else { None };
    if upgrade.is_none() {
        require_readable_backup(app, backup, &target).await?;
    }
    require_extensions(app, backup, &target, upgrade.as_ref()).await?;
    // The target can take the backup. The rest describes what is lost and what is kept.
    let action = if target.id == backup.cluster { Action::InPlace } else { Action::OtherCluster };
    let steps = restore_in_place::RestoreInPlace::STEPS;
    let hidden = features::hidden_steps(app, target.id.as_str(), steps).await?;
    let titles = step_titles(steps, &hidden);
    let mut plan = base_plan(&source, &copy, target.name.as_str(), action, titles);
    if request.undoes.is_none() {
        plan.loses.push(format!(
            "all changes to {} since {} will be lost",
            target.name, plan.recovery_point
        ));
    }
    plan.loses.extend(lost_with_data(app, &source, &target).await?);
    plan.warn_all(restore::other_build_warning(
        &backup.engine_version,
        upgrade.as_ref().map_or(&target.version, |to| &to.version),
    ));
    if action == Action::OtherCluster {
        plan.loses.push(format!(
            "all data of {} will be replaced by the data of {}",
            target.name, backup.cluster_name
        ));
    }
    if topology.replicas().next().is_some() {
        plan.notes.push("the replicas will be rebuilt from the restored primary".into());
    }
    let is_stopped = target.desired_state == DesiredState::Stopped;
    let overwrite = request.delta.then(|| Overwrite {
        skip_safety_backup: request.skip_safety_backup,
        undoes: request.undoes.clone(),
    });
    probe::probe_cluster(app, &topology).await?;
    match &overwrite {
        Some(overwrite) => overwrite.adapt_plan(app, &topology, backup, &mut plan).await?,
        None => kept_data::describe(app, &topology, &mut plan).await?,
    }
    plan.warn_all(kept_data::replica_warnings(app, &topology, request.skip_safety_backup).await?);
    let accounts =
        store::accounts::get(&mut *app.store.read().await?, app.store.sealer(), &target.id).await?;
    let returning =
        services::restores::db_users::users_added_by_restore(app, backup, plan.until, &accounts)
            .await?;
    plan.warn_all(crate::plan::restores::db_users::returning_users_warning(
        target.name.as_str(),
        &returning,
    ));
    let names = AccountNames { user: accounts.user.user, database: accounts.user.database };
    plan.warn_all(
        engine_warnings(
            app,
            backup,
            names,
            &target.settings,
            target.setup.shards.len().max(1) as u32,
        )
        .await?,
    );
    // The hash also covers the target's state, so a change of it needs a new confirmation.
    let basis = format!(
        "{:?}/{is_stopped}/{:?}",
        target.primary,
        topology.nodes.iter().map(|n| &n.id).collect::<Vec<_>>()
    );
    let basis =
        if request.delta { format!("{basis}/delta/{}", request.skip_safety_backup) } else { basis };
    let until = source.replay.map(|r| r.until);
    let hash = plan.hash(&basis);
    let backup = source.backup;
    let target = Some(target);
    let copy_kind = copy.kind;
    Ok(PlannedRestore {
        hash,
        plan,
        until,
        copy_kind,
        backup,
        target,
        origin: None,
        accept_differences: false,
        upgrade,
        shards: None,
        shares_with: None,
        copy: None,
        overwrite,
    })
}

/// Returns the losses of the target besides its newer writes.
async fn lost_with_data(app: &App, source: &Source, target: &Cluster) -> Result<Vec<String>> {
    let slots = services::clusters::slots::data_replacement_warning(app, &target.id).await?;
    let contents = source.backup.metadata.as_ref().and_then(|facts| facts.contents.as_ref());
    let others = contents.map(|contents| format!("only what the backup has remains: {contents}"));
    Ok([source.emptied(), slots, others].into_iter().flatten().collect())
}

/// Fails unless the engine and the version of the cluster can read the backup.
async fn require_readable_backup(app: &App, backup: &Backup, target: &Cluster) -> Result<()> {
    match engines::properties(app, &target.engine).await? {
        Some(facts) if facts.reads_backups_of.contains(&backup.engine) => Ok(()),
        Some(facts)
            if facts.needs_exact_version
                && backup.engine == target.engine
                && plain_version(&backup.engine_version) != plain_version(&target.version) =>
        {
            let backup_version = &backup.engine_version;
            let cluster_version = &target.version;
            let can_undo = target
                .setup
                .previous_version
                .as_ref()
                .is_some_and(|previous| previous.release.version == *backup_version);
            let undo = ActionKind::UndoUpgrade.on(&target.name).short();
            let alternative =
                if can_undo { format!(", or run {undo} first") } else { String::new() };
            let why = format!(
                "the backup needs exactly version {backup_version}, but {} has {cluster_version}; restore it to a new \
                 cluster{alternative}",
                target.name
            );
            Err(Error::invalid("to", Message::quoting(why, &[undo]))
                .with_code(ErrorCode::WrongVersion))
        }
        _ => require_compatible_engine(backup, &target.engine, &target.version),
    }
}

/// Fails if the target's build lacks extensions that the backup's build had. The restore would
/// succeed, but the tables that use them could not be read.
async fn require_extensions(
    app: &App,
    backup: &Backup,
    target: &Cluster,
    upgrade: Option<&VersionConfig>,
) -> Result<()> {
    let version = upgrade.map_or(&target.version, |to| &to.version);
    let lost =
        lost_extensions(&engines::get(app, &target.engine).await?, &backup.engine_version, version)
            .join(",");
    if lost.is_empty() {
        return Ok(());
    }
    let name = &target.name;
    let upgrade = ActionKind::UpgradeCluster.on(name).with_args(format!("--with {lost}"));
    let why = format!("the backup may need {lost}, which {name} lacks; run {upgrade} first");
    Err(Error::invalid("to", why)
        .with_action(upgrade)
        .with_hint("or restore it to a new cluster")
        .with_code(ErrorCode::WrongVersion))
}

/// Plans the restore of a backup that has yet to be made. Whatever depends on its content is
/// checked by the restore itself.
pub(crate) async fn plan_for_future_backup(
    app: &App,
    backup: Backup,
    request: &RestoreRequest,
) -> Result<PlannedRestore> {
    engines::require_managed_engine(app, &backup).await?;
    let project = backup.project.clone();
    let copy =
        backup.copies.first().cloned().ok_or_else(|| Error::internal("a backup has no storage"))?;
    let source = Source { backup, replay: None };
    match &request.to {
        Some(to) => plan_in_place(app, &project, source, copy, to, request).await,
        None => {
            plan_new(
                app,
                &project,
                source,
                copy,
                request.new.as_deref().unwrap_or_default(),
                request,
            )
            .await
        }
    }
}

/// The version and the settings that the cluster needs for the data of a backup, if it has an older
/// major version.
async fn newer_release(
    app: &App,
    topology: &Topology,
    backup: &Backup,
) -> Result<Option<VersionConfig>> {
    let cluster = &topology.cluster;
    let backup_version = &backup.engine_version;
    if backup.engine != cluster.engine || compare_versions(backup_version, &cluster.version).is_le()
    {
        return Ok(None);
    }
    let (_, version) =
        engines::choose_for_data(app, &backup.engine, backup_version, ClusterMode::Single, false)
            .await?;
    if version == cluster.version {
        return Ok(None);
    }
    services::hosts::builds::require_installed(app, &version, &[topology.primary()?.host.clone()])
        .await?;
    let upgrade_plan = app
        .agent
        .call(&PlanUpgrade { plan: topology.primary_plan()?, version: Some(version) })
        .await?;
    Ok(Some(VersionConfig { version: upgrade_plan.version, settings: upgrade_plan.settings }))
}

/// Plans a restore into a new cluster with the name `new`.
async fn plan_new(
    app: &App,
    project: &ProjectId,
    source: Source,
    copy: StoredCopy,
    new: &str,
    request: &RestoreRequest,
) -> Result<PlannedRestore> {
    let name = ClusterName::parse(new).map_err(|e| e.with_field("new"))?;
    if app.cluster_by_name(project, name.as_str()).await.is_ok() {
        let advice = if request.is_copy {
            "refresh it if it is a copy"
        } else {
            "restore into the existing cluster"
        };
        let why = format!("a cluster {name} already exists; choose another name, or {advice}");
        return Err(Error::conflict(ErrorCode::NameTaken, why).with_field("new"));
    }
    let shards = request
        .shards
        .or(source.backup.metadata.as_ref().map(|facts| facts.shards.len() as u32))
        .filter(|shards| *shards > 0);
    shards.map_or(Ok(()), |shards| services::clusters::validate_shard_count(app, shards))?;
    let mode = if shards.is_some() { ClusterMode::Sharded } else { ClusterMode::Single };
    if let Some(facts) = source.backup.metadata.as_ref().filter(|_| !request.use_installed) {
        hosts::found_builds::learn_from_backup(app, facts).await?;
    }
    let (_, version) = engines::choose_for_data(
        app,
        &source.backup.engine,
        &source.backup.engine_version,
        mode,
        request.use_installed,
    )
    .await?;
    require_compatible_engine(&source.backup, &source.backup.engine, &version)?;
    let expires_at = request.lifetime_seconds.map(|seconds| app.now().plus_seconds(seconds));
    let is_copy = request.is_copy || expires_at.is_some();
    let progress = first_backup::Progress::after_restore(app, source.backup.data_bytes);
    let has_first_backup = !is_copy && progress.needs_step();
    let skipped: &[&str] = if has_first_backup { &[] } else { &[first_backup::FIRST_BACKUP] };
    let titles = step_titles(restore_new::RestoreNew::STEPS, skipped);
    let mut plan = base_plan(&source, &copy, name.as_str(), Action::NewCluster, titles);
    plan.warn_all(source.emptied());
    plan.warn_all(restore::other_build_warning(&source.backup.engine_version, &version));
    let origin = app.cluster(&source.backup.cluster).await.optional()?;
    let access = protection::restored_access(app, &source.backup.cluster, None).await?;
    let origin_name = source.backup.cluster_name.as_str();
    restore::add_inherited_settings(&mut plan, origin_name, origin.as_ref(), &access);
    plan.notes.push(restore::describe_protection(origin.as_ref(), is_copy));
    plan.notes
        .extend(expires_at.map(|at| format!("it is deleted at {at}, without a final backup")));
    if source.backup.metadata.as_ref().is_some_and(|facts| !facts.users.is_empty()) {
        plan.notes
            .push("the database users get new passwords, and deleted ones are disabled".into());
    }
    let names = app
        .agent
        .call(&NameAccounts { engine: source.backup.engine.clone(), cluster: name })
        .await?;
    let mut settings = origin.as_ref().map(|c| c.settings.clone()).unwrap_or_default();
    settings.extend(source.backup.metadata.iter().flat_map(|facts| facts.fixed_settings.clone()));
    let url_setting = engines::public_url_setting(app, &source.backup.engine).await?;
    if let Some(setting) = url_setting.filter(|setting| settings.contains_key(setting)) {
        let set =
            ActionKind::ChangeSettings.on(&plan.target).with_args(format!("--set {setting}=URL"));
        let warning = format!(
            "the setting {setting} is not copied, as it leads users to the original; set it \
             with {set}"
        );
        plan.warn(Message::new(warning, [set]));
    }
    plan.warn_all(
        engine_warnings(app, &source.backup, names, &settings, shards.unwrap_or(1)).await?,
    );
    if let Some(shards) = shards {
        plan.notes.push(format!(
            "cluster {} gets {}, each with one node",
            plan.target,
            mainstay_model::text::pluralize(shards, "shard")
        ));
        plan.warn_all(crate::plan::nodes::shards::warnings(shards as usize, 0));
    }
    let shares_with = if request.is_copy {
        services::restores::copy_basis::find_for_new_copy(app, &source.backup).await?
    } else {
        None
    };
    if let Some(node) = &shares_with {
        plan.notes.push(format!("the copy runs on the host of {} if that has room, and shares unchanged disk blocks with it", node.name));
    }
    // The hash also covers what the new cluster inherits, and its number of shards.
    let basis = origin.as_ref().map(|c| format!("{:?}/{:?}", c.settings, c.allow_list));
    let hash = plan
        .hash(&(basis.unwrap_or_default() + &shards.map(|n| format!("/{n}")).unwrap_or_default()));
    let until = source.replay.map(|r| r.until);
    Ok(PlannedRestore {
        hash,
        plan,
        until,
        copy_kind: copy.kind,
        copy: expires_at.map(|at| CopyConfig::expiring(source.backup.cluster.clone(), at)),
        backup: source.backup,
        target: None,
        origin,
        accept_differences: false,
        upgrade: None,
        overwrite: None,
        shares_with,
        shards,
    })
}

/// Asks the engine for warnings about restoring this data into a cluster with these names and
/// settings.
async fn engine_warnings(
    app: &App,
    backup: &Backup,
    names: AccountNames,
    settings: &BTreeMap<String, String>,
    shards: u32,
) -> Result<Vec<String>> {
    let Some(mut facts) = backup.metadata.clone() else { return Ok(vec![]) };
    // Each shard has to hold only its part of the data.
    facts.memory_bytes = facts.memory_bytes.map(|bytes| bytes / u64::from(shards));
    app.agent.call(&CheckRestoreTarget { names, settings: settings.clone(), facts }).await
}

/// Fails if rows of the backup cannot be copied to the server. The backup runs with its own
/// version, and a newer server reads what an older one writes.
pub(super) fn require_engine_for_rows(backup: &Backup, engine: &str, version: &str) -> Result<()> {
    let is_older =
        backup.engine == engine && compare_versions(&backup.engine_version, version).is_lt();
    if is_older { Ok(()) } else { require_compatible_engine(backup, engine, version) }
}

/// Fails if the server cannot read the backup: another engine or another major version.
fn require_compatible_engine(backup: &Backup, engine: &str, version: &str) -> Result<()> {
    if backup.engine != engine {
        return Err(Error::invalid(
            "to",
            format!("the backup is from {}, but the cluster uses {engine}", backup.engine),
        )
        .with_code(ErrorCode::WrongEngine));
    }
    if !has_same_major_version(&backup.engine_version, version) {
        let why = format!(
            "the backup was made by version {}, which version {version} cannot read",
            backup.engine_version
        );
        return Err(Error::invalid("to", why)
            .with_hint("restore it to a new cluster")
            .with_code(ErrorCode::WrongVersion));
    }
    Ok(())
}

/// Whether both have the same major version.
fn has_same_major_version(made_by: &str, read_by: &str) -> bool {
    let parts = |v: &str| -> Vec<u32> {
        plain_version(v).split('.').map_while(|p| p.parse().ok()).collect()
    };
    let made = parts(made_by);
    let read = parts(read_by);
    !made.is_empty() && made.first() == read.first()
}

#[cfg(test)]
mod tests {
    use super::has_same_major_version;

    #[test]
    fn versions_that_read_each_other() {
        for (made, read, ok) in [
            ("15.18", "15.20", true),
            ("15.18", "16.1", false),
            ("7.0.15", "7.0.15", true),
            ("8.0.1", "7.0.15", false),
            ("", "", false),
        ] {
            assert_eq!(has_same_major_version(made, read), ok, "{made} {read}");
        }
    }
}
