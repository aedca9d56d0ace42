//! `mainstay host replace-gateway`

use crate::{
    exit::{Exit, Failure, Outcome, catch_done},
    output::{clean, note},
    session::Session,
};
use mainstay_api_types::{Host, routes};
use mainstay_model::text::pluralize;

/// Replaces the gateways of these hosts, or of all. A failure on one host does not stop the others.
pub(super) async fn replace(session: &Session, names: &[String]) -> Outcome<()> {
    let mut hosts =
        if names.is_empty() { session.list(routes::list_hosts()).await? } else { vec![] };
    for name in names {
        hosts.push(session.get(routes::show_host(name)).await?);
    }
    let mut failures = vec![];
    for host in &hosts {
        let Some(action) = describe_effect(host) else {
            note(format!("host {} has no gateway of another version", clean(&host.name)));
            continue;
        };
        session.confirm_if_interactive(&action, &host.name).await?;
        match catch_done(session.send_or_plan(routes::replace_gateway(&host.id), &action).await) {
            Ok(_) => {}
            Err(failure) if hosts.len() == 1 => return Err(failure),
            Err(failure) => failures.push(failure.message),
        }
    }
    if !session.is_dry_run() {
        session.list_and_show(routes::list_hosts()).await?;
    }
    if failures.is_empty() { Ok(()) } else { Err(Failure::new(Exit::Failed, failures.join(". "))) }
}

/// Describes what a replacement would do on the host. Returns `None` if there is nothing to do.
fn describe_effect(host: &Host) -> Option<String> {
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
