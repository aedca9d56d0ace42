//! Install the first host's Mainstay binary on other hosts, one at a time. If a host fails after
//! the install, it gets its old binary back and the operation fails.

use crate::{
    App,
    ops::hosts::add_host::{install, wait_until_ready},
    services::hosts::ssh,
};
use mainstay_drivers::ssh::{MachineInspection, RemoteMachine};
use mainstay_model::{ActionKind, Error, ErrorCode, HostId, Result, fleet::Host};
use mainstay_operations::{LockMode, Operation, StepContext, Wording, steps};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub hosts: Vec<HostId>,
}

steps! {
    Upgrade = effect("upgrade", "Install Mainstay on each host, and restart it there", no_undo("hosts of two versions work together")),
}

pub struct UpgradeHosts;

impl Operation for UpgradeHosts {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "upgrade_hosts";
    const WORDING: Wording = Wording::new("Upgrade hosts", "could not upgrade the hosts")
        .progress("Upgrading {}", "Upgraded {}");
    const LOCK: LockMode = LockMode::Exclusive;

    async fn effect(
        &self,
        Effect::Upgrade: Effect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        for id in &state.hosts {
            let host = cx.app.host(id).await?;
            upgrade(cx, &host).await.map_err(|e| {
                e.context(format!("host {} and those after it were not upgraded", host.name))
            })?;
        }
        Ok(())
    }
}

/// Connects over SSH. Fails unless the machine that answers is this host.
pub(crate) async fn connect(
    app: &App,
    host: &Host,
) -> Result<(Box<dyn RemoteMachine>, MachineInspection)> {
    let set_login = ActionKind::ChangeHostLogin.target(&host.name);
    let hint = format!("set its login with {set_login}");
    let missing = || {
        Error::conflict(
            ErrorCode::SshRefused,
            format!("Mainstay has no SSH login for host {}; {hint}", host.name),
        )
        .with_action(set_login.clone())
    };
    let remote = ssh::connect(app, host.ssh.as_ref().ok_or_else(missing)?).await.map_err(|e| {
        match e.code {
            ErrorCode::HostKeyChanged | ErrorCode::SshRefused => e
                .with_hint(format!("if that was changed on purpose, {hint}"))
                .with_action(set_login),
            _ => e,
        }
    })?;
    let facts = remote.inspect().await?;
    check_identity(host, &facts).map(|()| (remote, facts))
}

pub(crate) fn check_identity(host: &Host, facts: &MachineInspection) -> Result<()> {
    let message = format!(
        "this machine is not host {}, or its data directory is not /var/lib/mainstay",
        host.name
    );
    if facts.host.as_ref() == Some(&host.id) {
        Ok(())
    } else {
        Err(Error::conflict(ErrorCode::OtherHost, message))
    }
}

/// Installs and restarts Mainstay on the host, unless it already runs this binary, and waits until
/// it answers. After a failure, the previous binary is restored.
async fn upgrade(cx: &StepContext<App>, host: &Host) -> Result<()> {
    let (remote, facts) = connect(&cx.app, host).await?;
    let upgraded = async {
        if !facts.runs_program {
            install(cx, &*remote, &host.name).await?;
            remote.restart().await?;
        }
        wait_until_ready(cx, &*remote, &host.id).await
    };
    let Err(e) = upgraded.await else { return Ok(()) };
    if e.code == ErrorCode::HostRemoved {
        return Err(e);
    }
    Err(match roll_back(&cx.app, host, remote).await {
        Ok(true) => e.with_hint("it has its previous version again"),
        Ok(false) => e,
        Err(rollback_error) => e.with_hint(format!(
            "its previous version could not be restored and started: {rollback_error}"
        )),
    })
}

/// Restores the host's previous binary if the new one was installed, and returns whether it did.
/// Otherwise the previous binary is that of an earlier upgrade, and must not be restored.
async fn roll_back(app: &App, host: &Host, remote: Box<dyn RemoteMachine>) -> Result<bool> {
    // The failure may have been that of the connection.
    let inspection = remote.inspect().await;
    let (remote, facts) = match inspection {
        Ok(facts) => (remote, facts),
        Err(_) => connect(app, host).await?,
    };
    if facts.has_same_binary {
        remote.roll_back().await?;
    }
    Ok(facts.has_same_binary)
}
