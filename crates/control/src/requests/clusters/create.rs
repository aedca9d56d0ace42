//! Creating a cluster: the plan, the checks and the rows.

use crate::{
    Actor, App,
    ops::{
        backups::first_backup,
        clusters::create_cluster::{self, CreateCluster},
        hosts::on_machines::{self, OnMachines},
        submit,
    },
    plan::{
        self,
        clusters::sizes,
        hosts::{
            builds::{Exposure, require_accepted},
            placement::Placement,
        },
        nodes::multi_primary,
    },
    requests::{
        self,
        backups::{pitr, schedules},
        clusters::{maintenance_window::WindowChange, protection},
        hosts::machines::{self, PlannedRental, RentalRequest, SpreadRule},
    },
    services::{
        backups::cluster_storages,
        clusters::{self, Deployment, MAX_REPLICAS, gateways, plans},
        hosts::engines,
    },
};
use mainstay_model::{
    ActionKind, AllowEntry, ClusterId, ClusterName, Error, ErrorCode, HostId, Message, OperationId,
    Result, StorageId,
    amount::approximate_size,
    build::EngineBuild,
    cluster::{Cluster, ClusterMode},
    engine::RecommendedSetting,
    locale,
    project::Project,
    text::pluralize,
    wal::PitrConfig,
};
use mainstay_operations::LockMode;
use mainstay_store as store;
use std::collections::BTreeMap;

/// The options of `cluster create`.
#[derive(Debug, Clone, Default)]
pub struct NewCluster {
    pub name: String,
    pub engine: String,
    pub version: Option<String>,
    /// Whether a build is installed, if no installed version matches.
    pub install: bool,
    /// The IDs of the known holes that the build may have.
    pub accept_vulnerabilities: Vec<String>,
    pub mode: Option<ClusterMode>,
    pub replicas: Option<u32>,
    pub shards: Option<u32>,
    pub auto_failover: Option<bool>,
    /// Name of the plan that gives its nodes their size. `None`: they share the whole machine.
    pub plan: Option<String>,
    /// Names of hosts: one for all nodes, or one for each. Empty: they are spread.
    pub hosts: Vec<String>,
    /// In place of `hosts` and `plan`: a new machine for each node.
    pub machines: Option<RentalRequest>,
    /// The collation of text, for engines that have the choice.
    pub locale: Option<String>,
    pub settings: BTreeMap<String, String>,
    pub allow_list: Vec<AllowEntry>,
    /// `None`: yes, if the endpoint is at a network address.
    pub require_tls: Option<bool>,
    pub maintenance_window: WindowChange,
    /// Names or IDs. `None`: `local`, and an off-site storage if the project has one.
    pub storages: Option<Vec<String>>,
    pub schedule: schedules::SetSchedule,
    /// `None`: on, if the engine and the mode have it. Where no storage is named, the WAL goes
    /// where the schedule's backups go.
    pub pitr: Option<pitr::PitrRequest>,
    /// Whether the creation ends with a backup. `None`: yes.
    pub first_backup: Option<bool>,
}

impl NewCluster {
    pub fn has_first_backup(&self, app: &App) -> bool {
        self.first_backup.unwrap_or(app.options.protects_by_default)
    }
}

