//! Keeps the firewalls of providers current, and raises alerts about billed resources that Mainstay
//! has no record of. It never deletes them: after a recovery, Mainstay's own database is older than
//! the provider's state.

use crate::{
    App,
    services::{
        clusters::topology::cached_clusters,
        hosts::{self, firewalls, providers},
        monitoring::alerts,
        people::projects,
    },
};
use mainstay_model::{
    ActionKind, Message, ProjectId, Result,
    alert::{AlertCondition, AlertKind},
    fleet::Host,
    provider::ProviderAccount,
};

/// How long a new machine may wait for its first node.
const UNUSED_SECONDS: f64 = 3600.0;

/// Updates the firewalls that are due, and raises one alert for each provider where that fails.
pub async fn sync_firewalls(app: &App) -> Result<()> {
    let results = firewalls::update_all(app, firewalls::Send::IfDue).await?;
    let mut conditions = vec![];
    for (provider, e) in
        results.into_iter().filter_map(|(provider, result)| Some((provider, result.err()?)))
    {
        let account = providers::resolve(app, provider.as_str()).await?;
        let project = default_project(app).await?;
        let message = format!(
            "the firewall at {} may not match the hosts and allow-lists: {e}",
            account.name
        );
        conditions.push(condition(&project, AlertKind::FirewallOutdated, &account, message));
    }
    conditions.dedup_by(|a, b| a.object == b.object);
    alerts::settle(app, &[AlertKind::FirewallOutdated], &conditions).await
}

/// Raises an alert for each rented machine that has no nodes. Drained hosts, which are meant to
/// have none, and the first host are left out.
pub async fn check_unused_machines(app: &App) -> Result<()> {
    let machines = providers::machines(app).await?;
    let mut conditions = vec![];
    let hosts = hosts::all(app).await?;
    let cache = cached_clusters(app).await?;
    let project = default_project(app).await?;
    for machine in machines
        .iter()
        .filter(|machine| app.now().seconds_since(machine.created_at) > UNUSED_SECONDS)
    {
        let has_nodes = |host: &Host| {
            cache
                .all()
                .any(|cluster| cluster.nodes.iter().any(|node| node.host == host.id_unless_first()))
        };
        let advice = match hosts.iter().find(|host| host.id == machine.host) {
            Some(host) if host.drained || host.member.is_none() || has_nodes(host) => continue,
            Some(Host { name, .. }) => {
                let remove = ActionKind::RemoveHostAndMachine.target(name);
                let drain = ActionKind::DrainHost.target(name);
                Message::new(format!("run {remove}, or keep it with {drain}"), [remove, drain])
            }
            None => {
                let destroy = ActionKind::DestroyMachine.target(&machine.name);
                Message::new(format!("run {destroy}"), [destroy])
            }
        };
        let message = format!(
            "machine {} has no nodes, and costs {}; {advice}",
            machine.name,
            machine.format_cost()
        );
        let message = Message::new(message, advice.actions);
        conditions.push(AlertCondition::for_object(
            &project,
            AlertKind::MachineUnused,
            ("provider", machine.id.as_str(), &machine.name),
            message,
        ));
    }
    alerts::settle(app, &[AlertKind::MachineUnused], &conditions).await
}

/// Raises an alert for each provider that has resources without a record, or that cannot be asked.
/// In that case an open alert about its resources stays.
pub async fn check_unknown_machines(app: &App) -> Result<()> {
    let open = app.active_alerts().await?;
    let project = default_project(app).await?;
    let mut conditions = vec![];
    for account in providers::all(app).await? {
        let name = &account.name;
        match unknown_resources(app, &account).await {
            Ok(listed) if listed.is_empty() => {}
            Ok(listed) => {
                let message = format!(
                    "provider {name} has {} with the label of this installation, but Mainstay has \
                     no record of them. They are paid for, and Mainstay never deletes them; delete \
                     them at the provider if they are not needed",
                    listed.join(", ")
                );
                conditions.push(condition(&project, AlertKind::UnknownMachines, &account, message));
            }
            Err(e) => {
                let before = open
                    .iter()
                    .map(|alert| &alert.condition)
                    .find(|c| c.is_about(AlertKind::UnknownMachines, account.id.as_str()));
                let message = format!("the machines at {name} could not be checked: {e}");
                let message = Message::new(message, e.actions.clone());
                conditions.extend(before.cloned().into_iter().chain([condition(
                    &project,
                    AlertKind::ProviderUnreachable,
                    &account,
                    message,
                )]));
            }
        }
    }
    alerts::settle(app, &[AlertKind::UnknownMachines, AlertKind::ProviderUnreachable], &conditions)
        .await
}

/// Describes the provider's machines and other resources that have this installation's label, and
/// no record.
async fn unknown_resources(app: &App, account: &ProviderAccount) -> Result<Vec<String>> {
    // The rows are read before and after the provider is asked, as machines come and go meanwhile.
    let mut rows = providers::machines(app).await?;
    let provider = providers::open(app, &account.id).await?;
    let mut listed = provider.list_machines(None).await?;
    let leftovers = provider.orphaned_resources().await?;
    rows.extend(providers::machines(app).await?);
    listed.retain(|machine| {
        !rows.iter().any(|row| row.matches(machine.machine.as_ref(), &machine.remote_id))
    });
    Ok(listed
        .iter()
        .map(|machine| format!("machine {} ({})", machine.name, machine.remote_id))
        .chain(leftovers)
        .collect())
}

async fn default_project(app: &App) -> Result<ProjectId> {
    Ok(projects::resolve(app, projects::DEFAULT).await?.id)
}

fn condition(
    project: &ProjectId,
    kind: AlertKind,
    account: &ProviderAccount,
    message: impl Into<Message>,
) -> AlertCondition {
    AlertCondition::for_object(
        project,
        kind,
        ("provider", account.id.as_str(), &account.name),
        message,
    )
}
