//! The handlers for clusters.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    redaction,
    routes::{
        answers::{DryRunPlan, accepted, page, still, warned, with_etag},
        copies,
        on_cluster::{self, OnCluster},
        pitr, retention, schedules,
    },
    shared::ApiState,
    views,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::{HeaderMap, header},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::{
        clusters::{
            create_cluster,
            delete::cluster,
            move_endpoint, reindex, rotate_password,
            start_stop::{restart, start, start_empty, stop},
        },
        hosts::{
            on_machines::OnMachines,
            with_machines::{Machines, WithMachines},
        },
        nodes::resync,
    },
    plan::monitoring::activity::Event,
    requests::{
        clusters::{
            self, Deletion, copy_expiry,
            create::{self, NewCluster},
            impact, maintenance_window, protection, settings, test_copies,
        },
        hosts::destruction,
        monitoring::activity,
        nodes,
    },
    services::{
        clusters::{require_managed, require_not_deleted, require_running, require_unprotected},
        hosts::engines,
    },
};
use mainstay_model::{
    ActionKind, AllowEntry, Error, ErrorCode, ErrorKind, Message, Result,
    build::{plain_version, split_engine},
    cluster::Cluster,
    text::pluralize,
};

/// Responds with the cluster and its remedies (suggested repairs), redacted for a limited token.
async fn respond_with(shared: &ApiState, caller: &Caller, cluster: &Cluster) -> Answer {
    let view = clusters::show(&shared.app, cluster).await?;
    let hosts = on_cluster::host(shared).await;
    let remedies = crate::remedies::for_view(&shared.app, &caller.actor, &view).await;
    let mut response = dto::Cluster { remedies, ..views::cluster(view, &hosts) };
    for alert in &mut response.alerts {
        if alert.kind.known().is_some_and(crate::remedies::is_about_health) {
            alert.remedies.clone_from(&response.remedies);
        }
    }
    Ok(with_etag(
        &on_cluster::tag(cluster),
        Json(redaction::redact_cluster(&caller.actor, response)),
    ))
}

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Answer {
    if let Some(scope) = &caller.actor.copy_scope {
        return copies::list_own(&shared, &caller, scope, &query).await;
    }
    let cluster_page =
        clusters::list(&shared.app, &caller.project.id, query.is_true("deleted"), &query.paging()?)
            .await?;
    let host = on_cluster::host(&shared).await;
    Ok(page(cluster_page, |view| views::cluster(view, &host)).into_response())
}

/// Parses an allow list. One entry of the request may hold several addresses.
pub(crate) fn entries(list: Vec<dto::AllowListEntry>) -> Result<Vec<AllowEntry>> {
    let lists = list.iter().enumerate().map(|(i, e)| AllowEntry::parse_list(&e.cidr, &e.note, i));
    Ok(lists.collect::<Result<Vec<_>>>()?.concat())
}

pub(crate) async fn create(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
    Body(body): Body<dto::CreateCluster>,
) -> Answer {
    let (engine, version) = split_engine(&body.engine, body.version.as_deref())?;
    let new = NewCluster {
        name: body.name,
        engine,
        version,
        install: body.install,
        accept_vulnerabilities: body.accept_vulnerabilities,
        mode: body.mode,
        replicas: body.replicas,
        shards: body.shards,
        auto_failover: body.auto_failover,
        plan: body.plan,
        hosts: body.hosts,
        machines: body.machines.map(|order| super::providers::order(&caller, order)).transpose()?,
        locale: body.locale,
        settings: body.settings,
        allow_list: entries(body.allow_list)?,
        require_tls: body.require_tls,
        maintenance_window: super::maintenance_window::change(
            body.maintenance_window.unwrap_or_default(),
        ),
        schedule: schedules::wish(body.schedule.unwrap_or_default())?,
        pitr: body.point_in_time.map(pitr::wish),
        first_backup: body.first_backup,
        storages: body.storages,
    };
    if query.is_true("dry_run") {
        return plan_creation(&shared, &caller, &new).await;
    }
    let requested_settings = new.settings.clone();
    let (cluster, operation) =
        create::create(&shared.app, &caller.actor, &caller.project, new).await?;
    caller.on("cluster", cluster.id.as_str(), cluster.name.as_str());
    let answer = accepted(&shared, &operation, Some(("cluster", cluster.id.as_str()))).await?;
    let experimental = engines::get(&shared.app, &cluster.engine)
        .await
        .ok()
        .and_then(|entry| entry.experimental_note());
    Ok(warned(
        answer,
        settings::assumed_units(
            &shared.app,
            (&cluster.engine, &cluster.version),
            &requested_settings,
        )
        .await
        .unwrap_or_default()
        .into_iter()
        .chain(experimental),
    ))
}

