//! `mainstay host …`

use super::{host_gateways, host_setup, host_take_over};
use crate::{
    args::host::Verb,
    exit::{Exit, Failure, Outcome, catch_done},
    follow,
    output::{
        Row, Show, bytes, card, clean, local_time, note, or_dash, text_or_dash, variant_name,
        with_reason,
    },
    session::{self, Session},
};
use mainstay_api_types::{
    ChangeHost, CreateHostToken, Host, HostDrain, HostMove, HostRemoved, HostReplacement,
    HostToken, OperationStatus, Price, RemoveHost, ReplaceHost, request::Request, routes,
};
use mainstay_model::text::pluralize;

pub(crate) async fn run(session: &Session, verb: Verb) -> Outcome<()> {
    match verb {
        Verb::List => session.list_and_show(routes::list_hosts()).await,
        Verb::Show(target) => session.get_and_show(routes::show_host(&target.host)).await,
        Verb::Add(args) => host_setup::add(session, *args).await,
        Verb::Upgrade { hosts } => host_setup::upgrade(session, &hosts).await,
        Verb::ReplaceGateway { hosts } => host_gateways::replace(session, &hosts).await,
        Verb::TakeOver => host_take_over::run(session).await,
        Verb::SshKey => session.get_and_show(routes::show_ssh_key()).await,
        Verb::Token { region, labels } => {
            let request = routes::create_host_token(&CreateHostToken {
                region,
                labels: labels.into_iter().collect(),
            });
            let token = session.send_or_plan(request, "create a token for a new host").await?;
            note(format!(
                "run this as root on the new machine before {}:",
                local_time(token.expires_at)
            ));
            session.show(&token)
        }
        Verb::Set { target, name, region, labels, standby, ssh, sign_in } => {
            let request_with_ssh = |ssh| {
                routes::change_host(
                    &target.host,
                    &ChangeHost { ssh: Some(ssh), ..ChangeHost::default() },
                )
            };
            let ssh = match ssh {
                Some(login) => Some(
                    host_setup::find_ssh_access(session, login, sign_in, request_with_ssh).await?,
                ),
                None => None,
            };
            // The request replaces all labels, so the changes are merged into the current ones. An
            // empty value removes a label.
            let mut merged = session.get(routes::show_host(&target.host)).await?.labels;
            merged.extend(labels.into_iter().map(|(name, value)| (name.to_lowercase(), value)));
            merged.retain(|_, value| !value.is_empty());
            let standby = standby.map(|on| on == "on");
            let body =
                ChangeHost { name, region, labels: Some(merged), drained: None, standby, ssh };
            catch_done(change(session, &target.host, body).await)?;
            if standby == Some(true) {
                note(
                    "a standby cannot use the storage `local`: give every cluster's schedule a storage that all hosts reach",
                );
            }
            Ok(())
        }
        Verb::Drain(target) => drain(session, &target.host).await,
        Verb::Undrain(target) => {
            let body = ChangeHost { drained: Some(false), ..ChangeHost::default() };
            change(session, &target.host, body).await
        }
        Verb::Replace { old, new, gone } => replace(session, &old, new, gone).await,
        Verb::Remove { target, gone, destroy, keep_machine } => {
            let host = session.get(routes::show_host(&target.host)).await?;
            let is_removable = host.node_count == 0 || gone;
            let should_ask = is_removable && !keep_machine;
            let destroy = destroy || (should_ask && offer_to_destroy(session, &host).await?);
            remove(session, &host, gone, destroy).await
        }
    }
}

async fn change(session: &Session, host: &str, change: ChangeHost) -> Outcome<()> {
    session.send_and_show(routes::change_host(host, &change), &format!("change host {host}")).await
}

/// Moves all nodes off the host. Fails if a move is refused or does not succeed.
async fn drain(session: &Session, host: &str) -> Outcome<()> {
    let host = session.get(routes::show_host(host)).await?;
    let names: Vec<&str> = host.nodes.iter().map(|node| node.name.as_str()).collect();
    let names = if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
    let action = format!(
        "move {}{names} from host {} to other hosts",
        pluralize(host.node_count, "node"),
        host.name
    );
    if host.node_count > 0 && !session.is_dry_run() {
        session.confirm_if_interactive(&format!("{action}; connections to primaries among them wait, and are closed if they cannot move"), &host.name).await?;
    }
    let mut drain = session.send_or_plan(routes::drain_host(&host.id), &action).await?;
    if session.common.no_wait {
        session.show(&drain)?;
    } else {
        drain.refused.extend(wait_for_moves(session, drain.moves).await?);
        session.get_and_show(routes::show_host(&host.id)).await?;
    }
    match drain.refused.is_empty() {
        true => Ok(()),
        false => Err(Failure::new(
            Exit::Failed,
            format!("nodes are left on host {}: {}", host.name, drain.refused.join(". ")),
        )),
    }
}

