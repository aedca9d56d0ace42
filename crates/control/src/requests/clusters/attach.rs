//! Attaching a cluster that runs without Mainstay, so that it is backed up. Attaching it again
//! changes its settings or its login.

use crate::{
    Actor, App,
    ops::{clusters::attach, submit},
    plan,
    requests::{
        backups::{self, schedules},
        call::{Call, Plan, Preview, Reply},
    },
    services::{
        clusters::{
            self, Deployment,
            topology::{self, Topology},
        },
        hosts::engines,
    },
};
use mainstay_api_types as dto;
use mainstay_drivers::{
    attached::URL_SETTING,
    egress::{EgressPolicy, host_and_port},
};
use mainstay_model::{
    ActionKind, ClusterName, Error, ErrorCode, OperationId, OptionalExtension, Result, Secret,
    cluster::{ClusterMode, SocketAddress},
    credentials::Credentials,
    engine::EngineEntry,
    project::Project,
    retention::{BackupPolicy, Retention},
};
use mainstay_operations::LockMode;
use mainstay_rpc::verbs::CheckAttached;
use mainstay_store as store;
use std::collections::BTreeMap;

pub async fn attach_cluster(call: Call, request: dto::AttachCluster) -> Result<Plan> {
    if request.user.is_some() != request.password.is_some() {
        return Err(Error::invalid("user", "give both user and password, or neither"));
    }
    let schedule = request.schedule.clone().unwrap_or_default();
    schedules::validate(&schedule)?;
    let entry = engines::get(&call.app, &request.engine).await.ok();
    let experimental = entry.and_then(|entry| entry.experimental_note());
    let (topology, is_new) = plan_attach(&call.app, &call.project, request).await?;
    let cluster = &topology.cluster;
    let outcome = if is_new { "can be attached" } else { "can get these settings" };
    let preview = Preview::of::<attach::AttachCluster>(format!(
        "the {} cluster {} at {} answers and {outcome}",
        cluster.engine, cluster.name, cluster.read_write
    ));
    let effect = async move {
        let operation = save(&call.app, &call.actor, &topology, is_new, schedule).await?;
        let cluster = &topology.cluster;
        call.on("cluster", cluster.id.as_str(), cluster.name.as_str());
        Ok(Reply::creating(operation, "cluster", cluster.id.as_str()))
    };
    Ok(Plan::new(preview, effect).warn(experimental))
}

/// Returns the steps with which a user restores the backup of an attached cluster.
pub async fn show_restore_steps(call: Call, id: String) -> Result<dto::RestoreSteps> {
    let backup = backups::lookup::resolve(&call.app, &call.project.id, &id).await?;
    let steps = backups::restore_steps(&call.app, &backup).await?;
    Ok(dto::RestoreSteps { backup: backup.id.to_string(), steps })
}

/// Checks that the cluster answers. Returns the rows as they would be, and whether they are new.
async fn plan_attach(
    app: &App,
    project: &Project,
    attachment: dto::AttachCluster,
) -> Result<(Topology, bool)> {
    let name = ClusterName::parse(&attachment.name)?;
    let (entry, version) =
        engines::choose(app, &attachment.engine, None, ClusterMode::Single, false).await?;
    if !entry.is_attached() {
        let create = ActionKind::CreateCluster.action();
        let why = format!("Mainstay runs {} itself; use {create}", entry.title);
        return Err(Error::invalid("engine", why).with_action(create));
    }
    let existing = app.cluster_by_name(&project.id, name.as_str()).await.optional()?;
    let mut topology = match &existing {
        None => new_rows(app, project, name, &entry, version).await?,
        Some(cluster) if cluster.engine == entry.name => {
            clusters::require_not_deleted(cluster).and(topology::load(app, &cluster.id).await)?
        }
        Some(_) => {
            return Err(Error::conflict(
                ErrorCode::NameTaken,
                format!("project {} already has a cluster named {name}", project.name),
            ));
        }
    };
    let cluster = &mut topology.cluster;
    cluster
        .settings
        .extend(plan::clusters::settings::validate_and_normalize(&entry, &attachment.settings)?);
    cluster.settings.retain(|_, value| !value.is_empty());
    cluster.read_write = validate_addresses(app, &entry, &cluster.settings).await?;
    if let Some((user, password)) = attachment.user.zip(attachment.password.map(Secret::new)) {
        topology.accounts.user = Credentials { user, password, database: None };
    }
    app.agent.call(&CheckAttached { plan: topology.primary_plan()? }).await?;
    Ok((topology, existing.is_none()))
}

