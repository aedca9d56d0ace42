//! `mainstay host …`

use super::{host_gateways, host_setup, host_take_over};
use crate::{
    args::host::Verb,
    exit::{Exit, Failure, Outcome},
    follow,
    output::{Row, Show, bytes, card, clean, local, note, or_dash, word},
    session::{self, Session},
};
use mainstay_api_types::{
    ChangeHost, CreateHostToken, Host, HostDrain, HostMove, HostRemoved, HostReplacement,
    HostToken, OperationStatus, Price, RemoveHost, ReplaceHost, request::Request, routes,
};
use mainstay_model::text::pluralize;

pub(crate) async fn run(s: &Session, verb: Verb) -> Outcome {
    match verb {
        Verb::List => s.show(&s.list(routes::list_hosts()).await?)?,
        Verb::Show(target) => s.show(&s.get(routes::show_host(&target.host)).await?)?,
        Verb::Add(a) => host_setup::add(s, *a).await?,
        Verb::Upgrade { hosts } => host_setup::upgrade(s, &hosts).await?,
        Verb::ReplaceGateway { hosts } => host_gateways::replace(s, &hosts).await?,
        Verb::TakeOver => host_take_over::run(s).await?,
        Verb::SshKey => s.show(&s.get(routes::show_ssh_key()).await?)?,
        Verb::Token { region, labels } => {
            let ask = routes::create_host_token(&CreateHostToken {
                region,
                labels: labels.into_iter().collect(),
            });
            if let Some(token) = s.at_once(ask, "create a token for a new host").await? {
                note(format!(
                    "run this as root on the new machine before {}:",
                    local(token.expires_at)
                ));
                s.show(&token)?;
            }
        }
        Verb::Set { target, name, region, labels, standby, ssh, sign_in } => {
            let request = |ssh| {
                routes::change_host(
                    &target.host,
                    &ChangeHost { ssh: Some(ssh), ..ChangeHost::default() },
                )
            };
            let ssh = match ssh {
                Some(login) => Some(host_setup::access(s, login, sign_in, request).await?),
                None => None,
            };
            let mut all = s.get(routes::show_host(&target.host)).await?.labels;
            all.extend(labels.into_iter().map(|(name, value)| (name.to_lowercase(), value)));
            all.retain(|_, value| !value.is_empty());
            change(
                s,
                &target.host,
                ChangeHost {
                    name,
                    region,
                    labels: Some(all),
                    drained: None,
                    standby: standby.as_ref().map(|on| on == "on"),
                    ssh,
                },
            )
            .await?;
            if standby.is_some_and(|on| on == "on") {
                note(
                    "a standby cannot use the storage `local`: give every cluster's schedule a storage that all hosts reach",
                );
            }
        }
        Verb::Drain(target) => drain(s, &target.host).await?,
        Verb::Undrain(target) => {
            change(s, &target.host, ChangeHost { drained: Some(false), ..ChangeHost::default() })
                .await?
        }
        Verb::Replace { old, new, gone } => replace(s, &old, new, gone).await?,
        Verb::Remove { target, gone, destroy, keep_machine } => {
            let host = s.get(routes::show_host(&target.host)).await?;
            let destroy = destroy
                || !keep_machine
                    && (host.node_count == 0 || gone)
                    && offer_to_destroy(s, &host).await?;
            remove(s, &host, gone, destroy).await?;
        }
    }
    Ok(Exit::Done)
}

async fn change(s: &Session, host: &str, change: ChangeHost) -> Outcome<()> {
    s.at_once(routes::change_host(host, &change), &format!("change host {host}"))
        .await?
        .map_or(Ok(()), |host| s.show(&host))
}

