//! `mainstay cluster …`

use super::{
    access, assertions,
    cluster::{first_schedule, get},
    connect, coordination, extensions, node, pitr, recycle_bin, settings, shards, test_copies,
    upgrade,
};
use crate::{
    args::cluster::{Create, Delete, ExtraEndpoint, Switch, SwitchArgs, Verb},
    exit::{Exit, Failure, Outcome},
    input,
    output::{
        Format, Row, Show, card, cell, in_local_time, local, note, or_dash, seconds, word, yes_no,
    },
    session::Session,
};
use mainstay_api_types::{
    AllowListEntry, Cluster, ClusterEvents, CreateCluster, DeleteCluster, Operation, PatchCluster,
    Resync, SetExtraEndpoint, SetPointInTime,
    output::{ClusterOutput, NodeRebuilt, RebuildMethod},
    request::Request,
    routes,
};
use mainstay_model::{
    ErrorKind, alert::AlertKind, cluster::ClusterMode, objects::ObjectKind, role::Role,
};
use serde::Serialize;

pub(crate) async fn run(s: &Session, verb: Verb) -> Outcome {
    match verb {
        Verb::Create(a) => create(s, *a).await,
        Verb::Attach(a) => super::attached::attach(s, a).await,
        Verb::List { deleted } => list(s, deleted).await,
        Verb::Show { cluster, explain_failover: false } => show(s, &cluster.name).await,
        Verb::Show { cluster, explain_failover: true } => {
            coordination::explain(s, &get(s, &cluster.name).await?)
        }
        Verb::Replication { cluster, mode } => {
            let body = PatchCluster {
                replication: serde_json::from_value(mode.into()).ok(),
                ..PatchCluster::default()
            };
            let changed = s
                .at_once(
                    routes::patch_cluster(&cluster.name, &body),
                    &format!("change the replication of {}", cluster.name),
                )
                .await?;
            changed.map_or(Ok(Exit::Done), |c| shown(s, &c))
        }
        Verb::Delete(a) => delete(s, a).await,
        Verb::Undelete(a) => recycle_bin::undelete(s, a).await,
        Verb::BackupPolicy(a) => recycle_bin::policy(s, a).await,
        Verb::Assertions(a) => assertions::run(s, a).await,
        Verb::Stop(a) => stop(s, &a.name).await,
        Verb::Start(a) if a.empty => start_empty(s, &a.cluster.name).await,
        Verb::Start(a) => show_after(s, routes::start_cluster(&a.cluster.name)).await,
        Verb::Storages(a) => super::offsite::cluster_storages(s, a).await,
        Verb::Restart(a) => super::resize::run(s, &a.cluster, None, a.timing).await,
        Verb::Resize(a) => super::resize::resize(s, a).await,
        Verb::Maintenance(a) => super::maintenance::run(s, a).await,
        Verb::Shards(a) => shards::run(s, a).await,
        Verb::Activity(a) => super::activity::run(s, a).await,
        Verb::Trend(a) => super::query_analysis::trend(s, a).await,
        Verb::Explain(a) => super::query_analysis::explain(s, a).await,
        Verb::IndexAdvice(a) => super::query_analysis::index_advice(s, a).await,
        Verb::Browse(a) => super::browse::run(s, a).await,
        Verb::Topics(a) => super::objects::run(s, a, ObjectKind::Topics).await,
        Verb::Queues(a) => super::objects::run(s, a, ObjectKind::Queues).await,
        Verb::Indices(a) => super::objects::run(s, a, ObjectKind::Indices).await,
        Verb::Slots(a) => super::db_user::slots(s, a).await,
        Verb::Reindex(a) => reindex(s, &a.name).await,
        Verb::Rotate(a) => rotate(s, &a.name).await,
        Verb::MoveEndpoint(a) => show_after(s, routes::move_endpoint(&a.name)).await,
        Verb::Pooling(a) => pooling(s, a).await,
        Verb::ExtraEndpoint(a) => set_or_show_extra_endpoint(s, a).await,
        Verb::Connect(a) => connect::run(s, a).await,
        Verb::Resync(a) => resync(s, &a.name, a.nodes.concat(), a.rewind).await,
        Verb::Repair(a) => super::repair::run(s, &a.cluster.name).await,
        Verb::Protect(a) => {
            let on = a.state == Switch::On;
            switch(
                s,
                a,
                PatchCluster { protected: Some(on), ..PatchCluster::default() },
                "termination protection",
            )
            .await
        }
        Verb::Pitr(a) => pitr::set(s, a).await,
        Verb::Failover(a) => {
            let on = a.state == Switch::On;
            switch(
                s,
                a,
                PatchCluster { auto_failover: Some(on), ..PatchCluster::default() },
                "automatic failover",
            )
            .await
        }
        Verb::Credentials(a) => access::credentials(s, &a.name).await,
        Verb::CaCertificate => access::ca_certificate(s).await,
        Verb::Settings(a) => settings::run(s, a).await,
        Verb::Extensions(a) => extensions::run(s, a).await,
        Verb::Upgrade(a) => upgrade::run(s, a).await,
        Verb::Copy(a) => test_copies::copy(s, a).await,
        Verb::Refresh(a) => test_copies::refresh(s, a).await,
        Verb::Expire(a) => test_copies::expire(s, a).await,
        Verb::Allow(a) => access::allow(s, a).await,
        Verb::Tls(a) => super::connections::tls(s, a).await,
        Verb::Connections(a) => super::connections::log(s, a).await,
    }
}

