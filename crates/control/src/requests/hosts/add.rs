//! Adding a host over SSH or on a rented machine, and the login of a host.
//!
//! The first host is the one that runs the control plane. It has no `member` identity, and where a
//! host is an `Option`, `None` means the first host.

use crate::{
    App,
    ops::{
        hosts::{
            add_host::{self, AddHost},
            upgrade_hosts::check_identity,
        },
        submit::{subject_of, submission},
    },
    plan,
    requests::{
        call::{Call, Plan, Preview, Reply},
        hosts::{
            join,
            machines::{self, SpreadRule},
        },
    },
    services::hosts::{self, ssh},
};
use mainstay_api_types as dto;
use mainstay_drivers::ssh::{MachineInspection, RemoteMachine, SshCredential};
use mainstay_model::{
    ActionKind, Error, ErrorCode, HostId, Result,
    fleet::{self, Host, SshLogin},
};
use mainstay_operations::{LockMode, Operation};
use std::net::IpAddr;

/// How to sign in to a machine over SSH.
struct Access {
    login: SshLogin,
    /// Used if the machine does not accept Mainstay's own key yet.
    one_time_credential: Option<SshCredential>,
}

impl Access {
    fn parse(ssh: dto::SshAccess) -> Result<Access> {
        if ssh.ssh_key.is_some() && ssh.password.is_some() {
            return Err(Error::invalid("password", "give a key or a password, not both"));
        }
        let fingerprint = ssh.fingerprint.filter(|text| !text.trim().is_empty());
        let password = ssh.password.map(SshCredential::Password);
        Ok(Access {
            login: SshLogin::parse(&ssh.login, fingerprint.as_deref())?,
            one_time_credential: ssh.ssh_key.map(SshCredential::Key).or(password),
        })
    }
}

struct ReachedMachine {
    remote: Box<dyn RemoteMachine>,
    inspection: MachineInspection,
    /// Whether the machine accepts Mainstay's own SSH key already.
    has_own_key: bool,
}

/// Signs in with Mainstay's key or, if that is refused, with the one-time credential, and inspects
/// the machine.
async fn connect_and_inspect(
    app: &App,
    Access { login, one_time_credential }: &Access,
) -> Result<ReachedMachine> {
    let (remote, has_own_key) = match (ssh::connect(app, login).await, one_time_credential) {
        (Err(e), Some(one_time_credential)) if e.code == ErrorCode::SshRefused => (
            app.ssh.connect(login, one_time_credential, app.options.own_addresses.clone()).await?,
            false,
        ),
        (Err(e), None) if e.code == ErrorCode::SshRefused => {
            let why = format!(
                "{login} does not accept Mainstay's key; give a key or password that it accepts, or add this line to that user's \
                 ~/.ssh/authorized_keys: {}",
                ssh::public_key(app).await?.line
            );
            return Err(Error::conflict(ErrorCode::SshRefused, why));
        }
        (connected, _) => (connected?, true),
    };
    Ok(ReachedMachine { inspection: remote.inspect().await?, remote, has_own_key })
}

/// Authorizes Mainstay's key on the machine unless it is accepted already, and tests it by signing
/// in.
async fn install_own_key(app: &App, login: &SshLogin, reached: &ReachedMachine) -> Result<()> {
    if !reached.has_own_key {
        reached.remote.authorize(&ssh::public_key(app).await?).await?;
        let hint = "it was added to ~/.ssh/authorized_keys, which sshd does not seem to read; `mainstay host ssh-key` prints it";
        ssh::connect(app, login)
            .await
            .map_err(|e| if e.code == ErrorCode::SshRefused { e.with_hint(hint) } else { e })?;
    }
    Ok(())
}

