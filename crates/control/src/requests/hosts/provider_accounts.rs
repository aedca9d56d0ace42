//! Providers: add, change, check and remove them.

use crate::{
    App, app,
    plan::hosts::machines::ARCH,
    requests::call::{Call, Reply},
    services::hosts::providers::{self, INSTALLATION_LABEL_KEY},
};
use mainstay_api_types as dto;
use mainstay_drivers::provider::Provider;
use mainstay_model::{
    ActionKind, Error, ErrorCode, ProviderId, Result, Secret,
    error::sanitize,
    fleet,
    provider::{DEFAULT_MAX_MACHINES, MachinePlan, Price, ProviderAccount},
    text::pluralize,
};
use mainstay_store as store;

const MAX_MACHINES: u32 = 1000;
/// How long a region's plans are cached. One order asks for them several times, and their list may
/// have many pages.
const PLAN_CACHE_SECONDS: f64 = 60.0;

/// Finds an account by ID or name, and sets it as the object for the audit log.
pub(super) async fn find(call: &Call, id: &str) -> Result<ProviderAccount> {
    let account = providers::resolve(&call.app, id).await?;
    call.on("provider", account.id.as_str(), &account.name);
    Ok(account)
}

async fn view(app: &App, account: ProviderAccount) -> Result<dto::Provider> {
    let machines = providers::machines(app).await?;
    let machine_count = machines.iter().filter(|machine| machine.provider == account.id).count();
    Ok(dto::Provider {
        id: account.id.to_string(),
        name: account.name,
        kind: account.kind,
        experimental: true,
        endpoint: account.endpoint,
        access_key: account.access_key,
        image: account.image,
        ssh_public_keys: account.ssh_keys,
        machine_count: machine_count as u32,
        max_machines: account.max_machines,
        created_at: account.created_at,
    })
}

pub async fn list_providers(call: Call) -> Result<dto::List<dto::Provider>> {
    let mut items = vec![];
    for account in providers::all(&call.app).await? {
        items.push(view(&call.app, account).await?);
    }
    call.query.page(items, |provider| &provider.id)
}

/// Returns the changed account, and the new secret if there is one.
fn apply(
    request: dto::ChangeProvider,
    account: ProviderAccount,
) -> Result<(ProviderAccount, Option<Secret>)> {
    let access_key = request.access_key.map(|key| key.trim().to_string()).or(account.access_key);
    let secret = match (&access_key, request.token, request.secret_key) {
        (Some(_), Some(_), _) => {
            return Err(Error::invalid(
                "token",
                "an access key goes with a secret key, and not with a token",
            ));
        }
        (None, _, Some(_)) => {
            return Err(Error::invalid(
                "access_key",
                "a secret key needs the ID of its access key",
            ));
        }
        (_, token, secret_key) => token
            .or(secret_key)
            .map(|secret| Secret::new(secret.reveal().trim().trim_start_matches("Bearer "))),
    };
    if secret.as_ref().is_some_and(|secret| {
        secret.reveal().is_empty() || !secret.reveal().bytes().all(|b| b.is_ascii_graphic())
    }) {
        return Err(Error::invalid("token", "a token or secret key is one word; copy it again"));
    }
    let max_machines = request.max_machines.unwrap_or(account.max_machines);
    if max_machines > MAX_MACHINES {
        return Err(Error::invalid(
            "max_machines",
            format!("the limit of machines must be 0 to {MAX_MACHINES}"),
        ));
    }
    let image = request
        .image
        .map(|image| image.trim().to_string())
        .or(account.image)
        .filter(|image| !image.is_empty());
    let ssh_keys = request.ssh_public_keys.map_or(Ok(account.ssh_keys), |keys| {
        keys.iter().map(|key| parse_public_key(key)).collect()
    })?;
    Ok((ProviderAccount { access_key, image, ssh_keys, max_machines, ..account }, secret))
}

fn parse_public_key(line: &str) -> Result<String> {
    let is_key = ["ssh-", "ecdsa-", "sk-"].iter().any(|kind| line.trim().starts_with(kind))
        && line.contains(" AAAA");
    match is_key && line.len() < 2000 && !line.trim().contains(char::is_control) {
        true => Ok(line.trim().into()),
        false => Err(Error::invalid(
            "ssh_public_keys",
            "this is not a public key; use a file such as ~/.ssh/id_ed25519.pub",
        )),
    }
}

