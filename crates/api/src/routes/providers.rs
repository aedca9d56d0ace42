//! The handlers for providers and their machines.

use crate::{
    audit::check_response,
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::answers::{DryRunPlan, accepted, part, warned},
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::StatusCode,
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::hosts::destroy_machine::DestroyMachine,
    requests::hosts::{
        machines::{self, MachineView, RentalRequest},
        provider_accounts::{self, ProviderSettings},
    },
    services::hosts::providers as accounts,
};
use mainstay_model::{Error, Result, provider::ProviderAccount};

/// Converts an order for machines, and fails unless the caller is an administrator. Every route
/// that rents machines uses it, as they cost money.
pub(super) fn order(
    caller: &Caller,
    dto::MachineOrder { provider, region, plan, price_per_month, no_etcd }: dto::MachineOrder,
) -> Result<RentalRequest> {
    match caller.actor.administrator {
        true => Ok(RentalRequest { provider, region, plan, price_per_month, no_etcd }),
        false => Err(Error::forbidden(
            "only an administrator can rent machines; use existing hosts, or ask one",
        )),
    }
}

async fn view(shared: &ApiState, account: ProviderAccount) -> Result<dto::Provider> {
    let machine_count = accounts::machines(&shared.app)
        .await?
        .iter()
        .filter(|machine| machine.provider == account.id)
        .count() as u32;
    let ProviderAccount {
        id,
        name,
        kind,
        endpoint,
        access_key,
        image,
        ssh_keys: ssh_public_keys,
        max_machines,
        created_at,
    } = account;
    let id = id.to_string();
    let experimental = true;
    Ok(dto::Provider {
        id,
        name,
        kind,
        experimental,
        endpoint,
        access_key,
        image,
        ssh_public_keys,
        machine_count,
        max_machines,
        created_at,
    })
}

async fn find(shared: &ApiState, caller: &Caller, id: &str) -> Result<ProviderAccount> {
    let account = accounts::resolve(&shared.app, id).await?;
    caller.on("provider", account.id.as_str(), &account.name);
    Ok(account)
}

pub(crate) async fn list(State(shared): State<ApiState>, query: Query) -> Answer {
    let mut items = vec![];
    for account in accounts::all(&shared.app).await? {
        items.push(view(&shared, account).await?);
    }
    Ok(part(&query, items, |provider| &provider.id)?.into_response())
}

pub(crate) async fn add(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Body(body): Body<dto::AddProvider>,
) -> Answer {
    let dto::AddProvider {
        name,
        kind,
        token,
        access_key,
        secret_key,
        endpoint,
        image,
        ssh_public_keys,
        max_machines,
    } = body;
    let settings = ProviderSettings {
        token,
        access_key,
        secret_key,
        image,
        ssh_keys: Some(ssh_public_keys),
        max_machines,
    };
    let account =
        provider_accounts::add(&shared.app, &name, &kind, endpoint.as_deref(), settings).await?;
    caller.on("provider", account.id.as_str(), &account.name);
    let warning = "providers are experimental: they were tested against their published API descriptions, and not with real accounts";
    Ok(warned(
        (StatusCode::CREATED, Json(view(&shared, account).await?)).into_response(),
        [warning],
    ))
}

pub(crate) async fn change(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Body(body): Body<dto::ChangeProvider>,
) -> Answer {
    let dto::ChangeProvider {
        token,
        access_key,
        secret_key,
        image,
        ssh_public_keys: ssh_keys,
        max_machines,
    } = body;
    let settings =
        ProviderSettings { token, access_key, secret_key, image, ssh_keys, max_machines };
    Ok(Json(
        view(
            &shared,
            provider_accounts::change(&shared.app, find(&shared, &caller, &id).await?, settings)
                .await?,
        )
        .await?,
    )
    .into_response())
}

