//! Creates and destroys a machine at its provider. No machine may be billed without a record, and
//! no other machine may be destroyed.

use crate::{
    App,
    plan::hosts::machines::{SSH_PORT, SSH_USER, cloud_config},
    services::hosts::{firewalls, providers, ssh},
};
use mainstay_drivers::provider::{AcceptedOrder, FoundMachine, NewMachine, Provider};
use mainstay_model::{
    ActionKind, Error, ErrorCode, ErrorKind, MachineId, OptionalExtension, Result, Secret,
    fleet::SshLogin, provider::Machine,
};
use mainstay_operations::{StepContext, Tx};
use mainstay_store as store;
use std::time::Duration;
use tokio::time::Instant;

/// The kinds of secret for a machine's two SSH host keys. It boots with the first, which the
/// provider sees in the user data. The second replaces it after the boot.
const BOOT_KEY: &str = "boot_host_key";
const HOST_KEY: &str = "host_key";
/// How often a machine is ordered at most, if the provider answers none of the orders.
const MAX_REQUESTS: usize = 3;

/// Pauses between polls of a provider or a machine, up to a time limit.
pub(crate) struct MachinePoller<'a> {
    cx: &'a StepContext<App>,
    since: Instant,
    limit: Duration,
}

impl<'a> MachinePoller<'a> {
    /// The time limit is `timeouts` times the option `machine_timeout`.
    pub(crate) fn new(cx: &'a StepContext<App>, timeouts: u32) -> Self {
        MachinePoller {
            cx,
            since: Instant::now(),
            limit: cx.app.options.machine_timeout * timeouts,
        }
    }

    /// Shows `sentence` as progress, and sleeps until the next poll. Once the time limit has
    /// passed, it fails with the code and message of `otherwise`.
    pub(crate) async fn pause(&self, sentence: &str, otherwise: Error) -> Result<()> {
        if self.since.elapsed() > self.limit {
            let message =
                format!("{sentence} ended after {} s: {}", self.limit.as_secs(), otherwise.message);
            // Not transient, as the waiting is done.
            return Err(Error::failed(otherwise.code, message));
        }
        self.cx.progress(None, sentence);
        tokio::select! {
            () = tokio::time::sleep(self.cx.app.options.machine_timeout / 100) => Ok(()),
            () = self.cx.cancelled() => Err(Error::conflict(ErrorCode::Cancelled, "cancelled")),
        }
    }
}

/// Fails if `additional` machines would exceed the limit of the provider account.
pub(crate) fn check_limit(
    account: &mainstay_model::provider::ProviderAccount,
    machines: &[Machine],
    additional: usize,
) -> Result<()> {
    let name = &account.name;
    let max_machines = account.max_machines;
    let machine_count = machines.iter().filter(|machine| machine.provider == account.id).count();
    let raise = ActionKind::ChangeProvider
        .target(name)
        .with_args(format!("--max-machines {}", machine_count + additional));
    let failure = format!(
        "provider {name} may have {max_machines} machines; it has {machine_count}, and this needs {additional} more. \
         Raise the limit with {raise}"
    );
    if machine_count + additional <= max_machines as usize {
        Ok(())
    } else {
        Err(Error::conflict(ErrorCode::MachineLimit, failure).with_action(raise))
    }
}

/// Saves a machine before it is ordered, together with its two new host keys. Fails if the
/// account's limit is reached or the name is taken.
pub(crate) async fn record(app: &App, tx: &mut Tx, machine: &Machine) -> Result<()> {
    let machines = store::machines::all(tx).await?;
    check_limit(&store::providers::get(tx, &machine.provider).await?, &machines, 1)?;
    if machines.iter().any(|other| other.name == machine.name) {
        return Err(Error::conflict(
            ErrorCode::NameTaken,
            format!("another request has just taken the name {}; try again", machine.name),
        ));
    }
    for kind in [BOOT_KEY, HOST_KEY] {
        store::secrets::put(
            tx,
            app.store.sealer(),
            machine.id.as_str(),
            kind,
            &app.ssh.generate_key()?,
        )
        .await?;
    }
    store::machines::put(tx, machine).await
}