/// Adds an account at a provider. It is saved only if its credentials can list the regions.
pub async fn add_provider(call: Call, request: dto::AddProvider) -> Result<Reply> {
    let app = &*call.app;
    let new = ProviderAccount {
        id: ProviderId::new(),
        name: fleet::parse_name("name", &request.name)?,
        kind: request.kind.trim().to_ascii_lowercase(),
        endpoint: request.endpoint.map(|url| url.trim().trim_end_matches('/').to_string()),
        access_key: None,
        image: None,
        ssh_keys: vec![],
        max_machines: DEFAULT_MAX_MACHINES,
        created_at: app.now(),
    };
    let settings = dto::ChangeProvider {
        token: request.token,
        access_key: request.access_key,
        secret_key: request.secret_key,
        image: request.image,
        ssh_public_keys: Some(request.ssh_public_keys),
        max_machines: request.max_machines,
    };
    let (account, secret) = apply(settings, new)?;
    let secret = secret.ok_or_else(|| {
        Error::invalid("token", "a provider needs a token, or an access key and its secret key")
    })?;
    providers::open_with(app, account.clone(), secret.clone())
        .await?
        .regions()
        .await
        .map_err(|e| e.with_hint("nothing was saved"))?;
    let account = save(app, account, &secret).await?;
    call.on("provider", account.id.as_str(), &account.name);
    let warning = "providers are experimental: they were tested against their published API descriptions, and not with real accounts";
    Ok(Reply::data(view(app, account).await?)?.warn([warning]))
}

/// Saves the account and its secret. The first account also creates the label that marks the
/// machines of this installation.
async fn save(app: &App, account: ProviderAccount, secret: &Secret) -> Result<ProviderAccount> {
    let mut tx = app.store.begin_write().await?;
    if store::kv::get(&mut tx, INSTALLATION_LABEL_KEY).await?.is_none() {
        store::kv::put(&mut tx, INSTALLATION_LABEL_KEY, &providers::new_label()).await?;
    }
    store::providers::put(&mut tx, app.store.sealer(), &account, secret).await?;
    store::commit(tx).await.map(|()| account)
}

/// Changes an account. New credentials must see the firewall that the old ones have created, or
/// they are of another account and the machines would seem to be gone.
pub async fn change_provider(
    call: Call,
    id: String,
    request: dto::ChangeProvider,
) -> Result<dto::Provider> {
    let app = &*call.app;
    let old = find(&call, &id).await?;
    let old_key = old.access_key.clone();
    let stored_secret =
        store::providers::secret(&mut *app.store.read().await?, app.store.sealer(), &old.id)
            .await?;
    let (account, secret) = apply(request, old)?;
    let has_new_credentials = secret.is_some() || account.access_key != old_key;
    let secret = secret.unwrap_or(stored_secret);
    if has_new_credentials {
        let provider = providers::open_with(app, account.clone(), secret.clone()).await?;
        provider.regions().await?;
        let machines = providers::machines(app).await?;
        if let Some(machine) = machines.iter().find(|machine| machine.provider == account.id)
            && !provider.has_firewall(&machine.region).await?
        {
            let why = format!(
                "these credentials are of another account or project than machine {}; nothing was changed",
                machine.name
            );
            return Err(Error::conflict(ErrorCode::ProviderCredentials, why));
        }
    }
    let saved = save(app, account, &secret).await?;
    // Forget the last updates of this provider's firewalls, which may have failed with the old
    // credentials. The next update then calls the provider again.
    app.firewalls.lock().await.retain(|(provider, _), _| *provider != saved.id);
    view(app, saved).await
}

/// Removes the account. If it has machines, `keep_machines` is required and all must be set up;
/// Mainstay then forgets them. The answer has a warning for each machine that is left behind.
pub async fn remove_provider(
    call: Call,
    id: String,
    request: dto::RemoveProvider,
) -> Result<Reply> {
    let app = &*call.app;
    let account = find(&call, &id).await?;
    let mut tx = app.store.begin_write().await?;
    let machines: Vec<_> = store::machines::all(&mut tx)
        .await?
        .into_iter()
        .filter(|machine| machine.provider == account.id)
        .collect();
    if !machines.is_empty()
        && (!request.keep_machines || machines.iter().any(|machine| !machine.is_set_up))
    {
        let list = ActionKind::ShowMachines.target(&account.name);
        let why = format!(
            "provider {} has {}; see {list}. To leave machines that run to you, add \
             --keep-machines",
            account.name,
            pluralize(machines.len(), "machine")
        );
        return Err(Error::conflict(ErrorCode::ProviderInUse, why).with_action(list));
    }
    app::require_confirmation(request.confirm.as_deref(), &account.name)?;
    for machine in &machines {
        store::machines::delete(&mut tx, &machine.id).await?;
    }
    store::providers::delete(&mut tx, &account.id).await?;
    store::commit(tx).await?;
    let warnings = machines.iter().map(|machine| {
        format!("machine {} keeps running, and costs {}", machine.name, machine.format_cost())
    });
    Ok(Reply::data(())?.warn(warnings))
}

pub async fn list_provider_regions(
    call: Call,
    id: String,
) -> Result<dto::List<dto::ProviderRegion>> {
    let account = find(&call, &id).await?;
    let provider = providers::open(&call.app, &account.id).await?;
    let mut regions = provider.regions().await?;
    regions.sort_by(|a, b| a.name.cmp(&b.name));
    call.query.page(regions, |region| &region.name)
}

