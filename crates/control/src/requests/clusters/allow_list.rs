//! The addresses from which clients can connect to a cluster.

use crate::{
    ops::clusters::set_allow_list::{SetAllowList, State},
    requests::{
        call::{Call, Plan, Preview, Reply},
        clusters::{impact, lookup::cluster_etag},
    },
    services::clusters::require_not_deleted,
};
use mainstay_api_types as dto;
use mainstay_model::{
    AllowEntry, Error, Result,
    allow_list::{self, MAX_ENTRIES},
    cluster::Cluster,
};
use std::net::IpAddr;

const LOCKED_OUT: &str =
    "your own IP address is not on this list: you can no longer connect to the cluster from here";

pub async fn show_allow_list(call: Call, id: String) -> Result<Reply> {
    let cluster = call.cluster(&id).await?;
    let etag = cluster_etag(&cluster);
    let open = allow_list::is_open(&cluster.allow_list);
    let your_address =
        call.actor.client_ip.map(|ip| address_seen_by_endpoint(&cluster, ip).to_string());
    Reply::tagged(etag, dto::AllowList { allow_list: cluster.allow_list, open, your_address })
}

/// Replaces the allow list, and warns if that locks out the caller.
pub async fn set_allow_list(call: Call, id: String, request: dto::SetAllowList) -> Result<Plan> {
    let too_many = format!("at most {MAX_ENTRIES} entries are allowed");
    let count = request.allow_list.len();
    if count > MAX_ENTRIES {
        return Err(Error::invalid("allow_list", format!("{too_many}, not {count}")));
    }
    let list = entries(request.allow_list)?;
    let cluster = call.unchanged_cluster(&id).await?;
    require_not_deleted(&cluster)?;
    if !request.clear {
        require_kept_closed(&cluster, &list)?;
    }
    // One entry of the request may have become several.
    if list.len() > MAX_ENTRIES {
        return Err(Error::invalid("allow_list", too_many));
    }
    let preview = call.preview(preview_list(&call, &cluster, &list)).await?;
    let client_ip = call.actor.client_ip.map(|ip| address_seen_by_endpoint(&cluster, ip));
    let is_locked_out = client_ip.is_some_and(|ip| !allow_list::allows(&list, ip));
    let list_warnings = allow_list::warnings(&list);
    let mut unique: Vec<AllowEntry> = Vec::new();
    for entry in list {
        if !unique.iter().any(|e| e.cidr == entry.cidr) {
            unique.push(entry);
        }
    }
    let state = State { cluster: cluster.id.clone(), allow_list: unique, before: vec![] };
    let plan = Plan::submit::<SetAllowList>(call, cluster, state, preview);
    Ok(plan.warn_in_header(is_locked_out.then_some(LOCKED_OUT)).warn_in_header(list_warnings))
}

async fn preview_list(call: &Call, cluster: &Cluster, list: &[AllowEntry]) -> Result<Preview> {
    let effect = match list.len() {
        0 => "any address that can reach an endpoint will be able to connect".into(),
        1 => "only this address or range will be able to connect; other open connections will be closed".into(),
        n => format!("only these {n} addresses or ranges will be able to connect; other open connections will be closed"),
    };
    let route = impact::total_route_status(&call.app, &cluster.id).await;
    let closed_count = route.and_then(|route| route.sessions_closed_by(list));
    Ok(Preview::in_cluster::<SetAllowList>(cluster, &effect)
        .number("connections_cut", closed_count))
}

/// Parses an allow list. One entry of the request may hold several addresses.
pub fn entries(list: Vec<dto::AllowListEntry>) -> Result<Vec<AllowEntry>> {
    let lists = list.iter().enumerate().map(|(i, e)| AllowEntry::parse_list(&e.cidr, &e.note, i));
    Ok(lists.collect::<Result<Vec<_>>>()?.concat())
}

/// Fails if the list is empty and would open the cluster to other machines. Whoever removes an
/// address wants to keep it out, also if it is the last one.
fn require_kept_closed(cluster: &Cluster, list: &[AllowEntry]) -> Result<()> {
    if !list.is_empty() || cluster.allow_list.is_empty() || cluster.read_write.is_local() {
        return Ok(());
    }
    Err(Error::invalid(
        "allow_list",
        "an empty list would let every address connect, also the removed ones. To keep other \
         machines out, list only 127.0.0.1. To admit all, list 0.0.0.0/0 and ::/0, or send `clear`",
    ))
}

/// Returns the address from which the cluster's endpoint sees this caller. A caller on this machine
/// that connects to an outward address of the machine has that address as its source.
fn address_seen_by_endpoint(cluster: &Cluster, caller: IpAddr) -> IpAddr {
    match cluster.read_write.host.parse::<IpAddr>() {
        Ok(ip) if caller.is_loopback() && !ip.is_loopback() && !ip.is_unspecified() => ip,
        _ => caller,
    }
}