/// A cluster and what happened to it lately.
#[derive(Serialize)]
struct Overview {
    #[serde(flatten)]
    cluster: Cluster,
    #[serde(flatten)]
    latest: ClusterEvents,
}

async fn show(s: &Session, name: &str) -> Outcome {
    let cluster = get(s, name).await?;
    let latest = s.get(routes::show_activity(&cluster.id)).await?;
    s.show(&Overview { cluster, latest })?;
    Ok(Exit::Done)
}

impl Show for Overview {
    fn people(&self) -> String {
        let events: String = self
            .latest
            .events
            .iter()
            .map(|e| format!("\n{}  {}", local(e.at), cell(&e.sentence)))
            .collect();
        let head = if events.is_empty() { "" } else { "\n\nlatest events:" };
        format!("{}{head}{events}", self.cluster.people())
    }
}

fn shown(s: &Session, cluster: &Cluster) -> Outcome {
    s.show(cluster)?;
    Ok(Exit::Done)
}

async fn list(s: &Session, deleted: bool) -> Outcome {
    let query: &[(&str, &str)] = if deleted { &[("deleted", "true")] } else { &[] };
    let mut found = s.list(routes::list_clusters().with_query(query)).await?;
    // An older server sends only `deleted_until`.
    found.retain(|c| {
        if deleted { c.in_recycle_bin || c.deleted_until.is_some() } else { c.deleted_at.is_none() }
    });
    if deleted {
        s.show(&found.into_iter().map(recycle_bin::DeletedClusterRow).collect::<Vec<_>>())?;
    } else if found.is_empty()
        && s.format() == Format::Table
        && let Some(used) = crate::project_hint::used_project(s).await
    {
        // A token that is limited to copies counts as a viewer.
        let create = if used.role == Role::Viewer {
            ""
        } else {
            "; create one with `mainstay cluster create NAME --engine ENGINE`"
        };
        note(format!("no clusters{}{create}", used.hint));
    } else {
        s.show(&found)?;
    }
    Ok(Exit::Done)
}

async fn create(s: &Session, mut a: Create) -> Outcome {
    let machines = super::provider::order(s, a.machines, &mut a.plan).await?;
    let body = CreateCluster {
        name: a.name.clone(),
        engine: a.engine,
        version: a.with.version(a.version),
        install: false,
        mode: a.mode.as_deref().and_then(ClusterMode::parse),
        replicas: a.replicas,
        shards: a.shards,
        auto_failover: a.no_auto_failover.then_some(false),
        plan: a.plan,
        hosts: crate::input::list(&a.hosts),
        machines,
        locale: a.locale,
        settings: a.settings.into_iter().collect(),
        allow_list: input::list(&a.allow)
            .into_iter()
            .map(|cidr| AllowListEntry { cidr, note: String::new() })
            .collect(),
        require_tls: a.require_tls,
        maintenance_window: a.maintenance.requested_change(),
        schedule: first_schedule(a.schedule),
        storages: (!a.storages.is_empty()).then(|| a.storages.concat()),
        point_in_time: a.pitr.then(|| SetPointInTime { on: true, ..SetPointInTime::default() }),
    };
    let ask = routes::create_cluster(&body);
    if body.machines.is_some() {
        s.announce(&ask, true).await?;
    }
    let Some(done) = s.result(ask).await? else { return Ok(Exit::Done) };
    shown(s, &get(s, done.cluster.as_str()).await?)?;
    note(format!(
        "automatic backups are enabled; to see the schedule: mainstay schedule show {}",
        a.name
    ));
    note(format!("next: mainstay cluster credentials {}", a.name));
    Ok(Exit::Done)
}