/// Returns the mode and the number of replicas, which is per shard in a sharded cluster. Each is
/// derived from the other if it is missing. Fails if the options contradict each other.
async fn mode_and_replicas(app: &App, new: &NewCluster) -> Result<(ClusterMode, u32)> {
    let is_sharded = new.shards.is_some() || new.mode == Some(ClusterMode::Sharded);
    let default_replicas = match new.mode {
        _ if is_sharded => 1,
        None | Some(ClusterMode::Single) => 0,
        Some(ClusterMode::PrimaryReplica | ClusterMode::Sharded) => 1,
        // Two of three are a majority when one fails.
        Some(ClusterMode::MultiPrimary) => 2,
    };
    let replicas = new.replicas.unwrap_or(default_replicas);
    let engine_entry = engines::get(app, &new.engine).await.ok();
    if let Some(entry) = engine_entry.as_ref().filter(|entry| entry.is_attached()) {
        let attach = ActionKind::AttachCluster.action();
        let why = format!(
            "Mainstay does not run {}; to back up a cluster that runs already, use {attach}",
            entry.title
        );
        return Err(Error::invalid("engine", why).with_action(attach));
    }
    let modes = engine_entry.map(|entry| entry.modes).unwrap_or_default();
    // An engine whose only mode with several nodes is multi-primary gets that one.
    let replicated_mode = if modes == [ClusterMode::Single, ClusterMode::MultiPrimary] {
        ClusterMode::MultiPrimary
    } else {
        ClusterMode::PrimaryReplica
    };
    let mode = new.mode.unwrap_or(if replicas > 0 { replicated_mode } else { ClusterMode::Single });
    if replicas > MAX_REPLICAS {
        return Err(Error::invalid(
            "replicas",
            format!("the number of replicas must be 0 to {MAX_REPLICAS}"),
        ));
    }
    match (is_sharded, new.mode, new.auto_failover) {
        (false, ..) => {}
        (true, Some(mode), _) if mode != ClusterMode::Sharded => {
            return Err(Error::invalid(
                "mode",
                "a cluster with shards has the mode sharded; leave the mode out",
            ));
        }
        (true, _, Some(false)) => {
            return Err(Error::invalid("auto_failover", "shards always fail over by themselves"));
        }
        (true, ..) => return Ok((ClusterMode::Sharded, replicas)),
    }
    if mode == ClusterMode::Single && replicas > 0 {
        return Err(Error::invalid(
            "replicas",
            format!("a single cluster has no replicas; use the mode {}", replicated_mode.as_str()),
        ));
    }
    if mode != ClusterMode::Single && replicas == 0 {
        return Err(Error::invalid(
            "replicas",
            format!("the mode {} needs at least one node besides the first", mode.as_str()),
        ));
    }
    Ok((mode, replicas))
}

/// Validates the request, and returns what would be created, with the machines to rent if it asks
/// for new ones. Nothing is saved.
pub async fn plan_create(
    app: &App,
    project: &Project,
    new: &NewCluster,
) -> Result<(Deployment, Option<PlannedRental>)> {
    let name = ClusterName::parse(&new.name)?;
    let (mode, replicas) = mode_and_replicas(app, new).await?;
    let mut new = new.clone();
    // New machines have no engine installed, so the version must be that of a build.
    if new.machines.is_some() {
        new.version =
            Some(engines::choose_build(app, &new.engine, new.version.as_deref(), mode).await?);
    }
    let new = &new;
    // Whether the user allows the download is checked last, by `install_warning`.
    let may_install = true;
    let (entry, version) =
        engines::choose(app, &new.engine, new.version.as_deref(), mode, may_install).await?;
    if new.locale.is_some() && !entry.capabilities.iter().any(|c| c == "locale") {
        return Err(Error::invalid(
            "locale",
            format!("{} sorts by bytes and does not support a locale", entry.title),
        ));
    }
    // The locale, the settings and the window are only validated here. `submit_planned` saves them.
    new.locale.as_deref().map(locale::parse).transpose()?;
    let settings =
        requests::clusters::settings::normalize(app, (&entry.name, &version), &new.settings)
            .await?;
    if app.cluster_by_name(&project.id, name.as_str()).await.is_ok() {
        return Err(Error::conflict(
            ErrorCode::NameTaken,
            format!("project {} already has a cluster named {name}", project.name),
        ));
    }
    if protection::requires_tls(app, new.require_tls) {
        gateways::require_tls_support(app, &ClusterId::new()).await?;
    }
    protection::window(app, &entry.name, &new.maintenance_window).await?;
    let plan = plans::choose(app, new.plan.as_deref()).await?;
    let experimental = entry.experimental_note();
    let download =
        entry.builds.iter().find(|build| !build.installed && build.pinned_version() == version);
    let mut deployment = Deployment {
        name,
        engine: entry.name.clone(),
        version,
        mode,
        replicas,
        shards: (mode == ClusterMode::Sharded)
            .then(|| new.shards.unwrap_or(plan::nodes::shards::MIN_SHARDS_FOR_FAILOVER as u32)),
        port: entry.default_port,
        plan,
        hosts: vec![],
        warnings: vec![],
    };
    let (rental, mut warnings) = match &new.machines {
        Some(rental_request) => (
            Some(place_on_new_machines(app, &mut deployment, new, rental_request).await?),
            unreachable_warnings(app, new),
        ),
        None => (None, place_on_hosts(app, project, &mut deployment, new, &settings).await?),
    };
    warnings.extend(rental.iter().flat_map(|rental| rental.warnings.clone()));
    let exposure = match mode {
        ClusterMode::Sharded => Exposure::NewShardedCluster,
        _ => Exposure::NewCluster,
    };
    require_accepted(&entry, &deployment.version, exposure, &new.accept_vulnerabilities)?;
    warnings.extend(install_warning(app, new, mode, download).await?);
    let is_chosen = |build: &&EngineBuild| build.pinned_version() == deployment.version;
    let installed = entry.builds.iter().filter(|build| build.installed).find(is_chosen);
    warnings.extend(installed.and_then(EngineBuild::warning));
    if mode == ClusterMode::MultiPrimary {
        warnings.extend(multi_primary::node_count_warning(replicas + 1));
        warnings.extend(entry.multi_primary_notes.clone());
    }
    let mut warnings: Vec<Message> = warnings.into_iter().map(Message::from).collect();
    warnings.extend(
        deployment
            .shards
            .into_iter()
            .flat_map(|shards| plan::nodes::shards::warnings(shards as usize, replicas as usize)),
    );
    warnings.extend(entry.backup_note.map(|note| Message::new(note, entry.backup_note_actions)));
    warnings.extend(experimental.map(Message::from));
    deployment.warnings = warnings;
    Ok((deployment, rental))
}

