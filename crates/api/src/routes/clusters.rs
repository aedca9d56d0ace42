//! Clusters.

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
            impact, maintenance_window, settings, test_copies,
        },
        hosts::destruction,
        monitoring::activity,
        nodes,
    },
    services::{
        clusters::{alive, managed, running, unprotected},
        hosts::engines,
    },
};
use mainstay_model::{
    ActionKind, AllowEntry, Error, ErrorCode, ErrorKind, Message, Result,
    build::{plain_version, split_engine},
    cluster::Cluster,
    text::pluralize,
};

async fn shown(s: &ApiState, c: &Caller, cluster: &Cluster) -> Answer {
    let view = clusters::show(&s.app, cluster).await?;
    let hosts = on_cluster::host(s).await;
    let remedies = crate::remedies::for_view(&s.app, &c.actor, &view).await;
    let mut shown = dto::Cluster { remedies, ..views::cluster(view, &hosts) };
    for alert in &mut shown.alerts {
        if alert.kind.known().is_some_and(crate::remedies::is_about_health) {
            alert.remedies.clone_from(&shown.remedies);
        }
    }
    Ok(with_etag(&on_cluster::tag(cluster), Json(redaction::redact_cluster(&c.actor, shown))))
}

pub(crate) async fn list(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
) -> Answer {
    if let Some(scope) = &c.actor.copy_scope {
        return copies::list_own(&s, &c, scope, &q).await;
    }
    let found = clusters::list(&s.app, &c.project.id, q.is_true("deleted"), &q.paging()?).await?;
    let host = on_cluster::host(&s).await;
    Ok(page(found, |v| views::cluster(v, &host)).into_response())
}

pub(crate) fn entries(list: Vec<dto::AllowListEntry>) -> Result<Vec<AllowEntry>> {
    let lists = list.iter().enumerate().map(|(i, e)| AllowEntry::parse_list(&e.cidr, &e.note, i));
    Ok(lists.collect::<Result<Vec<_>>>()?.concat())
}

pub(crate) async fn create(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
    Body(b): Body<dto::CreateCluster>,
) -> Answer {
    let (engine, version) = split_engine(&b.engine, b.version.as_deref())?;
    let new = NewCluster {
        name: b.name,
        engine,
        version,
        install: b.install,
        mode: b.mode,
        replicas: b.replicas,
        shards: b.shards,
        auto_failover: b.auto_failover,
        plan: b.plan,
        hosts: b.hosts,
        machines: b.machines.map(|order| super::providers::order(&c, order)).transpose()?,
        locale: b.locale,
        settings: b.settings,
        allow_list: entries(b.allow_list)?,
        require_tls: b.require_tls,
        maintenance_window: super::maintenance_window::change(
            b.maintenance_window.unwrap_or_default(),
        ),
        schedule: schedules::wish(b.schedule.unwrap_or_default())?,
        pitr: pitr::wish(b.point_in_time.unwrap_or_default()),
        storages: b.storages,
    };
    if q.is_true("dry_run") {
        let (p, ordered) = create::plan_create(&s.app, &c.project, &new).await?;
        let size = p.plan.as_ref().map(|plan| format!(", plan {}", plan.name)).unwrap_or_default();
        let replicas = pluralize(p.replicas, "replica");
        let replicas = p
            .shards
            .map(|shards| format!("{} with {replicas} each", pluralize(shards, "shard")))
            .unwrap_or(replicas);
        let mode = p.mode.label(engines::needs_quorum(&s.app, &p.engine).await?);
        let summary = format!(
            "{} {} cluster {}, mode {mode}, {replicas}{size}",
            p.engine,
            plain_version(&p.version),
            p.name
        );
        let backups = create::plan_backups(&s.app, &c.project, &p, &new).await?;
        let fitting = create::for_new(&s.app, &p, &new).await?;
        let assumed = settings::assumed_units(&s.app, &p.engine, &new.settings).await?;
        let would = match ordered {
            Some(ordered) => DryRunPlan::of::<OnMachines<create_cluster::CreateCluster>>(summary)
                .also(ordered.sentence),
            None if s.app.agent.is_single_host() => {
                DryRunPlan::of::<create_cluster::CreateCluster>(summary)
            }
            None => DryRunPlan::of::<create_cluster::CreateCluster>(summary).also(format!(
                "hosts of the nodes: {}",
                create::hosts(&s.app, &c.project, &p, &new).await?.names.join(", ")
            )),
        };
        let would = would.warning(p.warnings.clone()).warning(assumed);
        let would = backups
            .into_iter()
            .chain(new.require_tls.then(|| "clients must use TLS".into()))
            .fold(would, DryRunPlan::also);
        let window =
            maintenance_window::for_new(&s.app, &p.engine, &new.maintenance_window).await?;
        let would = window.iter().map(maintenance_window::in_words).fold(would, DryRunPlan::also);
        let sentence = |r: mainstay_model::engine::RecommendedSetting| {
            format!("{}={}: {}", r.name, r.value, r.reason)
        };
        return fitting
            .into_iter()
            .fold(would, |would, r| would.also(sentence(r)))
            .planned(&s)
            .await;
    }
    let typed = new.settings.clone();
    let (cluster, operation) = create::create(&s.app, &c.actor, &c.project, new).await?;
    c.on("cluster", cluster.id.as_str(), cluster.name.as_str());
    let answer = accepted(&s, &operation, Some(("cluster", cluster.id.as_str()))).await?;
    let experimental = engines::get(&s.app, &cluster.engine)
        .await
        .ok()
        .and_then(|entry| entry.experimental_note());
    Ok(warned(
        answer,
        settings::assumed_units(&s.app, &cluster.engine, &typed)
            .await
            .unwrap_or_default()
            .into_iter()
            .chain(experimental),
    ))
}