/// Runs an operation, and shows its cluster.
async fn show_after(s: &Session, ask: Request<Operation, ClusterOutput>) -> Outcome {
    let Some(done) = s.result(ask).await? else { return Ok(Exit::Done) };
    shown(s, &get(s, done.cluster.as_str()).await?)
}

async fn pooling(s: &Session, a: crate::args::pooling::Pooling) -> Outcome {
    let mode =
        serde_json::from_value(if a.mode == "on" { "transaction" } else { &a.mode }.into()).ok();
    show_after(
        s,
        routes::set_pooling(
            &a.cluster.name,
            &mainstay_api_types::SetPooling { mode, size: a.size },
        ),
    )
    .await
}

async fn set_or_show_extra_endpoint(s: &Session, a: ExtraEndpoint) -> Outcome {
    if let Some(state) = a.state {
        let body = SetExtraEndpoint { enabled: state == Switch::On };
        return show_after(s, routes::set_extra_endpoint(&a.name, &body)).await;
    }
    let cluster = get(s, &a.name).await?;
    let Some(state) = extra_endpoint(&cluster) else {
        return Err(Failure::usage(format!("the engine {} has no extra endpoint", cluster.engine)));
    };
    if s.format() == Format::Table {
        crate::output::write(&card(&[("extra endpoint", state)]))?;
    } else {
        s.show(&cluster)?;
    }
    Ok(Exit::Done)
}

async fn reindex(s: &Session, name: &str) -> Outcome {
    let Some(done) = s.result(routes::reindex_cluster(name)).await? else { return Ok(Exit::Done) };
    note(format!("indexes rebuilt: {}", done.indexes));
    shown(s, &get(s, name).await?)
}

async fn rotate(s: &Session, name: &str) -> Outcome {
    let exit = show_after(s, routes::rotate_credentials(name)).await?;
    if !s.is_dry_run() && !s.common.no_wait {
        note(format!(
            "the old password no longer works; to see the new one: mainstay cluster credentials {name}"
        ));
    }
    Ok(exit)
}

async fn start_empty(s: &Session, name: &str) -> Outcome {
    let cluster = get(s, name).await?;
    let ask = routes::start_cluster_empty(
        name,
        &mainstay_api_types::Confirm { confirm: Some(cluster.name.clone()) },
    );
    s.confirm(&ask, &cluster.name).await?;
    show_after(s, ask).await
}

async fn stop(s: &Session, name: &str) -> Outcome {
    let cluster = get(s, name).await?;
    let ask = routes::stop_cluster(name);
    s.confirm(&ask, &cluster.name).await?;
    if s.perform(ask).await?.is_some() {
        shown(s, &get(s, &cluster.id).await?)?;
        note(format!("next: mainstay cluster start {}", cluster.name));
    }
    Ok(Exit::Done)
}

async fn delete(s: &Session, a: Delete) -> Outcome {
    if a.now {
        return recycle_bin::purge(s, &a.name).await;
    }
    let cluster = get(s, &a.name).await?;
    let body = DeleteCluster {
        skip_final_backup: a.skip_final_backup,
        delete_backups: a.delete_backups,
        keep_backups: a.keep_backups,
        destroy: a.destroy,
        now: false,
        confirm: Some(cluster.name.clone()),
    };
    let ask = routes::delete_cluster(&a.name, &body);
    s.confirm(&ask, &cluster.name).await?;
    let Some(done) = s.result(ask).await? else { return Ok(Exit::Done) };
    let gone = get(s, &cluster.id).await?;
    s.show(&gone)?;
    super::provider::note_machines(&done.destroyed_machines, &done.kept_machines);
    if gone.recoverability.to.is_some() {
        note(format!("to recreate the cluster: mainstay cluster undelete {}", cluster.name));
    }
    Ok(Exit::Done)
}