/// Answers the dry run of a creation with the hosts, backups and settings that the cluster gets.
async fn plan_creation(shared: &ApiState, caller: &Caller, new: &NewCluster) -> Answer {
    let (planned, ordered) = create::plan_create(&shared.app, &caller.project, new).await?;
    let size =
        planned.plan.as_ref().map(|plan| format!(", plan {}", plan.name)).unwrap_or_default();
    let replicas = pluralize(planned.replicas, "replica");
    let replicas = planned
        .shards
        .map(|shards| format!("{} with {replicas} each", pluralize(shards, "shard")))
        .unwrap_or(replicas);
    let mode = planned.mode.label(engines::needs_quorum(&shared.app, &planned.engine).await?);
    let summary = format!(
        "{} {} cluster {}, mode {mode}, {replicas}{size}",
        planned.engine,
        plain_version(&planned.version),
        planned.name
    );
    let backups = create::plan_backups(&shared.app, &caller.project, &planned, new).await?;
    let recommended = create::recommended_settings(&shared.app, &planned, new).await?;
    let unit_warnings =
        settings::assumed_units(&shared.app, (&planned.engine, &planned.version), &new.settings)
            .await?;
    let dry_run = match ordered {
        Some(ordered) => DryRunPlan::of::<OnMachines<create_cluster::CreateCluster>>(summary)
            .also(ordered.sentence),
        None if shared.app.agent.is_single_host() => {
            DryRunPlan::of::<create_cluster::CreateCluster>(summary)
        }
        None => DryRunPlan::of::<create_cluster::CreateCluster>(summary).also(format!(
            "hosts of the nodes: {}",
            create::choose_hosts(&shared.app, &caller.project, &planned, new)
                .await?
                .names
                .join(", ")
        )),
    };
    let dry_run = match new.has_first_backup(&shared.app) {
        true => dry_run,
        false => dry_run.without(&[mainstay_control::ops::backups::first_backup::FIRST_BACKUP]),
    };
    let dry_run = dry_run.hiding(if planned.replicas == 0 { &["seed_replicas"] } else { &[] });
    let dry_run = dry_run.warning(planned.warnings.clone()).warning(unit_warnings);
    let requires_tls = protection::requires_tls(&shared.app, new.require_tls);
    let dry_run = backups
        .describe()
        .into_iter()
        .chain(requires_tls.then(|| "clients must use TLS".into()))
        .fold(dry_run, DryRunPlan::also);
    let window = protection::window(&shared.app, &planned.engine, &new.maintenance_window).await?;
    let dry_run =
        window.iter().map(maintenance_window::describe_window).fold(dry_run, DryRunPlan::also);
    let sentence = |setting: mainstay_model::engine::RecommendedSetting| {
        format!("{}={}: {}", setting.name, setting.value, setting.reason)
    };
    let recommended: Vec<String> = recommended.into_iter().map(sentence).collect();
    let dry_run = recommended.iter().cloned().fold(dry_run, DryRunPlan::also);
    let schedule = backups.schedule.schedule;
    let cluster = dto::PlannedCluster {
        version: plain_version(&planned.version).into(),
        require_tls: requires_tls,
        backup_times: schedule.timing.times().iter().map(ToString::to_string).collect(),
        backup_keep_days: schedule.retention.days,
        backup_storages: backups.schedule.storages,
        pitr_keep_days: backups.pitr_keep_days,
        maintenance_window: window.map(|setting| dto::MaintenanceWindow {
            window: setting.window.to_string(),
            time_zone: setting.window.begins.time_zone.clone(),
            auto_upgrade: setting.auto_upgrade,
            weekly_restart: setting.weekly_restart,
            next_begins_at: None,
            next_ends_at: None,
        }),
        recommended_settings: recommended,
    };
    dry_run.creating(cluster).planned(shared).await
}

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = on_cluster::find(&shared, &caller, &id).await?;
    respond_with(&shared, &caller, &cluster).await
}