/// Waits for the operations, and returns the errors of those that did not succeed.
async fn wait_for_moves(session: &Session, moves: Vec<HostMove>) -> Outcome<Vec<String>> {
    let mut errors = vec![];
    for HostMove { project, operation } in moves {
        session.track_operation(&operation.id);
        let ended =
            follow::until_ended(&session.client.clone().in_project(Some(project)), operation)
                .await?;
        errors.extend(
            (ended.status != OperationStatus::Succeeded)
                .then(|| Failure::from_operation(&ended).message),
        );
    }
    Ok(errors)
}

/// Moves the nodes of `old` to `new`, and removes `old` once all have moved, unless the server has
/// already removed it. With `--no-wait`, that removal is left to the user.
async fn replace(session: &Session, old: &str, new: String, gone: bool) -> Outcome<()> {
    let Host { id, name, .. } = session.get(routes::show_host(old)).await?;
    // A mistake is reported before the confirmation.
    if session.get(routes::show_host(&new)).await?.id == id {
        return Err(Failure::new(
            Exit::Usage,
            "a host cannot replace itself; name another one as the new host",
        ));
    }
    let request = routes::replace_host(
        &id,
        &ReplaceHost { with: new.clone(), confirm: Some(name.clone()), gone },
    );
    session.plan_if_dry_run(&request).await?;
    session.confirm(&request, &name).await?;
    let HostReplacement { moves, mut refused, refused_messages, mut removed, mut ssh_key_left } =
        session.send(&request).await?;
    if session.common.no_wait {
        session.show(&HostDrain { moves, refused: refused.clone(), refused_messages })?;
    } else {
        refused.extend(wait_for_moves(session, moves).await?);
        if !removed && refused.is_empty() {
            let removal = routes::remove_host(
                &id,
                &RemoveHost { confirm: Some(name.clone()), ..RemoveHost::default() },
            );
            ssh_key_left = session.send(&removal).await?.ssh_key_left;
            removed = true;
        }
        session.get_and_show(routes::show_host(&new)).await?;
    }
    note(match removed {
        true => format!(
            "host {name} removed; if that machine still runs, stop Mainstay there with `mainstay down --engines`"
        ),
        false => format!(
            "host {name} is drained; when it has no nodes, run `mainstay host remove {name}`"
        ),
    });
    warn_of_leftover_key(ssh_key_left.as_deref());
    match refused.is_empty() {
        true => Ok(()),
        false => Err(Failure::new(
            Exit::Failed,
            format!("not all nodes run on host {new}: {}", refused.join(". ")),
        )),
    }
}

/// Asks whether to destroy the host's rented machine. `--yes` does not agree to that.
pub(super) async fn offer_to_destroy(session: &Session, host: &Host) -> Outcome<bool> {
    if session.common.yes || session.is_dry_run() {
        return Ok(false);
    }
    let Some(machine) = host.machine.as_ref() else { return Ok(false) };
    session::ask_yes_no(&format!(
        "The machine of host {} costs {}. Destroy it?",
        host.name,
        Price::format_total(machine.price.as_ref(), 1)
    ))
    .await
}

pub(super) fn removal_request(host: &Host, gone: bool, destroy: bool) -> Request<HostRemoved> {
    routes::remove_host(&host.id, &RemoveHost { confirm: Some(host.name.clone()), gone, destroy })
}

async fn remove(session: &Session, host: &Host, gone: bool, destroy: bool) -> Outcome<()> {
    let request = removal_request(host, gone, destroy);
    session.plan_if_dry_run(&request).await?;
    session.confirm(&request, &host.name).await?;
    let removed = session.send(&request).await?;
    session.show(&removed)?;
    finish_removal(session, host, removed).await
}

