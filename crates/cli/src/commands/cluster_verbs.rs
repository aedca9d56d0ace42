//! `mainstay cluster …`

use super::{
    access, assertions, cluster::get, connect, coordination, extensions, node, pitr, recycle_bin,
    settings, shards, test_copies, upgrade,
};
use crate::{
    args::cluster::{Create, Delete, ExtraEndpoint, Switch, SwitchArgs, Verb},
    exit::{Failure, Outcome},
    input,
    output::{
        Format, Row, Show, card, cell, in_local_time, local_time, note, or_dash, seconds,
        variant_name, with_reason, yes_no,
    },
    session::Session,
};
use mainstay_api_types::{
    AllowListEntry, Cluster, ClusterEvents, CreateCluster, DeleteCluster, PatchCluster, Resync,
    SetExtraEndpoint, SetPointInTime, SetPooling,
    output::{ClusterOutput, NodeRebuilt, RebuildMethod},
    routes,
};
use mainstay_model::{
    ErrorKind, alert::AlertKind, cluster::ClusterMode, objects::ObjectKind, open_enum::OpenEnum,
    role::Role,
};
use serde::Serialize;
use std::net::IpAddr;

pub(crate) async fn run(session: &Session, verb: Verb) -> Outcome<()> {
    match verb {
        Verb::Create(args) => create(session, *args).await,
        Verb::Attach(args) => super::attached::attach(session, args).await,
        Verb::List { deleted } => list(session, deleted).await,
        Verb::Show { cluster, explain_failover: false } => show(session, &cluster.name).await,
        Verb::Show { cluster, explain_failover: true } => {
            coordination::explain_failover(session, &get(session, &cluster.name).await?)
        }
        Verb::Replication { cluster, mode } => {
            let body = PatchCluster {
                replication: serde_json::from_value(mode.into()).ok(),
                ..PatchCluster::default()
            };
            let action = format!("change the replication of {}", cluster.name);
            session.send_and_show(routes::patch_cluster(&cluster.name, &body), &action).await
        }
        Verb::Delete(args) => delete(session, args).await,
        Verb::Undelete(args) => recycle_bin::undelete(session, args).await,
        Verb::BackupPolicy(args) => recycle_bin::policy(session, args).await,
        Verb::Assertions(args) => assertions::run(session, args).await,
        Verb::Stop(args) => stop(session, &args.name).await,
        Verb::Start(args) if args.empty => start_empty(session, &args.cluster.name).await,
        Verb::Start(args) => {
            session.perform_and_show(routes::start_cluster(&args.cluster.name)).await
        }
        Verb::Storages(args) => super::offsite::cluster_storages(session, args).await,
        Verb::Restart(args) => {
            super::resize::resize_or_restart(session, &args.cluster, None, args.timing).await
        }
        Verb::Resize(args) => super::resize::resize(session, args).await,
        Verb::Maintenance(args) => super::maintenance::run(session, args).await,
        Verb::Shards(args) => shards::run(session, args).await,
        Verb::Activity(args) => super::activity::run(session, args).await,
        Verb::Trend(args) => super::query_analysis::trend(session, args).await,
        Verb::Explain(args) => super::query_analysis::explain(session, args).await,
        Verb::IndexAdvice(args) => super::query_analysis::index_advice(session, args).await,
        Verb::Browse(args) => super::browse::run(session, args).await,
        Verb::Topics(args) => super::objects::run(session, args, ObjectKind::Topics).await,
        Verb::Queues(args) => super::objects::run(session, args, ObjectKind::Queues).await,
        Verb::Indices(args) => super::objects::run(session, args, ObjectKind::Indices).await,
        Verb::Slots(args) => super::db_user::run_slots(session, args).await,
        Verb::Reindex(args) => reindex(session, &args.name).await,
        Verb::Rotate(args) => rotate(session, &args.name).await,
        Verb::MoveEndpoint(args) => {
            session.perform_and_show(routes::move_endpoint(&args.name)).await
        }
        Verb::Pooling(args) => set_pooling(session, args).await,
        Verb::ExtraEndpoint(args) => set_or_show_extra_endpoint(session, args).await,
        Verb::Connect(args) => connect::run(session, args).await,
        Verb::Resync(args) => resync(session, &args.name, args.nodes.concat(), args.rewind).await,
        Verb::Repair(args) => super::repair::run(session, &args.cluster.name).await,
        Verb::Protect(args) => {
            let protected = Some(args.state == Switch::On);
            let body = PatchCluster { protected, ..PatchCluster::default() };
            switch_feature(session, args, body, "termination protection").await
        }
        Verb::Pitr(args) => pitr::run(session, args).await,
        Verb::Failover(args) => {
            let auto_failover = Some(args.state == Switch::On);
            let body = PatchCluster { auto_failover, ..PatchCluster::default() };
            switch_feature(session, args, body, "automatic failover").await
        }
        Verb::Credentials(args) => access::credentials(session, &args.name).await,
        Verb::CaCertificate => access::ca_certificate(session).await,
        Verb::Settings(args) => settings::run(session, args).await,
        Verb::Extensions(args) => extensions::run(session, args).await,
        Verb::Upgrade(args) => upgrade::run(session, args).await,
        Verb::Copy(args) => test_copies::copy(session, args).await,
        Verb::Refresh(args) => test_copies::refresh(session, args).await,
        Verb::Expire(args) => test_copies::expire(session, args).await,
        Verb::Allow(args) => access::allow(session, args).await,
        Verb::Tls(args) => super::connections::tls(session, args).await,
        Verb::Connections(args) => super::connections::log(session, args).await,
    }
}