pub(crate) async fn show(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = on_cluster::find(&s, &c, &id).await?;
    shown(&s, &c, &cluster).await
}

pub(crate) async fn show_activity(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = on_cluster::find(&s, &c, &id).await?;
    if c.actor.copy_scope.is_some() {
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
    let events = activity::latest(&s.app, &cluster).await?.into_iter().map(event).collect();
    Ok(Json(dto::ClusterEvents { events }).into_response())
}

pub(crate) async fn patch(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
    Body(b): Body<dto::PatchCluster>,
) -> Answer {
    let mut cluster = on_cluster::find(&s, &c, &id).await?;
    still(&headers, &[&on_cluster::tag(&cluster)])?;
    if let Some(replication) = b.replication {
        mainstay_control::services::nodes::replication::allow(&s.app, &cluster, replication)
            .await?;
    }
    let lifetime =
        b.expires.as_deref().map(mainstay_model::cluster_copy::parse_lifetime).transpose()?;
    // These come first, as they may refuse.
    if let Some(refresh) = &b.refresh {
        cluster = test_copies::set_refresh(&s.app, &cluster, refresh).await?;
    }
    if let Some(named) = &b.storages {
        cluster = clusters::storages::set(&s.app, &cluster, named).await?;
    }
    if let Some(seconds) = lifetime {
        cluster = copy_expiry::set(&s.app, &cluster, seconds).await?;
    }
    let changed = clusters::set_switch(&s.app, &cluster, |row| {
        row.protected = b.protected.unwrap_or(row.protected);
        row.auto_failover = b.auto_failover.unwrap_or(row.auto_failover);
        row.setup.replication = b.replication.or(row.setup.replication);
    });
    shown(&s, &c, &changed.await?).await
}

pub(crate) async fn delete(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    headers: HeaderMap,
    Body(b): Body<dto::DeleteCluster>,
) -> Answer {
    if c.actor.copy_scope.is_some() {
        return copies::delete_own(&s, &c, &id, &q, &headers, b).await;
    }
    if b.now && b.destroy {
        let list = ActionKind::ShowMachines.action();
        let why = format!("a cluster in the recycle bin has no machines; see {list}");
        return Err(Error::invalid("destroy", why).with_action(list).into());
    }
    if b.now {
        return retention::purge(&s, &c, &id, &q, &headers, b).await;
    }
    let cluster = on_cluster::find(&s, &c, &id).await?;
    still(&headers, &[&on_cluster::tag(&cluster)])?;
    let dto::DeleteCluster { skip_final_backup, delete_backups, keep_backups, .. } = b;
    let machines = if b.destroy {
        Some(destruction::with_cluster(&s.app, &c.actor, &cluster).await?)
    } else {
        None
    };
    let how = Deletion {
        skip_final_backup,
        delete_backups,
        keep_backups,
        machines,
        confirm: b.confirm.clone(),
    };
    if q.is_true("dry_run") {
        clusters::may_delete(&s.app, &cluster, &how).await?;
        return would_delete(&s, &cluster, &b, how.machines.as_ref()).await;
    }
    let lacks = deletion_warnings(&s, &cluster, &b, how.machines.as_ref()).await?;
    Ok(super::answers::warned(
        accepted(&s, &clusters::delete(&s.app, &c.actor, &cluster, how).await?, None).await?,
        lacks,
    ))
}

async fn deletion_warnings(
    s: &ApiState,
    cluster: &Cluster,
    b: &dto::DeleteCluster,
    machines: Option<&Machines>,
) -> mainstay_model::Result<Vec<Message>> {
    let note =
        engines::backup_note(&s.app, &cluster.engine).await?.filter(|_| !b.skip_final_backup);
    let lacks =
        note.map(|note| format!("the final backup will be made of the running cluster. {note}"));
    let groups = impact::broken_groups(&s.app, cluster).await?;
    let idle = match machines {
        Some(Machines { destroyed, kept }) if destroyed.is_empty() && kept.is_empty() => {
            vec![Message::from(format!(
                "no machine will be destroyed, as no node of {} is on one that Mainstay rents",
                cluster.name
            ))]
        }
        Some(machines) => machines.kept.iter().map(Message::from).collect(),
        None => clusters::idle_machines(&s.app, cluster).await?,
    };
    Ok(lacks.into_iter().chain(groups).map(Message::from).chain(idle).collect())
}

async fn would_delete(
    s: &ApiState,
    cluster: &Cluster,
    b: &dto::DeleteCluster,
    machines: Option<&Machines>,
) -> Answer {
    let there = impact::restorable(&s.app, &cluster.id).await?;
    let last = u64::from(!b.skip_final_backup);
    let (left, removed) = if b.delete_backups { (last, there) } else { (there + last, 0) };
    let mut idle = vec![];
    idle.extend(b.skip_final_backup.then_some("final_backup"));
    idle.extend((!b.delete_backups).then_some("remove_backups"));
    let what = if cluster.setup.attached {
        "will no longer be backed up; it will keep running"
    } else {
        "and all its nodes will be deleted"
    };
    let summary = format!("cluster {} {what}", cluster.name);
    let destroyed = machines.map(destruction::summary).unwrap_or_default();
    let would = match destroyed.is_empty() {
        true => DryRunPlan::of::<cluster::DeleteCluster>(summary),
        false => DryRunPlan::of::<WithMachines<cluster::DeleteCluster>>(summary),
    };
    let would = destroyed.into_iter().fold(would, DryRunPlan::also).without(&idle);
    if cluster.setup.attached {
        return would
            .warning(impact::broken_groups(&s.app, cluster).await?)
            .number("backups_left", Some(left))
            .number("backups_removed", Some(removed))
            .locking(cluster.id.as_str())
            .planned(s)
            .await;
    }
    would
        .warning(deletion_warnings(s, cluster, b, machines).await?)
        .also(what_is_made(b))
        .also(what_stays(s, b, left, removed))
        .number("connections_cut", impact::sessions(&s.app, &cluster.id, false).await)
        .number("backups_left", Some(left))
        .number("backups_removed", Some(removed))
        .locking(cluster.id.as_str())
        .planned(s)
        .await
}

fn what_is_made(b: &dto::DeleteCluster) -> &'static str {
    if b.skip_final_backup {
        "no final backup will be made"
    } else {
        "clients will be disconnected, and a final backup will be made and verified; if that \
         fails, nothing is deleted and clients can connect again"
    }
}

