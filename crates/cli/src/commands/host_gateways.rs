//! `mainstay host replace-gateway`

use crate::{
    exit::{Exit, Failure, Outcome},
    output::{clean, note},
    session::Session,
};
use mainstay_api_types::{Host, routes};
use mainstay_model::text::pluralize;

/// A host that fails does not keep the others from being done.
pub(super) async fn replace(s: &Session, names: &[String]) -> Outcome<()> {
    let mut hosts = if names.is_empty() { s.list(routes::list_hosts()).await? } else { vec![] };
    for name in names {
        hosts.push(s.get(routes::show_host(name)).await?);
    }
    let mut failures = vec![];
    for host in &hosts {
        let Some(would) = effect(host) else {
            note(format!("host {} has no gateway of another version", clean(&host.name)));
            continue;
        };
        s.agree(&would, &host.name).await?;
        match s.at_once(routes::replace_gateway(&host.id), &would).await {
            Ok(_) => {}
            Err(failure) if hosts.len() == 1 => return Err(failure),
            Err(failure) => failures.push(failure.message),
        }
    }
    if !s.is_dry_run() {
        s.show(&s.list(routes::list_hosts()).await?)?;
    }
    if failures.is_empty() { Ok(()) } else { Err(Failure::new(Exit::Failed, failures.join(". "))) }
}

/// `None` if there is nothing to do.
fn effect(host: &Host) -> Option<String> {
    let name = clean(&host.name);
    let Some(gateway) = host.gateway.as_ref().filter(|gateway| gateway.outdated.is_none()) else {
        return Some(format!(
            "replace the gateway on host {name} if it is outdated, which closes all connections through that host"
        ));
    };
    let connections = pluralize(gateway.draining_connections(), "connection");
    (!gateway.draining.is_empty())
        .then(|| format!("close {connections} of replaced gateways on host {name}"))
}
