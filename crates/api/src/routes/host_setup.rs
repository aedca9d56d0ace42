//! Hosts that Mainstay sets up and upgrades over SSH.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::{DryRunPlan, accepted, warned},
        providers,
    },
    shared::ApiState,
};
use axum::{Extension, Json, extract::State, response::IntoResponse};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::hosts::{
        add_host::{self, AddHost},
        upgrade_hosts::UpgradeHosts,
    },
    requests::hosts::{
        add::{self, Access, NewHost},
        machines, upgrade,
    },
    services::hosts::ssh,
};
use mainstay_drivers::ssh::SshCredential;
use mainstay_model::{
    Error, Result,
    fleet::{self, SshLogin},
};
use mainstay_operations::Operation;

/// Converts the SSH login of a request, with its optional key or password.
pub(super) fn access(
    dto::SshAccess { login, fingerprint, ssh_key, password }: dto::SshAccess,
) -> Result<Access> {
    if ssh_key.is_some() && password.is_some() {
        return Err(Error::invalid("password", "give a key or a password, not both"));
    }
    let fingerprint = fingerprint.filter(|text| !text.trim().is_empty());
    Ok(Access {
        login: SshLogin::parse(&login, fingerprint.as_deref())?,
        one_time_credential: ssh_key
            .map(SshCredential::Key)
            .or(password.map(SshCredential::Password)),
    })
}

/// Adds a host: either an existing machine that `ssh` reaches, or a new one that is rented for it.
pub(crate) async fn add(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
    Body(body): Body<dto::AddHost>,
) -> Answer {
    let dto::AddHost { name, ssh, machine, address, region, labels, no_etcd } = body;
    let (host, operation) = match (ssh, machine) {
        (Some(ssh), None) => {
            let invalid_address = |_| {
                Error::invalid("address", "the address must be an IP address, such as 192.0.2.7")
            };
            let address =
                address.map(|text| text.trim().parse().map_err(invalid_address)).transpose()?;
            let planned = add::plan(
                &shared.app,
                NewHost { name, address, region, labels, no_etcd },
                access(ssh)?,
            )
            .await?;
            if query.is_true("dry_run") {
                return dry_run_plan(&planned.state, &planned.summary)
                    .warning(planned.warnings)
                    .planned(&shared)
                    .await;
            }
            (
                planned.state.clone(),
                add::add(&shared.app, &caller.actor, &caller.project.id, planned).await?,
            )
        }
        (None, Some(order)) if address.is_none() && region.is_none() => {
            let order = providers::order(
                &caller,
                dto::MachineOrder { no_etcd: no_etcd || order.no_etcd, ..order },
            )?;
            let mut ordered =
                machines::plan(&shared.app, &order, 1, Some(&name), &machines::SpreadRule::FromAll)
                    .await?;
            let state = add_host::State {
                labels: fleet::normalize_labels(labels)?,
                ..ordered.hosts.remove(0)
            };
            if query.is_true("dry_run") {
                return dry_run_plan(
                    &state,
                    &[ordered.sentence, format!("it will join as host {}", state.name)],
                )
                .warning(ordered.warnings)
                .planned(&shared)
                .await;
            }
            (
                state.clone(),
                add::submit(&shared.app, &caller.actor, &caller.project.id, &state).await?,
            )
        }
        _ => {
            return Err(Error::invalid(
                "ssh",
                "give either ssh or machine; address and region go with ssh",
            )
            .into());
        }
    };
    caller.on("host", host.host.as_str(), &host.name);
    accepted(&shared, &operation, Some(("host", host.host.as_str()))).await
}

/// Builds the plan for adding a host. `summary` must have at least one sentence.
fn dry_run_plan<'a>(state: &add_host::State, summary: &[String]) -> DryRunPlan<'a> {
    let skipped_steps = AddHost.skipped_steps(state);
    summary[1..]
        .iter()
        .fold(DryRunPlan::of::<AddHost>(&summary[0]), DryRunPlan::also)
        .without(&skipped_steps)
}

pub(crate) async fn upgrade(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
    Body(body): Body<dto::UpgradeHosts>,
) -> Answer {
    let planned = upgrade::plan(&shared.app, &body.hosts).await?;
    let names = planned.hosts.iter().map(|host| host.name.as_str()).collect::<Vec<_>>().join(", ");
    caller.on("host", &names, &names);
    if query.is_true("dry_run") {
        let dry_run = match names.is_empty() {
            true => DryRunPlan::of::<UpgradeHosts>(
                "no host will be upgraded: all that have a login run the first host's version",
            )
            .without(&["upgrade"]),
            false => DryRunPlan::of::<UpgradeHosts>(format!(
                "Mainstay will be upgraded on {names}, one host at a time; databases will keep running"
            )),
        };
        return dry_run
            .number("hosts", Some(planned.hosts.len() as u64))
            .warning(planned.warnings)
            .planned(&shared)
            .await;
    }
    Ok(warned(
        accepted(
            &shared,
            &upgrade::upgrade(&shared.app, &caller.actor, &caller.project.id, &planned).await?,
            None,
        )
        .await?,
        planned.warnings,
    ))
}

/// Returns the public SSH key with which Mainstay logs in to hosts.
pub(crate) async fn key(State(shared): State<ApiState>) -> Answer {
    Ok(Json(dto::SshKey { public_key: ssh::public_key(&shared.app).await?.line }).into_response())
}