fn what_stays(s: &ApiState, b: &dto::DeleteCluster, left: u64, removed: u64) -> Message {
    let days = s.app.options.final_backup_days;
    let gone = if removed > 0 {
        format!("{} will be deleted; ", pluralize(removed, "backup"))
    } else {
        String::new()
    };
    let undelete = ActionKind::UndeleteCluster.action().short();
    let sentence = match left {
        0 => format!("{gone}no backup will be left to restore the cluster from"),
        _ if b.skip_final_backup && b.keep_backups => {
            format!(
                "{} will be kept until a user deletes them; {undelete} restores the cluster",
                pluralize(left, "backup")
            )
        }
        _ => {
            format!(
                "{gone}{} will be kept for {days} days; until then {undelete} restores the cluster",
                pluralize(left, "backup")
            )
        }
    };
    Message::quoting(sentence, &[undelete])
}

pub(crate) async fn stop(on: OnCluster) -> Answer {
    let check = async |cluster: &Cluster| {
        alive(cluster).and(managed(cluster)).and_then(|()| unprotected(cluster, "stopped"))
    };
    on.run::<stop::StopCluster, _, _>(
        "all nodes will stop and client connections will be closed",
        check,
        async |cluster| clusters::stop(&on.shared.app, &on.caller.actor, cluster).await,
    )
    .await
}

pub(crate) async fn start(on: OnCluster) -> Answer {
    let act =
        async |cluster: &Cluster| clusters::start(&on.shared.app, &on.caller.actor, cluster).await;
    on.run::<start::StartCluster, _, _>(
        "all nodes will start",
        async |cluster| alive(cluster).and(managed(cluster)),
        act,
    )
    .await
}

pub(crate) async fn start_empty(on: OnCluster, Body(b): Body<dto::Confirm>) -> Answer {
    let app = &on.shared.app;
    let check = async |cluster: &Cluster| clusters::start_empty::check(app, cluster).await;
    let act = async |cluster: &Cluster| {
        clusters::start_empty::start(app, &on.caller.actor, cluster, b.confirm.as_deref()).await
    };
    on.run::<start_empty::StartEmpty, _, _>(
        "an empty database will be created; endpoints, logins and backups stay",
        check,
        act,
    )
    .await
}

