//! Adding a host over SSH, and the login of a host.
//!
//! The first host is the one that runs the control plane. It has no `member` identity, and where a
//! host is an `Option`, `None` means the first host.

use crate::{
    Actor, App,
    ops::{
        hosts::{
            add_host::{self, AddHost},
            upgrade_hosts::check_identity,
        },
        submit::{subject_of, submission},
    },
    plan,
    services::hosts::{self, providers, ssh},
};
use mainstay_drivers::ssh::{MachineInspection, RemoteMachine, SshCredential};
use mainstay_model::{
    ActionKind, Error, ErrorCode, HostId, OperationId, ProjectId, Result,
    fleet::{self, Host, SshLogin},
};
use mainstay_operations::LockMode;
use std::net::IpAddr;

/// How to sign in to a machine over SSH.
pub struct Access {
    pub login: SshLogin,
    /// Used if the machine does not accept Mainstay's own key yet.
    pub one_time_credential: Option<SshCredential>,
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
pub async fn set_login(app: &App, host: &Host, mut access: Access) -> Result<()> {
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

/// Returns the name as it is stored. Fails if a host or a machine has it.
pub async fn validate_unused_name(app: &App, name: &str) -> Result<String> {
    let name = fleet::parse_name("name", name)?;
    match taken_names(app).await?.contains(&name) {
        true => Err(Error::conflict(
            ErrorCode::NameTaken,
            format!("a host or a machine named {name} already exists; choose another name"),
        )),
        false => Ok(name),
    }
}

/// The names of all hosts and rented machines, which share one namespace.
pub(crate) async fn taken_names(app: &App) -> Result<Vec<String>> {
    let hosts = hosts::all(app).await?.into_iter().map(|host| host.name.to_ascii_lowercase());
    Ok(hosts
        .chain(providers::machines(app).await?.into_iter().map(|machine| machine.name))
        .collect())
}

#[derive(Default)]
pub struct NewHost {
    pub name: String,
    pub address: Option<IpAddr>,
    pub region: Option<String>,
    pub labels: std::collections::BTreeMap<String, String>,
    /// Whether etcd is not to be installed on the host.
    pub no_etcd: bool,
}

pub struct PlannedHost {
    pub state: add_host::State,
    pub summary: Vec<String>,
    pub warnings: Vec<String>,
    reached: ReachedMachine,
    /// The address that the first host gets, as it has none.
    first_address: Option<IpAddr>,
}

/// Signs in and checks the machine, and changes nothing there.
pub async fn plan(app: &App, new_host: NewHost, access: Access) -> Result<PlannedHost> {
    let name = validate_unused_name(app, &new_host.name).await?;
    let labels = fleet::normalize_labels(new_host.labels)?;
    let region = new_host.region.as_deref().map(super::join::parse_region).transpose()?.flatten();
    let given_address =
        new_host.address.map(|address| fleet::check_reachable("address", address)).transpose()?;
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
    let installs_etcd = installs_etcd(app, new_host.no_etcd);
    if installs_etcd {
        add_host::check_etcd(app, &*reached.remote).await?;
    }
    let mut summary = vec![format!(
        "Mainstay will be installed on {} as a service, and will join as host {name}",
        access.login
    )];
    summary.extend(
        (!reached.has_own_key).then(|| "Mainstay's SSH key will be added there; the key or password that you gave is not stored".into()),
    );
    summary.extend(
        first_host_address
            .is_none()
            .then(|| format!("other hosts will reach the first host at {local_address}")),
    );
    let warnings = reached
        .inspection
        .host
        .iter()
        .map(|_| "the machine was a host before, here or in another installation".into())
        .collect();
    let state = add_host::State {
        host: HostId::new(),
        name,
        region,
        labels,
        machine: None,
        ssh: Some(access.login),
        address,
        installs_etcd,
        adds_key: !reached.has_own_key,
    };
    Ok(PlannedHost {
        state,
        summary,
        warnings,
        reached,
        first_address: first_host_address.is_none().then_some(local_address),
    })
}

/// Whether a new host gets etcd: not if the user has refused it, or if an external etcd is used.
pub(crate) fn installs_etcd(app: &App, is_refused: bool) -> bool {
    !is_refused && app.options.external_etcd.is_none()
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

/// Installs Mainstay's SSH key on the machine, and starts the operation that adds it. If that
/// cannot be started, a key that was added for it is removed again.
pub async fn add(
    app: &App,
    by: &Actor,
    project: &ProjectId,
    PlannedHost { state, reached, first_address, .. }: PlannedHost,
) -> Result<OperationId> {
    if let Some(login) = &state.ssh {
        install_own_key(app, login, &reached).await?;
    }
    let submitted = set_address_and_submit(app, by, project, &state, first_address).await;
    if submitted.is_err() {
        add_host::take_key_back(app, &state).await?;
    }
    submitted
}

async fn set_address_and_submit(
    app: &App,
    by: &Actor,
    project: &ProjectId,
    state: &add_host::State,
    first_address: Option<IpAddr>,
) -> Result<OperationId> {
    if let Some(address) = first_address {
        hosts::change(app, &hosts::first(app).await?.id, |first| {
            _ = first.address.get_or_insert(address)
        })
        .await?;
        app.signals.host_address_set.notify_one();
    }
    submit(app, by, project, state).await
}

pub async fn submit(
    app: &App,
    by: &Actor,
    project: &ProjectId,
    state: &add_host::State,
) -> Result<OperationId> {
    let subject = subject_of(project, "", &format!("host {}", state.name));
    app.runner
        .submit(submission::<AddHost>(state, Some(subject), LockMode::Exclusive, &by.name)?)
        .await
}
