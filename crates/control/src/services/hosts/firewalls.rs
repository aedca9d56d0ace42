//! Updates the firewalls at providers to match the hosts and allow-lists.

use crate::{
    App,
    app::FirewallUpdate,
    plan,
    services::{
        clusters::topology::cached_clusters,
        hosts::{self, providers},
    },
};
use mainstay_drivers::provider::FirewallRule;
use mainstay_model::{ProviderId, Result};
use std::collections::BTreeSet;

/// The rules are sent again after this time, which undoes changes that were made at the provider.
const REFRESH_SECONDS: f64 = 3600.0;
const RETRY_SECONDS: f64 = 60.0;

/// When the rules are sent to the provider.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Send {
    Always,
    /// Send the rules unless the provider already has them.
    IfNeeded,
    /// Like `IfNeeded`, but not right after a failure.
    IfDue,
}

/// Returns the rules that the firewalls should have now.
pub(crate) async fn rules(app: &App) -> Result<Vec<FirewallRule>> {
    let hosts = hosts::all(app).await?;
    let machines = providers::machines(app).await?;
    let cache = cached_clusters(app).await?;
    Ok(plan::hosts::machines::firewall_rules(&hosts, &machines, cache.clusters()))
}

/// Updates the firewall of one provider region, and returns its ID. If `send` lets it skip the
/// call, it returns the result of the last call with the same rules, which may be an error.
pub(crate) async fn update(
    app: &App,
    provider: &ProviderId,
    region: &str,
    send: Send,
) -> Result<String> {
    let mut last_updates = app.firewalls.lock().await;
    let key = (provider.clone(), region.to_string());
    let rules = rules(app).await?;
    let is_current = |last: &&FirewallUpdate| match (&last.result, app.now().seconds_since(last.at))
    {
        (Ok(_), age) => send != Send::Always && age < REFRESH_SECONDS,
        (Err(_), age) => send == Send::IfDue && age < RETRY_SECONDS,
    };
    if let Some(last) = last_updates.get(&key).filter(|last| last.rules == rules).filter(is_current)
    {
        return last.result.clone();
    }
    // A call that is dropped half way leaves the rules unknown.
    last_updates.remove(&key);
    let result = providers::open(app, provider).await?.set_firewall(region, &rules).await;
    last_updates.insert(key, FirewallUpdate { rules, at: app.now(), result: result.clone() });
    result
}

/// Updates the firewall of every region that has machines, and returns each result.
pub(crate) async fn update_all(app: &App, send: Send) -> Result<Vec<(ProviderId, Result<String>)>> {
    let regions: BTreeSet<_> = providers::machines(app)
        .await?
        .into_iter()
        .map(|machine| (machine.provider, machine.region))
        .collect();
    let mut results = vec![];
    for (provider, region) in regions {
        let result = update(app, &provider, &region, send).await;
        results.push((provider, result));
    }
    Ok(results)
}