/// Chooses the hosts, and returns the warnings.
async fn place_on_hosts(
    app: &App,
    project: &Project,
    deployment: &mut Deployment,
    new: &NewCluster,
    settings: &BTreeMap<String, String>,
) -> Result<Vec<String>> {
    let Placement { mut warnings, hosts, .. } = choose_hosts(app, project, deployment, new).await?;
    requests::clusters::settings::validate_on_hosts(
        app,
        (&deployment.engine, &deployment.version),
        &hosts,
        settings,
        settings,
    )
    .await?;
    deployment.hosts = hosts;
    if app.agent.is_single_host() {
        let host = app.first_host_description().await?.host;
        warnings.extend(
            deployment
                .plan
                .as_ref()
                .and_then(|p| sizes::total_memory_warning(p, deployment.hosts.len() as u32, &host)),
        );
        warnings.extend(
            (deployment.mode != ClusterMode::Single)
                .then(|| "all nodes run on this host: if it fails, the cluster is down".into()),
        );
    }
    Ok(warnings)
}

/// Plans one new machine for each node, and gives the nodes the size of those machines.
async fn place_on_new_machines(
    app: &App,
    deployment: &mut Deployment,
    new: &NewCluster,
    rental_request: &RentalRequest,
) -> Result<PlannedRental> {
    if !new.hosts.is_empty() || new.plan.is_some() {
        return Err(Error::invalid(
            "machines",
            "new machines take the place of hosts and plan; leave those out",
        ));
    }
    deployment.shards.map_or(Ok(()), |shards| clusters::validate_shard_count(app, shards))?;
    let copies = deployment.replicas as usize + 1;
    let count = deployment.shards.unwrap_or(1) as usize * copies;
    let rental =
        machines::plan(app, rental_request, count, None, &SpreadRule::InRowsOf(copies)).await?;
    deployment.plan = Some(rental.plan.node_size());
    Ok(rental)
}

/// Warns if clients could not reach a cluster on rented machines.
fn unreachable_warnings(app: &App, new: &NewCluster) -> Vec<String> {
    match app.options.endpoint_address {
        None => vec!["only programs on the hosts themselves can connect; for others, start Mainstay with --endpoint-address".into()],
        Some(_) if new.allow_list.is_empty() => {
            vec!["the provider's firewall lets no client reach the new machines until the cluster has an allow-list".into()]
        }
        Some(_) => vec![],
    }
}

