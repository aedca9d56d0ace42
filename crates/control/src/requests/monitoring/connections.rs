//! The log of a cluster's connections, of all hosts together.

use crate::{App, requests::clusters::tls::require_endpoints, services::clusters::gateways};
use mainstay_model::{
    Error, Result,
    cluster::Cluster,
    connection::{ConnectionOutcome, LoggedConnections},
};
use std::net::IpAddr;

/// The most entries that one request returns.
const MAX_ENTRIES: u64 = 5_000;

pub struct ConnectionFilter {
    pub address: Option<IpAddr>,
    pub only_refused: bool,
    pub limit: u64,
}

/// The newest entries first, each with the name of its host, and warnings about hosts that did not
/// answer.
pub async fn log(
    app: &App,
    cluster: &Cluster,
    filter: ConnectionFilter,
) -> Result<(Vec<(String, LoggedConnections)>, Vec<String>)> {
    if !(1..=MAX_ENTRIES).contains(&filter.limit) {
        return Err(Error::invalid(
            "lines",
            format!("the number of lines must be 1 to {MAX_ENTRIES}"),
        ));
    }
    require_endpoints(cluster)?;
    let (reports, warnings) = gateways::connections(app, &cluster.id).await?;
    let mut entries: Vec<(String, LoggedConnections)> = vec![];
    for (host, report) in reports {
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
    Ok((entries, warnings))
}