async fn load_machine(app: &App, id: &MachineId) -> Result<Machine> {
    store::machines::get(&mut *app.store.read().await?, id).await
}

async fn change(app: &App, id: &MachineId, change: impl FnOnce(&mut Machine)) -> Result<Machine> {
    let mut tx = app.store.begin_write().await?;
    let mut machine = store::machines::get(&mut tx, id).await?;
    change(&mut machine);
    store::machines::put(&mut tx, &machine).await?;
    store::commit(tx).await.map(|()| machine)
}

async fn load_key(app: &App, id: &MachineId, kind: &str) -> Result<Secret> {
    let key =
        store::secrets::get(&mut *app.store.read().await?, app.store.sealer(), id.as_str(), kind)
            .await?;
    key.ok_or_else(|| Error::internal(format!("machine {id} has no {kind}")))
}

/// Whether a machine that was asked for may still appear in the provider's answers.
fn may_appear(app: &App, machine: &Machine) -> bool {
    let is_recent = |at| app.now().seconds_since(at) < app.options.machine_timeout.as_secs_f64();
    machine.address.is_none()
        && !machine.has_failed_to_start
        && machine.requested_at.is_some_and(is_recent)
}

/// Waits until it is known whether the provider has created the machine, and returns its row.
/// `remote_id` is `None` if the provider has not.
async fn wait_for_creation_result(
    cx: &StepContext<App>,
    provider: &dyn Provider,
    id: &MachineId,
) -> Result<Machine> {
    let app = &*cx.app;
    let poller = MachinePoller::new(cx, 2);
    loop {
        let machine = load_machine(app, id).await?;
        if machine.remote_id.is_some() || machine.requested_at.is_none() {
            return Ok(machine);
        }
        // This comes before the request, as only a later listing proves that no machine exists.
        let may_appear = may_appear(app, &machine);
        let pending_error = match provider.list_machines(Some(&machine.region)).await {
            Ok(listed) => match listed.into_iter().find(|found| found.machine.as_ref() == Some(id))
            {
                Some(found) => {
                    return change(app, id, |machine| machine.remote_id = Some(found.remote_id))
                        .await;
                }
                None if !may_appear => return Ok(machine),
                None => Error::failed(ErrorCode::MachineSilent, "the provider does not list it"),
            },
            Err(e) if e.is_transient() => e,
            Err(e) => return Err(e),
        };
        poller
            .pause(
                &format!(
                    "looking for machine {}, as the provider has not confirmed it",
                    machine.name
                ),
                pending_error,
            )
            .await?;
    }
}

/// Orders the machine, unless an earlier order has created it. The time of each order is saved
/// before it is sent, so that after a crash or a lost answer the machine is looked for, and not
/// ordered twice.
pub(crate) async fn create(cx: &StepContext<App>, id: &MachineId) -> Result<()> {
    let app = &*cx.app;
    let Machine { provider: account, name, region, plan, placement, .. } =
        load_machine(app, id).await?;
    let provider = providers::open(app, &account).await?;
    let boot_key = load_key(app, id, BOOT_KEY).await?;
    let mut logins = vec![ssh::public_key(app).await?.line];
    logins.extend(store::providers::get(&mut *app.store.read().await?, &account).await?.ssh_keys);
    let firewall = firewalls::update(app, &account, &region, firewalls::Send::IfNeeded).await?;
    let user_data = cloud_config(&logins, &boot_key, &app.ssh.public_key(&boot_key)?);
    // Root gets a throwaway key, because `host remove` could not take Mainstay's own key from root.
    let root_key = app.ssh.public_key(&app.ssh.generate_key()?)?.line;
    let new =
        NewMachine { id: id.clone(), name, region, plan, firewall, user_data, placement, root_key };
    let mut unanswered = vec![];
    while wait_for_creation_result(cx, &*provider, id).await?.remote_id.is_none() {
        // After `MAX_REQUESTS` orders without an answer, give up with the last error.
        if let Some(Error { code, message, .. }) = unanswered.get(MAX_REQUESTS - 1).cloned() {
            return Err(Error::failed(code, message));
        }
        change(app, id, |machine| machine.requested_at = Some(app.now())).await?;
        match provider.create(&new).await {
            Ok(AcceptedOrder { remote_id, actions }) => {
                change(app, id, |machine| {
                    machine.remote_id = Some(remote_id);
                    machine.actions = actions;
                })
                .await?;
            }
            Err(e) if e.is_transient() && e.kind != ErrorKind::TooMany => {
                // The provider may have waited before it sent the order.
                change(app, id, |machine| machine.requested_at = Some(app.now())).await?;
                unanswered.push(e);
            }
            Err(refused) => {
                return change(app, id, |machine| machine.requested_at = None)
                    .await
                    .and(Err(refused));
            }
        }
    }
    Ok(())
}

