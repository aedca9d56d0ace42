//! `mainstay provider …`

use crate::{
    args::provider::{NewMachines, OptionalProviderArgs, Settings, Verb},
    exit::{Exit, Failure, Outcome},
    input,
    output::{Row, Show, bytes, card, grid, note, or_dash, word, yes_no},
    session::Session,
};
use mainstay_api_types::{
    AddProvider, ChangeProvider, Confirm, Machine, MachineOrder, MachinePlan, Price, Provider,
    ProviderCheck, ProviderRegion, RemoveProvider, routes,
};

pub(crate) async fn run(s: &Session, verb: Verb) -> Outcome {
    match verb {
        Verb::Add { name, kind, endpoint, settings } => {
            add(s, name, kind, endpoint, settings).await?
        }
        Verb::List => s.show(&s.list(routes::list_providers()).await?)?,
        Verb::Set { target, settings } => {
            let ask = routes::change_provider(&target.provider, &read(settings)?);
            s.at_once(ask, &format!("change provider {}", target.provider))
                .await?
                .map_or(Ok(()), |changed| s.show(&changed))?;
        }
        Verb::Check(target) => {
            let check = s.send(&routes::check_provider(&target.provider)).await?;
            s.show(&check)?;
            return if check.ok {
                Ok(Exit::Done)
            } else {
                Err(Failure::new(Exit::Failed, "not all calls succeeded"))
            };
        }
        Verb::Regions(target) => {
            s.show(&s.list(routes::list_provider_regions(&meant(s, target).await?)).await?)?
        }
        Verb::Plans { target, region } => {
            s.show(&plans(s, &meant(s, target).await?, &region).await?)?
        }
        Verb::Machines { provider } => {
            s.show(
                &s.list(
                    routes::list_machines().with_query(&input::pairs(&[("provider", provider)])),
                )
                .await?,
            )?;
        }
        Verb::DestroyMachine { machine } => destroy(s, &machine).await?,
        Verb::Remove { target, keep_machines } => {
            let Provider { name, .. } = find(s, &target.provider).await?;
            let ask = routes::remove_provider(
                &name,
                &RemoveProvider { confirm: Some(name.clone()), keep_machines },
            );
            s.confirm(&ask, &name).await?;
            if s.at_once(ask, &format!("remove provider {name}")).await?.is_some() {
                note(format!(
                    "provider {name} removed; Mainstay's firewall costs nothing, and stays until you delete it there"
                ));
            }
        }
    }
    Ok(Exit::Done)
}

async fn find(s: &Session, id_or_name: &str) -> Outcome<Provider> {
    let found = s
        .list(routes::list_providers())
        .await?
        .into_iter()
        .find(|p| p.id == id_or_name || p.name.eq_ignore_ascii_case(id_or_name));
    Ok(found.ok_or_else(|| {
        mainstay_model::Error::not_found("provider", id_or_name)
            .with_hint("see `mainstay provider list`")
    })?)
}

async fn meant(s: &Session, target: OptionalProviderArgs) -> Outcome<String> {
    if let Some(named) = target.provider {
        return Ok(named);
    }
    match &s
        .list(routes::list_providers())
        .await?
        .into_iter()
        .map(|provider| provider.name)
        .collect::<Vec<_>>()[..]
    {
        [] => Err(Failure::usage(Provider::NONE)),
        [only] => Ok(only.clone()),
        several => Err(Failure::usage(format!("name one of the providers {}", several.join(", ")))),
    }
}

fn read(a: Settings) -> Outcome<ChangeProvider> {
    let keys = input::optional(a.ssh_public_key_file)?;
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
        token: input::secret(a.token_file.as_deref())?,
        access_key: a.access_key,
        secret_key: input::secret(a.secret_key_file.as_deref())?,
        image: a.image,
        ssh_public_keys: keys.map(|text| text.lines().filter_map(line).collect()),
        max_machines: a.max_machines,
    })
}