/// A cluster and its latest events.
#[derive(Serialize)]
struct Overview {
    #[serde(flatten)]
    cluster: Cluster,
    #[serde(flatten)]
    latest: ClusterEvents,
}

async fn show(session: &Session, name: &str) -> Outcome<()> {
    let cluster = get(session, name).await?;
    let latest = session.get(routes::show_activity(&cluster.id)).await?;
    session.show(&Overview { cluster, latest })
}

impl Show for Overview {
    fn to_text(&self) -> String {
        let events: String = self
            .latest
            .events
            .iter()
            .map(|e| format!("\n{}  {}", local_time(e.at), cell(&e.sentence)))
            .collect();
        let head = if events.is_empty() { "" } else { "\n\nlatest events:" };
        format!("{}{head}{events}", self.cluster.to_text())
    }
}

async fn list(session: &Session, deleted: bool) -> Outcome<()> {
    let query: &[(&str, &str)] = if deleted { &[("deleted", "true")] } else { &[] };
    let mut clusters = session.list(routes::list_clusters().with_query(query)).await?;
    clusters.retain(
        |cluster| {
            if deleted { cluster.in_recycle_bin } else { cluster.deleted_at.is_none() }
        },
    );
    if deleted {
        session
            .show(&clusters.into_iter().map(recycle_bin::DeletedClusterRow).collect::<Vec<_>>())?;
    } else if clusters.is_empty()
        && session.format() == Format::Table
        && let Some(used) = crate::project_hint::used_project(session).await
    {
        // A token that is limited to copies counts as a viewer.
        let create = if used.role == Role::Viewer {
            ""
        } else {
            "; create one with `mainstay cluster create NAME --engine ENGINE`"
        };
        note(format!("no clusters{}{create}", used.hint));
    } else {
        session.show(&clusters)?;
    }
    Ok(())
}

