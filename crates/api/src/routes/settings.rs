//! Engine parameters, the allow list, connection pooling and the extra endpoint of a cluster.

use crate::{
    auth::Caller,
    body::Json as Body,
    problem::Answer,
    routes::{
        answers::{DryRunPlan, accepted, warned, with_etag},
        clusters::entries,
        on_cluster::{OnCluster, find, tag},
    },
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::clusters::{configure, set_allow_list, set_extra_endpoint, set_pooling},
    requests::clusters::{self, extra_endpoint, impact, pooling, settings},
    services::clusters::require_not_deleted,
};
use mainstay_model::{
    ActionKind, Error, Message,
    allow_list::{self, MAX_ENTRIES},
    cluster::Cluster,
    role::Role,
};
use std::net::IpAddr;

pub(crate) async fn set_pooling(on: OnCluster, Body(body): Body<dto::SetPooling>) -> Answer {
    let on = on.hiding(if body.mode.is_some() { &[] } else { &["find_ports"] });
    let check = async |cluster: &Cluster| {
        pooling::plan_change(&on.shared.app, cluster, body.mode, body.size).await.map(drop)
    };
    let submit = async |cluster: &Cluster| {
        pooling::set(&on.shared.app, &on.caller.actor, cluster, body.mode, body.size).await
    };
    let summary = match body.mode {
        Some(_) => "a second port of the endpoint will accept pooled connections",
        None => "the pooled port and its connections will be closed",
    };
    on.run::<set_pooling::SetPooling, _, _>(summary, check, submit).await
}

pub(crate) async fn set_extra_endpoint(
    on: OnCluster,
    Body(body): Body<dto::SetExtraEndpoint>,
) -> Answer {
    let on = on.hiding(if body.enabled { &[] } else { &["find_port"] });
    let check = async |cluster: &Cluster| {
        extra_endpoint::plan_port(&on.shared.app, cluster, body.enabled).await.map(drop)
    };
    let submit = async |cluster: &Cluster| {
        extra_endpoint::set(&on.shared.app, &on.caller.actor, cluster, body.enabled).await
    };
    let summary = if body.enabled {
        "the extra endpoint will be opened to all clients that the allow-list admits"
    } else {
        "the extra endpoint and its connections will be closed"
    };
    on.run::<set_extra_endpoint::SetExtraEndpoint, _, _>(summary, check, submit).await
}

pub(crate) async fn show_settings(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let view = settings::view(&shared.app, &cluster).await?;
    let (warnings, warning_messages) =
        crate::views::text_list(settings::notes(&cluster, &view.waiting));
    let mut values = cluster.settings.clone();
    // An application's own values may be secrets, so they need the role that credentials need.
    if caller.require(Role::Admin).is_err() {
        for parameter in view.parameters.iter().filter(|parameter| parameter.custom) {
            values.insert(parameter.name.clone(), "(hidden)".into());
        }
    }
    let response = dto::Settings {
        settings: values,
        accepts_custom: view.accepts_custom,
        parameters: view.parameters,
        in_force: view.in_force,
        warnings,
        warning_messages,
        waiting: view.waiting,
        recommended: view.recommended,
        reasons: cluster.setup.reasons.clone(),
    };
    Ok(with_etag(&tag(&cluster), Json(response)))
}