pub(crate) async fn show_activity(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = on_cluster::find(&shared, &caller, &id).await?;
    if caller.actor.copy_scope.is_some() {
        // The events quote failures, which a limited token must not read.
        return Ok(Json(dto::ClusterEvents { events: vec![] }).into_response());
    }
    let event = |e: Event| {
        let Message { text: sentence, actions, times } = e.sentence.with_times();
        dto::ClusterEvent {
            at: e.at,
            noun: e.noun.into(),
            kind: e.kind,
            status: e.status,
            seconds: e.seconds,
            sentence,
            actions,
            times,
        }
    };
    let events = activity::latest(&shared.app, &cluster).await?.into_iter().map(event).collect();
    Ok(Json(dto::ClusterEvents { events }).into_response())
}

pub(crate) async fn patch(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
    Body(body): Body<dto::PatchCluster>,
) -> Answer {
    let mut cluster = on_cluster::find(&shared, &caller, &id).await?;
    still(&headers, &[&on_cluster::tag(&cluster)])?;
    if let Some(replication) = body.replication {
        mainstay_control::services::nodes::replication::validate_mode(
            &shared.app,
            &cluster,
            replication,
        )
        .await?;
    }
    let lifetime =
        body.expires.as_deref().map(mainstay_model::cluster_copy::parse_lifetime).transpose()?;
    // These come first, as they may refuse.
    if let Some(refresh) = &body.refresh {
        cluster = test_copies::set_refresh(&shared.app, &cluster, refresh).await?;
    }
    if let Some(storage_names) = &body.storages {
        cluster = clusters::storages::set(&shared.app, &cluster, storage_names).await?;
    }
    if let Some(seconds) = lifetime {
        cluster = copy_expiry::set(&shared.app, &cluster, seconds).await?;
    }
    let changed = clusters::update_switches(&shared.app, &cluster, |row| {
        row.protected = body.protected.unwrap_or(row.protected);
        row.auto_failover = body.auto_failover.unwrap_or(row.auto_failover);
        row.setup.replication = body.replication.or(row.setup.replication);
    });
    respond_with(&shared, &caller, &changed.await?).await
}

/// Deletes a cluster. With `body.now`, it instead purges a cluster that is in the recycle bin.
pub(crate) async fn delete(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    headers: HeaderMap,
    Body(body): Body<dto::DeleteCluster>,
) -> Answer {
    if caller.actor.copy_scope.is_some() {
        return copies::delete_own(&shared, &caller, &id, &query, &headers, body).await;
    }
    if body.now && body.destroy {
        let list = ActionKind::ShowMachines.action();
        let message = format!("a cluster in the recycle bin has no machines; see {list}");
        return Err(Error::invalid("destroy", message).with_action(list).into());
    }
    if body.now {
        return retention::purge(&shared, &caller, &id, &query, &headers, body).await;
    }
    let cluster = on_cluster::find(&shared, &caller, &id).await?;
    still(&headers, &[&on_cluster::tag(&cluster)])?;
    let dto::DeleteCluster { skip_final_backup, delete_backups, keep_backups, .. } = body;
    let machines = if body.destroy {
        Some(destruction::plan_with_cluster(&shared.app, &caller.actor, &cluster).await?)
    } else {
        None
    };
    let deletion = Deletion {
        skip_final_backup,
        delete_backups,
        keep_backups,
        machines,
        confirm: body.confirm.clone(),
    };
    if query.is_true("dry_run") {
        clusters::require_deletable(&shared.app, &cluster, &deletion).await?;
        return plan_deletion(&shared, &cluster, &body, deletion.machines.as_ref()).await;
    }
    let warnings = deletion_warnings(&shared, &cluster, &body, deletion.machines.as_ref()).await?;
    Ok(super::answers::warned(
        accepted(
            &shared,
            &clusters::delete(&shared.app, &caller.actor, &cluster, deletion).await?,
            None,
        )
        .await?,
        warnings,
    ))
}

