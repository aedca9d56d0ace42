//! Gathers the facts of hosts and of the installation as a whole.
//!
//! Facts are the input of the doctor's checks: plain data that is read once, so that the checks
//! themselves do no I/O.

use crate::{
    App,
    plan::{
        monitoring::doctor::facts::{HostFacts, InstallationFacts, KitFacts},
        storages::location,
    },
    requests::{
        monitoring::{doctor::projects, notifiers},
        people::second_factors,
        restores::rehearsals,
    },
    services::{
        self,
        backups::{control_plane_key, self_backup},
        clusters::{topology::cached_clusters, updates},
        hosts::{gateways, stored_builds},
        people::sso,
    },
};
use futures::future::{join_all, join3};
use mainstay_model::{
    Result, alert::AlertKind, build, cluster::SocketAddress, fleet::Host, host_name,
    notification::NotificationKind,
};
use mainstay_rpc::verbs::{AgentDescription, DescribeAgent, ExamineHost};
use mainstay_store as store;
use std::{cmp::Ordering, time::Duration};
use tokio::time::timeout;

const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the facts of all hosts, which are asked at once. `first` describes the first host.
pub(super) async fn gather_hosts(app: &App, first: &AgentDescription) -> Result<Vec<HostFacts>> {
    let hosts = services::hosts::all(app).await?;
    let mut queries = Vec::new();
    for host in &hosts {
        queries.push(host_facts(app, host, first));
    }
    Ok(join_all(queries).await)
}

async fn host_facts(app: &App, host: &Host, first: &AgentDescription) -> HostFacts {
    let key = host.id_unless_first();
    let verb = ExamineHost {};
    let setup = timeout(REPLY_TIMEOUT, app.agent.on(key.as_ref()).call(&verb));
    let (setup, gateway, version) =
        join3(setup, gateways::describe(app, host), compare_version(app, host, first)).await;
    let setup = setup.ok().and_then(Result::ok);
    let has_answered = setup.is_some();
    let setup = setup.unwrap_or_default();
    HostFacts {
        id: host.id.to_string(),
        name: host.name.clone(),
        has_answered,
        is_clock_synchronized: setup.is_clock_synchronized,
        is_service: setup.is_service,
        gateway: gateway.ok(),
        version,
        has_ssh_login: host.ssh.is_some(),
    }
}

/// Returns the host's version and how it compares with the first host's, or `None` if the host does
/// not answer. The protocol counts first, because several releases call themselves 0.1.0.
async fn compare_version(
    app: &App,
    host: &Host,
    first: &AgentDescription,
) -> Option<(String, Ordering)> {
    let Some(id) = host.id_unless_first() else {
        return Some((first.version.clone(), Ordering::Equal));
    };
    let verb = DescribeAgent {};
    let own = timeout(REPLY_TIMEOUT, app.agent.on(Some(&id)).call(&verb)).await.ok()?.ok()?;
    let by_version = build::compare_versions(&own.version, &first.version);
    let order = own.protocol.cmp(&first.protocol).then(by_version);
    Some((own.version, order))
}

pub(super) async fn gather(app: &App, first: &AgentDescription) -> Result<InstallationFacts> {
    let settings = store::sso::settings(&mut *app.store.read().await?).await?;
    let is_sso_required = settings.as_ref().is_some_and(|settings| settings.required);
    let password_only =
        if is_sso_required { vec![] } else { administrators_without_second_factor(app).await? };
    let sso_failure = settings.and_then(|settings| app.sso_failures.get(&settings.issuer));
    let earlier_repository = app.stored_value(self_backup::LEGACY_REPOSITORY_KEY).await?;
    let is_from_first_release = store::is_from_first_release(&mut *app.store.read().await?).await?;
    let heartbeats = notifiers::subscribed_to(app, NotificationKind::Heartbeat).await?;
    let reports = rehearsals::list(app).await?.items;
    let rehearsals_passed = reports.iter().map(|report| report.passed).collect();
    let mut stalls = app.active_alerts().await?;
    stalls.retain(|alert| alert.condition.kind == AlertKind::TaskStalled);
    let joined = app.agent.joined_hosts();
    let has_standby = joined.iter().any(|entry| entry.host.standby);
    let cache = cached_clusters(app).await?;
    let system = cache.not_deleting().find(|topology| topology.cluster.is_system());
    let database_end_of_life = system.and_then(|system| {
        let pending = updates::pending(app, first, &system.cluster, &system.nodes);
        pending.describe_end_of_life(&system.cluster.version, app.now())
    });
    Ok(InstallationFacts {
        // Without backups of itself, Mainstay needs no kit.
        kit: app.options.self_backup_dir.is_some().then_some(control_plane_kit_facts(app).await?),
        has_heartbeat: !heartbeats.is_empty(),
        rehearsals_passed,
        is_on_network: is_on_network(app),
        password_only,
        sso_failure,
        has_earlier_backups: earlier_repository.is_some(),
        storage_without_newer_backup: storage_without_newer_backup(app).await?,
        is_from_first_release,
        build_not_stored: stored_builds::first_problem(app).await?,
        // With the first host, two others make three.
        lacks_high_availability: joined.len() >= 2 && !has_standby,
        database_end_of_life,
        stalled_tasks: stalls.into_iter().map(|alert| alert.condition.sentence).collect(),
    })
}

/// Returns the name of a storage in which Mainstay's own last backup is missing, or was made by an
/// earlier version, without the control-plane key.
async fn storage_without_newer_backup(app: &App) -> Result<Option<String>> {
    let mut rows = self_backup::all_storages(app).await?;
    rows.retain(location::accepts_new_backups);
    for row in rows {
        let status = self_backup::load_status(app, &row).await?;
        if status.last.is_none_or(|last| last.repository.is_none()) {
            return Ok(Some(row.name.to_string()));
        }
    }
    Ok(None)
}

/// Returns the facts of the recovery kit.
pub async fn control_plane_kit_facts(app: &App) -> Result<KitFacts> {
    let saved_at = control_plane_key::saved_at(app).await?;
    let storages = self_backup::all_storages(app).await?;
    projects::kit_facts(&mut *app.store.read().await?, saved_at, &storages).await
}

/// Whether other machines can reach Mainstay. A public URL counts too: behind a proxy, Mainstay
/// itself listens on loopback.
fn is_on_network(app: &App) -> bool {
    let listens = app.options.own_addresses.iter().any(|address| !address.ip().is_loopback());
    let public = app.options.dashboard_url.as_deref().and_then(|url| {
        host_name::parse_with_port("public_url", host_name::url_authority(url)).ok()
    });
    listens || public.is_some_and(|(host, _)| !SocketAddress { host, port: 0 }.is_local())
}

/// The names of the administrators who have a password and need no second factor.
async fn administrators_without_second_factor(app: &App) -> Result<Vec<String>> {
    let mut conn = app.store.read().await?;
    let without = second_factors::users_without(app, &mut conn).await?;
    if second_factors::is_required(&mut conn).await? {
        return Ok(vec![]);
    }
    let mut names = Vec::new();
    for user in without {
        let account = store::sso::account(&mut conn, &user.id).await?;
        let rights = sso::rights_with(&mut conn, &user, account.as_ref()).await?;
        if rights.administrator && user.disabled_at.is_none() {
            names.push(user.name);
        }
    }
    Ok(names)
}