pub async fn list_machine_plans(call: Call, id: String) -> Result<dto::List<MachinePlan>> {
    let account = find(&call, &id).await?;
    let region = call.query.get("region").unwrap_or_default();
    let (_, plans) = plans(&call.app, &account.id, region).await?;
    call.query.page(plans, |plan| &plan.name)
}

/// The region as the provider writes it, and its plans, the cheapest first.
pub async fn plans(app: &App, id: &ProviderId, region: &str) -> Result<(String, Vec<MachinePlan>)> {
    let cached = app.machine_plans.get(&(id.clone(), region.into()));
    if let Some((_, plans)) =
        cached.filter(|(at, _)| app.now().seconds_since(*at) < PLAN_CACHE_SECONDS)
    {
        return Ok((region.into(), plans));
    }
    let (region, plans) = fetch_plans(&*providers::open(app, id).await?, region).await?;
    app.machine_plans.set((id.clone(), region.clone()), (app.now(), plans.clone()));
    Ok((region, plans))
}

/// Like [`plans`], without the cache. Plans with another processor than the first host's are marked
/// as unavailable.
async fn fetch_plans(provider: &dyn Provider, region: &str) -> Result<(String, Vec<MachinePlan>)> {
    let regions: Vec<String> =
        provider.regions().await?.into_iter().map(|region| region.name).collect();
    let Some(region) = regions.iter().find(|known| known.eq_ignore_ascii_case(region.trim()))
    else {
        return Err(Error::invalid(
            "region",
            format!(
                "there is no region \"{}\"; the regions are {}",
                sanitize(region),
                regions.join(", ")
            ),
        ));
    };
    let mut plans = provider.plans(region).await?;
    for plan in plans.iter_mut().filter(|plan| plan.architecture != ARCH) {
        plan.unavailable =
            Some(format!("its processor is {}, and the first host's is {ARCH}", plan.architecture));
    }
    let price = |plan: &MachinePlan| plan.price.as_ref().map_or(f64::MAX, |price| price.per_month);
    plans.sort_by(|a, b| {
        price(a).total_cmp(&price(b)).then((a.memory_bytes, a.cpus, &a.name).cmp(&(
            b.memory_bytes,
            b.cpus,
            &b.name,
        )))
    });
    Ok((region.clone(), plans))
}

pub async fn check_provider(call: Call, id: String) -> Result<Reply> {
    let account = find(&call, &id).await?;
    let view = |(name, result): (&str, Result<String>)| dto::ProviderCall {
        name: name.into(),
        ok: result.is_ok(),
        sentence: result.unwrap_or_else(|e| e.message),
    };
    let results = try_calls(&call.app, &account).await?;
    let calls: Vec<_> = results.into_iter().map(view).collect();
    let ok = calls.iter().all(|tried| tried.ok);
    Reply::checked(ok, dto::ProviderCheck { ok, calls })
}

/// Tests the account with each call to the provider that changes nothing. Returns the name and the
/// result of each. Calls that need a region use the first one, and are left out if there is none.
async fn try_calls(
    app: &App,
    account: &ProviderAccount,
) -> Result<Vec<(&'static str, Result<String>)>> {
    let provider = providers::open(app, &account.id).await?;
    let regions = provider.regions().await;
    let first = regions.as_ref().ok().and_then(|all| all.first()).map(|region| region.name.clone());
    let none = || Error::failed(ErrorCode::ProviderProtocol, "the provider lists no region");
    let mut calls = vec![(
        "regions",
        regions.and_then(|all| {
            if all.is_empty() { Err(none()) } else { Ok(pluralize(all.len(), "region")) }
        }),
    )];
    let Some(region) = first else { return Ok(calls) };
    let describe = |(_, plans): (String, Vec<MachinePlan>)| {
        let cheapest = plans.iter().find(|plan| plan.unavailable.is_none());
        let from = cheapest
            .map(|plan| {
                format!("; {} costs {}", plan.name, Price::format_total(plan.price.as_ref(), 1))
            })
            .unwrap_or_default();
        format!("{} in {region}{from}", pluralize(plans.len(), "plan"))
    };
    calls.push(("plans", fetch_plans(&*provider, &region).await.map(describe)));
    calls.push(("image", provider.image(&region, ARCH).await));
    calls.push((
        "machines",
        provider
            .list_machines(None)
            .await
            .map(|all| format!("{} of this installation", pluralize(all.len(), "machine"))),
    ));
    calls.push((
        "disks and addresses",
        provider.orphaned_resources().await.map(|all| format!("{} without a machine", all.len())),
    ));
    let obstacles = |warnings: Vec<String>| {
        if warnings.is_empty() { "no obstacle is known".to_string() } else { warnings.join(". ") }
    };
    let rules = crate::services::hosts::firewalls::rules(app).await?;
    calls.push(("orders", provider.check_order(&rules, 1).await.map(obstacles)));
    let firewall = |exists| {
        format!("{} in {region}", if exists { "exists" } else { "comes with the first machine" })
    };
    calls.push(("firewall", provider.has_firewall(&region).await.map(firewall)));
    Ok(calls)
}
