//! The requirements for a machine to become a host, its cloud-init configuration, and the firewall
//! rules at providers.

use mainstay_drivers::{
    provider::FirewallRule,
    ssh::{MachineEtcd, MachineInspection, SshPublicKey},
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, Result, Secret, build,
    cluster::Cluster,
    fleet::{AGENT_PORT, Host, TUNNEL_PORT, is_public},
    leader::etcd_version_problem,
    provider::Machine,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

/// The SSH user on rented machines. It is not root, whose password has expired at providers that
/// send one by mail.
pub const SSH_USER: &str = "admin";
/// Without a primary group, useradd creates one with the user's name. That fails on Ubuntu, which
/// already has a group `admin`.
const PRIMARY_GROUP: &str = "users";
pub const SSH_PORT: u16 = 22;
/// The architecture of this program, as `uname -m` prints it.
pub const ARCH: &str = if cfg!(target_arch = "aarch64") { "aarch64" } else { "x86_64" };
const OLDEST_GLIBC: &str = "2.34";
const MAX_CLOCK_SKEW_SECONDS: u64 = 60;

/// An error unless this program can be installed on the machine, and run there.
pub fn require_installable(inspection: &MachineInspection, architecture: &str) -> Result<()> {
    let token = ActionKind::CreateHostToken.action();
    let by_hand = format!("install Mainstay there yourself, and use {token}");
    let why = match &inspection.glibc {
        _ if inspection.architecture != architecture => {
            format!(
                "its processor is {}, and the first host's is {architecture}; {by_hand}",
                mainstay_model::error::sanitize(&inspection.architecture)
            )
        }
        None => "it does not have the GNU C library; use Debian 12, Ubuntu 22.04 or later".into(),
        Some(glibc) if build::compare_versions(glibc, OLDEST_GLIBC).is_lt() => {
            format!(
                "its C library is older than {OLDEST_GLIBC}; use Debian 12, Ubuntu 22.04 or later"
            )
        }
        _ if !inspection.has_systemd => format!("it does not run systemd; {by_hand}"),
        _ if inspection.clock_skew_seconds.unsigned_abs() > MAX_CLOCK_SKEW_SECONDS => format!(
            "its clock differs from the first host's by {} s; run `timedatectl set-ntp true` on \
             both",
            inspection.clock_skew_seconds.unsigned_abs()
        ),
        _ if inspection.is_packaged && !inspection.has_same_binary => {
            "it has another version of Mainstay as a package; install the first host's version \
             there with apt"
                .into()
        }
        _ => return Ok(()),
    };
    let sentence = format!("Mainstay cannot be installed on this machine: {why}");
    Err(Error::conflict(ErrorCode::MachineUnfit, Message::quoting(sentence, &[token])))
}

/// An error unless the machine has, or will get, an etcd that failover can rely on. An installed
/// program is used before a build.
pub fn require_usable_etcd(etcd: &MachineEtcd, has_build: bool) -> Result<()> {
    let by_build = "download etcd from etcd.io and run `mainstay engine install --from FILE` first";
    let why = match &etcd.installed {
        Some(version) => etcd_version_problem(version).map(|problem| format!("its {problem}")),
        None if has_build => None,
        None if !etcd.has_apt => Some(format!("it has neither etcd nor apt; {by_build}")),
        None => etcd
            .package
            .as_deref()
            .and_then(etcd_version_problem)
            .map(|problem| format!("its package of {problem}: {by_build}")),
    };
    let Some(why) = why else { return Ok(()) };
    let no_etcd = ActionKind::OptionNoEtcd.action();
    let message = format!(
        "this machine cannot run etcd, which failover needs: {why}, or do without it with {}",
        no_etcd.command
    );
    Err(Error::conflict(ErrorCode::MachineUnfit, message).with_action(no_etcd))
}

/// The address that a new host announces: `reached`, at which the first host reaches it, if that
/// and the first host's address `first` are both public. With `None`, the machine uses the address
/// from which it reaches the first host.
pub fn announced_address(first: IpAddr, reached: IpAddr) -> Option<IpAddr> {
    (is_public(first) && is_public(reached)).then_some(reached)
}

/// Builds the cloud-init configuration, which only installs keys. The host key is replaced after
/// the first connection, because user data stays readable.
pub fn cloud_config(logins: &[String], host_key: &Secret, public: &SshPublicKey) -> Secret {
    let user = serde_json::json!({
        "name": SSH_USER, "primary_group": PRIMARY_GROUP, "shell": "/bin/bash", "sudo": "ALL=(ALL) NOPASSWD:ALL", "lock_passwd": true,
        "ssh_authorized_keys": logins,
    });
    let keys =
        serde_json::json!({ "ed25519_private": host_key.reveal(), "ed25519_public": public.line });
    let config = serde_json::json!({ "users": [user], "ssh_keys": keys, "ssh_deletekeys": true, "ssh_pwauth": false });
    Secret::new(format!("#cloud-config\n{config}\n"))
}

/// Computes the firewall rules. They are the same for all machines, as every host has every
/// endpoint. An empty allow-list opens nothing.
pub fn firewall_rules<'a>(
    hosts: &[Host],
    machines: &[Machine],
    clusters: impl Iterator<Item = &'a Cluster>,
) -> Vec<FirewallRule> {
    let mut ports = BTreeMap::<u16, BTreeSet<String>>::new();
    let as_network = |address: IpAddr| ipnet::IpNet::from(address).to_string();
    // Only the first host, which has no `member`, and its standbys may use SSH.
    let control_plane_hosts = hosts.iter().filter(|host| host.member.is_none() || host.standby);
    ports
        .entry(SSH_PORT)
        .or_default()
        .extend(control_plane_hosts.filter_map(|host| host.address).map(as_network));
    // All hosts and rented machines may reach the agent and the tunnel.
    let peers = hosts
        .iter()
        .filter_map(|host| host.address)
        .chain(machines.iter().filter_map(|machine| machine.address));
    for port in AGENT_PORT..=TUNNEL_PORT {
        ports.entry(port).or_default().extend(peers.clone().map(as_network));
    }
    // The networks on a cluster's allow-list may reach its endpoints.
    for cluster in clusters.filter(|cluster| !cluster.setup.attached) {
        let pooled = cluster.setup.pooling.iter().map(|pooling| &pooling.route.listen);
        let extra = cluster.extra_endpoint();
        let endpoints = [&cluster.read_write]
            .into_iter()
            .chain(&cluster.read_only)
            .chain(pooled)
            .chain(&extra)
            .chain(cluster.setup.node_endpoints.values());
        for endpoint in
            endpoints.filter(|endpoint| !endpoint.host.is_empty() && !endpoint.is_local())
        {
            ports
                .entry(endpoint.port)
                .or_default()
                .extend(cluster.allow_list.iter().map(|entry| entry.cidr.trunc().to_string()));
        }
    }
    merge_into_rules(ports)
}