/// Warns about the final backup, the groups that lose a member, and the rented machines that stay.
/// `machines` is `None` unless the request asks to destroy them.
async fn deletion_warnings(
    shared: &ApiState,
    cluster: &Cluster,
    body: &dto::DeleteCluster,
    machines: Option<&Machines>,
) -> mainstay_model::Result<Vec<Message>> {
    let note = engines::backup_note(&shared.app, &cluster.engine)
        .await?
        .filter(|_| !body.skip_final_backup);
    let backup_warning =
        note.map(|note| format!("the final backup will be made of the running cluster. {note}"));
    let groups = impact::broken_group_warnings(&shared.app, cluster).await?;
    let machine_warnings = match machines {
        Some(Machines { destroyed, kept }) if destroyed.is_empty() && kept.is_empty() => {
            vec![Message::from(format!(
                "no machine will be destroyed, as no node of {} is on one that Mainstay rents",
                cluster.name
            ))]
        }
        Some(machines) => machines.kept.iter().map(Message::from).collect(),
        None => clusters::idle_machine_warnings(&shared.app, cluster).await?,
    };
    Ok(backup_warning
        .into_iter()
        .chain(groups)
        .map(Message::from)
        .chain(machine_warnings)
        .collect())
}

/// Answers the dry run of a deletion. An attached cluster, which Mainstay only backs up, gets a
/// shorter plan.
async fn plan_deletion(
    shared: &ApiState,
    cluster: &Cluster,
    body: &dto::DeleteCluster,
    machines: Option<&Machines>,
) -> Answer {
    let restorable = impact::count_restorable_backups(&shared.app, &cluster.id).await?;
    let final_backups = u64::from(!body.skip_final_backup);
    let (remaining, removed) = if body.delete_backups {
        (final_backups, restorable)
    } else {
        (restorable + final_backups, 0)
    };
    let mut skipped_steps = vec![];
    skipped_steps.extend(body.skip_final_backup.then_some("final_backup"));
    skipped_steps.extend((!body.delete_backups).then_some("remove_backups"));
    let outcome = if cluster.setup.attached {
        "will no longer be backed up; it will keep running"
    } else {
        "and all its nodes will be deleted"
    };
    let summary = format!("cluster {} {outcome}", cluster.name);
    let destroyed = machines.map(destruction::summary).unwrap_or_default();
    let dry_run = match destroyed.is_empty() {
        true => DryRunPlan::of::<cluster::DeleteCluster>(summary),
        false => DryRunPlan::of::<WithMachines<cluster::DeleteCluster>>(summary),
    };
    let dry_run = destroyed.into_iter().fold(dry_run, DryRunPlan::also).without(&skipped_steps);
    if cluster.setup.attached {
        return dry_run
            .warning(impact::broken_group_warnings(&shared.app, cluster).await?)
            .number("backups_left", Some(remaining))
            .number("backups_removed", Some(removed))
            .locking(cluster.id.as_str())
            .planned(shared)
            .await;
    }
    dry_run
        .warning(deletion_warnings(shared, cluster, body, machines).await?)
        .also(describe_final_backup(body))
        .also(describe_remaining_backups(shared, body, remaining, removed))
        .number(
            "connections_cut",
            impact::count_endpoint_sessions(&shared.app, &cluster.id, false).await,
        )
        .number("backups_left", Some(remaining))
        .number("backups_removed", Some(removed))
        .locking(cluster.id.as_str())
        .planned(shared)
        .await
}

fn describe_final_backup(body: &dto::DeleteCluster) -> &'static str {
    if body.skip_final_backup {
        "no final backup will be made"
    } else {
        "clients will be disconnected, and a final backup will be made and verified; if that \
         fails, nothing is deleted and clients can connect again"
    }
}