async fn drain(s: &Session, host: &str) -> Outcome<()> {
    let host = s.get(routes::show_host(host)).await?;
    let names: Vec<&str> = host.nodes.iter().map(|node| node.name.as_str()).collect();
    let names = if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
    let would = format!(
        "move {}{names} from host {} to other hosts",
        pluralize(host.node_count, "node"),
        host.name
    );
    if host.node_count > 0 && !s.is_dry_run() {
        s.agree(&format!("{would}; connections to primaries among them wait, and are closed if they cannot move"), &host.name).await?;
    }
    let Some(mut begun) = s.at_once(routes::drain_host(&host.id), &would).await? else {
        return Ok(());
    };
    if s.common.no_wait {
        s.show(&begun)?;
    } else {
        begun.refused.extend(failures(s, begun.moves).await?);
        s.show(&s.get(routes::show_host(&host.id)).await?)?;
    }
    match begun.refused.is_empty() {
        true => Ok(()),
        false => Err(Failure::new(
            Exit::Failed,
            format!("nodes are left on host {}: {}", host.name, begun.refused.join(". ")),
        )),
    }
}

/// Follows the operations to their ends. Returns why some did not succeed.
async fn failures(s: &Session, moves: Vec<HostMove>) -> Outcome<Vec<String>> {
    let mut all = vec![];
    for HostMove { project, operation } in moves {
        s.remember(&operation.id);
        let ended =
            follow::to_the_end(&s.client.clone().in_project(Some(project)), operation).await?;
        all.extend(
            (ended.status != OperationStatus::Succeeded)
                .then(|| Failure::of_operation(&ended).message),
        );
    }
    Ok(all)
}

async fn replace(s: &Session, old: &str, new: String, gone: bool) -> Outcome<()> {
    let Host { id, name, .. } = s.get(routes::show_host(old)).await?;
    // A mistake is told before the question.
    if s.get(routes::show_host(&new)).await?.id == id {
        return Err(Failure::new(
            Exit::Usage,
            "a host cannot replace itself; name another one as the new host",
        ));
    }
    let ask = routes::replace_host(
        &id,
        &ReplaceHost { with: new.clone(), confirm: Some(name.clone()), gone },
    );
    if s.is_dry_run() {
        return s.show(&s.plan(&ask).await?);
    }
    s.confirm(&ask, &name).await?;
    let HostReplacement { moves, mut refused, mut removed, mut ssh_key_left } =
        s.send(&ask).await?;
    if s.common.no_wait {
        s.show(&HostDrain { moves, refused: refused.clone() })?;
    } else {
        refused.extend(failures(s, moves).await?);
        if !removed && refused.is_empty() {
            let removal = routes::remove_host(
                &id,
                &RemoveHost { confirm: Some(name.clone()), ..RemoveHost::default() },
            );
            ssh_key_left = s.send(&removal).await?.ssh_key_left;
            removed = true;
        }
        s.show(&s.get(routes::show_host(&new)).await?)?;
    }
    note(match removed {
        true => format!(
            "host {name} removed; if that machine still runs, stop Mainstay there with `mainstay down --engines`"
        ),
        false => format!(
            "host {name} is drained; when it has no nodes, run `mainstay host remove {name}`"
        ),
    });
    warn_of_key(ssh_key_left.as_deref());
    match refused.is_empty() {
        true => Ok(()),
        false => Err(Failure::new(
            Exit::Failed,
            format!("not all nodes run on host {new}: {}", refused.join(". ")),
        )),
    }
}

/// `--yes` does not agree to that.
pub(super) async fn offer_to_destroy(s: &Session, host: &Host) -> Outcome<bool> {
    let Some(machine) = host.machine.as_ref().filter(|_| !s.common.yes && !s.is_dry_run()) else {
        return Ok(false);
    };
    session::is_agreed(&format!(
        "The machine of host {} costs {}. Destroy it?",
        host.name,
        Price::format_total(machine.price.as_ref(), 1)
    ))
    .await
}

pub(super) fn removal(host: &Host, gone: bool, destroy: bool) -> Request<HostRemoved> {
    routes::remove_host(&host.id, &RemoveHost { confirm: Some(host.name.clone()), gone, destroy })
}

async fn remove(s: &Session, host: &Host, gone: bool, destroy: bool) -> Outcome<()> {
    let ask = removal(host, gone, destroy);
    if s.is_dry_run() {
        return s.show(&s.plan(&ask).await?);
    }
    s.confirm(&ask, &host.name).await?;
    let removed = s.send(&ask).await?;
    s.show(&removed)?;
    finish_removal(s, host, removed).await
}