/// Returns the warning about a build that has to be installed. The build is offered only after all
/// other checks, so that no download is in vain.
async fn install_warning(
    app: &App,
    new: &NewCluster,
    mode: ClusterMode,
    missing: Option<&EngineBuild>,
) -> Result<Option<String>> {
    let Some(build) = missing else { return Ok(None) };
    // This fails with the offer to install the build, unless the user has allowed that.
    engines::choose(app, &new.engine, new.version.as_deref(), mode, new.install).await?;
    Ok(Some(format!(
        "{} will be installed first: {} to download, {} on disk{}",
        build.label(),
        approximate_size(build.download_bytes),
        approximate_size(build.disk_bytes),
        build.warning().map(|warning| format!(". {warning}")).unwrap_or_default()
    )))
}

/// Returns the hosts on which the cluster's nodes would be.
pub async fn choose_hosts(
    app: &App,
    project: &Project,
    deployment: &Deployment,
    new: &NewCluster,
) -> Result<Placement> {
    let cluster = clusters::new_cluster_record(app, project, deployment);
    clusters::choose_hosts(app, &cluster, deployment.shards, deployment.replicas + 1, &new.hosts)
        .await
}

pub async fn create(
    app: &App,
    by: &Actor,
    project: &Project,
    new: NewCluster,
) -> Result<(Cluster, OperationId)> {
    let planned = plan_create(app, project, &new).await?;
    submit_planned(app, by, project, new, planned).await
}

/// Saves the cluster that [`plan_create`] has planned, with its nodes, accounts and schedule, and
/// submits its creation in the same transaction.
pub async fn submit_planned(
    app: &App,
    by: &Actor,
    project: &Project,
    new: NewCluster,
    (mut deployment, rental): (Deployment, Option<PlannedRental>),
) -> Result<(Cluster, OperationId)> {
    deployment.version =
        crate::services::hosts::found_builds::resolve_version(app, &deployment.version).await?;
    let mut cluster = clusters::new_cluster_record(app, project, &deployment);
    cluster.auto_failover = new.auto_failover.unwrap_or(true);
    cluster.setup.locale = new.locale.as_deref().map(locale::parse).transpose()?;
    for recommendation in recommended_settings(app, &deployment, &new).await? {
        cluster.settings.insert(recommendation.name.clone(), recommendation.value);
        cluster.setup.reasons.insert(recommendation.name, recommendation.reason);
    }
    let release = (deployment.engine.as_str(), deployment.version.as_str());
    cluster
        .settings
        .extend(requests::clusters::settings::normalize(app, release, &new.settings).await?);
    cluster.setup.storages = choose_storages(app, project, &new).await?;
    cluster.pitr = initial_pitr_config(app, &cluster, &new).await?;
    let first_backup = match new.has_first_backup(app) {
        true => first_backup::Progress::Awaited,
        false => first_backup::Progress::Skipped,
    };
    cluster.allow_list = new.allow_list;
    cluster.setup.require_tls = protection::requires_tls(app, new.require_tls);
    cluster.setup.is_tls_by_default = cluster.setup.require_tls && new.require_tls.is_none();
    cluster.setup.maintenance_window =
        protection::window(app, &cluster.engine, &new.maintenance_window).await?.map(Box::new);
    let shards = deployment.shards;
    let count = deployment.replicas + 1;
    let nodes = match &rental {
        // Until the machines are ready, the nodes are on hosts that never exist: a machine that
        // fails must not seem to have a node.
        Some(rental) => clusters::new_node_records_on(
            app,
            &mut cluster,
            shards,
            count,
            rental.hosts.iter().map(|_| Some(HostId::new())).collect(),
        ),
        None => clusters::new_node_records(app, &mut cluster, shards, count, &new.hosts).await?,
    };
    let accounts = clusters::new_accounts(app, &cluster).await?;
    let state = create_cluster::State {
        cluster: cluster.id.clone(),
        default_port: deployment.port,
        placing: Default::default(),
        with_read_only: deployment.replicas > 0,
        first_backup,
    };
    let subject = Some(submit::subject(&cluster));
    let submit = match rental {
        Some(PlannedRental { hosts, .. }) => {
            let state = on_machines::State {
                hosts,
                nodes: nodes.iter().map(|node| node.id.clone()).collect(),
                is_placed: false,
                then: state,
            };
            submit::submission::<OnMachines<CreateCluster>>(
                &state,
                subject,
                LockMode::Exclusive,
                &by.name,
            )?
        }
        None => {
            submit::submission::<CreateCluster>(&state, subject, LockMode::Exclusive, &by.name)?
        }
    };
    let mut tx = app.store.begin_write().await?;
    clusters::insert_rows(app, &mut tx, &cluster, &nodes, &accounts).await?;
    schedules::insert_first(app, &mut tx, &cluster, new.schedule).await?;
    let operation = app.runner.submit_in(&mut tx, submit).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok((cluster, operation))
}

