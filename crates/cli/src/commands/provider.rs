//! `mainstay provider …`

use crate::{
    args::provider::{NewMachines, OptionalProviderArgs, Settings, Verb},
    exit::{Exit, Failure, Outcome},
    input,
    output::{Row, Show, bytes, card, grid, note, text_or_dash, variant_name, with_reason, yes_no},
    session::Session,
};
use mainstay_api_types::{
    AddProvider, ChangeProvider, Confirm, Machine, MachineOrder, MachinePlan, Price, Provider,
    ProviderCheck, ProviderRegion, RemoveProvider, routes,
};

pub(crate) async fn run(session: &Session, verb: Verb) -> Outcome<()> {
    match verb {
        Verb::Add { name, kind, endpoint, settings } => {
            add(session, name, kind, endpoint, settings).await
        }
        Verb::List => session.list_and_show(routes::list_providers()).await,
        Verb::Set { target, settings } => {
            let request = routes::change_provider(&target.provider, &read_settings(settings)?);
            session.send_and_show(request, &format!("change provider {}", target.provider)).await
        }
        Verb::Check(target) => {
            let check = session.send(&routes::check_provider(&target.provider)).await?;
            session.show(&check)?;
            if !check.ok {
                return Err(Failure::new(Exit::Failed, "not all calls succeeded"));
            }
            Ok(())
        }
        Verb::Regions(target) => {
            let name = resolve_name(session, target).await?;
            session.list_and_show(routes::list_provider_regions(&name)).await
        }
        Verb::Plans { target, region } => {
            session.show(&plans(session, &resolve_name(session, target).await?, &region).await?)
        }
        Verb::Machines { provider } => {
            let query = [("provider", provider)];
            session.list_and_show(routes::list_machines().with_optional_query(&query)).await
        }
        Verb::DestroyMachine { machine } => destroy(session, &machine).await,
        Verb::Remove { target, keep_machines } => {
            let Provider { name, .. } = find(session, &target.provider).await?;
            let request = routes::remove_provider(
                &name,
                &RemoveProvider { confirm: Some(name.clone()), keep_machines },
            );
            session.confirm(&request, &name).await?;
            session.send_or_plan(request, &format!("remove provider {name}")).await?;
            note(format!(
                "provider {name} removed; Mainstay's firewall costs nothing, and stays until you delete it there"
            ));
            Ok(())
        }
    }
}

async fn find(session: &Session, id_or_name: &str) -> Outcome<Provider> {
    let provider = session.list(routes::list_providers()).await?.into_iter().find(|provider| {
        provider.id == id_or_name || provider.name.eq_ignore_ascii_case(id_or_name)
    });
    Ok(provider.ok_or_else(|| {
        mainstay_model::Error::not_found("provider", id_or_name)
            .with_hint("see `mainstay provider list`")
    })?)
}

/// Returns the named provider, or else the only one.
async fn resolve_name(session: &Session, target: OptionalProviderArgs) -> Outcome<String> {
    if let Some(named) = target.provider {
        return Ok(named);
    }
    match &session
        .list(routes::list_providers())
        .await?
        .into_iter()
        .map(|provider| provider.name)
        .collect::<Vec<_>>()[..]
    {
        [] => Err(Failure::usage(Provider::EMPTY_MESSAGE)),
        [only] => Ok(only.clone()),
        several => Err(Failure::usage(format!("name one of the providers {}", several.join(", ")))),
    }
}

/// Reads the files that the options name. Empty lines and comments among the SSH keys are skipped.
fn read_settings(args: Settings) -> Outcome<ChangeProvider> {
    let keys = input::read_optional(args.ssh_public_key_file)?;
    if keys.as_ref().is_some_and(|text| text.contains("PRIVATE KEY")) {
        return Err(Failure::usage(
            "--ssh-public-key-file is a private key, and was not sent; use the file that ends in .pub",
        ));
    }
    let line = |text: &str| {
        Some(text.trim())
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .map(String::from)
    };
    Ok(ChangeProvider {
        token: input::read_secret(args.token_file.as_deref())?,
        access_key: args.access_key,
        secret_key: input::read_secret(args.secret_key_file.as_deref())?,
        image: args.image,
        ssh_public_keys: keys.map(|text| text.lines().filter_map(line).collect()),
        max_machines: args.max_machines,
    })
}

async fn add(
    session: &Session,
    name: String,
    kind: String,
    endpoint: Option<String>,
    settings: Settings,
) -> Outcome<()> {
    let ChangeProvider { token, access_key, secret_key, image, ssh_public_keys, max_machines } =
        read_settings(settings)?;
    if token.is_none() && secret_key.is_none() {
        return Err(Failure::usage(
            "give --token-file, or for ec2 --access-key and --secret-key-file",
        ));
    }
    let action = format!("add provider {name}");
    let ssh_public_keys = ssh_public_keys.unwrap_or_default();
    let body = AddProvider {
        name,
        kind,
        token,
        access_key,
        secret_key,
        endpoint,
        image,
        ssh_public_keys,
        max_machines,
    };
    let provider = session.send_or_plan(routes::add_provider(&body), &action).await?;
    session.show(&provider)?;
    note(format!(
        "next: mainstay provider check {0}, and mainstay provider regions {0}",
        provider.name
    ));
    Ok(())
}