pub(crate) async fn remove(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Body(body): Body<dto::RemoveProvider>,
) -> Answer {
    let warnings = provider_accounts::remove(
        &shared.app,
        &find(&shared, &caller, &id).await?,
        body.keep_machines,
        body.confirm.as_deref(),
    )
    .await?;
    Ok(warned(StatusCode::NO_CONTENT.into_response(), warnings))
}

/// Tries the provider's read-only calls, and returns the result of each.
pub(crate) async fn check(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let call = |(name, result): (&str, Result<String>)| dto::ProviderCall {
        name: name.into(),
        ok: result.is_ok(),
        sentence: result.unwrap_or_else(|e| e.message),
    };
    let calls: Vec<_> = provider_accounts::check(&shared.app, &find(&shared, &caller, &id).await?)
        .await?
        .into_iter()
        .map(call)
        .collect();
    let ok = calls.iter().all(|call| call.ok);
    Ok(check_response(ok, Json(dto::ProviderCheck { ok, calls })))
}

pub(crate) async fn regions(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let mut regions = accounts::open(&shared.app, &find(&shared, &caller, &id).await?.id)
        .await?
        .regions()
        .await?;
    regions.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(part(&query, regions, |region| &region.name)?.into_response())
}

pub(crate) async fn plans(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let (_, plans) = provider_accounts::plans(
        &shared.app,
        &find(&shared, &caller, &id).await?.id,
        query.get("region").unwrap_or_default(),
    )
    .await?;
    Ok(part(&query, plans, |plan| &plan.name)?.into_response())
}

/// Converts a machine. `row` is Mainstay's record of it, and `found` is what the provider lists.
/// The record is preferred, except for the address. Returns `None` if both are missing.
fn machine_view(
    MachineView { row, found, provider, host, status, reason }: MachineView,
) -> Option<dto::Machine> {
    let address = found
        .as_ref()
        .map_or(row.as_ref().and_then(|row| row.address), |found| found.address)
        .map(|address| address.to_string());
    let (id, name, region, plan, price, remote_id) = match (row, found) {
        (Some(row), _) => {
            (row.id.to_string(), row.name, row.region, row.plan.name, row.plan.price, row.remote_id)
        }
        (None, found) => found.map(|found| {
            (
                found.remote_id.clone(),
                found.name,
                found.region,
                found.plan,
                None,
                Some(found.remote_id),
            )
        })?,
    };
    let host = host.map(|host| host.name);
    let (status_reason, status_reason_actions, status_reason_times) =
        crate::views::optional_text(reason);
    Some(dto::Machine {
        id,
        name,
        provider,
        region,
        plan,
        price,
        status: status.into(),
        status_reason,
        status_reason_actions,
        status_reason_times,
        remote_id,
        address,
        host,
    })
}

pub(crate) async fn list_machines(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Answer {
    let accounts = match query.get("provider") {
        Some(id) => vec![find(&shared, &caller, id).await?],
        None => accounts::all(&shared.app).await?,
    };
    let (machine_views, failures) = machines::list(&shared.app, &accounts).await?;
    let answer =
        part(&query, machine_views.into_iter().filter_map(machine_view).collect(), |machine| {
            &machine.id
        })?
        .into_response();
    Ok(warned(answer, failures.iter().map(|e| format!("the list may be incomplete: {e}"))))
}

pub(crate) async fn destroy(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    Body(body): Body<dto::Confirm>,
) -> Answer {
    let machine = machines::resolve(&shared.app, &id).await?;
    caller.on("machine", machine.id.as_str(), &machine.name);
    machines::plan_destroy(&shared.app, &machine).await?;
    if query.is_true("dry_run") {
        let summary = format!(
            "machine {} and its disk will be destroyed, which saves {}",
            machine.name,
            machine.format_cost()
        );
        return DryRunPlan::of::<DestroyMachine>(summary).planned(&shared).await;
    }
    accepted(
        &shared,
        &machines::destroy(
            &shared.app,
            &caller.actor,
            &caller.project.id,
            &machine,
            body.confirm.as_deref(),
        )
        .await?,
        None,
    )
    .await
}