/// Returns the machine's SSH login, which expects the host key of this kind of secret.
async fn login(app: &App, machine: &Machine, host_key: &str) -> Result<SshLogin> {
    let host =
        machine.address.ok_or_else(|| Error::internal("the machine has no address"))?.to_string();
    let fingerprint =
        Some(app.ssh.public_key(&load_key(app, &machine.id, host_key).await?)?.fingerprint);
    Ok(SshLogin { user: SSH_USER.into(), host, port: SSH_PORT, fingerprint })
}

/// Waits until the provider reports that the machine has started. A provider may fail to create or
/// start a machine after it has accepted the order.
async fn wait_for_actions(
    app: &App,
    provider: &dyn Provider,
    machine: &Machine,
    poller: &MachinePoller<'_>,
) -> Result<()> {
    loop {
        let pending_error = match provider.has_started(&machine.actions).await {
            Ok(true) => return Ok(()),
            Ok(false) => Error::failed(ErrorCode::MachineSilent, "the provider has not started it"),
            Err(e) if e.code == ErrorCode::MachineSilent => {
                change(app, &machine.id, |machine| machine.has_failed_to_start = true).await?;
                return Err(e.context(format!("machine {}", machine.name)));
            }
            Err(e) if e.is_transient() => e,
            Err(e) => return Err(e),
        };
        poller
            .pause(&format!("waiting for machine {} to boot", machine.name), pending_error)
            .await?;
    }
}

/// Waits until the machine has an address and runs commands over SSH. Until then, another machine
/// may answer at that address, and the user may be missing, so every SSH error is retried.
pub(crate) async fn boot(cx: &StepContext<App>, id: &MachineId) -> Result<()> {
    let app = &*cx.app;
    let poller = MachinePoller::new(cx, 2);
    let mut machine = load_machine(app, id).await?;
    let provider = providers::open(app, &machine.provider).await?;
    let sentence = format!("waiting for machine {} to boot", machine.name);
    wait_for_actions(app, &*provider, &machine, &poller).await?;
    while machine.address.is_none() {
        match provider
            .get_machine(&machine.region, machine.remote_id.as_deref().unwrap_or_default())
            .await
        {
            Ok(Some(FoundMachine { address: Some(address), .. })) => {
                let address = mainstay_model::fleet::check_reachable("address", address)?;
                machine = change(app, id, |machine| machine.address = Some(address)).await?;
            }
            Ok(_) => {
                poller
                    .pause(
                        &sentence,
                        Error::failed(ErrorCode::MachineSilent, "it has no public address"),
                    )
                    .await?
            }
            Err(e) if e.is_transient() => poller.pause(&sentence, e).await?,
            Err(e) => return Err(e),
        }
    }
    let login = login(app, &machine, BOOT_KEY).await?;
    while let Err(e) = async { ssh::connect(app, &login).await?.inspect().await }.await {
        poller.pause(&sentence, e).await?;
    }
    Ok(())
}