pub(super) async fn finish_removal(s: &Session, host: &Host, removed: HostRemoved) -> Outcome<()> {
    warn_of_key(removed.ssh_key_left.as_deref());
    match removed.operation {
        None => note(format!(
            "host {} removed; if that machine still runs, stop Mainstay there with `mainstay down --engines`",
            host.name
        )),
        Some(operation) if s.common.no_wait => {
            note(format!("to follow the machine's end: mainstay operation watch {}", operation.id))
        }
        Some(operation) => s
            .finish(operation)
            .await
            .map(|_| note(format!("host {} removed, and its machine destroyed", host.name)))?,
    }
    Ok(())
}

fn warn_of_key(ssh_key_left: Option<&str>) {
    if let Some(why) = ssh_key_left {
        note(format!("warning: {}", clean(why)));
    }
}

impl Show for HostToken {
    fn people(&self) -> String {
        self.command.clone()
    }
}

impl Show for HostDrain {
    fn people(&self) -> String {
        self.moves
            .iter()
            .map(|m| format!("mainstay operation watch {} --project {}", m.operation.id, m.project))
            .collect::<Vec<_>>()
            .join("\n")
    }
}

impl Show for HostRemoved {
    fn people(&self) -> String {
        self.lost.join("\n")
    }
}

fn usage(host: &Host) -> [String; 3] {
    let of =
        |used: Option<u64>, total: u64| format!("{} of {}", or_dash(used, bytes), bytes(total));
    let Some(c) = &host.capacity else { return [(); 3].map(|()| "unknown".into()) };
    [
        c.cpus.to_string(),
        of(c.memory_used_bytes, c.memory_bytes),
        of(c.disk_total_bytes.checked_sub(c.disk_free_bytes), c.disk_total_bytes),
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
    fn people(&self) -> String {
        let [cpus, memory, disk] = usage(self);
        let listens = self.listen_address.as_ref().map(|local| format!(", forwarded to {local}"));
        let listed = |all: Vec<String>| {
            or_dash(Some(all.join(", ")).filter(|all| !all.is_empty()), |all| all)
        };
        card(&[
            ("host", format!("{} ({})", self.name, self.id)),
            ("role", role(self)),
            (
                "status",
                word(&self.status)
                    + &self
                        .status_reason
                        .as_ref()
                        .map(|why| format!(": {why}"))
                        .unwrap_or_default(),
            ),
            (
                "address",
                or_dash(self.address.clone(), |address| address) + &listens.unwrap_or_default(),
            ),
            ("SSH login", or_dash(self.ssh.clone(), |login| login)),
            (
                "machine",
                or_dash(self.machine.as_ref(), |m| {
                    format!(
                        "{} at {}, {}",
                        m.plan,
                        m.provider,
                        Price::format_total(m.price.as_ref(), 1)
                    )
                }),
            ),
            ("region", or_dash(self.region.clone(), |region| region)),
            (
                "labels",
                listed(self.labels.iter().map(|(name, value)| format!("{name}={value}")).collect()),
            ),
            ("CPUs", cpus),
            ("memory used", memory),
            ("disk used", disk),
            (
                "engines",
                listed(
                    self.engines
                        .iter()
                        .map(|(name, versions)| format!("{name} {}", versions.join("/")))
                        .collect(),
                ),
            ),
            (
                "nodes",
                listed(
                    self.nodes
                        .iter()
                        .map(|node| format!("{} ({})", node.name, word(&node.role)))
                        .collect(),
                ),
            ),
            (
                "Mainstay",
                or_dash(self.version.clone().zip(self.protocol), |(version, protocol)| {
                    format!("{version}, protocol {protocol}")
                }),
            ),
            ("last answer", or_dash(self.answered_at, local)),
        ])
    }
}

impl Row for Host {
    const NONE: &'static str = "no hosts";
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
        let address = or_dash(self.address.clone(), |address| address);
        let region = or_dash(self.region.clone(), |region| region);
        [
            self.name.clone(),
            role(self),
            word(&self.status),
            address,
            region,
            self.node_count.to_string(),
        ]
        .into_iter()
        .chain(usage(self))
        .collect()
    }
}