fn describe_remaining_backups(
    shared: &ApiState,
    body: &dto::DeleteCluster,
    remaining: u64,
    removed: u64,
) -> Message {
    let days = shared.app.options.final_backup_days;
    let deleted_clause = if removed > 0 {
        format!("{} will be deleted; ", pluralize(removed, "backup"))
    } else {
        String::new()
    };
    let undelete = ActionKind::UndeleteCluster.action().short();
    let sentence = match remaining {
        0 => format!("{deleted_clause}no backup will be left to restore the cluster from"),
        _ if body.skip_final_backup && body.keep_backups => {
            format!(
                "{} will be kept until a user deletes them; {undelete} restores the cluster",
                pluralize(remaining, "backup")
            )
        }
        _ => {
            format!(
                "{deleted_clause}{} will be kept for {}; until then {undelete} restores the cluster",
                pluralize(remaining, "backup"),
                pluralize(days, "day")
            )
        }
    };
    Message::quoting(sentence, &[undelete])
}

pub(crate) async fn stop(on: OnCluster) -> Answer {
    let check = async |cluster: &Cluster| {
        require_not_deleted(cluster)
            .and(require_managed(cluster))
            .and_then(|()| require_unprotected(cluster, "stopped"))
    };
    on.run::<stop::StopCluster, _, _>(
        "all nodes will stop and client connections will be closed",
        check,
        async |cluster| clusters::stop(&on.shared.app, &on.caller.actor, cluster).await,
    )
    .await
}

pub(crate) async fn start(on: OnCluster) -> Answer {
    let submit =
        async |cluster: &Cluster| clusters::start(&on.shared.app, &on.caller.actor, cluster).await;
    on.run::<start::StartCluster, _, _>(
        "all nodes will start",
        async |cluster| require_not_deleted(cluster).and(require_managed(cluster)),
        submit,
    )
    .await
}

pub(crate) async fn start_empty(on: OnCluster, Body(body): Body<dto::Confirm>) -> Answer {
    let app = &on.shared.app;
    let check =
        async |cluster: &Cluster| clusters::start_empty::require_no_data(app, cluster).await;
    let submit = async |cluster: &Cluster| {
        clusters::start_empty::start(app, &on.caller.actor, cluster, body.confirm.as_deref()).await
    };
    on.run::<start_empty::StartEmpty, _, _>(
        "an empty database will be created; endpoints, logins and backups stay",
        check,
        submit,
    )
    .await
}

pub(crate) async fn restart(on: OnCluster) -> Answer {
    let submit = async |cluster: &Cluster| {
        clusters::restart(&on.shared.app, &on.caller.actor, cluster).await
    };
    on.run::<restart::RestartCluster, _, _>(
        "all nodes will restart, one after the other",
        async |cluster| require_running(cluster),
        submit,
    )
    .await
}

pub(crate) async fn reindex(on: OnCluster) -> Answer {
    let submit = async |cluster: &Cluster| {
        clusters::reindex(&on.shared.app, &on.caller.actor, cluster).await
    };
    let summary = "indexes whose sort order has changed will be rebuilt; queries of a table will wait while one of its indexes is rebuilt";
    on.run::<reindex::Reindex, _, _>(summary, async |cluster| require_running(cluster), submit)
        .await
}

pub(crate) async fn rotate(on: OnCluster) -> Answer {
    let submit = async |cluster: &Cluster| {
        clusters::rotate_credentials(&on.shared.app, &on.caller.actor, cluster).await
    };
    on.run::<rotate_password::Rotate, _, _>(
        "the password will be changed; the old one will no longer work",
        async |cluster| require_running(cluster),
        submit,
    )
    .await
}

pub(crate) async fn move_endpoint(on: OnCluster) -> Answer {
    let submit = async |cluster: &Cluster| {
        clusters::move_endpoint(&on.shared.app, &on.caller.actor, cluster).await
    };
    let check =
        async |cluster: &Cluster| clusters::require_movable_endpoint(&on.shared.app, cluster);
    let cluster = on.cluster().await?;
    let tls = protection::move_requires_tls(&on.shared.app, &cluster)
        .then_some("clients must use TLS at the new address");
    let summary = "the address of the endpoint will change and open connections will be closed";
    let answer = on.run::<move_endpoint::MoveEndpoint, _, _>(summary, check, submit).await?;
    Ok(warned(answer, tls))
}