async fn plans(session: &Session, provider: &str, region: &str) -> Outcome<Vec<MachinePlan>> {
    session.list(routes::list_machine_plans(provider).with_query(&[("region", region)])).await
}

/// Destroys a machine, given by ID or name. The confirmation always needs its name.
async fn destroy(session: &Session, machine: &str) -> Outcome<()> {
    let machines = session.list(routes::list_machines()).await?;
    let name = machines
        .into_iter()
        .find(|candidate| candidate.id == machine)
        .map_or(machine.to_lowercase(), |candidate| candidate.name);
    let request = routes::destroy_machine(machine, &Confirm { confirm: Some(name.clone()) });
    session.confirm(&request, &name).await?;
    session.perform(request).await?;
    note(format!("machine {name} destroyed"));
    Ok(())
}

/// Builds the order for machines, or returns `None` without `--provider`. With a provider, `--plan`
/// names a plan of machines and no size of nodes, so it is moved out of `plan` into the order. The
/// order has the current price, so that the request fails if the price changes.
pub(super) async fn order(
    session: &Session,
    args: NewMachines,
    plan: &mut Option<String>,
) -> Outcome<Option<MachineOrder>> {
    let Some(provider) = args.provider else { return Ok(None) };
    let region = args.region.unwrap_or_default();
    let plan = plan.take().unwrap_or_default();
    let offer = plans(session, &provider, &region)
        .await?
        .into_iter()
        .find(|offer| offer.name.eq_ignore_ascii_case(&plan));
    let price_per_month = offer.and_then(|offer| offer.price).map(|price| price.per_month);
    Ok(Some(MachineOrder { provider, region, plan, price_per_month, no_etcd: args.no_etcd }))
}

/// Formats the prices per hour and per month.
fn prices(price: Option<&Price>) -> [String; 2] {
    let Some(Price { per_hour, per_month, currency, includes_vat }) = price else {
        return ["unknown".into(), "unknown".into()];
    };
    [
        format!("{per_hour:.4} {currency}"),
        format!("{per_month:.2} {currency}{}", if *includes_vat { "" } else { " + VAT" }),
    ]
}

impl Row for Provider {
    const EMPTY_MESSAGE: &'static str = "no providers; add one with `mainstay provider add`";
    const HEADER: &'static [&'static str] = &["provider", "kind", "machines", "experimental"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.kind.clone(),
            format!("{} of {}", self.machine_count, self.max_machines),
            yes_no(self.experimental),
        ]
    }
}

impl Show for Provider {
    fn to_text(&self) -> String {
        card(&[
            ("provider", format!("{} ({})", self.name, self.id)),
            (
                "kind",
                format!("{}{}", self.kind, if self.experimental { " (experimental)" } else { "" }),
            ),
            ("endpoint", self.endpoint.clone().unwrap_or("the provider's own".into())),
            ("image", self.image.clone().unwrap_or("the newest Debian".into())),
            ("your SSH keys", self.ssh_public_keys.len().to_string()),
            ("machines", format!("{} of at most {}", self.machine_count, self.max_machines)),
        ])
    }
}

impl Show for ProviderCheck {
    fn to_text(&self) -> String {
        grid(
            &["call", "ok", "result"],
            self.calls
                .iter()
                .map(|call| vec![call.name.clone(), yes_no(call.ok), call.sentence.clone()]),
        )
    }
}

impl Row for ProviderRegion {
    const EMPTY_MESSAGE: &'static str = "the provider lists no regions";
    const HEADER: &'static [&'static str] = &["region", "location"];
    fn cells(&self) -> Vec<String> {
        vec![self.name.clone(), self.title.clone()]
    }
}

impl Row for MachinePlan {
    const EMPTY_MESSAGE: &'static str = "the provider lists no plans in this region";
    const HEADER: &'static [&'static str] =
        &["plan", "CPUs", "memory", "disk", "per hour", "per month", "available"];
    fn cells(&self) -> Vec<String> {
        let [hour, month] = prices(self.price.as_ref());
        let available =
            self.unavailable.as_ref().map_or("yes".into(), |reason| format!("no: {reason}"));
        vec![
            self.name.clone(),
            self.cpus.to_string(),
            bytes(self.memory_bytes),
            bytes(self.storage_bytes),
            hour,
            month,
            available,
        ]
    }
}

/// Says which rented machines of a cluster or a node were destroyed, and which are still paid for.
pub(super) fn note_machines(destroyed: &[String], kept: &[String]) {
    for name in destroyed {
        note(format!("machine {} destroyed, and its host removed", crate::output::clean(name)));
    }
    for message in kept {
        note(format!("still paid for: {}", crate::output::clean(message)));
    }
}

impl Row for Machine {
    const EMPTY_MESSAGE: &'static str = "no machines";
    const HEADER: &'static [&'static str] =
        &["machine", "provider", "region", "plan", "address", "per month", "status"];
    fn cells(&self) -> Vec<String> {
        let [_, month] = prices(self.price.as_ref());
        let address = text_or_dash(&self.address);
        let status = with_reason(variant_name(&self.status).replace('_', " "), &self.status_reason);
        vec![
            self.name.clone(),
            self.provider.clone(),
            self.region.clone(),
            self.plan.clone(),
            address,
            month,
            status,
        ]
    }
}
