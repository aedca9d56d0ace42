//! The log of a cluster's connections and logins, of all hosts together.

use crate::{
    App,
    plan::monitoring::connections::{LastDbLogin, lacks_logins, last_login},
    requests::{call::Call, clusters::tls::require_endpoints},
    services::clusters::{gateways, topology},
};
use mainstay_api_types as dto;
use mainstay_model::{
    Error, Result,
    cluster::Cluster,
    connection::{ConnectionOutcome, LoggedConnections, LoggedLogins},
    open_enum::OpenEnum,
};
use std::{collections::BTreeMap, net::IpAddr};

/// The most entries that one request returns.
const MAX_ENTRIES: u64 = 5_000;

/// The newest entries come first. There are no `logins` if no host records them.
pub async fn show_connection_log(call: Call, id: String) -> Result<dto::ConnectionLog> {
    let cluster = call.cluster(&id).await?;
    let address = call.query.get("address").map(str::parse::<IpAddr>).transpose();
    let address = address
        .map_err(|_| Error::invalid("address", "expected one IP address, such as 192.0.2.7"))?;
    let only_refused = call.query.is_true("refused");
    let limit = call.query.number("lines")?.unwrap_or(100);
    if !(1..=MAX_ENTRIES).contains(&limit) {
        return Err(Error::invalid(
            "lines",
            format!("the number of lines must be 1 to {MAX_ENTRIES}"),
        ));
    }
    require_endpoints(&cluster)?;
    let (reports, mut warnings) = gateways::connections(&call.app, &cluster.id).await?;
    let is_wanted = |other: IpAddr| address.is_none_or(|address| address.to_canonical() == other);
    let mut entries = vec![];
    let mut logins = vec![];
    let has_logins = reports.iter().any(|(_, report)| report.logins.is_some());
    for (host, mut report) in reports {
        if has_logins && lacks_logins(&report) {
            warnings.push(format!("host {host} does not record logins; upgrade Mainstay there"));
        }
        report.log.retain(|logged| {
            let is_refused = logged.attempt.outcome != ConnectionOutcome::Accepted;
            is_wanted(logged.attempt.address) && (is_refused || !only_refused)
        });
        entries.extend(report.log.into_iter().map(|logged| connection_entry(&host, logged)));
        let mut host_logins = report.logins.unwrap_or_default();
        host_logins.retain(|logged| is_wanted(logged.address) && !only_refused);
        logins.extend(host_logins.into_iter().map(|logged| login_entry(&host, logged)));
    }
    entries.sort_by_key(|entry| std::cmp::Reverse(entry.last_at));
    entries.truncate(limit as usize);
    logins.sort_by_key(|entry| std::cmp::Reverse(entry.last_at));
    logins.truncate(limit as usize);
    Ok(dto::ConnectionLog { entries, logins: has_logins.then_some(logins), warnings })
}

fn connection_entry(host: &str, logged: LoggedConnections) -> dto::ConnectionEntry {
    let LoggedConnections { attempt, first_at, last_at, count } = logged;
    dto::ConnectionEntry {
        first_at,
        last_at,
        count,
        address: attempt.address.to_string(),
        endpoint: OpenEnum::Known(attempt.endpoint),
        host: host.into(),
        tls: attempt.tls,
        outcome: attempt.outcome.into(),
    }
}

fn login_entry(host: &str, logged: LoggedLogins) -> dto::LoginEntry {
    dto::LoginEntry {
        first_at: logged.first_at,
        last_at: logged.last_at,
        count: logged.count,
        user: logged.user,
        address: logged.address.to_string(),
        endpoint: OpenEnum::Known(logged.endpoint),
        host: host.into(),
    }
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
