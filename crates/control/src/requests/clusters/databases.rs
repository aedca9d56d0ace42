//! Databases and replication slots of a cluster.

use super::db_users::not_found;
use crate::{
    App,
    app::require_confirmation,
    ops::clusters::set_database::{SetDatabase, State},
    requests::{
        call::{Call, Plan, Preview},
        submit::submit,
    },
    services::clusters::{load_serving_topology, slots, topology::Topology},
};
use mainstay_api_types as dto;
use mainstay_model::{
    Error, ErrorCode, Result,
    amount::approximate_size,
    cluster::Cluster,
    db_user::{Database, ReplicationSlot, check_name},
    error::sanitize,
    text::pluralize,
};
use mainstay_rpc::verbs::{CheckDatabase, DropReplicationSlot, ListDatabases};

pub async fn list_databases(call: Call, id: String) -> Result<dto::List<Database>> {
    let cluster = call.cluster(&id).await?;
    let (_, databases) = load_databases(&call.app, &cluster).await?;
    call.query.page(databases, |database| &database.name)
}

async fn load_databases(app: &App, cluster: &Cluster) -> Result<(Topology, Vec<Database>)> {
    let topology = load_serving_topology(app, cluster).await?;
    let databases = app.agent.call(&ListDatabases { plan: topology.primary_plan()? }).await?;
    Ok((topology, databases))
}

pub async fn create_database(call: Call, id: String, request: dto::CreateDatabase) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    let name = request.name;
    check_name("name", &name)?;
    let (topology, databases) = load_databases(&call.app, &cluster).await?;
    if databases.iter().any(|database| database.name == name) {
        let sentence = format!("the cluster has a database \"{}\" already", sanitize(&name));
        return Err(Error::conflict(ErrorCode::DatabaseExists, sentence).with_field("name"));
    }
    let check = CheckDatabase { plan: topology.primary_plan()?, name: name.clone() };
    call.app.agent.call(&check).await?;
    let summary = format!("database {} will be created in {}", sanitize(&name), cluster.name);
    // One operation both creates and deletes databases. The steps of a deletion are left out.
    let preview = Preview::new(summary).without(&["fingerprint", "back_up", "delete"]);
    let state = creation(&cluster, name);
    Ok(Plan::submit::<SetDatabase>(call, cluster, state, preview))
}

/// The state of an operation that creates the database.
fn creation(cluster: &Cluster, name: String) -> State {
    State {
        cluster: cluster.id.clone(),
        name,
        wanted: true,
        backup: None,
        skips_backup: false,
        until: None,
        allows_data_loss: false,
        fingerprint: None,
    }
}

pub async fn delete_database(
    call: Call,
    id: String,
    name: String,
    request: dto::DeleteDatabase,
) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    let (topology, all) = load_databases(&call.app, &cluster).await?;
    let Some(database) = all.iter().find(|database| database.name == name) else {
        return Err(not_found("database", &name, all.iter().map(|database| &database.name)));
    };
    if database.default {
        let sentence = format!(
            "database {} is in the cluster's connection URL and cannot be deleted",
            sanitize(&name)
        );
        return Err(Error::conflict(ErrorCode::DefaultDatabase, sentence));
    }
    let state = State {
        wanted: false,
        skips_backup: request.skip_backup,
        allows_data_loss: call.actor.allows_data_loss,
        ..creation(&cluster, name)
    };
    let preview = call.preview(preview_deletion(&call.app, &topology, database, &state)).await?;
    Ok(Plan::start(preview, async move {
        require_confirmation(request.confirm.as_deref(), &state.name)?;
        if !state.skips_backup {
            state.guard_data(&call.app).await?;
        }
        submit::<SetDatabase>(&call.app, &call.actor, &cluster, &state).await
    }))
}

async fn preview_deletion(
    app: &App,
    topology: &Topology,
    database: &Database,
    state: &State,
) -> Result<Preview> {
    let cluster = &topology.cluster;
    let lost_slots = slots::database_deletion_warning(app, &cluster.id, &database.name).await?;
    let size = database.size_bytes.map(|bytes| format!(" ({})", approximate_size(bytes)));
    let preview = Preview::of::<SetDatabase>(format!(
        "database {}{} of {} will be deleted; its connections will be closed",
        sanitize(&database.name),
        size.unwrap_or_default(),
        cluster.name
    ));
    let preview = if state.skips_backup {
        preview
            .without(&["fingerprint", "back_up"])
            .warn(["no backup will be made: what was written since the last backup will be lost"])
    } else {
        let days = pluralize(app.options.final_backup_days, "day");
        let risk = "if clients write to the database during that backup, it is deleted only if data loss is allowed";
        preview
            .also(format!(
                "the cluster will be backed up first; that backup will be kept for {days}"
            ))
            .warn(cluster.pitr.is_none().then_some(risk))
    };
    let limited_users = topology
        .accounts
        .users
        .iter()
        .filter(|account| account.user.databases.contains(&database.name))
        .map(|account| {
            format!("user {} is limited to this database", sanitize(&account.user.name))
        });
    Ok(preview
        .warn(limited_users)
        .warn(lost_slots)
        .without(if state.allows_data_loss { &["create", "fingerprint"] } else { &["create"] })
        .locking(cluster.id.as_str()))
}

pub async fn list_slots(call: Call, id: String) -> Result<dto::List<ReplicationSlot>> {
    let cluster = call.cluster(&id).await?;
    let topology = load_serving_topology(&call.app, &cluster).await?;
    let all = slots::list(&call.app, &topology).await?;
    call.query.page(all, |slot| &slot.name)
}

pub async fn delete_slot(
    call: Call,
    id: String,
    name: String,
    request: dto::Confirm,
) -> Result<()> {
    let app = &call.app;
    let cluster = call.cluster(&id).await?;
    let topology = load_serving_topology(app, &cluster).await?;
    let all = slots::list(app, &topology).await?;
    if all.iter().all(|slot| slot.name != name) {
        return Err(not_found("replication slot", &name, all.iter().map(|slot| &slot.name)));
    }
    require_confirmation(request.confirm.as_deref(), &name)?;
    app.agent
        .call(&DropReplicationSlot { plan: topology.primary_plan()?, name: name.clone() })
        .await?;
    slots::forget(app, &cluster.id, &name).await
}
