//! Add a host: rent its machine if it has none, install Mainstay over SSH, and let it join.

use crate::{
    App,
    app::{call_agent_on, report_progress},
    ops::hosts::machine::{self, MachinePoller},
    plan,
    services::hosts::{self, builds, firewalls, forget_host::forget, host_tokens, ssh, tunnels},
};
use mainstay_drivers::{
    progress::Progress,
    ssh::{JoinArguments, RemoteMachine},
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, HostId, MachineId, Message, OptionalExtension, Result, Secret,
    fleet::SshLogin, output, provider::Machine,
};
use mainstay_operations::{LockMode, Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{InstallBuild, InstallEtcd};
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr, time::Duration};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct State {
    pub host: HostId,
    pub name: String,
    pub region: Option<String>,
    pub labels: BTreeMap<String, String>,
    /// The machine to rent, as it was ordered.
    pub machine: Option<Machine>,
    /// The SSH login. That of a rented machine is known only after its boot.
    pub ssh: Option<SshLogin>,
    /// `None` means the address from which the machine reaches the first host.
    pub address: Option<IpAddr>,
    /// Whether etcd, which automatic failover needs, is installed on the first and on the new host.
    pub installs_etcd: bool,
    /// Whether the request has added Mainstay's key to the machine. A key that a person has put
    /// there is not taken away.
    #[serde(default)]
    pub adds_key: bool,
}

impl State {
    fn machine(&self) -> Result<&Machine> {
        self.machine.as_ref().ok_or_else(|| Error::internal("no machine was ordered"))
    }

    pub(crate) fn machine_id(&self) -> Result<&MachineId> {
        self.machine().map(|machine| &machine.id)
    }

    async fn connect(&self, app: &App) -> Result<Box<dyn RemoteMachine>> {
        ssh::connect(
            app,
            self.ssh.as_ref().ok_or_else(|| Error::internal("the machine has no login"))?,
        )
        .await
    }
}

steps! {
    FirstEtcd = effect("first_etcd", "Install etcd on the first host, if it has none", undo),
    Record = db("record", "Record the machine", undo),
    Firewall = effect("firewall", "Set up the provider's firewall", no_undo("it costs nothing")),
    Create = effect("create", "Create the machine", undo),
    Boot = effect("boot", "Wait until the machine has booted", no_undo("only looks")),
    HostKey = effect("host_key", "Replace the machine's SSH host key", no_undo("destroyed with the machine")),
    Install = effect("install", "Check the machine, and install Mainstay", undo),
    Join = effect("join", "Join the machine, and wait until it answers", undo),
    Etcd = effect("etcd", "Install etcd on the new host", no_undo("it does not run")),
    Open = effect("open", "Allow nodes on the host", no_undo("removed with the host")),
}

pub struct AddHost;

