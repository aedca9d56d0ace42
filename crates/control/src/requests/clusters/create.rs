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
        backups::{pitr, schedules},
        call::{Call, Plan, Preview, Reply},
        clusters::{allow_list, maintenance_window::describe_window, protection, settings},
        hosts::machines::{self, PlannedRental, SpreadRule},
    },
    services::{
        backups::cluster_storages,
        clusters::{self, Deployment, MAX_REPLICAS, gateways, plans},
        hosts::engines,
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, ClusterId, ClusterName, Error, ErrorCode, HostId, Message, OperationId, Result,
    StorageId,
    amount::approximate_size,
    build::{EngineBuild, plain_version, split_engine},
    cluster::{Cluster, ClusterMode},
    engine::RecommendedSetting,
    locale,
    maintenance::MaintenanceWindow,
    project::Project,
    schedule::Schedule,
    text::pluralize,
    wal::PitrConfig,
};
use mainstay_operations::LockMode;
use mainstay_store as store;
use std::collections::BTreeMap;

pub async fn create_cluster(call: Call, mut new: dto::CreateCluster) -> Result<Plan> {
    (new.engine, new.version) = split_engine(&new.engine, new.version.as_deref())?;
    new.machines = new.machines.map(|order| machines::order(&call, order)).transpose()?;
    // These two are refused before any host or provider is asked.
    allow_list::entries(new.allow_list.clone())?;
    new.schedule.iter().try_for_each(schedules::validate)?;
    let (deployment, rental) = plan_create(&call.app, &call.project, &new).await?;
    let preview = call.preview(preview_creation(&call, &new, &deployment, rental.as_ref())).await?;
    Ok(Plan::new(preview, async move {
        let app = &call.app;
        let requested_settings = new.settings.clone();
        let (cluster, operation) =
            submit_planned(app, &call.actor, &call.project, new, (deployment, rental)).await?;
        call.on("cluster", cluster.id.as_str(), cluster.name.as_str());
        let entry = engines::get(app, &cluster.engine).await.ok();
        let experimental = entry.and_then(|entry| entry.experimental_note());
        let release = (cluster.engine.as_str(), cluster.version.as_str());
        let unit_warnings =
            settings::assumed_units(app, release, &requested_settings).await.unwrap_or_default();
        let reply = Reply::creating(operation, "cluster", cluster.id.as_str());
        Ok(reply.warn(unit_warnings).warn(experimental))
    }))
}

