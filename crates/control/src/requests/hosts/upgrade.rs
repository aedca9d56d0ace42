//! Upgrades hosts to the first host's version.
//!
//! The first host is the one that runs the control plane. It has no `member` identity, and where a
//! host is an `Option`, `None` means the first host.

use super::resolve;
use crate::{
    App,
    ops::{
        hosts::upgrade_hosts::{self, UpgradeHosts},
        submit::{subject_of, submission},
    },
    plan,
    requests::call::{Call, Plan, Preview},
    services::{clusters::topology::nodes_on, hosts},
};
use futures::future::try_join_all;
use mainstay_api_types as dto;
use mainstay_model::{ActionKind, Error, ErrorCode, Message, Result, fleet::Host};
use mainstay_operations::Operation;

/// Upgrades the hosts that do not run the first host's binary, among the named ones or all. It first
/// signs in to each of them, so that the operation does not end half way. If no host is named, those
/// without an SSH login are left out with a warning.
pub async fn upgrade_hosts(call: Call, request: dto::UpgradeHosts) -> Result<Plan> {
    let app = &*call.app;
    let mut outdated = vec![];
    let mut warnings = vec![];
    let mut chosen = hosts::all(app).await?;
    let named = try_join_all(request.hosts.iter().map(|name| resolve(app, name))).await?;
    if let Some(Host { name, .. }) = named.iter().find(|host| host.member.is_none()) {
        return Err(Error::conflict(
            ErrorCode::FirstHost,
            format!("host {name} is the first host; install the new version there yourself"),
        ));
    }
    chosen.retain(|host| {
        host.member.is_some() && (named.is_empty() || named.iter().any(|other| other.id == host.id))
    });
    for Host { name, .. } in chosen.extract_if(.., |host| named.is_empty() && host.ssh.is_none()) {
        let set_login = ActionKind::ChangeHostLogin.target(&name);
        let warning = format!("host {name} is left out; give it a login with {set_login}");
        warnings.push(Message::new(warning, [set_login]));
    }
    for (host, is_outdated) in
        chosen.iter().zip(try_join_all(chosen.iter().map(|host| is_outdated(app, host))).await?)
    {
        let nodes = nodes_on(app, host).await?;
        let primaries: Vec<_> = nodes
            .iter()
            .filter(|(cluster, node)| cluster.is_sole_primary(&node.id))
            .map(|(_, node)| &*node.name)
            .collect();
        if is_outdated && !primaries.is_empty() {
            let name = &host.name;
            let primaries = primaries.join(", ");
            let warning = format!(
                "if Mainstay needs more than 3 s to restart on {name}, replicas may take over \
                 from {primaries}"
            );
            warnings.push(warning.into());
        }
        outdated.extend(is_outdated.then_some(host));
    }
    let names = outdated.iter().map(|host| host.name.as_str()).collect::<Vec<_>>().join(", ");
    call.on("host", &names, &names);
    let preview = if outdated.is_empty() {
        let summary =
            "no host will be upgraded: all that have a login run the first host's version";
        Preview::of::<UpgradeHosts>(summary).without(&["upgrade"])
    } else {
        Preview::of::<UpgradeHosts>(format!(
            "Mainstay will be upgraded on {names}, one host at a time; databases will keep running"
        ))
    };
    let preview = preview.number("hosts", Some(outdated.len() as u64));
    let state =
        upgrade_hosts::State { hosts: outdated.iter().map(|host| host.id.clone()).collect() };
    let subject = subject_of(&call.project.id, "", "hosts");
    let upgrade =
        submission::<UpgradeHosts>(&state, Some(subject), UpgradeHosts::LOCK, &call.actor.name)?;
    Ok(Plan::start(preview, async move { call.app.runner.submit(upgrade).await }).warn(warnings))
}

/// Signs in to the host, and returns whether its service runs another binary than this process.
/// Fails if the host is newer, or if this binary cannot be installed there.
async fn is_outdated(app: &App, host: &Host) -> Result<bool> {
    if app.agent.joined_host(&host.id).and_then(|known| known.last_seen.protocol())
        > Some(mainstay_rpc::PROTOCOL_VERSION)
    {
        let why =
            format!("host {} runs a newer version of Mainstay; upgrade the first host", host.name);
        return Err(Error::conflict(ErrorCode::VersionMismatch, why));
    }
    let (_, facts) = upgrade_hosts::connect(app, host).await?;
    plan::hosts::machines::require_installable(&facts, plan::hosts::machines::ARCH)
        .map_err(|e| e.context(&host.name))?;
    Ok(!facts.runs_program)
}