pub(crate) async fn patch_settings(on: OnCluster, Body(body): Body<dto::PatchSettings>) -> Answer {
    let change =
        settings::SettingsChange { settings: body.settings, recommended: body.recommended };
    // A setting without a value is reset to its default.
    let new_values = change
        .settings
        .iter()
        .filter_map(|(name, value)| Some((name.clone(), value.clone()?)))
        .collect();
    let shared = &on.shared;
    let cluster = on.cluster().await?;
    let planned = settings::plan_change(&shared.app, &cluster, &change).await?;
    let unit_warnings =
        settings::assumed_units(&shared.app, (&cluster.engine, &cluster.version), &new_values)
            .await?;
    // There is one warning for each primary on which the new settings have unwanted effects.
    let warnings = settings::data_warnings(&shared.app, &planned).await;
    let mut names: Vec<&str> = change.settings.keys().map(String::as_str).collect();
    names.extend(change.recommended.then_some("the values recommended for this machine"));
    if on.is_dry_run() {
        let mut summary = format!("{} will be changed", names.join(", "));
        let waiting = settings::needing_restart(&shared.app, &cluster, &planned).await?.join(", ");
        let restart = ActionKind::RestartCluster.on(&cluster.name).without_names();
        if !waiting.is_empty() {
            summary = format!("{summary}; the change of {waiting} takes effect after {restart}");
        }
        let mut dry_run = DryRunPlan::of::<configure::Configure>(Message::quoting(
            format!("in cluster {}, {summary}", cluster.name),
            &[restart],
        ))
        .locking(cluster.id.as_str());
        if !warnings.is_empty() {
            dry_run = dry_run
                .number("primaries_without_room", Some(warnings.len() as u64))
                .warning(warnings);
        }
        return Ok(warned(dry_run.planned(shared).await?, unit_warnings));
    }
    let answer = accepted(
        shared,
        &settings::change(&shared.app, &on.caller.actor, &cluster, &change).await?,
        None,
    )
    .await?;
    Ok(warned(answer, unit_warnings.into_iter().chain(warnings)))
}

pub(crate) async fn show_allow_list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let open = allow_list::is_open(&cluster.allow_list);
    Ok(with_etag(&tag(&cluster), Json(dto::AllowList { allow_list: cluster.allow_list, open })))
}

const LOCKED_OUT: &str =
    "your own IP address is not on this list: you can no longer connect to the cluster from here";

/// Returns the address from which the cluster's endpoint sees this caller. A caller on this machine
/// that connects to an outward address of the machine has that address as its source.
fn address_seen_by_endpoint(cluster: &Cluster, caller: IpAddr) -> IpAddr {
    match cluster.read_write.host.parse::<IpAddr>() {
        Ok(ip) if caller.is_loopback() && !ip.is_loopback() && !ip.is_unspecified() => ip,
        _ => caller,
    }
}

/// Replaces the allow list, and warns if that locks out the caller. `check` also corrects
/// `client_ip` for that warning, as only it has the cluster.
pub(crate) async fn set_allow_list(on: OnCluster, Body(body): Body<dto::SetAllowList>) -> Answer {
    if body.allow_list.len() > MAX_ENTRIES {
        return Err(Error::invalid(
            "allow_list",
            format!("at most {MAX_ENTRIES} entries are allowed, not {}", body.allow_list.len()),
        )
        .into());
    }
    let is_clearing = body.clear;
    let list = entries(body.allow_list)?;
    let submit = async |cluster: &Cluster| {
        clusters::set_allow_list(&on.shared.app, &on.caller.actor, cluster, list.clone()).await
    };
    let summary = match list.len() {
        0 => "any address that can reach an endpoint will be able to connect".into(),
        1 => "only this address or range will be able to connect; other open connections will be closed".into(),
        n => format!("only these {n} addresses or ranges will be able to connect; other open connections will be closed"),
    };
    let mut client_ip = on.caller.actor.client_ip;
    let check = async |cluster: &Cluster| {
        require_not_deleted(cluster)?;
        if !is_clearing {
            clusters::require_kept_closed(cluster, &list)?;
        }
        client_ip = client_ip.map(|ip| address_seen_by_endpoint(cluster, ip));
        match on.is_dry_run() {
            true => Ok::<_, Error>(vec![(
                "connections_cut",
                impact::total_route_status(&on.shared.app, &cluster.id)
                    .await
                    .and_then(|route| route.sessions_closed_by(&list)),
            )]),
            false => Ok(vec![]),
        }
    };
    let answer = on.counted::<set_allow_list::SetAllowList, _, _>(&summary, check, submit).await?;
    let locked_out = clusters::locks_out(&list, client_ip).then_some(LOCKED_OUT);
    Ok(warned(answer, locked_out.into_iter().chain(allow_list::warnings(&list))))
}