impl Operation for AddHost {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "add_host";
    const WORDING: Wording = Wording::new("Add host", "could not add the host")
        .progress("Adding the host {}", "Added the host {}");
    const LOCK: LockMode = LockMode::None;

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let app = &*cx.app;
        let result = match step {
            Effect::FirstEtcd => install_etcd(cx, None).await,
            Effect::Firewall => firewalls::update(
                app,
                &state.machine()?.provider,
                &state.machine()?.region,
                firewalls::Send::Always,
            )
            .await
            .map(drop),
            Effect::Create => machine::create(cx, state.machine_id()?).await,
            Effect::Boot => machine::boot(cx, state.machine_id()?).await,
            Effect::HostKey => {
                let login = machine::replace_host_key(cx, state.machine_id()?).await?;
                state.address = login.host.parse().ok();
                state.ssh = Some(login);
                Ok(())
            }
            Effect::Install => check_and_install(cx, state).await,
            Effect::Join => join(cx, state).await,
            Effect::Etcd => install_etcd(cx, Some(&state.host)).await,
            // The host has joined as drained, so that it got no nodes before it was ready.
            Effect::Open => {
                hosts::change(app, &state.host, |host| {
                    host.drained = false;
                    host.ssh = state.ssh.clone();
                })
                .await
            }
        };
        let hint = "while the machine cannot be reached, Mainstay's key (`mainstay host ssh-key`) stays in that user's ~/.ssh/authorized_keys";
        result.map_err(|e| {
            if state.adds_key && e.code == ErrorCode::SshUnreachable {
                e.with_hint(hint)
            } else {
                e
            }
        })
    }

    async fn db(
        &self,
        Db::Record: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        machine::record(&cx.app, tx, state.machine()?).await
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            UndoEffect::Create => machine::destroy(cx, state.machine_id()?).await,
            UndoEffect::Join => leave(cx, state).await,
            // The SSH key is removed by the undo that runs last: that of `FirstEtcd` if etcd is
            // installed, and otherwise that of `Install`. Installed programs stay, as they do not
            // run.
            UndoEffect::FirstEtcd => take_key_back(&cx.app, state).await,
            UndoEffect::Install if state.installs_etcd => Ok(()),
            UndoEffect::Install => take_key_back(&cx.app, state).await,
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Record: UndoDb,
        _: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        store::machines::delete(tx, state.machine_id()?).await
    }

    /// After a success, marks a rented machine as set up, and deletes the stored SSH host keys.
    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        _: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        let Some(Machine { id, .. }) =
            state.machine.as_ref().filter(|_| end == OperationOutcome::Succeeded)
        else {
            return Ok(());
        };
        if let Some(machine) = store::machines::get(tx, id).await.optional()? {
            store::machines::put(tx, &Machine { is_set_up: true, ..machine }).await?;
        }
        // Only the machine keeps its private host key.
        store::secrets::delete_owner(tx, id.as_str()).await
    }

    fn needs_step(&self, step: Steps, state: &State) -> bool {
        match step {
            Steps::FirstEtcd | Steps::Etcd => state.installs_etcd,
            Steps::Record | Steps::Firewall | Steps::Create | Steps::Boot | Steps::HostKey => {
                state.machine.is_some()
            }
            _ => true,
        }
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::HostOutput { host: state.host.clone() }
    }
}

async fn check_and_install(cx: &StepContext<App>, state: &State) -> Result<()> {
    let remote = state.connect(&cx.app).await?;
    if state.installs_etcd {
        check_etcd(&cx.app, &*remote).await.map_err(|e| e.context(&state.name))?;
    }
    install(cx, &*remote, &state.name).await
}

/// Fails unless the machine can get a usable etcd, from the first host's build or as a package.
pub(crate) async fn check_etcd(app: &App, remote: &dyn RemoteMachine) -> Result<()> {
    let has_build =
        builds::list_known(app).await?.iter().any(|build| build.installed && build.name == "etcd");
    plan::hosts::machines::require_usable_etcd(&remote.inspect_etcd().await?, has_build)
}

/// Installs etcd on `host`, where `None` is the first host. It uses the build of the first host if
/// there is one, so that all members have the same version, and otherwise the machine's package.
async fn install_etcd(cx: &StepContext<App>, host: Option<&HostId>) -> Result<()> {
    let build = builds::list_known(&cx.app)
        .await?
        .into_iter()
        .find(|build| build.installed && build.name == "etcd");
    let installed = match (build, host) {
        (Some(_), None) => return Ok(()),
        (Some(build), Some(_)) => {
            call_agent_on(cx, host, InstallBuild { id: build.id }).await.map(drop)
        }
        (None, _) => call_agent_on(cx, host, InstallEtcd {}).await.map(drop),
    };
    let place = if host.is_some() { "new" } else { "first" };
    let no_etcd = ActionKind::OptionNoEtcd.action();
    let hint = format!(
        "download it from etcd.io and run `mainstay engine install --from FILE`, or do without it \
         with {}",
        no_etcd.command
    );
    let hint = Message::new(hint, [no_etcd]);
    installed.map_err(|e| {
        e.context(format!("etcd, which failover needs, could not be installed on the {place} host"))
            .with_hint(hint)
    })
}