async fn create(session: &Session, mut args: Create) -> Outcome<()> {
    let machines = super::provider::order(session, args.machines, &mut args.plan).await?;
    let body = CreateCluster {
        name: args.name.clone(),
        engine: args.engine,
        version: args.with.version(args.version),
        install: false,
        accept_vulnerabilities: input::split_lists(&args.accept_vulnerabilities),
        mode: args.mode.as_deref().and_then(ClusterMode::parse),
        replicas: args.replicas,
        shards: args.shards,
        auto_failover: args.no_auto_failover.then_some(false),
        plan: args.plan,
        hosts: crate::input::split_lists(&args.hosts),
        machines,
        locale: args.locale,
        settings: args.settings.into_iter().collect(),
        allow_list: input::split_lists(&args.allow)
            .into_iter()
            .map(|cidr| AllowListEntry { cidr, note: String::new() })
            .collect(),
        require_tls: (args.require_tls || args.no_require_tls).then_some(args.require_tls),
        maintenance_window: args.maintenance.to_request(),
        schedule: args.schedule.to_request(),
        storages: (!args.storages.is_empty()).then(|| args.storages.concat()),
        point_in_time: (args.pitr || args.no_pitr)
            .then(|| SetPointInTime { on: args.pitr, ..SetPointInTime::default() }),
        first_backup: args.no_first_backup.then_some(false),
    };
    let request = routes::create_cluster(&body);
    if body.machines.is_some() {
        session.announce(&request, true).await?;
    }
    let operation = session.perform(request).await?;
    let result = operation.result::<ClusterOutput>()?;
    let cluster = get(session, result.cluster.as_str()).await?;
    session.show(&cluster)?;
    note(format!(
        "automatic backups are enabled; to see the schedule: mainstay schedule show {}",
        args.name
    ));
    // The server decides whether a cluster gets a first backup, unless the request does.
    let has_tried_backup =
        operation.steps.iter().any(|step| step.name == "first_backup" && step.status != "skipped");
    if has_tried_backup && cluster.recoverability.to.is_none() {
        note(format!(
            "warning: the cluster has no backup yet, and Mainstay tries again; to see why: mainstay backup list {}",
            args.name
        ));
    }
    note(format!("next: mainstay cluster credentials {}", args.name));
    Ok(())
}

/// Sets the pool mode. `off` is no `PoolMode`, so it parses to `None`, which turns pooling off.
async fn set_pooling(session: &Session, args: crate::args::pooling::Pooling) -> Outcome<()> {
    let mode =
        serde_json::from_value(if args.mode == "on" { "transaction" } else { &args.mode }.into())
            .ok();
    let body = SetPooling { mode, size: args.size };
    session.perform_and_show(routes::set_pooling(&args.cluster.name, &body)).await
}

async fn set_or_show_extra_endpoint(session: &Session, args: ExtraEndpoint) -> Outcome<()> {
    if let Some(state) = args.state {
        let body = SetExtraEndpoint { enabled: state == Switch::On };
        return session.perform_and_show(routes::set_extra_endpoint(&args.name, &body)).await;
    }
    let cluster = get(session, &args.name).await?;
    let Some(state) = describe_extra_endpoint(&cluster) else {
        return Err(Failure::usage(format!("the engine {} has no extra endpoint", cluster.engine)));
    };
    if session.format() == Format::Table {
        crate::output::write(&card(&[("extra endpoint", state)]))?;
    } else {
        session.show(&cluster)?;
    }
    Ok(())
}

async fn reindex(session: &Session, name: &str) -> Outcome<()> {
    let result = session.perform_for_result(routes::reindex_cluster(name)).await?;
    note(format!("indexes rebuilt: {}", result.indexes));
    session.show(&get(session, name).await?)
}

async fn rotate(session: &Session, name: &str) -> Outcome<()> {
    session.perform_and_show(routes::rotate_credentials(name)).await?;
    note(format!(
        "the old password no longer works; to see the new one: mainstay cluster credentials {name}"
    ));
    Ok(())
}

async fn start_empty(session: &Session, name: &str) -> Outcome<()> {
    let cluster = get(session, name).await?;
    let request = routes::start_cluster_empty(
        name,
        &mainstay_api_types::Confirm { confirm: Some(cluster.name.clone()) },
    );
    session.confirm(&request, &cluster.name).await?;
    session.perform_and_show(request).await
}