pub(crate) async fn restart(on: OnCluster) -> Answer {
    let act = async |cluster: &Cluster| {
        clusters::restart(&on.shared.app, &on.caller.actor, cluster).await
    };
    on.run::<restart::RestartCluster, _, _>(
        "all nodes will restart, one after the other",
        async |cluster| running(cluster),
        act,
    )
    .await
}

pub(crate) async fn reindex(on: OnCluster) -> Answer {
    let act = async |cluster: &Cluster| {
        clusters::reindex(&on.shared.app, &on.caller.actor, cluster).await
    };
    let summary = "indexes whose sort order has changed will be rebuilt; queries of a table will wait while one of its indexes is rebuilt";
    on.run::<reindex::Reindex, _, _>(summary, async |cluster| running(cluster), act).await
}

pub(crate) async fn rotate(on: OnCluster) -> Answer {
    let act =
        async |cluster: &Cluster| clusters::rotate(&on.shared.app, &on.caller.actor, cluster).await;
    on.run::<rotate_password::Rotate, _, _>(
        "the password will be changed; the old one will no longer work",
        async |cluster| running(cluster),
        act,
    )
    .await
}

pub(crate) async fn move_endpoint(on: OnCluster) -> Answer {
    let act = async |cluster: &Cluster| {
        clusters::move_endpoint(&on.shared.app, &on.caller.actor, cluster).await
    };
    let may = async |cluster: &Cluster| clusters::may_move_endpoint(&on.shared.app, cluster);
    on.run::<move_endpoint::MoveEndpoint, _, _>(
        "the address of the endpoint will change and open connections will be closed",
        may,
        act,
    )
    .await
}

pub(crate) async fn resync(on: OnCluster, Body(b): Body<dto::Resync>) -> Answer {
    let app = &on.shared.app;
    let cluster = on.cluster().await?;
    running(&cluster)?;
    let topology = super::nodes::topology(&on.shared, &cluster).await?;
    for node in &b.nodes {
        super::nodes::replica(&topology, node)?;
    }
    if !on.is_dry_run() {
        let operation = nodes::rebuild(
            app,
            &on.caller.actor,
            &cluster,
            &b.nodes,
            b.confirm.as_deref(),
            b.rewind,
        )
        .await?;
        return accepted(&on.shared, &operation, None).await;
    }
    let (resync::State { nodes: chosen, .. }, _) =
        nodes::plan_rebuild(app, &cluster, &b.nodes, b.rewind).await?;
    let mut would = DryRunPlan::of::<resync::Resync>(format!(
        "the selected replicas of {} will be rebuilt",
        cluster.name
    ));
    for node in topology.nodes.iter().filter(|node| chosen.contains(&node.id)) {
        let name = &node.name;
        would = would.also(match b.rewind && node.is_fenced() {
            true => format!("{name} will be rewound: only what differs is copied, and writes that only it has are kept aside; if that is not possible, all data is copied"),
            false => format!("the data of {name} will be deleted and copied again from the primary"),
        });
        if node.is_fenced() && !b.rewind {
            would = would.warning(vec![format!("{name} is fenced and may have writes that no other node has; only a rewind keeps them")]);
        }
    }
    // Only the rewind itself finds out how much differs.
    let rewinds =
        b.rewind && topology.nodes.iter().any(|node| chosen.contains(&node.id) && node.is_fenced());
    let bytes = if rewinds { None } else { impact::seed_bytes(app, &topology, chosen.len()).await };
    let would = would
        .warning(nodes::rebuild_warnings(app, &cluster, &chosen).await?)
        .number("bytes_to_copy", bytes);
    let would = would.number("connections_cut", impact::clients(app, &topology, &chosen).await);
    would.locking(cluster.id.as_str()).planned(&on.shared).await
}

pub(crate) async fn credentials(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = on_cluster::find(&s, &c, &id).await?;
    if c.actor.copy_scope.is_some() {
        copies::check_masked(&cluster)?;
    }
    Ok(Json(shown_credentials(clusters::credentials(&s.app, &cluster).await?)).into_response())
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

pub(crate) async fn ca_certificate(State(s): State<ApiState>) -> Answer {
    let missing = || {
        Error::new(
            ErrorKind::NotFound,
            ErrorCode::NoCa,
            "this installation has no CA certificate; the log of `mainstay up` says why",
        )
    };
    let pem = s.app.options.ca_certificate.clone().ok_or_else(missing)?;
    let headers = [
        (header::CONTENT_TYPE, "application/x-pem-file"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"ca.pem\""),
    ];
    Ok((headers, pem).into_response())
}