/// Checks that the machine can run Mainstay, and copies the program to it, reporting the progress.
pub(crate) async fn install(
    cx: &StepContext<App>,
    remote: &dyn RemoteMachine,
    name: &str,
) -> Result<()> {
    plan::hosts::machines::require_installable(
        &remote.inspect().await?,
        plan::hosts::machines::ARCH,
    )
    .map_err(|e| e.context(name))?;
    let progress = Progress::default();
    progress.start_phase(&format!("copying Mainstay to {name}"));
    let reporter = async {
        loop {
            report_progress(cx, &progress.sample());
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    tokio::select! { installed = remote.install(&progress) => installed, never = reporter => never }
}

/// Lets the machine join with a new token, unless an earlier attempt has done so. Then restarts
/// Mainstay there, and waits until the host answers and its tunnels work.
async fn join(cx: &StepContext<App>, state: &State) -> Result<()> {
    let app = &*cx.app;
    update_firewalls(app).await?;
    let remote = state.connect(app).await?;
    if app.agent.joined_host(&state.host).is_none()
        || remote.inspect().await?.host.as_ref() != Some(&state.host)
    {
        let invited = host_tokens::issue(
            app,
            &cx.requested_by,
            None,
            state.region.clone(),
            state.labels.clone(),
            Some(state.host.clone()),
        )
        .await?;
        let token = Secret::new(invited.token.reveal());
        remote
            .join(&JoinArguments {
                server: invited.address,
                token,
                name: state.name.clone(),
                address: state.address,
            })
            .await?;
    }
    // The host has its row now, so the rules can include its address.
    update_firewalls(app).await?;
    remote.restart().await?;
    wait_until_ready(cx, &*remote, &state.host).await?;
    tunnels::update(app)
        .await?
        .into_iter()
        .find(|trouble| trouble.host.id == state.host)
        .map_or(Ok(()), |trouble| Err(trouble.error))
}

/// Undoes [`join`]. A rented machine need not be told, as it is destroyed next.
async fn leave(cx: &StepContext<App>, state: &State) -> Result<()> {
    remove_host(&cx.app, &state.host).await?;
    if state.machine.is_none()
        && let Err(e) = async { state.connect(&cx.app).await?.leave(&state.host).await }.await
    {
        tracing::warn!(
            inside = e.internal_detail,
            "Mainstay may still run on {}, which is no host: {e}",
            state.name
        );
    }
    Ok(())
}

/// Removes Mainstay's SSH key from the machine, if the request has added it. The key stays if
/// another request has made the machine a host. It also stays if the machine cannot be reached, and
/// then the log says what to do.
pub(crate) async fn take_key_back(app: &App, state: &State) -> Result<()> {
    let Some(login) = state.ssh.as_ref().filter(|_| state.adds_key) else { return Ok(()) };
    if hosts::all(app)
        .await?
        .iter()
        .any(|host| host.id != state.host && host.ssh.as_ref() == Some(login))
    {
        return Ok(());
    }
    if let Some(reason) = ssh::revoke(app, login).await? {
        tracing::warn!("{} has not become a host, and {reason}", state.name);
    }
    Ok(())
}

async fn update_firewalls(app: &App) -> Result<()> {
    firewalls::update_all(app, firewalls::Send::IfNeeded)
        .await?
        .into_iter()
        .try_for_each(|(_, result)| result.map(drop))
}

/// Waits until the host passes a health check. After a timeout, the error quotes the last message
/// of its log.
pub(crate) async fn wait_until_ready(
    cx: &StepContext<App>,
    remote: &dyn RemoteMachine,
    host: &HostId,
) -> Result<()> {
    let app = &*cx.app;
    let poller = MachinePoller::new(cx, 1);
    let known = || {
        app.agent
            .joined_host(host)
            .ok_or_else(|| Error::conflict(ErrorCode::HostRemoved, "the host was removed"))
    };
    loop {
        let mut entry = known()?;
        // Without a description, the check fetches a new one from the restarted agent.
        entry.last_seen.description = None;
        hosts::check_health(app, &entry).await;
        let Some(reason) = known()?.last_seen.health_error else { return Ok(()) };
        let name = &entry.host.name;
        let address = entry.host.address.map(|address| address.to_string()).unwrap_or_default();
        let reason = format!(
            "it does not answer at {address} ({reason}); hosts must reach each other on the ports 8421 to 8424"
        );
        if let Err(e) = poller
            .pause(
                &format!("waiting for host {name}"),
                Error::failed(ErrorCode::MachineSilent, reason),
            )
            .await
        {
            return Err(e.with_hint(format!(
                "its log says: {}",
                remote.last_log_message().await.unwrap_or_else(|e| e.message)
            )));
        }
    }
}

/// Removes the host if it exists. Fails if it has nodes.
pub(crate) async fn remove_host(app: &App, id: &HostId) -> Result<()> {
    let host = app.host(id).await.optional()?;
    match host {
        Some(host) => forget(app, &host, false, None).await,
        None => Ok(()),
    }
}
