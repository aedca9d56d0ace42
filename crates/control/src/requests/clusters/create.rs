//! Creating a cluster: the plan, the checks and the rows.

use crate::{
    Actor, App,
    ops::{create_cluster, submit},
    plan::{self, members, placement::Placement, sizes},
    requests::{self, pitr, schedules},
    state::{
        clusters::{self, Deployment, MAX_REPLICAS},
        engines, plans,
    },
};
use mainstay_model::{
    AllowEntry, ClusterName, Error, ErrorCode, OperationId, Result,
    amount::about,
    build::EngineBuild,
    cluster::{Cluster, Mode},
    engine::RecommendedSetting,
    locale,
    log::Keeping,
    project::Project,
};
use mainstay_operations::Lock;
use mainstay_store as store;
use std::collections::BTreeMap;

/// What `cluster create` was given.
#[derive(Debug, Clone, Default)]
pub struct NewCluster {
    pub name: String,
    pub engine: String,
    pub version: Option<String>,
    /// Whether a build is installed, if no installed version matches.
    pub install: bool,
    pub mode: Option<Mode>,
    pub replicas: Option<u32>,
    pub shards: Option<u32>,
    pub auto_failover: Option<bool>,
    /// Name of the plan that gives its nodes their size. `None`: they share the whole machine.
    pub plan: Option<String>,
    /// Names of hosts: one for all nodes, or one for each. Empty: they are spread.
    pub hosts: Vec<String>,
    /// How text is sorted, where the engine can be told.
    pub locale: Option<String>,
    pub settings: BTreeMap<String, String>,
    pub allow_list: Vec<AllowEntry>,
    pub schedule: schedules::SetSchedule,
    /// Where no storage is named, the WAL goes where the schedule's backups go.
    pub pitr: pitr::Wanted,
}

/// The mode and the number of replicas.
async fn shape(app: &App, new: &NewCluster) -> Result<(Mode, u32)> {
    let is_sharded = new.shards.is_some() || new.mode == Some(Mode::Sharded);
    let usual = match new.mode {
        _ if is_sharded => 1,
        None | Some(Mode::Single) => 0,
        Some(Mode::PrimaryReplica | Mode::Sharded) => 1,
        // Two of three are a majority when one fails.
        Some(Mode::MultiPrimary) => 2,
    };
    let replicas = new.replicas.unwrap_or(usual);
    let known = engines::get(app, &new.engine).await.ok();
    if let Some(entry) = known.as_ref().filter(|entry| entry.is_attached()) {
        let why = format!("Mainstay does not run {}; to back up a cluster that runs already, use `mainstay cluster attach`", entry.title);
        return Err(Error::invalid("engine", why));
    }
    let modes = known.map(|entry| entry.modes).unwrap_or_default();
    let several = if modes == [Mode::Single, Mode::MultiPrimary] { Mode::MultiPrimary } else { Mode::PrimaryReplica };
    let mode = new.mode.unwrap_or(if replicas > 0 { several } else { Mode::Single });
    if replicas > MAX_REPLICAS {
        return Err(Error::invalid("replicas", format!("must be 0 to {MAX_REPLICAS}")));
    }
    match (is_sharded, new.mode, new.auto_failover) {
        (false, ..) => {}
        (true, Some(mode), _) if mode != Mode::Sharded => {
            return Err(Error::invalid("mode", "a cluster with shards has the mode sharded; leave the mode out"));
        }
        (true, _, Some(false)) => return Err(Error::invalid("auto_failover", "shards always fail over by themselves")),
        (true, ..) => return Ok((Mode::Sharded, replicas)),
    }
    if mode == Mode::Single && replicas > 0 {
        return Err(Error::invalid("replicas", format!("a single cluster has no replicas; use the mode {}", several.as_str())));
    }
    if mode != Mode::Single && replicas == 0 {
        return Err(Error::invalid("replicas", format!("the mode {} needs at least one node besides the first", mode.as_str())));
    }
    Ok((mode, replicas))
}

pub async fn plan_create(app: &App, project: &Project, new: &NewCluster) -> Result<Deployment> {
    let name = ClusterName::parse(&new.name)?;
    let (mode, replicas) = shape(app, new).await?;
    let (entry, version) = engines::choose(app, &new.engine, new.version.as_deref(), mode, true).await?;
    if new.locale.is_some() && !entry.capabilities.iter().any(|c| c == "locale") {
        return Err(Error::invalid("locale", format!("{} sorts by bytes and does not support a locale", entry.title)));
    }
    new.locale.as_deref().map(locale::parse).transpose()?;
    let set = plan::settings::read(&entry, &new.settings)?;
    if store::clusters::by_name(&mut *app.store.read().await?, &project.id, name.as_str()).await.is_ok() {
        return Err(Error::conflict(ErrorCode::NameTaken, format!("project {} already has a cluster named {name}", project.name)));
    }
    let plan = plans::choose(app, new.plan.as_deref()).await?;
    let experimental = entry.experimental_note();
    let download = entry.builds.iter().find(|build| !build.installed && build.pinned() == version);
    let mut deployment = Deployment {
        name,
        engine: entry.name.clone(),
        version,
        mode,
        replicas,
        shards: (mode == Mode::Sharded).then(|| new.shards.unwrap_or(plan::shards::LEAST_FOR_FAILOVER as u32)),
        port: entry.default_port,
        plan,
        hosts: vec![],
        warnings: vec![],
    };
    let Placement { mut warnings, hosts, .. } = hosts(app, project, &deployment, new).await?;
    requests::settings::check(app, (&deployment.engine, &deployment.version), &hosts, &set, &set).await?;
    deployment.hosts = hosts;
    warnings.extend(installs(app, new, mode, download).await?);
    if app.agent.is_alone() {
        let host = app.description().await?.host;
        warnings.extend(deployment.plan.as_ref().and_then(|p| sizes::together(p, deployment.hosts.len() as u32, &host)));
        warnings.extend((mode != Mode::Single).then(|| "all nodes run on this host: if it fails, the cluster is down".into()));
    }
    if mode == Mode::MultiPrimary {
        warnings.extend(members::too_few(replicas + 1));
        warnings.extend(entry.multi_primary_notes.clone());
    }
    warnings.extend(deployment.shards.into_iter().flat_map(|shards| plan::shards::warnings(shards as usize, replicas as usize)));
    warnings.extend(entry.backup_note.into_iter().chain(experimental));
    deployment.warnings = warnings;
    Ok(deployment)
}