async fn add(
    s: &Session,
    name: String,
    kind: String,
    endpoint: Option<String>,
    settings: Settings,
) -> Outcome<()> {
    let ChangeProvider { token, access_key, secret_key, image, ssh_public_keys, max_machines } =
        read(settings)?;
    if token.is_none() && secret_key.is_none() {
        return Err(Failure::usage(
            "give --token-file, or for ec2 --access-key and --secret-key-file",
        ));
    }
    let would = format!("add provider {name}");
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
    let Some(provider) = s.at_once(routes::add_provider(&body), &would).await? else {
        return Ok(());
    };
    s.show(&provider)?;
    note(format!(
        "next: mainstay provider check {0}, and mainstay provider regions {0}",
        provider.name
    ));
    Ok(())
}

async fn plans(s: &Session, provider: &str, region: &str) -> Outcome<Vec<MachinePlan>> {
    s.list(routes::list_machine_plans(provider).with_query(&[("region", region)])).await
}

async fn destroy(s: &Session, machine: &str) -> Outcome<()> {
    let all = s.list(routes::list_machines()).await?;
    let name = all
        .into_iter()
        .find(|found| found.id == machine)
        .map_or(machine.to_lowercase(), |found| found.name);
    let ask = routes::destroy_machine(machine, &Confirm { confirm: Some(name.clone()) });
    s.confirm(&ask, &name).await?;
    if s.perform(ask).await?.is_some() {
        note(format!("machine {name} destroyed"));
    }
    Ok(())
}

/// With the price that it has now, so that the request fails if that changes. `plan` is taken if
/// there is a provider.
pub(super) async fn order(
    s: &Session,
    a: NewMachines,
    plan: &mut Option<String>,
) -> Outcome<Option<MachineOrder>> {
    let Some(provider) = a.provider else { return Ok(None) };
    let region = a.region.unwrap_or_default();
    let plan = plan.take().unwrap_or_default();
    let found = plans(s, &provider, &region)
        .await?
        .into_iter()
        .find(|found| found.name.eq_ignore_ascii_case(&plan));
    let price_per_month = found.and_then(|found| found.price).map(|price| price.per_month);
    Ok(Some(MachineOrder { provider, region, plan, price_per_month, no_etcd: a.no_etcd }))
}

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
    const NONE: &'static str = "no providers; add one with `mainstay provider add`";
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
    fn people(&self) -> String {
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
    fn people(&self) -> String {
        grid(
            &["call", "ok", "result"],
            self.calls
                .iter()
                .map(|call| vec![call.name.clone(), yes_no(call.ok), call.sentence.clone()]),
        )
    }
}

impl Row for ProviderRegion {
    const NONE: &'static str = "the provider lists no regions";
    const HEADER: &'static [&'static str] = &["region", "location"];
    fn cells(&self) -> Vec<String> {
        vec![self.name.clone(), self.title.clone()]
    }
}

impl Row for MachinePlan {
    const NONE: &'static str = "the provider lists no plans in this region";
    const HEADER: &'static [&'static str] =
        &["plan", "CPUs", "memory", "disk", "per hour", "per month", "available"];
    fn cells(&self) -> Vec<String> {
        let [hour, month] = prices(self.price.as_ref());
        let available = self.unavailable.as_ref().map_or("yes".into(), |why| format!("no: {why}"));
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

/// What has become of the rented machines of a cluster or a node.
pub(super) fn note_machines(destroyed: &[String], kept: &[String]) {
    for name in destroyed {
        note(format!("machine {} destroyed, and its host removed", crate::output::clean(name)));
    }
    for sentence in kept {
        note(format!("still paid for: {}", crate::output::clean(sentence)));
    }
}

impl Row for Machine {
    const NONE: &'static str = "no machines";
    const HEADER: &'static [&'static str] =
        &["machine", "provider", "region", "plan", "address", "per month", "status"];
    fn cells(&self) -> Vec<String> {
        let [_, month] = prices(self.price.as_ref());
        let address = or_dash(self.address.clone(), |address| address);
        let status = word(&self.status).replace('_', " ")
            + &self.status_reason.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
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