async fn resync(s: &Session, name: &str, nodes: Vec<String>, rewind: bool) -> Outcome {
    let cluster = get(s, name).await?;
    let ask = routes::resync_cluster(
        name,
        &Resync { nodes, rewind, confirm: Some(cluster.name.clone()) },
    );
    // A refusal comes before the request for --yes.
    if !s.common.yes
        && let Err(refusal) = s.try_plan(&ask).await
        && matches!(refusal.kind, ErrorKind::Conflict | ErrorKind::NotFound | ErrorKind::Forbidden)
    {
        return Err(refusal.into());
    }
    s.confirm(&ask, &cluster.name).await?;
    let Some(done) = s.result(ask).await? else { return Ok(Exit::Done) };
    let mut rebuilt = get(s, &cluster.id).await?;
    // The rebuilt nodes run, but the server clears their alerts only at its next check.
    rebuilt.alerts.retain(|alert| {
        alert.kind != AlertKind::NodeDown
            || done.nodes.iter().all(|node| node.as_str() != alert.object)
    });
    shown(s, &rebuilt)?;
    for NodeRebuilt { node, rebuild, .. } in done.rebuilt {
        let name = cluster
            .nodes
            .iter()
            .find(|known| known.id == node.as_str())
            .map_or(node.as_str(), |known| known.name.as_str());
        match (rebuild.method, rebuild.reason) {
            (RebuildMethod::Rewind, _) => note(format!("{name} was rewound")),
            (RebuildMethod::Follow, _) => {
                note(format!("{name} had not diverged, and replicates again"))
            }
            (RebuildMethod::Copy, Some(reason)) => {
                note(format!("{name} got a full copy: {reason}"))
            }
            (RebuildMethod::Copy, None) => {}
        }
        if let Some(dir) = rebuild.kept_in {
            note(format!(
                "writes that only {name} had are kept for at least 3 days in nodes/{node}/{dir} on its host"
            ));
        }
    }
    Ok(Exit::Done)
}

async fn switch(s: &Session, a: SwitchArgs, body: PatchCluster, what: &str) -> Outcome {
    let act = if a.state == Switch::On { "enable" } else { "disable" };
    let changed = s
        .at_once(routes::patch_cluster(&a.name, &body), &format!("{act} {what} of {}", a.name))
        .await?;
    changed.map_or(Ok(Exit::Done), |c| shown(s, &c))
}

impl Row for Cluster {
    const NONE: &'static str =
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
            mode(self),
            word(&self.status),
            self.nodes.len().to_string(),
            format!("{}:{}", endpoint.host, endpoint.port),
            or_dash(self.recoverability.to, local),
            or_dash(self.offsite.to, local),
            or_dash(self.copy.as_ref(), |copy| {
                copy.expires_at
                    .map_or_else(|| "yes".to_string(), |at| format!("expires {}", local(at)))
            }),
        ]
    }
}

fn node_endpoints(cluster: &Cluster) -> Option<String> {
    let all: Vec<_> =
        cluster.endpoints.nodes.iter().map(|e| format!("{}:{}", e.host, e.port)).collect();
    (!all.is_empty()).then(|| all.join(", "))
}

fn extra_endpoint(cluster: &Cluster) -> Option<String> {
    let extra = cluster.endpoints.extra.as_ref()?;
    Some(match &extra.endpoint {
        Some(endpoint) => format!("{} ({})", endpoint.url, extra.title),
        None => format!(
            "off; for the {}, run `mainstay cluster extra-endpoint {} on`",
            extra.title, cluster.name
        ),
    })
}