/// Turns the allowed sources of each port into rules. Consecutive ports with the same sources share
/// one rule, and a port without sources gets none.
fn merge_into_rules(ports: BTreeMap<u16, BTreeSet<String>>) -> Vec<FirewallRule> {
    let mut rules: Vec<FirewallRule> = vec![];
    for (port, sources) in ports.into_iter().filter(|(_, sources)| !sources.is_empty()) {
        match rules
            .last_mut()
            .filter(|last| last.ports.end() + 1 == port && last.sources.iter().eq(&sources))
        {
            Some(last) => last.ports = *last.ports.start()..=port,
            None => rules
                .push(FirewallRule { ports: port..=port, sources: sources.into_iter().collect() }),
        }
    }
    rules
}

/// Names such as `hz-fsn1-1` that are not taken.
pub fn unused_names(provider: &str, region: &str, taken: &[String], count: usize) -> Vec<String> {
    // 56 characters leave room for the number in a host name of at most 63.
    let stem: String =
        format!("{provider}-{region}").to_ascii_lowercase().chars().take(56).collect();
    (1..)
        .map(|number| format!("{stem}-{number}"))
        .filter(|name| !taken.contains(name))
        .take(count)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_obstacle_is_named() {
        let fit = MachineInspection {
            architecture: "x86_64".into(),
            glibc: Some("2.36".into()),
            has_systemd: true,
            ..Default::default()
        };
        for (inspection, word) in [
            (fit.clone(), None),
            (
                MachineInspection {
                    is_packaged: true,
                    has_same_binary: true,
                    clock_skew_seconds: -60,
                    ..fit.clone()
                },
                None,
            ),
            (MachineInspection { architecture: "aarch64".into(), ..fit.clone() }, Some("aarch64")),
            (MachineInspection { glibc: None, ..fit.clone() }, Some("GNU C")),
            (MachineInspection { glibc: Some("2.4".into()), ..fit.clone() }, Some("older")),
            (MachineInspection { has_systemd: false, ..fit.clone() }, Some("systemd")),
            (MachineInspection { clock_skew_seconds: -61, ..fit.clone() }, Some("61 s")),
            (MachineInspection { is_packaged: true, ..fit.clone() }, Some("apt")),
        ] {
            let why = require_installable(&inspection, "x86_64").err().map(|e| e.message);
            assert!(why.is_some() == word.is_some(), "{inspection:?}: {why:?}");
            assert!(
                why.iter().zip(word).all(|(why, word)| why.contains(word)),
                "{inspection:?}: {why:?}"
            );
        }
    }

    #[test]
    fn etcd_must_be_new_enough_wherever_it_comes_from() {
        for (installed, has_apt, package, has_build, word) in [
            (None, true, Some("3.4.23-4+b4"), false, None),
            (None, true, None, false, None),
            (None, true, Some("3.3.25+dfsg-7ubuntu0.22.04.1"), false, Some("too old")),
            (None, true, Some("3.3.25+dfsg-7ubuntu0.22.04.1"), true, None),
            (None, false, None, false, Some("neither etcd nor apt")),
            (None, false, None, true, None),
            (Some("3.5.21"), false, None, false, None),
            (Some("3.5.1"), true, Some("3.5.21-1"), true, Some("corrupt")),
        ] {
            let etcd = MachineEtcd {
                installed: installed.map(String::from),
                has_apt,
                package: package.map(String::from),
            };
            let why = require_usable_etcd(&etcd, has_build).err().map(|e| e.message);
            assert!(why.is_some() == word.is_some(), "{etcd:?}: {why:?}");
            assert!(
                why.iter().zip(word).all(|(why, word)| why.contains(word)),
                "{etcd:?}: {why:?}"
            );
        }
    }

    #[test]
    fn only_a_public_address_is_announced_to_a_public_host() {
        let public = [203, 0, 113, 1].into();
        let other = [198, 51, 100, 1].into();
        let private = [10, 0, 0, 1].into();
        assert_eq!(
            [
                announced_address(public, other),
                announced_address(private, other),
                announced_address(public, private)
            ],
            [Some(other), None, None]
        );
    }

    #[test]
    fn names_fill_gaps() {
        assert_eq!(
            unused_names("hz", "fsn1", &["hz-fsn1-2".into()], 2),
            ["hz-fsn1-1", "hz-fsn1-3"]
        );
    }
}