async fn stop(session: &Session, name: &str) -> Outcome<()> {
    let cluster = get(session, name).await?;
    let request = routes::stop_cluster(name);
    session.confirm(&request, &cluster.name).await?;
    session.perform(request).await?;
    session.show(&get(session, &cluster.id).await?)?;
    note(format!("next: mainstay cluster start {}", cluster.name));
    Ok(())
}

async fn delete(session: &Session, args: Delete) -> Outcome<()> {
    if args.now {
        return recycle_bin::purge(session, &args.name).await;
    }
    let cluster = get(session, &args.name).await?;
    let body = DeleteCluster {
        skip_final_backup: args.skip_final_backup,
        delete_backups: args.delete_backups,
        keep_backups: args.keep_backups,
        destroy: args.destroy,
        now: false,
        confirm: Some(cluster.name.clone()),
    };
    let request = routes::delete_cluster(&args.name, &body);
    session.confirm(&request, &cluster.name).await?;
    let result = session.perform_for_result(request).await?;
    let deleted = get(session, &cluster.id).await?;
    session.show(&deleted)?;
    super::provider::note_machines(&result.destroyed_machines, &result.kept_machines);
    if deleted.recoverability.to.is_some() {
        note(format!("to recreate the cluster: mainstay cluster undelete {}", cluster.name));
    }
    Ok(())
}

/// Rebuilds replicas after a confirmation, and says how each one was rebuilt.
async fn resync(session: &Session, name: &str, nodes: Vec<String>, rewind: bool) -> Outcome<()> {
    let cluster = get(session, name).await?;
    let request = routes::resync_cluster(
        name,
        &Resync { nodes, rewind, confirm: Some(cluster.name.clone()) },
    );
    // A dry run finds a refusal first, so that the user is not told to add --yes in vain.
    if !session.common.yes
        && let Err(refusal) = session.try_plan(&request).await
        && matches!(refusal.kind, ErrorKind::Conflict | ErrorKind::NotFound | ErrorKind::Forbidden)
    {
        return Err(refusal.into());
    }
    session.confirm(&request, &cluster.name).await?;
    let result = session.perform_for_result(request).await?;
    let mut rebuilt = get(session, &cluster.id).await?;
    // The rebuilt nodes run, but the server clears their alerts only at its next check.
    rebuilt.alerts.retain(|alert| {
        alert.kind != AlertKind::NodeDown
            || result.nodes.iter().all(|node| node.as_str() != alert.object)
    });
    session.show(&rebuilt)?;
    for NodeRebuilt { node, rebuild, .. } in result.rebuilt {
        let name = cluster
            .nodes
            .iter()
            .find(|known| known.id == node.as_str())
            .map_or(node.as_str(), |known| known.name.as_str());
        match (rebuild.method, rebuild.reason) {
            (OpenEnum::Known(RebuildMethod::Rewind), _) => note(format!("{name} was rewound")),
            (OpenEnum::Known(RebuildMethod::Follow), _) => {
                note(format!("{name} had not diverged, and replicates again"))
            }
            (OpenEnum::Known(RebuildMethod::Copy), Some(reason)) => {
                note(format!("{name} got a full copy: {reason}"))
            }
            (OpenEnum::Known(RebuildMethod::Copy), None) => {}
            (OpenEnum::Unknown(method), _) => {
                note(format!("{name} was rebuilt by the method {method}"))
            }
        }
        if let Some(dir) = rebuild.kept_in {
            note(format!(
                "writes that only {name} had are kept for at least 3 days in nodes/{node}/{dir} on its host"
            ));
        }
    }
    Ok(())
}

/// Turns a feature of the cluster on or off with the patch in `body`.
async fn switch_feature(
    session: &Session,
    args: SwitchArgs,
    body: PatchCluster,
    feature: &str,
) -> Outcome<()> {
    let verb = if args.state == Switch::On { "enable" } else { "disable" };
    let action = format!("{verb} {feature} of {}", args.name);
    session.send_and_show(routes::patch_cluster(&args.name, &body), &action).await
}

