//! The etcd for failover between hosts: show its state, rebuild it, and set the lease.

use crate::{
    App,
    requests::call::Call,
    services::{hosts, nodes::leaders},
};
use mainstay_api_types as dto;
use mainstay_drivers::install::{Distribution, DistroPackages};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, Result,
    leader::{CoordinationConfig, DEFAULT_LEASE_MS, MAX_LEASE_MS},
};

pub struct CoordinationView {
    /// Whether a member of etcd answers, and no rebuild is under way.
    pub is_available: bool,
    /// Whether enough hosts may have etcd, so that it can become available without the user.
    pub has_hosts: bool,
    /// Whether users should do something about it.
    pub is_unwell: bool,
    pub sentence: Message,
    /// The lease that was set last, also while it is being put in force.
    pub lease_ms: u64,
    /// Names of hosts or addresses, and whether etcd answers there; `None` before it was checked.
    pub members: Vec<(String, Option<bool>)>,
}

/// Describes etcd as of the latest checks, with one sentence on its state and what to do.
pub async fn show(app: &App) -> Result<CoordinationView> {
    let stored = leaders::load_state(app).await?;
    let all = hosts::all(app).await?;
    let name = |id: &mainstay_model::HostId| {
        all.iter()
            .find(|host| host.id == *id)
            .map_or("a host that was removed".into(), |host| host.name.clone())
    };
    let CoordinationConfig { etcd, external, .. } = &stored.coordination;
    let names = etcd.iter().map(name).chain(external.iter().cloned());
    let members: Vec<_> = names
        .zip(stored.coordination.etcd_members())
        .map(|(name, id)| (name, app.failover.is_member_reachable(&id)))
        .collect();
    // Each host reports on etcd. Of several texts, `min` picks the same one every time.
    let (has_rolled_back, warning, first_error) = {
        let reports = app.failover.etcd.lock();
        (
            reports.values().any(|etcd| etcd.has_rolled_back),
            reports.values().filter_map(|etcd| etcd.warning.clone()).min(),
            reports.values().filter_map(|etcd| etcd.first_error.clone()).min(),
        )
    };
    let unreachable_members: Vec<&str> = members
        .iter()
        .filter(|(_, answers)| *answers == Some(false))
        .map(|(name, _)| name.as_str())
        .collect();
    let is_available =
        !stored.is_rebuilding && members.iter().any(|(_, answers)| *answers == Some(true));
    let lacks_etcd = |host: &&mainstay_model::fleet::Host| {
        app.failover.etcd.lock().get(&host.id).is_some_and(|etcd| !etcd.is_installed)
    };
    let hosts_without_etcd: Vec<&str> =
        all.iter().filter(lacks_etcd).map(|host| host.name.as_str()).collect();
    let has_hosts = !members.is_empty() || all.len() - hosts_without_etcd.len() >= 3;
    let rebuild = ActionKind::RebuildEtcd.action();
    let advice = match external.is_empty() {
        true => format!(
            "if its host is gone for good, remove that host; if only etcd does not start (see \
             agent/etcd.log in the data directory), run {rebuild}"
        ),
        false => format!(
            "check it, and the flags --etcd… of `mainstay up` (last error: {})",
            first_error.as_deref().unwrap_or("none")
        ),
    };
    // The first arm that matches decides. An empty list of members means that there is no etcd yet.
    let sentence = match (&members[..], &unreachable_members[..]) {
        _ if stored.is_rebuilding => {
            "etcd is being rebuilt, which needs all hosts to answer; until then there is no \
             failover between hosts"
                .into()
        }
        ([], _) if app.options.external_etcd.is_some() => {
            "the external etcd is used as soon as there are two hosts and all answer".into()
        }
        ([], _) if has_hosts => "etcd is set up as soon as all hosts answer".into(),
        ([], _) if hosts_without_etcd.is_empty() => format!(
            "failover between hosts needs three hosts, and this installation has {}",
            all.len()
        ),
        ([], _) => format!(
            "failover between hosts needs etcd on three hosts; {}",
            how_to_install(&hosts_without_etcd)
        ),
        (_, []) if is_available => warning.clone().unwrap_or(
            if external.is_empty() {
                "etcd runs on three hosts"
            } else {
                "the external etcd answers"
            }
            .into(),
        ),
        (_, []) => "etcd was not checked yet".into(),
        _ if has_rolled_back => {
            format!(
                "etcd was set back to older data, so no primary can be replaced or promoted; run \
                 {rebuild}"
            )
        }
        _ if is_available => format!(
            "etcd does not answer on {}; if another member fails, failover stops; {advice}",
            unreachable_members.join(", ")
        ),
        _ => format!(
            "etcd has no majority, so no primary can be replaced or promoted. For each member \
             that is down: {advice}"
        ),
    };
    let lease_ms = stored.next_lease_ms.unwrap_or(stored.coordination.lease_ms());
    Ok(CoordinationView {
        lease_ms,
        is_available,
        has_hosts,
        is_unwell: stored.is_rebuilding || !unreachable_members.is_empty() || warning.is_some(),
        sentence: Message::quoting(sentence, &[rebuild]),
        members,
    })
}