/// Reports a host's removal. If its machine is being destroyed, this waits for that operation.
pub(super) async fn finish_removal(
    session: &Session,
    host: &Host,
    removed: HostRemoved,
) -> Outcome<()> {
    warn_of_leftover_key(removed.ssh_key_left.as_deref());
    match removed.operation {
        None => note(format!(
            "host {} removed; if that machine still runs, stop Mainstay there with `mainstay down --engines`",
            host.name
        )),
        Some(operation) if session.common.no_wait => {
            note(format!("to follow the machine's end: mainstay operation watch {}", operation.id))
        }
        Some(operation) => session
            .wait_for_operation(operation)
            .await
            .map(|_| note(format!("host {} removed, and its machine destroyed", host.name)))?,
    }
    Ok(())
}

fn warn_of_leftover_key(ssh_key_left: Option<&str>) {
    if let Some(reason) = ssh_key_left {
        note(format!("warning: {}", clean(reason)));
    }
}

impl Show for HostToken {
    fn to_text(&self) -> String {
        self.command.clone()
    }
}

impl Show for HostDrain {
    fn to_text(&self) -> String {
        self.moves
            .iter()
            .map(|host_move| {
                format!(
                    "mainstay operation watch {} --project {}",
                    host_move.operation.id, host_move.project
                )
            })
            .collect::<Vec<_>>()
            .join("\n")
    }
}

impl Show for HostRemoved {
    fn to_text(&self) -> String {
        self.lost.join("\n")
    }
}

/// Formats the CPUs, the memory and the disk space.
fn usage(host: &Host) -> [String; 3] {
    let used_of =
        |used: Option<u64>, total: u64| format!("{} of {}", or_dash(used, bytes), bytes(total));
    let Some(capacity) = &host.capacity else { return [(); 3].map(|()| "unknown".into()) };
    [
        capacity.cpus.to_string(),
        used_of(capacity.memory_used_bytes, capacity.memory_bytes),
        used_of(
            capacity.disk_total_bytes.checked_sub(capacity.disk_free_bytes),
            capacity.disk_total_bytes,
        ),
    ]
}

fn role(host: &Host) -> String {
    match host {
        Host { first: true, .. } => "first host",
        Host { standby: true, .. } => "standby",
        _ => "agent",
    }
    .into()
}

impl Show for Host {
    fn to_text(&self) -> String {
        let [cpus, memory, disk] = usage(self);
        let forwarding =
            self.listen_address.as_ref().map(|local| format!(", forwarded to {local}"));
        let list_or_dash = |items: Vec<String>| {
            or_dash(Some(items.join(", ")).filter(|items| !items.is_empty()), |items| items)
        };
        card(&[
            ("host", format!("{} ({})", self.name, self.id)),
            ("role", role(self)),
            ("status", with_reason(variant_name(&self.status), &self.status_reason)),
            ("address", text_or_dash(&self.address) + &forwarding.unwrap_or_default()),
            ("SSH login", text_or_dash(&self.ssh)),
            (
                "machine",
                or_dash(self.machine.as_ref(), |machine| {
                    format!(
                        "{} at {}, {}",
                        machine.plan,
                        machine.provider,
                        Price::format_total(machine.price.as_ref(), 1)
                    )
                }),
            ),
            ("region", text_or_dash(&self.region)),
            (
                "labels",
                list_or_dash(
                    self.labels.iter().map(|(name, value)| format!("{name}={value}")).collect(),
                ),
            ),
            ("CPUs", cpus),
            ("memory used", memory),
            ("disk used", disk),
            (
                "engines",
                list_or_dash(
                    self.engines
                        .iter()
                        .map(|(name, versions)| format!("{name} {}", versions.join("/")))
                        .collect(),
                ),
            ),
            (
                "nodes",
                list_or_dash(
                    self.nodes
                        .iter()
                        .map(|node| format!("{} ({})", node.name, variant_name(&node.role)))
                        .collect(),
                ),
            ),
            (
                "Mainstay",
                or_dash(self.version.clone().zip(self.protocol), |(version, protocol)| {
                    format!("{version}, protocol {protocol}")
                }),
            ),
            ("last answer", or_dash(self.answered_at, local_time)),
        ])
    }
}

impl Row for Host {
    const EMPTY_MESSAGE: &'static str = "no hosts";
    const HEADER: &'static [&'static str] = &[
        "host",
        "role",
        "status",
        "address",
        "region",
        "nodes",
        "CPUs",
        "memory used",
        "disk used",
    ];
    fn cells(&self) -> Vec<String> {
        let address = text_or_dash(&self.address);
        let region = text_or_dash(&self.region);
        [
            self.name.clone(),
            role(self),
            variant_name(&self.status),
            address,
            region,
            self.node_count.to_string(),
        ]
        .into_iter()
        .chain(usage(self))
        .collect()
    }
}