/// Rebuilds replicas from the primary. With `body.rewind`, a fenced former primary copies only what
/// differs.
pub(crate) async fn resync(on: OnCluster, Body(body): Body<dto::Resync>) -> Answer {
    let app = &on.shared.app;
    let cluster = on.cluster().await?;
    require_running(&cluster)?;
    let topology = super::nodes::topology(&on.shared, &cluster).await?;
    // This only checks that each named node exists and may be rebuilt.
    for node in &body.nodes {
        super::nodes::replica(&topology, node)?;
    }
    if !on.is_dry_run() {
        let operation = nodes::rebuild(
            app,
            &on.caller.actor,
            &cluster,
            &body.nodes,
            body.confirm.as_deref(),
            body.rewind,
        )
        .await?;
        return accepted(&on.shared, &operation, None).await;
    }
    let (resync::State { nodes: chosen, .. }, _) =
        nodes::plan_rebuild(app, &cluster, &body.nodes, body.rewind).await?;
    let mut dry_run = DryRunPlan::of::<resync::Resync>(format!(
        "the selected replicas of {} will be rebuilt",
        cluster.name
    ));
    for node in topology.nodes.iter().filter(|node| chosen.contains(&node.id)) {
        let name = &node.name;
        dry_run = dry_run.also(match body.rewind && node.is_fenced() {
            true => format!("{name} will be rewound: only what differs is copied, and writes that only it has are kept aside; if that is not possible, all data is copied"),
            false => format!("the data of {name} will be deleted and copied again from the primary"),
        });
        let has_lost_nothing = cluster.setup.loss_of_fenced(node)
            == Some(&mainstay_model::write_loss::WriteLoss::Nothing);
        if node.is_fenced() && !body.rewind && !has_lost_nothing {
            dry_run = dry_run.warning(vec![format!("{name} is fenced and may have writes that no other node has; only a rewind keeps them")]);
        }
    }
    // Only the rewind itself finds out how much differs.
    let rewinds = body.rewind
        && topology.nodes.iter().any(|node| chosen.contains(&node.id) && node.is_fenced());
    let bytes = if rewinds { None } else { impact::seed_bytes(app, &topology, chosen.len()).await };
    let dry_run = dry_run
        .warning(nodes::rebuild_warnings(app, &cluster, &chosen).await?)
        .number("bytes_to_copy", bytes);
    let dry_run = dry_run
        .number("connections_cut", impact::count_node_connections(app, &topology, &chosen).await);
    dry_run.locking(cluster.id.as_str()).planned(&on.shared).await
}

pub(crate) async fn credentials(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = on_cluster::find(&shared, &caller, &id).await?;
    if caller.actor.copy_scope.is_some() {
        copies::check_masked(&cluster)?;
    }
    Ok(Json(shown_credentials(clusters::credentials(&shared.app, &cluster).await?)).into_response())
}

pub(crate) fn shown_credentials(login: clusters::Login) -> dto::Credentials {
    let clusters::Login {
        user,
        endpoint,
        url,
        tls_url,
        addresses,
        all_hosts_url,
        note,
        pooled_url,
        extra,
    } = login;
    let (note, note_actions, _) = views::optional_text(note);
    dto::Credentials {
        addresses: addresses.iter().map(ToString::to_string).collect(),
        all_hosts_url,
        user: user.user,
        password: user.password.reveal().into(),
        database: user.database,
        host: endpoint.host,
        port: endpoint.port,
        url,
        tls_url,
        note,
        note_actions,
        pooled_url,
        extra: extra.map(|clusters::ExtraLogin { title, url, tls_url }| dto::ExtraLogin {
            title,
            url,
            tls_url,
        }),
    }
}

pub(crate) async fn ca_certificate(State(shared): State<ApiState>) -> Answer {
    let missing = || {
        Error::new(
            ErrorKind::NotFound,
            ErrorCode::NoCa,
            "this installation has no CA certificate; the log of `mainstay up` says why",
        )
    };
    let pem = shared.app.options.ca_certificate.clone().ok_or_else(missing)?;
    let headers = [
        (header::CONTENT_TYPE, "application/x-pem-file"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"ca.pem\""),
    ];
    Ok((headers, pem).into_response())
}