/// What is said of a build that is missing. It is offered only after all other checks, so that no download is in vain.
async fn installs(app: &App, new: &NewCluster, mode: Mode, missing: Option<&EngineBuild>) -> Result<Option<String>> {
    let Some(build) = missing else { return Ok(None) };
    engines::choose(app, &new.engine, new.version.as_deref(), mode, new.install).await?;
    Ok(Some(format!(
        "{} is installed first: {} to download, {} on disk",
        build.label(),
        about(build.download_bytes),
        about(build.disk_bytes)
    )))
}

/// Where its nodes would be.
pub async fn hosts(app: &App, project: &Project, deployment: &Deployment, new: &NewCluster) -> Result<Placement> {
    let cluster = clusters::cluster_row(app, project, deployment);
    clusters::place(app, &cluster, deployment.shards, deployment.replicas + 1, &new.hosts).await
}

pub async fn create(app: &App, by: &Actor, project: &Project, new: NewCluster) -> Result<(Cluster, OperationId)> {
    let deployment = plan_create(app, project, &new).await?;
    let mut cluster = clusters::cluster_row(app, project, &deployment);
    cluster.auto_failover = new.auto_failover.unwrap_or(true);
    cluster.setup.locale = new.locale.as_deref().map(locale::parse).transpose()?;
    for fitting in for_new(app, &deployment, &new).await? {
        cluster.settings.insert(fitting.name.clone(), fitting.value);
        cluster.setup.reasons.insert(fitting.name, fitting.reason);
    }
    cluster.settings.extend(plan::settings::read(&engines::get(app, &deployment.engine).await?, &new.settings)?);
    cluster.log = wal_archive(app, &cluster, &new).await?;
    cluster.allow_list = new.allow_list;
    let nodes = clusters::node_rows(app, &mut cluster, deployment.shards, deployment.replicas + 1, &new.hosts).await?;
    let accounts = clusters::new_accounts(app, &cluster).await?;
    let state = create_cluster::State {
        cluster: cluster.id.clone(),
        default_port: deployment.port,
        placing: Default::default(),
        with_read_only: deployment.replicas > 0,
    };
    let submit = submit::submission::<create_cluster::CreateCluster>(&state, Some(submit::subject(&cluster)), Lock::Exclusive, &by.name)?;
    let mut tx = app.store.begin_write().await?;
    clusters::insert_rows(app, &mut tx, &cluster, &nodes, &accounts).await?;
    schedules::insert_first(app, &mut tx, &cluster, new.schedule).await?;
    let operation = app.runner.submit_in(&mut tx, submit).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok((cluster, operation))
}

/// WAL archiving begins by itself when the cluster runs, and goes on trying where a storage cannot be reached: that is
/// no reason to have no cluster.
async fn wal_archive(app: &App, cluster: &Cluster, new: &NewCluster) -> Result<Option<Keeping>> {
    let mut wanted = new.pitr.clone();
    if !wanted.on {
        return Ok(None);
    }
    if wanted.storages.is_empty() {
        wanted.storages = new.schedule.storages.clone().unwrap_or_default();
    }
    pitr::wanted(app, cluster, &wanted).await
}

/// How it would be backed up, in words.
pub async fn plan_backups(app: &App, project: &Project, deployment: &Deployment, new: &NewCluster) -> Result<Vec<String>> {
    let cluster = clusters::cluster_row(app, project, deployment);
    let mut sentences = vec![schedules::first_sentence(app, &cluster, new.schedule.clone()).await?];
    if let Some(Keeping { keep_days, .. }) = wal_archive(app, &cluster, new).await? {
        sentences.push(format!("point-in-time recovery (PITR) is enabled; it covers at least the last {keep_days} days"));
    }
    Ok(sentences)
}

/// What suits the plan or the machine, for settings of a new cluster that were not chosen.
pub async fn for_new(app: &App, deployment: &Deployment, new: &NewCluster) -> Result<Vec<RecommendedSetting>> {
    let Deployment { engine, version, plan, hosts, .. } = deployment;
    let mut all = requests::settings::recommended(app, (engine, version, plan.as_ref()), hosts, true).await?;
    all.retain(|r| !new.settings.contains_key(&r.name));
    Ok(all)
}