/// Names the hosts, backups and settings that the cluster gets.
async fn preview_creation(
    call: &Call,
    new: &dto::CreateCluster,
    deployment: &Deployment,
    rental: Option<&PlannedRental>,
) -> Result<Preview> {
    let app = &call.app;
    let project = &call.project;
    let summary = describe_deployment(app, deployment).await?;
    let mut cluster = clusters::new_cluster_record(app, project, deployment);
    cluster.setup.storages = choose_storages(app, project, new).await?;
    let wanted_schedule = new.schedule.clone().unwrap_or_default();
    let (schedule, storages) =
        schedules::plan_first_schedule(app, &cluster, wanted_schedule).await?;
    let pitr_config = initial_pitr_config(app, &cluster, new).await?;
    let pitr_keep_days = pitr_config.map(|config| config.keep_days);
    let recommended: Vec<String> = recommended_settings(app, deployment, new)
        .await?
        .into_iter()
        .map(|setting| format!("{}={}: {}", setting.name, setting.value, setting.reason))
        .collect();
    let release = (deployment.engine.as_str(), deployment.version.as_str());
    let unit_warnings = settings::assumed_units(app, release, &new.settings).await?;
    let preview = match rental {
        Some(rental) => {
            Preview::of::<OnMachines<CreateCluster>>(summary).also(rental.sentence.clone())
        }
        None if app.agent.is_single_host() => Preview::of::<CreateCluster>(summary),
        None => {
            let hosts = choose_hosts(app, project, deployment, new).await?.names.join(", ");
            Preview::of::<CreateCluster>(summary).also(format!("hosts of the nodes: {hosts}"))
        }
    };
    let require_tls = protection::requires_tls(app, new.require_tls);
    let window = window(app, &deployment.engine, new).await?;
    let preview = preview
        .without(if has_first_backup(app, new) { &[] } else { &[first_backup::FIRST_BACKUP] })
        .hiding(if deployment.replicas == 0 { &["seed_replicas"] } else { &[] })
        .warn(deployment.warnings.clone())
        .warn(unit_warnings)
        .also(describe_backups(&schedule, &storages))
        .also_all(pitr_keep_days.map(describe_pitr))
        .also_all(require_tls.then_some("clients must use TLS"))
        .also_all(window.as_ref().map(describe_window))
        .also_all(recommended.clone());
    Ok(preview.creating(dto::PlannedCluster {
        version: plain_version(&deployment.version).into(),
        require_tls,
        backup_times: schedule.timing.times().iter().map(ToString::to_string).collect(),
        backup_keep_days: schedule.retention.days,
        backup_storages: storages,
        pitr_keep_days,
        maintenance_window: window.map(|setting| dto::MaintenanceWindow {
            window: setting.window.to_string(),
            time_zone: setting.window.begins.time_zone.clone(),
            auto_upgrade: setting.auto_upgrade,
            weekly_restart: setting.weekly_restart,
            next_begins_at: None,
            next_ends_at: None,
        }),
        recommended_settings: recommended,
    }))
}

async fn describe_deployment(app: &App, deployment: &Deployment) -> Result<String> {
    let Deployment { engine, name, plan, shards, .. } = deployment;
    let version = plain_version(&deployment.version);
    let size = plan.as_ref().map(|plan| format!(", plan {}", plan.name)).unwrap_or_default();
    let replicas = pluralize(deployment.replicas, "replica");
    let nodes = match *shards {
        Some(shards) => format!("{} with {replicas} each", pluralize(shards, "shard")),
        None => replicas,
    };
    let mode = deployment.mode.label(engines::needs_quorum(app, engine).await?);
    Ok(format!("{engine} {version} cluster {name}, mode {mode}, {nodes}{size}"))
}

fn describe_backups(schedule: &Schedule, storages: &[String]) -> String {
    let retention = schedule.retention.days.map_or("backups are kept".into(), |days| {
        format!("each backup is kept {}", pluralize(days, "day"))
    });
    format!("backed up {}; {retention} in storage {}", schedule.timing, storages.join(" and "))
}

fn describe_pitr(keep_days: i64) -> String {
    format!(
        "point-in-time recovery (PITR) will be enabled; it will cover at least the last {}",
        pluralize(keep_days, "day")
    )
}

