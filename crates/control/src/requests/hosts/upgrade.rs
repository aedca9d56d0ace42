//! Upgrades hosts to the first host's version.
//!
//! The first host is the one that runs the control plane. It has no `member` identity, and where a
//! host is an `Option`, `None` means the first host.

use super::resolve;
use crate::{
    Actor, App,
    ops::{
        hosts::upgrade_hosts::{self, UpgradeHosts},
        submit::{subject_of, submission},
    },
    plan,
    services::{clusters::topology::nodes_on, hosts},
};
use futures::future::try_join_all;
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, OperationId, ProjectId, Result, fleet::Host,
};
use mainstay_operations::Operation;

#[derive(Default)]
pub struct PlannedHostUpgrade {
    pub hosts: Vec<Host>,
    pub warnings: Vec<Message>,
}

/// Finds the hosts that do not run the first host's binary, among the named ones or all. It signs
/// in to each of them, so that the operation does not end half way. If no host is named, those
/// without an SSH login are left out with a warning.
pub async fn plan(app: &App, names: &[String]) -> Result<PlannedHostUpgrade> {
    let mut planned = PlannedHostUpgrade::default();
    let mut chosen = hosts::all(app).await?;
    let named = try_join_all(names.iter().map(|name| resolve(app, name))).await?;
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
        planned.warnings.push(Message::new(warning, [set_login]));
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
            planned.warnings.push(warning.into());
        }
        planned.hosts.extend(is_outdated.then(|| host.clone()));
    }
    Ok(planned)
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

pub async fn upgrade(
    app: &App,
    by: &Actor,
    project: &ProjectId,
    planned: &PlannedHostUpgrade,
) -> Result<OperationId> {
    let state =
        upgrade_hosts::State { hosts: planned.hosts.iter().map(|host| host.id.clone()).collect() };
    app.runner
        .submit(submission::<UpgradeHosts>(
            &state,
            Some(subject_of(project, "", "hosts")),
            UpgradeHosts::LOCK,
            &by.name,
        )?)
        .await
}