/// Saves the SSH login of a joined host, after checking that it leads to that host. Without a
/// fingerprint, the stored one must match.
pub(super) async fn set_login(app: &App, host: &Host, ssh: dto::SshAccess) -> Result<()> {
    let mut access = Access::parse(ssh)?;
    if host.member.is_none() {
        return Err(Error::conflict(
            ErrorCode::FirstHost,
            format!("host {} runs Mainstay itself and needs no login", host.name),
        ));
    }
    access.login.fingerprint =
        access.login.fingerprint.or(host.ssh.as_ref().and_then(|login| login.fingerprint.clone()));
    let reached = connect_and_inspect(app, &access).await?;
    check_identity(host, &reached.inspection)?;
    install_own_key(app, &access.login, &reached).await?;
    hosts::change(app, &host.id, |host| host.ssh = Some(access.login)).await
}

/// Returns the public SSH key with which Mainstay logs in to hosts.
pub async fn show_ssh_key(call: Call) -> Result<dto::SshKey> {
    Ok(dto::SshKey { public_key: ssh::public_key(&call.app).await?.line })
}

/// Adds a host: either an existing machine that `ssh` reaches, or a new one that is rented for it.
pub async fn add_host(call: Call, mut request: dto::AddHost) -> Result<Plan> {
    match (request.ssh.take(), request.machine.take()) {
        (Some(ssh), None) => plan_existing_machine(call, request, ssh).await,
        (None, Some(order)) if request.address.is_none() && request.region.is_none() => {
            plan_rented_machine(call, request, order).await
        }
        _ => {
            Err(Error::invalid("ssh", "give either ssh or machine; address and region go with ssh"))
        }
    }
}

async fn plan_rented_machine(
    call: Call,
    request: dto::AddHost,
    mut order: dto::MachineOrder,
) -> Result<Plan> {
    order.no_etcd |= request.no_etcd;
    let order = machines::order(&call, order)?;
    let mut rental =
        machines::plan(&call.app, &order, 1, Some(&request.name), &SpreadRule::FromAll).await?;
    let labels = fleet::normalize_labels(request.labels)?;
    let state = add_host::State { labels, ..rental.hosts.remove(0) };
    let preview = Preview::of::<AddHost>(rental.sentence)
        .also(format!("it will join as host {}", state.name))
        .without(&AddHost.skipped_steps(&state))
        .warn(rental.warnings);
    Ok(Plan::new(preview, async move { start(&call, &state).await }))
}

/// Signs in and checks the machine. The effect installs Mainstay's SSH key there, and removes it
/// again if the operation cannot be started.
async fn plan_existing_machine(
    call: Call,
    request: dto::AddHost,
    ssh: dto::SshAccess,
) -> Result<Plan> {
    let app = &*call.app;
    let invalid_address =
        |_| Error::invalid("address", "the address must be an IP address, such as 192.0.2.7");
    let address: Option<IpAddr> =
        request.address.map(|text| text.trim().parse().map_err(invalid_address)).transpose()?;
    let access = Access::parse(ssh)?;
    let name = join::validate_unused_name(app, &request.name).await?;
    let labels = fleet::normalize_labels(request.labels)?;
    let region = request.region.as_deref().map(join::parse_region).transpose()?.flatten();
    let given_address =
        address.map(|address| fleet::check_reachable("address", address)).transpose()?;
    let reached = connect_and_inspect(app, &access).await?;
    let known_hosts = hosts::all(app).await?;
    // The two ends of the SSH connection: this machine's and the new one's.
    let (local_address, remote_address) = reached.remote.addresses();
    require_unused_machine(
        &known_hosts,
        &reached.inspection,
        (local_address, remote_address),
        given_address,
    )?;
    plan::hosts::machines::require_installable(&reached.inspection, plan::hosts::machines::ARCH)?;
    // A first host without an address gets that of this connection, if the new host can reach it
    // there.
    let first_host_address = known_hosts.first().and_then(|first| first.address);
    if first_host_address.is_none()
        && (fleet::check_reachable("ssh", local_address).is_err()
            || fleet::is_public(remote_address) && !fleet::is_public(local_address))
    {
        let why = "Mainstay does not know where that machine reaches it; start it once with `mainstay up --host-address IP`";
        return Err(Error::conflict(ErrorCode::NoHostAddress, why));
    }
    let address = given_address.or(plan::hosts::machines::announced_address(
        first_host_address.unwrap_or(local_address),
        remote_address,
    ));
    let installs_etcd = join::installs_etcd(app, request.no_etcd);
    if installs_etcd {
        add_host::check_etcd(app, &*reached.remote).await?;
    }
    let login = access.login;
    let state = add_host::State {
        host: HostId::new(),
        name,
        region,
        labels,
        machine: None,
        ssh: Some(login.clone()),
        address,
        installs_etcd,
        adds_key: !reached.has_own_key,
    };
    let new_first_address = first_host_address.is_none().then_some(local_address);
    let summary = format!(
        "Mainstay will be installed on {login} as a service, and will join as host {}",
        state.name
    );
    let key_note =
        "Mainstay's SSH key will be added there; the key or password that you gave is not stored";
    let address_note =
        new_first_address.map(|first| format!("other hosts will reach the first host at {first}"));
    let reuse_warning = "the machine was a host before, here or in another installation";
    let preview = Preview::of::<AddHost>(summary)
        .also_all(state.adds_key.then_some(key_note))
        .also_all(address_note)
        .without(&AddHost.skipped_steps(&state))
        .warn(reached.inspection.host.is_some().then_some(reuse_warning));
    Ok(Plan::new(preview, async move {
        install_own_key(&call.app, &login, &reached).await?;
        let started = set_address_and_start(&call, &state, new_first_address).await;
        if started.is_err() {
            add_host::take_key_back(&call.app, &state).await?;
        }
        started
    }))
}