/// Returns the mode and the number of replicas, which is per shard in a sharded cluster. Each is
/// derived from the other if it is missing. Fails if the options contradict each other.
async fn mode_and_replicas(app: &App, new: &dto::CreateCluster) -> Result<(ClusterMode, u32)> {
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
    new: &dto::CreateCluster,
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
    let settings = settings::normalize(app, (&entry.name, &version), &new.settings).await?;
    if app.cluster_by_name(&project.id, name.as_str()).await.is_ok() {
        return Err(Error::conflict(
            ErrorCode::NameTaken,
            format!("project {} already has a cluster named {name}", project.name),
        ));
    }
    if protection::requires_tls(app, new.require_tls) {
        // The cluster has no ID yet. Any ID will do, as only the gateways' certificates matter.
        gateways::require_tls_support(app, &ClusterId::new()).await?;
    }
    window(app, &entry.name, new).await?;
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
    new: &dto::CreateCluster,
    settings: &BTreeMap<String, String>,
) -> Result<Vec<String>> {
    let Placement { mut warnings, hosts, .. } = choose_hosts(app, project, deployment, new).await?;
    settings::validate_on_hosts(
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
    new: &dto::CreateCluster,
    rental_request: &dto::MachineOrder,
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
fn unreachable_warnings(app: &App, new: &dto::CreateCluster) -> Vec<String> {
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
    new: &dto::CreateCluster,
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
async fn choose_hosts(
    app: &App,
    project: &Project,
    deployment: &Deployment,
    new: &dto::CreateCluster,
) -> Result<Placement> {
    let cluster = clusters::new_cluster_record(app, project, deployment);
    clusters::choose_hosts(app, &cluster, deployment.shards, deployment.replicas + 1, &new.hosts)
        .await
}

pub async fn create(
    app: &App,
    by: &Actor,
    project: &Project,
    new: dto::CreateCluster,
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
    new: dto::CreateCluster,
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
    cluster.settings.extend(settings::normalize(app, release, &new.settings).await?);
    cluster.setup.storages = choose_storages(app, project, &new).await?;
    cluster.pitr = initial_pitr_config(app, &cluster, &new).await?;
    let first_backup = match has_first_backup(app, &new) {
        true => first_backup::Progress::Awaited,
        false => first_backup::Progress::Skipped,
    };
    cluster.allow_list = allow_list::entries(new.allow_list.clone())?;
    cluster.setup.require_tls = protection::requires_tls(app, new.require_tls);
    cluster.setup.is_tls_by_default = cluster.setup.require_tls && new.require_tls.is_none();
    cluster.setup.maintenance_window = window(app, &cluster.engine, &new).await?.map(Box::new);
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
    schedules::insert_first(app, &mut tx, &cluster, new.schedule.unwrap_or_default()).await?;
    let operation = app.runner.submit_in(&mut tx, submit).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok((cluster, operation))
}

fn has_first_backup(app: &App, new: &dto::CreateCluster) -> bool {
    new.first_backup.unwrap_or(app.options.protects_by_default)
}

async fn window(
    app: &App,
    engine: &str,
    new: &dto::CreateCluster,
) -> Result<Option<MaintenanceWindow>> {
    protection::window(app, engine, &new.maintenance_window.clone().unwrap_or_default()).await
}

/// The storages that the request names for the schedule.
fn schedule_storages(new: &dto::CreateCluster) -> Option<&[String]> {
    new.schedule.as_ref()?.storages.as_deref()
}

async fn choose_storages(
    app: &App,
    project: &Project,
    new: &dto::CreateCluster,
) -> Result<Vec<StorageId>> {
    let mut conn = app.store.read().await?;
    match &new.storages {
        Some(named) => cluster_storages::resolve(&mut conn, &project.id, named).await,
        None => {
            cluster_storages::defaults_for_new_cluster(
                &mut conn,
                &project.id,
                schedule_storages(new),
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
    new: &dto::CreateCluster,
) -> Result<Option<PitrConfig>> {
    let mut wanted = match &new.point_in_time {
        Some(chosen) => chosen.clone(),
        None => protection::default_pitr(app, cluster).await?,
    };
    if !wanted.on {
        return Ok(None);
    }
    if wanted.storages.is_empty() {
        wanted.storages = schedule_storages(new).unwrap_or_default().to_vec();
    }
    pitr::resolve_config(app, cluster, &wanted).await
}

/// Returns the recommendations for the plan or the machine, for those settings of a new cluster
/// that the user did not choose.
async fn recommended_settings(
    app: &App,
    deployment: &Deployment,
    new: &dto::CreateCluster,
) -> Result<Vec<RecommendedSetting>> {
    let Deployment { engine, version, plan, hosts, .. } = deployment;
    let mut all = settings::recommend_for_hosts(
        app,
        (engine, version, plan.as_ref()),
        hosts,
        settings::Nodes::New,
    )
    .await?;
    all.retain(|r| !new.settings.keys().any(|name| name.eq_ignore_ascii_case(&r.name)));
    Ok(all)
}