pub async fn show_coordination(call: Call) -> Result<dto::Coordination> {
    let view = show(&call.app).await?;
    let member = |(host, answers)| dto::EtcdMember { host, answers };
    Ok(dto::Coordination {
        available: view.is_available,
        sentence: view.sentence.text,
        actions: view.sentence.actions,
        members: view.members.into_iter().map(member).collect(),
        lease_seconds: view.lease_ms as f64 / 1000.0,
    })
}

/// Has etcd rebuilt in the background. Databases go on meanwhile.
pub async fn rebuild_coordination(call: Call) -> Result<dto::Coordination> {
    call.on("coordination", "etcd", "etcd");
    let app = &*call.app;
    if !leaders::load_state(app).await?.coordination.has_etcd() {
        return Err(Error::conflict(ErrorCode::NoEtcd, show(app).await?.sentence));
    }
    require_all_hosts(app)?;
    leaders::change(app, |stored| stored.is_rebuilding = true).await?;
    show_coordination(call).await
}

/// Sets the lease. All hosts must change to it together, so etcd is rebuilt.
pub async fn change_coordination(
    call: Call,
    request: dto::ChangeCoordination,
) -> Result<dto::Coordination> {
    call.on("coordination", "etcd", "etcd");
    let app = &*call.app;
    let lease_ms = (request.lease_seconds * 1000.0).round() as u64;
    if !(DEFAULT_LEASE_MS..=MAX_LEASE_MS).contains(&lease_ms) {
        return Err(Error::invalid(
            "lease_seconds",
            "the lease must be between 4.5 and 60 seconds",
        ));
    }
    let stored = leaders::load_state(app).await?;
    if stored.next_lease_ms.unwrap_or(stored.coordination.lease_ms()) != lease_ms {
        require_all_hosts(app)?;
        let set = |stored: &mut leaders::StoredFailover| {
            stored.next_lease_ms = Some(lease_ms);
            stored.is_rebuilding |= stored.coordination.has_etcd();
        };
        leaders::change(app, set).await?;
    }
    show_coordination(call).await
}

/// Fails if one of the joined hosts cannot be called.
fn require_all_hosts(app: &App) -> Result<()> {
    for entry in app.agent.joined_hosts() {
        let hint = "etcd can only be rebuilt with all hosts; remove those that are gone for good";
        app.agent
            .client(Some(&entry.host.id))
            .map_err(|e| Error::conflict(ErrorCode::HostUnreachable, e).with_hint(hint))?;
    }
    Ok(())
}

/// Says how to install etcd on these hosts. The package of any distribution will do, as failover
/// works with older versions of etcd than clusters of the engine etcd need.
fn how_to_install(hosts: &[&str]) -> String {
    match (DistroPackages { names: "etcd-server", distributions: Distribution::ALL })
        .install_command(Distribution::detect())
    {
        Some(command) => format!("run `{command}` on {}", hosts.join(", ")),
        None => format!(
            "download it from etcd.io, and run `mainstay engine install --from FILE --host {}`",
            hosts.join(",")
        ),
    }
}
