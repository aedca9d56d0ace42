//! Providers and their machines.

use crate::{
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

/// Machines cost money, whichever route orders them.
pub(super) fn order(
    c: &Caller,
    dto::MachineOrder { provider, region, plan, price_per_month, no_etcd }: dto::MachineOrder,
) -> Result<RentalRequest> {
    match c.actor.administrator {
        true => Ok(RentalRequest { provider, region, plan, price_per_month, no_etcd }),
        false => Err(Error::forbidden(
            "only an administrator can rent machines; use existing hosts, or ask one",
        )),
    }
}

async fn view(s: &ApiState, account: ProviderAccount) -> Result<dto::Provider> {
    let machine_count = accounts::machines(&s.app)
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

async fn find(s: &ApiState, c: &Caller, id: &str) -> Result<ProviderAccount> {
    let account = accounts::resolve(&s.app, id).await?;
    c.on("provider", account.id.as_str(), &account.name);
    Ok(account)
}

pub(crate) async fn list(State(s): State<ApiState>, q: Query) -> Answer {
    let mut items = vec![];
    for account in accounts::all(&s.app).await? {
        items.push(view(&s, account).await?);
    }
    Ok(part(&q, items, |provider| &provider.id)?.into_response())
}

pub(crate) async fn add(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Body(b): Body<dto::AddProvider>,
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
    } = b;
    let wish = ProviderSettings {
        token,
        access_key,
        secret_key,
        image,
        ssh_keys: Some(ssh_public_keys),
        max_machines,
    };
    let account = provider_accounts::add(&s.app, &name, &kind, endpoint.as_deref(), wish).await?;
    c.on("provider", account.id.as_str(), &account.name);
    let warning = "providers are experimental: they were tested against their published API descriptions, and not with real accounts";
    Ok(warned((StatusCode::CREATED, Json(view(&s, account).await?)).into_response(), [warning]))
}

pub(crate) async fn change(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    Body(b): Body<dto::ChangeProvider>,
) -> Answer {
    let dto::ChangeProvider {
        token,
        access_key,
        secret_key,
        image,
        ssh_public_keys: ssh_keys,
        max_machines,
    } = b;
    let wish = ProviderSettings { token, access_key, secret_key, image, ssh_keys, max_machines };
    Ok(Json(
        view(&s, provider_accounts::change(&s.app, find(&s, &c, &id).await?, wish).await?).await?,
    )
    .into_response())
}

pub(crate) async fn remove(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    Body(b): Body<dto::RemoveProvider>,
) -> Answer {
    let left = provider_accounts::remove(
        &s.app,
        &find(&s, &c, &id).await?,
        b.keep_machines,
        b.confirm.as_deref(),
    )
    .await?;
    Ok(warned(StatusCode::NO_CONTENT.into_response(), left))
}

pub(crate) async fn check(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let call = |(name, found): (&str, Result<String>)| dto::ProviderCall {
        name: name.into(),
        ok: found.is_ok(),
        sentence: found.unwrap_or_else(|e| e.message),
    };
    let calls: Vec<_> = provider_accounts::check(&s.app, &find(&s, &c, &id).await?)
        .await?
        .into_iter()
        .map(call)
        .collect();
    Ok(Json(dto::ProviderCheck { ok: calls.iter().all(|call| call.ok), calls }).into_response())
}

pub(crate) async fn regions(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    let mut all = accounts::open(&s.app, &find(&s, &c, &id).await?.id).await?.regions().await?;
    all.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(part(&q, all, |region| &region.name)?.into_response())
}

pub(crate) async fn plans(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    let (_, all) = provider_accounts::plans(
        &s.app,
        &find(&s, &c, &id).await?.id,
        q.get("region").unwrap_or_default(),
    )
    .await?;
    Ok(part(&q, all, |plan| &plan.name)?.into_response())
}

fn machine(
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
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
) -> Answer {
    let accounts = match q.get("provider") {
        Some(id) => vec![find(&s, &c, id).await?],
        None => accounts::all(&s.app).await?,
    };
    let (all, failures) = machines::list(&s.app, &accounts).await?;
    let answer = part(&q, all.into_iter().filter_map(machine).collect(), |machine| &machine.id)?
        .into_response();
    Ok(warned(answer, failures.iter().map(|e| format!("the list may be incomplete: {e}"))))
}

pub(crate) async fn destroy(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    Body(b): Body<dto::Confirm>,
) -> Answer {
    let machine = machines::resolve(&s.app, &id).await?;
    c.on("machine", machine.id.as_str(), &machine.name);
    machines::plan_destroy(&s.app, &machine).await?;
    if q.is_true("dry_run") {
        let summary = format!(
            "machine {} and its disk will be destroyed, which saves {}",
            machine.name,
            machine.format_cost()
        );
        return DryRunPlan::of::<DestroyMachine>(summary).planned(&s).await;
    }
    accepted(
        &s,
        &machines::destroy(&s.app, &c.actor, &c.project.id, &machine, b.confirm.as_deref()).await?,
        None,
    )
    .await
}