impl Row for Cluster {
    const EMPTY_MESSAGE: &'static str =
        "no clusters; create one with `mainstay cluster create NAME --engine ENGINE`";
    const HEADER: &'static [&'static str] = &[
        "name",
        "engine",
        "version",
        "mode",
        "status",
        "nodes",
        "endpoint",
        "restorable to",
        "off-site to",
        "copy",
    ];
    fn cells(&self) -> Vec<String> {
        let endpoint = &self.endpoints.read_write;
        vec![
            self.name.clone(),
            self.engine.clone(),
            self.version.clone(),
            self.mode_label.clone(),
            variant_name(&self.status),
            self.nodes.len().to_string(),
            format!("{}:{}", endpoint.host, endpoint.port),
            or_dash(self.recoverability.to, local_time),
            or_dash(self.offsite.to, local_time),
            or_dash(self.copy.as_ref(), |copy| {
                copy.expires_at
                    .map_or_else(|| "yes".to_string(), |at| format!("expires {}", local_time(at)))
            }),
        ]
    }
}

fn node_endpoints(cluster: &Cluster) -> Option<String> {
    let addresses: Vec<_> = cluster
        .endpoints
        .nodes
        .iter()
        .map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port))
        .collect();
    (!addresses.is_empty()).then(|| addresses.join(", "))
}

fn describe_extra_endpoint(cluster: &Cluster) -> Option<String> {
    let extra = cluster.endpoints.extra.as_ref()?;
    Some(match &extra.endpoint {
        Some(endpoint) => format!("{} ({})", endpoint.url, extra.title),
        None => format!(
            "off; for the {}, run `mainstay cluster extra-endpoint {} on`",
            extra.title, cluster.name
        ),
    })
}

/// Returns the main fields of `cluster show`.
fn main_fields(cluster: &Cluster) -> Vec<(&'static str, String)> {
    let is_local =
        cluster.endpoints.read_write.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let allowed = match &cluster.allow_list[..] {
        [] if is_local => "only local clients (the endpoint has a loopback address)".into(),
        [] => "any address (the allow-list is empty)".into(),
        entries => entries.iter().map(|e| e.cidr.to_string()).collect::<Vec<_>>().join(", "),
    };
    let failover = if cluster.auto_failover && cluster.nodes.len() == 1 {
        "on, but there is no replica to take over".into()
    } else {
        yes_no(cluster.auto_failover)
    };
    let mut fields = vec![
        ("name", cluster.name.clone()),
        ("id", cluster.id.clone()),
        ("project", cluster.project.clone()),
        (
            "engine",
            super::engine::with_build(&cluster.engine, &cluster.version, cluster.build.as_deref()),
        ),
        ("mode", cluster.mode_label.clone()),
        ("status", with_reason(variant_name(&cluster.status), &cluster.status_reason)),
        ("read-write", cluster.endpoints.read_write.url.clone()),
        ("read-only", or_dash(cluster.endpoints.read_only.as_ref(), |e| e.url.clone())),
        ("allowed addresses", allowed),
        ("TLS", if cluster.require_tls { "required" } else { "optional" }.into()),
        ("protected", yes_no(cluster.protected)),
        ("automatic failover", failover),
        ("created", local_time(cluster.created_at)),
        ("recovery", cluster.recoverability.sentence.clone()),
        ("copies", cluster.recoverability.three_two_one.clone()),
        ("off-site", cluster.offsite.sentence.clone()),
        ("storages", cluster.storages.join(", ")),
    ];
    // Mainstay does not run an attached cluster, so the fields about running it are left out.
    if cluster.attached {
        fields.retain(|(name, _)| {
            !["mode", "read-write", "read-only", "allowed addresses", "TLS", "automatic failover"]
                .contains(name)
        });
        fields.push((
            "attached at",
            format!("{}:{}", cluster.endpoints.read_write.host, cluster.endpoints.read_write.port),
        ));
    }
    fields
}

