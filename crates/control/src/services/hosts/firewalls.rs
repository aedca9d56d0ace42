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

/// Rules that were changed at the provider are replaced after that.
const REFRESH_SECONDS: f64 = 3600.0;
const RETRY_SECONDS: f64 = 60.0;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Send {
    Always,
    /// Unless the provider has these rules.
    IfNeeded,
    /// The same, and not right after a failure.
    IfDue,
}

/// What the firewalls should let in now.
pub(crate) async fn rules(app: &App) -> Result<Vec<FirewallRule>> {
    let hosts = hosts::all(app).await?;
    let machines = providers::machines(app).await?;
    let cache = cached_clusters(app).await?;
    Ok(plan::hosts::machines::firewall(&hosts, &machines, cache.clusters()))
}

/// Returns the ID of the firewall.
pub(crate) async fn update(
    app: &App,
    provider: &ProviderId,
    region: &str,
    send: Send,
) -> Result<String> {
    let mut all = app.firewalls.lock().await;
    let key = (provider.clone(), region.to_string());
    let rules = rules(app).await?;
    let is_current = |last: &&FirewallUpdate| match (&last.result, app.now().seconds_since(last.at))
    {
        (Ok(_), age) => send != Send::Always && age < REFRESH_SECONDS,
        (Err(_), age) => send == Send::IfDue && age < RETRY_SECONDS,
    };
    if let Some(last) = all.get(&key).filter(|last| last.rules == rules).filter(is_current) {
        return last.result.clone();
    }
    // A call that is dropped half way leaves the rules unknown.
    all.remove(&key);
    let result = providers::open(app, provider).await?.set_firewall(region, &rules).await;
    all.insert(key, FirewallUpdate { rules, at: app.now(), result: result.clone() });
    result
}

/// All that have machines, and the result for each.
pub(crate) async fn update_all(app: &App, send: Send) -> Result<Vec<(ProviderId, Result<String>)>> {
    let places: BTreeSet<_> = providers::machines(app)
        .await?
        .into_iter()
        .map(|machine| (machine.provider, machine.region))
        .collect();
    let mut results = vec![];
    for (provider, region) in places {
        let result = update(app, &provider, &region, send).await;
        results.push((provider, result));
    }
    Ok(results)
}