/// Replaces the host key from the boot by the final one. Returns the login with the new key.
pub(crate) async fn replace_host_key(cx: &StepContext<App>, id: &MachineId) -> Result<SshLogin> {
    let app = &*cx.app;
    let poller = MachinePoller::new(cx, 1);
    let machine = load_machine(app, id).await?;
    let old = login(app, &machine, BOOT_KEY).await?;
    let new = login(app, &machine, HOST_KEY).await?;
    match ssh::connect(app, &old).await {
        Ok(remote) => remote.replace_host_key(&load_key(app, id, HOST_KEY).await?).await?,
        // An earlier attempt has already replaced the key.
        Err(e) if e.code == ErrorCode::HostKeyChanged => {}
        Err(e) => return Err(e),
    }
    while let Err(e) = ssh::connect(app, &new).await {
        poller.pause("waiting for the new host key", e).await?;
    }
    Ok(new)
}

/// An error unless the provider's labels say that this is the machine of the row.
pub(crate) fn check_labels(machine: &Machine, found: &FoundMachine) -> Result<()> {
    let failure = format!(
        "machine {} ({} at the provider) does not have Mainstay's labels, so Mainstay does not destroy it; delete it at the provider, and \
         try again",
        machine.name, found.remote_id
    );
    if found.is_labelled && found.machine.as_ref() == Some(&machine.id) {
        Ok(())
    } else {
        Err(Error::conflict(ErrorCode::MachineNotOurs, failure))
    }
}

/// Destroys the machine, and waits until the provider says that it is gone or never existed. The
/// row stays. Fails if the machine is still a host.
pub(crate) async fn destroy(cx: &StepContext<App>, id: &MachineId) -> Result<()> {
    let app = &*cx.app;
    let Some(Machine { provider, host, name, .. }) = load_machine(app, id).await.optional()? else {
        return Ok(());
    };
    if app.host(&host).await.optional()?.is_some() {
        let remove = ActionKind::RemoveHostAndMachine.target(&name);
        let failure = format!("machine {name} is a host; run {remove}");
        return Err(Error::conflict(ErrorCode::MachineInUse, failure).with_action(remove));
    }
    let provider = providers::open(app, &provider).await?;
    let machine = wait_for_creation_result(cx, &*provider, id).await?;
    let poller = MachinePoller::new(cx, 2);
    let mut was_seen = false;
    let mut destroy_requested_at = None::<Instant>;
    // The loop is skipped if no machine was created. Each `attempt` returns whether the machine is
    // gone.
    while let Some(remote_id) = &machine.remote_id {
        let may_appear = !was_seen && may_appear(app, &machine);
        let attempt = async {
            let Some(found) = provider.get_machine(&machine.region, remote_id).await? else {
                return Ok(!may_appear);
            };
            was_seen = true;
            // The labels are checked only before a request to destroy, which is repeated after a
            // while. A provider may remove them before the machine, or show them late on a new one.
            if destroy_requested_at.is_none_or(|at| at.elapsed() > app.options.machine_timeout / 5)
            {
                check_labels(&machine, &found)?;
                provider.destroy(&machine.region, remote_id).await?;
                destroy_requested_at = Some(Instant::now());
            }
            Ok::<_, Error>(false)
        };
        let failure = match attempt.await {
            Ok(true) => break,
            Ok(false) => Error::failed(
                ErrorCode::MachineSilent,
                "the provider does not confirm that it is gone",
            ),
            Err(e)
                if e.is_transient()
                    || e.code == ErrorCode::MachineNotOurs && self::may_appear(app, &machine) =>
            {
                e
            }
            Err(e) => return Err(e),
        };
        poller.pause(&format!("waiting for machine {name} to be destroyed"), failure).await?;
    }
    // With the credentials of another account, every machine would seem to be gone. Mainstay's
    // firewall shows that the account is the right one.
    if machine.requested_at.is_none() || provider.has_firewall(&machine.region).await? {
        // Unused SSH keys and placement groups cost nothing, and the next clean-up removes them.
        if let Err(e) = provider.clean_up().await {
            tracing::warn!(
                inside = e.internal_detail,
                "an unused SSH key or placement group of Mainstay may be left at the provider: {e}"
            );
        }
        return Ok(());
    }
    let failure = format!(
        "the provider shows neither machine {name} nor Mainstay's firewall, so its credentials may be those of another account"
    );
    Err(Error::conflict(ErrorCode::ProviderCredentials, failure))
}