/// Returns the fields that only some clusters have.
fn optional_fields(cluster: &Cluster) -> Vec<(&'static str, String)> {
    let mut fields =
        Vec::from_iter(node_endpoints(cluster).map(|text| ("endpoints of the nodes", text)));
    fields.extend(describe_extra_endpoint(cluster).map(|text| ("extra endpoint", text)));
    fields.extend(
        cluster
            .host_failover
            .iter()
            .map(|failover| ("host failure", describe_host_failure(cluster, failover))),
    );
    fields.extend(cluster.pooling.iter().map(|pooling| {
        let problem =
            pooling.problem.as_ref().map(|problem| format!("; {problem}")).unwrap_or_default();
        (
            "pooled",
            format!(
                "{} ({} mode, pool size {}){problem}",
                pooling.endpoint.url,
                variant_name(&pooling.mode),
                pooling.size
            ),
        )
    }));
    fields.extend(
        cluster
            .size
            .as_ref()
            .map(super::resize::describe_size)
            .or(cluster.plan.clone())
            .map(|plan| ("plan", plan)),
    );
    let other_sizes = cluster.nodes.iter().filter(|node| node.size != cluster.size);
    fields.extend(other_sizes.filter_map(|node| {
        Some((
            "other size",
            format!("{}: {}", node.name, super::resize::describe_size(node.size.as_ref()?)),
        ))
    }));
    let write_node = cluster
        .nodes
        .iter()
        .find(|node| node.receives_clients && cluster.mode == ClusterMode::MultiPrimary);
    fields.extend(write_node.map(|node| ("clients are sent to", node.name.clone())));
    fields.extend(super::node_limits::fields(&cluster.nodes));
    fields.extend(
        cluster.copy.iter().filter(|_| cluster.deleted_at.is_none()).flat_map(test_copies::fields),
    );
    fields.extend(super::maintenance::fields(cluster));
    fields.extend(
        cluster
            .point_in_time
            .as_ref()
            .map(|pitr| ("point-in-time recovery", pitr::describe_window(pitr))),
    );
    fields.extend(
        cluster
            .recoverability
            .last_drill_seconds
            .map(|duration| ("last restore test", seconds(duration))),
    );
    fields.extend(cluster.deleted_at.map(|time| ("deleted", local_time(time))));
    fields.extend(cluster.deleted_until.map(|time| ("undelete until", local_time(time))));
    fields
}

impl Show for Cluster {
    fn to_text(&self) -> String {
        let fields = [main_fields(self), optional_fields(self)].concat();
        let nodes = if self.nodes.is_empty() {
            String::new()
        } else {
            format!("\n\n{}", node::table(&self.nodes))
        };
        let alerts =
            self.alerts.iter().map(|alert| format!("\nalert: {}", in_local_time(&alert.sentence)));
        let warnings: String = alerts
            .chain(
                self.warnings.iter().map(|warning| format!("\nnote: {}", in_local_time(warning))),
            )
            .collect();
        let gap = if warnings.is_empty() { "" } else { "\n" };
        let shards = if self.shards.is_empty() {
            String::new()
        } else {
            format!("\n\n{}", shards::table(&self.shards))
        };
        format!(
            "{}{shards}{nodes}{gap}{warnings}{}",
            card(&fields),
            super::repair::format_remedies(&self.remedies)
        )
    }
}

fn describe_host_failure(cluster: &Cluster, failover: &mainstay_api_types::HostFailover) -> String {
    match cluster.mode.known() {
        Some(ClusterMode::MultiPrimary | ClusterMode::Sharded) | None => failover.sentence.clone(),
        Some(ClusterMode::Single | ClusterMode::PrimaryReplica) => {
            format!("{} (replication: {})", failover.sentence, describe_replication(failover))
        }
    }
}

/// Names the replication mode, and also the one in force if that differs from the setting.
fn describe_replication(failover: &mainstay_api_types::HostFailover) -> String {
    match failover.replication_in_force {
        Some(in_force) if in_force == failover.replication => variant_name(&in_force),
        in_force => format!(
            "{} is set, in force: {}",
            variant_name(&failover.replication),
            in_force.map_or("unknown".into(), |in_force| variant_name(&in_force))
        ),
    }
}