impl Show for Cluster {
    fn people(&self) -> String {
        let reason = self.status_reason.as_ref().map(|r| format!(": {r}")).unwrap_or_default();
        let allowed = if self.allow_list.is_empty() {
            "any address (the allow-list is empty)".into()
        } else {
            self.allow_list.iter().map(|e| e.cidr.to_string()).collect::<Vec<_>>().join(", ")
        };
        let mut fields = vec![
            ("name", self.name.clone()),
            ("id", self.id.clone()),
            ("project", self.project.clone()),
            (
                "engine",
                super::engine::with_build(&self.engine, &self.version, self.build.as_deref()),
            ),
            ("mode", mode(self)),
            ("status", format!("{}{reason}", word(&self.status))),
            ("read-write", self.endpoints.read_write.url.clone()),
            ("read-only", or_dash(self.endpoints.read_only.as_ref(), |e| e.url.clone())),
            ("allowed addresses", allowed),
            ("TLS", if self.require_tls { "required" } else { "optional" }.into()),
            ("protected", yes_no(self.protected)),
            ("automatic failover", yes_no(self.auto_failover)),
            ("created", local(self.created_at)),
            ("recovery", self.recoverability.sentence.clone()),
            ("copies", self.recoverability.three_two_one.clone()),
        ];
        // An older server sends neither.
        if !self.storages.is_empty() {
            fields.extend([
                ("off-site", self.offsite.sentence.clone()),
                ("storages", self.storages.join(", ")),
            ]);
        }
        if self.attached {
            fields.retain(|(name, _)| {
                ![
                    "mode",
                    "read-write",
                    "read-only",
                    "allowed addresses",
                    "TLS",
                    "automatic failover",
                ]
                .contains(name)
            });
            fields.push((
                "attached at",
                format!("{}:{}", self.endpoints.read_write.host, self.endpoints.read_write.port),
            ));
        }
        fields.extend(node_endpoints(self).map(|text| ("endpoints of the nodes", text)));
        fields.extend(extra_endpoint(self).map(|text| ("extra endpoint", text)));
        fields.extend(self.host_failover.iter().map(|f| ("host failure", host_failure(self, f))));
        fields.extend(self.pooling.iter().map(|p| {
            let problem =
                p.problem.as_ref().map(|problem| format!("; {problem}")).unwrap_or_default();
            (
                "pooled",
                format!(
                    "{} ({} mode, pool size {}){problem}",
                    p.endpoint.url,
                    word(&p.mode),
                    p.size
                ),
            )
        }));
        fields.extend(
            self.size
                .as_ref()
                .map(super::resize::in_words)
                .or(self.plan.clone())
                .map(|plan| ("plan", plan)),
        );
        let sized_apart = self.nodes.iter().filter(|node| node.size != self.size);
        fields.extend(sized_apart.filter_map(|n| {
            Some((
                "other size",
                format!("{}: {}", n.name, super::resize::in_words(n.size.as_ref()?)),
            ))
        }));
        let receiver = self
            .nodes
            .iter()
            .find(|n| n.receives_clients && self.mode == ClusterMode::MultiPrimary);
        fields.extend(receiver.map(|n| ("clients are sent to", n.name.clone())));
        fields.extend(super::node_limits::fields(&self.nodes));
        fields.extend(
            self.copy.iter().filter(|_| self.deleted_at.is_none()).flat_map(test_copies::fields),
        );
        fields.extend(super::maintenance::fields(self));
        fields
            .extend(self.point_in_time.as_ref().map(|p| ("point-in-time recovery", pitr::line(p))));
        fields.extend(
            self.recoverability.last_drill_seconds.map(|d| ("last restore test", seconds(d))),
        );
        fields.extend(self.deleted_at.map(|t| ("deleted", local(t))));
        fields.extend(self.deleted_until.map(|t| ("undelete until", local(t))));
        let nodes = if self.nodes.is_empty() {
            String::new()
        } else {
            format!("\n\n{}", node::table(&self.nodes))
        };
        let alerts = self.alerts.iter().map(|a| format!("\nalert: {}", in_local_time(&a.sentence)));
        let warnings: String = alerts
            .chain(self.warnings.iter().map(|w| format!("\nnote: {}", in_local_time(w))))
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
            super::repair::steps(&self.remedies)
        )
    }
}

/// Older servers send no label.
fn mode(cluster: &Cluster) -> String {
    if cluster.mode_label.is_empty() {
        cluster.mode.as_str().into()
    } else {
        cluster.mode_label.clone()
    }
}

fn host_failure(cluster: &Cluster, failover: &mainstay_api_types::HostFailover) -> String {
    match cluster.mode {
        ClusterMode::MultiPrimary | ClusterMode::Sharded => failover.sentence.clone(),
        ClusterMode::Single | ClusterMode::PrimaryReplica => {
            format!("{} (replication: {})", failover.sentence, replication(failover))
        }
    }
}

fn replication(failover: &mainstay_api_types::HostFailover) -> String {
    match failover.replication_in_force {
        Some(now) if now == failover.replication => word(&now),
        now => format!(
            "{} is set, in force: {}",
            word(&failover.replication),
            now.map_or("unknown".into(), |now| word(&now))
        ),
    }
}