async fn choose_storages(app: &App, project: &Project, new: &NewCluster) -> Result<Vec<StorageId>> {
    let mut conn = app.store.read().await?;
    match &new.storages {
        Some(named) => cluster_storages::resolve(&mut conn, &project.id, named).await,
        None => {
            cluster_storages::defaults_for_new_cluster(
                &mut conn,
                &project.id,
                new.schedule.storages.as_deref(),
            )
            .await
        }
    }
}

/// Returns the settings for point-in-time recovery, or `None` if it is off. The storages are not
/// contacted: WAL archiving keeps trying if one cannot be reached.
async fn initial_pitr_config(
    app: &App,
    cluster: &Cluster,
    new: &NewCluster,
) -> Result<Option<PitrConfig>> {
    let mut wanted = match &new.pitr {
        Some(chosen) => chosen.clone(),
        None => protection::default_pitr(app, cluster).await?,
    };
    if !wanted.on {
        return Ok(None);
    }
    if wanted.storages.is_empty() {
        wanted.storages = new.schedule.storages.clone().unwrap_or_default();
    }
    pitr::resolve_config(app, cluster, &wanted).await
}

/// How a new cluster would be backed up.
pub struct PlannedBackups {
    pub schedule: schedules::ScheduleView,
    /// `None` without point-in-time recovery.
    pub pitr_keep_days: Option<i64>,
}

impl PlannedBackups {
    /// Returns the sentences for the summary of the creation.
    pub fn describe(&self) -> Vec<String> {
        let schedules::ScheduleView { schedule, storages, .. } = &self.schedule;
        let retention = schedule.retention.days.map_or("backups are kept".into(), |days| {
            format!("each backup is kept {}", pluralize(days, "day"))
        });
        let storages = storages.join(" and ");
        let backups = format!("backed up {}; {retention} in storage {storages}", schedule.timing);
        let pitr = self.pitr_keep_days.map(|days| {
            format!(
                "point-in-time recovery (PITR) will be enabled; it will cover at least the last {}",
                pluralize(days, "day")
            )
        });
        std::iter::once(backups).chain(pitr).collect()
    }
}

pub async fn plan_backups(
    app: &App,
    project: &Project,
    deployment: &Deployment,
    new: &NewCluster,
) -> Result<PlannedBackups> {
    let mut cluster = clusters::new_cluster_record(app, project, deployment);
    cluster.setup.storages = choose_storages(app, project, new).await?;
    let schedule = schedules::plan_first_schedule(app, &cluster, new.schedule.clone()).await?;
    let pitr = initial_pitr_config(app, &cluster, new).await?;
    Ok(PlannedBackups { schedule, pitr_keep_days: pitr.map(|config| config.keep_days) })
}

/// Returns the recommendations for the plan or the machine, for those settings of a new cluster
/// that the user did not choose.
pub async fn recommended_settings(
    app: &App,
    deployment: &Deployment,
    new: &NewCluster,
) -> Result<Vec<RecommendedSetting>> {
    let Deployment { engine, version, plan, hosts, .. } = deployment;
    let mut all = requests::clusters::settings::recommend_for_hosts(
        app,
        (engine, version, plan.as_ref()),
        hosts,
        requests::clusters::settings::Nodes::New,
    )
    .await?;
    all.retain(|r| !new.settings.keys().any(|name| name.eq_ignore_ascii_case(&r.name)));
    Ok(all)
}
