//! The log of a cluster's connections and logins, of all hosts together.

use crate::{
    App,
    plan::monitoring::connections::{LastDbLogin, lacks_logins, last_login},
    requests::clusters::tls::require_endpoints,
    services::clusters::{gateways, topology},
};
use mainstay_model::{
    Error, Result,
    cluster::Cluster,
    connection::{ConnectionOutcome, LoggedConnections, LoggedLogins},
};
use std::{collections::BTreeMap, net::IpAddr};

/// The most entries that one request returns.
const MAX_ENTRIES: u64 = 5_000;

pub struct ConnectionFilter {
    pub address: Option<IpAddr>,
    pub only_refused: bool,
    pub limit: u64,
}

/// The newest entries come first, each with the name of its host.
pub struct ClusterLog {
    pub entries: Vec<(String, LoggedConnections)>,
    /// `None` if no host records the cluster's logins.
    pub logins: Option<Vec<(String, LoggedLogins)>>,
    /// A sentence for each host whose entries or logins are missing.
    pub warnings: Vec<String>,
}

pub async fn log(app: &App, cluster: &Cluster, filter: ConnectionFilter) -> Result<ClusterLog> {
    if !(1..=MAX_ENTRIES).contains(&filter.limit) {
        return Err(Error::invalid(
            "lines",
            format!("the number of lines must be 1 to {MAX_ENTRIES}"),
        ));
    }
    require_endpoints(cluster)?;
    let (reports, mut warnings) = gateways::connections(app, &cluster.id).await?;
    let mut entries: Vec<(String, LoggedConnections)> = vec![];
    let mut logins: Vec<(String, LoggedLogins)> = vec![];
    let has_logins = reports.iter().any(|(_, report)| report.logins.is_some());
    for (host, report) in reports {
        if has_logins && lacks_logins(&report) {
            warnings.push(format!("host {host} does not record logins; upgrade Mainstay there"));
        }
        logins.extend(report.logins.into_iter().flatten().map(|entry| (host.clone(), entry)));
        entries.extend(report.log.into_iter().map(|entry| (host.clone(), entry)));
    }
    entries.retain(|(_, entry)| {
        filter.address.is_none_or(|address| address.to_canonical() == entry.attempt.address)
    });
    entries.retain(|(_, entry)| {
        !filter.only_refused || entry.attempt.outcome != ConnectionOutcome::Accepted
    });
    entries.sort_by_key(|(_, entry)| std::cmp::Reverse(entry.last_at));
    entries.truncate(filter.limit as usize);
    logins.retain(|(_, entry)| {
        !filter.only_refused
            && filter.address.is_none_or(|address| address.to_canonical() == entry.address)
    });
    logins.sort_by_key(|(_, entry)| std::cmp::Reverse(entry.last_at));
    logins.truncate(filter.limit as usize);
    Ok(ClusterLog { entries, logins: has_logins.then_some(logins), warnings })
}

/// Returns the last login of each database user, by its name. None is certain while a host does not
/// answer.
pub async fn last_logins(app: &App, cluster: &Cluster) -> Result<BTreeMap<String, LastDbLogin>> {
    let accounts = topology::load(app, &cluster.id).await?.accounts.users;
    let mut by_name = BTreeMap::new();
    if accounts.is_empty() {
        return Ok(by_name);
    }
    let (reports, warnings) = gateways::connections(app, &cluster.id).await?;
    for account in accounts {
        let mut last = last_login(&reports, &account);
        last.is_certain &= warnings.is_empty();
        by_name.insert(account.user.name, last);
    }
    Ok(by_name)
}