/// Builds the rows of a newly attached cluster without saving them. It has one node, which only
/// stands for the external cluster.
async fn new_rows(
    app: &App,
    project: &Project,
    name: ClusterName,
    entry: &EngineEntry,
    version: String,
) -> Result<Topology> {
    let deployment = Deployment {
        name,
        engine: entry.name.clone(),
        version,
        mode: ClusterMode::Single,
        replicas: 0,
        shards: None,
        port: 0,
        plan: None,
        hosts: vec![],
        warnings: vec![],
    };
    let mut cluster = clusters::new_cluster_record(app, project, &deployment);
    cluster.setup.attached = true;
    cluster.auto_failover = false;
    let mut nodes = clusters::new_node_records(app, &mut cluster, None, 1, &[]).await?;
    // The node is on the first host, which holds its directories, and it listens nowhere.
    nodes.iter_mut().for_each(|node| (node.host, node.address.host) = (None, "0.0.0.0".into()));
    let mut accounts = clusters::new_accounts(app, &cluster).await?;
    accounts.user = Credentials { user: String::new(), password: Secret::new(""), database: None };
    Ok(Topology { cluster, nodes, accounts, hosts: Default::default() })
}

/// Checks the URLs in the settings against the egress policy, because users choose them. Returns
/// the address of the main one, which is the setting `url`.
async fn validate_addresses(
    app: &App,
    entry: &EngineEntry,
    settings: &BTreeMap<String, String>,
) -> Result<SocketAddress> {
    let mut main = None;
    for parameter in
        entry.parameters.iter().filter(|parameter| parameter.name.ends_with(URL_SETTING))
    {
        let field = format!("settings.{}", parameter.name);
        let url = settings.get(&parameter.name).unwrap_or(&parameter.default);
        if !url.is_empty() {
            let (host, port) = host_and_port(&field, url)?;
            EgressPolicy::new(app.options.own_addresses.clone())
                .resolve(&field, &host, port)
                .await?;
            main = main.or((parameter.name == URL_SETTING).then_some(SocketAddress { host, port }));
        }
    }
    main.ok_or_else(|| {
        Error::invalid(
            "settings.url",
            format!(
                "the setting url is missing; `mainstay engine show {}` lists the settings",
                entry.name
            ),
        )
    })
}

/// Saves the cluster, or its changed settings and login, and starts the operation that registers
/// it.
async fn save(
    app: &App,
    by: &Actor,
    topology: &Topology,
    is_new: bool,
    mut schedule: dto::SetSchedule,
) -> Result<OperationId> {
    let Topology { cluster, nodes, accounts, .. } = topology;
    let keep_last =
        engines::properties(app, &cluster.engine).await?.and_then(|facts| facts.retention_count);
    let state =
        attach::State { cluster: cluster.id.clone(), node: topology.primary()?.id.clone(), is_new };
    let submit = submit::submission::<attach::AttachCluster>(
        &state,
        Some(submit::subject(cluster)),
        LockMode::Exclusive,
        &by.name,
    )?;
    let mut tx = app.store.begin_write().await?;
    if is_new {
        clusters::insert_rows(app, &mut tx, cluster, nodes, accounts).await?;
        // An engine with such a limit keeps a fixed number of backups, like its vendor's service.
        if keep_last.is_some() {
            schedule.retention.get_or_insert(Retention { keep_last, ..Retention::default() });
            let policy = BackupPolicy {
                manual_keep_last: keep_last,
                manual_limit: true,
                ..BackupPolicy::default()
            };
            store::retention::put_policy(&mut tx, &cluster.id, &policy).await?;
        }
        schedules::insert_first(app, &mut tx, cluster, schedule).await?;
    } else {
        clusters::require_unchanged(&mut tx, cluster).await?;
        let mut row = store::clusters::get(&mut tx, &cluster.id).await?;
        row.settings = cluster.settings.clone();
        row.read_write = cluster.read_write.clone();
        store::clusters::update(&mut tx, &row).await?;
        store::accounts::put(&mut tx, app.store.sealer(), &cluster.id, accounts).await?;
    }
    let operation = app.runner.submit_in(&mut tx, submit).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok(operation)
}