/// Fails if the machine is a host already, if another host has its address, or if it has nodes from
/// an earlier use. It is the first host itself if both ends of the SSH connection have the same
/// address, other than loopback.
fn require_unused_machine(
    all: &[Host],
    inspection: &MachineInspection,
    (local_address, remote_address): (IpAddr, IpAddr),
    given_address: Option<IpAddr>,
) -> Result<()> {
    let is_first = |host: &Host| {
        host.member.is_none() && local_address == remote_address && !remote_address.is_loopback()
    };
    if let Some(Host { name, .. }) =
        all.iter().find(|host| inspection.host.as_ref() == Some(&host.id) || is_first(host))
    {
        return Err(Error::conflict(
            ErrorCode::AlreadyMember,
            format!("this machine is already the host {name}"),
        ));
    }
    if let Some(Host { name, .. }) =
        all.iter().find(|host| host.address == Some(given_address.unwrap_or(remote_address)))
    {
        let remove = ActionKind::RemoveHost.target(name);
        let why = format!(
            "host {name} has this address; if this machine replaces it, run {remove} first"
        );
        return Err(Error::conflict(ErrorCode::AddressTaken, why).with_action(remove));
    }
    let why = "this machine has nodes of a host that was removed, or of another installation; stop them \
         there with `mainstay down --engines`, then delete /var/lib/mainstay";
    if inspection.has_nodes { Err(Error::conflict(ErrorCode::HasNodes, why)) } else { Ok(()) }
}

/// `first_address` is the address that the first host gets, as it has none.
async fn set_address_and_start(
    call: &Call,
    state: &add_host::State,
    first_address: Option<IpAddr>,
) -> Result<Reply> {
    let app = &*call.app;
    if let Some(address) = first_address {
        hosts::change(app, &hosts::first(app).await?.id, |first| {
            _ = first.address.get_or_insert(address)
        })
        .await?;
        app.signals.host_address_set.notify_one();
    }
    start(call, state).await
}

async fn start(call: &Call, state: &add_host::State) -> Result<Reply> {
    let subject = subject_of(&call.project.id, "", &format!("host {}", state.name));
    let addition =
        submission::<AddHost>(state, Some(subject), LockMode::Exclusive, &call.actor.name)?;
    let operation = call.app.runner.submit(addition).await?;
    call.on("host", state.host.as_str(), &state.name);
    Ok(Reply::creating(operation, "host", state.host.as_str()))
}
