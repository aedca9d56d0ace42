//! Protects the nodes' own ports with a firewall.
//!
//! Clients connect through the endpoint, which checks the allow list. But every process on this
//! machine can also reach the nodes directly. With root rights, nftables rules apply the allow
//! list there too, with one table for each cluster. Without root rights, only the login protects a
//! node.
//!
//! Some ports between nodes require no login. The rules close those ports to other OS users, even
//! without an allow list.

use crate::{
    agent::Agent,
    host::{
        files::read_json,
        firewall_inputs::{ClusterFirewall, TableState},
        installation::Installation,
        owner::{Owner, is_root},
        users,
    },
    text::clean,
};
use mainstay_drivers::{
    engine::NodePlan,
    runtime::{Runtime, ToolCommand, ToolOutput},
};
use mainstay_model::{
    AllowEntry, ClusterId, Error, ErrorCode, Result, extra_endpoint, route::ClusterRoute,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    os::unix::fs::MetadataExt,
    path::Path,
};

const NFT_PATHS: [&str; 3] = ["/usr/sbin/nft", "/sbin/nft", "/usr/bin/nft"];

impl Agent {
    /// Sets a cluster's rules from its route. If that fails, the endpoint still checks the allow
    /// list.
    pub(crate) async fn set_firewall_for_route(&self, route: &ClusterRoute) {
        let mut firewalls = self.firewalls.lock().await;
        let mut firewall = ClusterFirewall::from_route(route);
        self.set_rules(&route.cluster, &mut firewall).await;
        firewalls.insert(route.cluster.clone(), firewall);
    }

    /// Sets a cluster's rules before one of its nodes starts.
    pub(crate) async fn set_firewall_for_node(&self, plan: &NodePlan) {
        let mut firewalls = self.firewalls.lock().await;
        let without_route = || ClusterFirewall {
            allow_list: plan.allow_list.clone(),
            pooled: None,
            has_extra_endpoint: false,
            has_route: false,
            table: TableState::NotNeeded,
        };
        self.set_rules(
            &plan.cluster,
            firewalls.entry(plan.cluster.clone()).or_insert_with(without_route),
        )
        .await;
    }

    /// Sets a cluster's rules again after a node was added or removed. A leftover rule would block
    /// the next cluster that gets the node's address.
    pub(crate) async fn refresh_firewall(&self, cluster: &ClusterId) {
        let mut firewalls = self.firewalls.lock().await;
        let Some(firewall) = firewalls.get_mut(cluster) else { return };
        let is_cluster_gone = !firewall.has_route && self.registry.ids_of(cluster).is_empty();
        if is_cluster_gone {
            firewall.allow_list.clear();
        }
        self.set_rules(cluster, firewall).await;
        if is_cluster_gone {
            firewalls.remove(cluster);
        }
    }

    /// Restores the tables that are missing. Returns the clusters for which that failed, with the
    /// reason.
    pub(crate) async fn restore_missing_firewall_tables(&self) -> BTreeMap<ClusterId, String> {
        let mut problems = BTreeMap::new();
        let may_need_table = |(cluster, firewall): (&ClusterId, &ClusterFirewall)| {
            (firewall.table != TableState::NotNeeded).then(|| cluster.clone())
        };
        let clusters: Vec<ClusterId> =
            self.firewalls.lock().await.iter().filter_map(may_need_table).collect();
        if clusters.is_empty() {
            return problems;
        }
        // If the tables cannot be listed, the attempt to set them reports the reason.
        // `None` means that this host cannot use `nft` at all.
        let Some(present) =
            list_tables(&*self.config.runtime).await.unwrap_or_else(|_| Some(BTreeSet::new()))
        else {
            return problems;
        };
        for cluster in clusters {
            let is_present = present.contains(&table_name(&self.installation, &cluster));
            let mut firewalls = self.firewalls.lock().await;
            let Some(firewall) = firewalls.get_mut(&cluster) else { continue };
            match firewall.table {
                TableState::Set if is_present => continue,
                TableState::Set => {
                    tracing::warn!(%cluster, "the firewall rules for the nodes' own ports were removed, and are set again")
                }
                // There is nothing to remove.
                TableState::Unknown if !is_present => firewall.table = TableState::NotNeeded,
                _ => {}
            }
            self.set_rules(&cluster, firewall).await;
            if let TableState::Failed(reason) = &firewall.table {
                problems.insert(cluster, reason.clone());
            }
        }
        problems
    }

    /// Replaces the cluster's table, or removes it if no rule is needed. The outcome is stored in
    /// `firewall.table`, and a failure is logged only when it is new.
    async fn set_rules(&self, cluster: &ClusterId, firewall: &mut ClusterFirewall) {
        let name = table_name(&self.installation, cluster);
        let result = match self.script_for_cluster(&name, cluster, firewall).await {
            Ok(Some(script)) => {
                run_script(&*self.config.runtime, script).await.map(|()| TableState::Set)
            }
            Ok(None) if firewall.table == TableState::NotNeeded => return,
            Ok(None) => Ok(self.remove_table(cluster).await),
            Err(e) => Err(e),
        };
        let state = result.unwrap_or_else(|e| TableState::Failed(clean(&e.message)));
        if let TableState::Failed(reason) = &state
            && state != firewall.table
        {
            tracing::warn!(%cluster, "the firewall rules for the nodes' own ports could not be set: {reason}");
        }
        firewall.table = state;
    }

    /// Deletes the cluster's table, and returns its new state: `Unknown` if the deletion failed.
    async fn remove_table(&self, cluster: &ClusterId) -> TableState {
        let Err(e) = run_script(
            &*self.config.runtime,
            removal_script(&table_name(&self.installation, cluster)),
        )
        .await
        else {
            return TableState::NotNeeded;
        };
        tracing::warn!(%cluster, "the firewall rules for the nodes' own ports could not be removed: {e}");
        TableState::Unknown
    }

    /// Adds a rule for a new OS user. A cluster without protected ports has no table, so errors are
    /// ignored.
    pub(crate) async fn allow_user_in_firewall(&self, cluster: &ClusterId, user: &Owner) {
        let rule = format!(
            "insert rule inet {} node meta skuid {} accept\n",
            table_name(&self.installation, cluster),
            user.uid()
        );
        let _ = run_script(&*self.config.runtime, rule).await;
    }

    pub(crate) async fn remove_firewall(&self, cluster: &ClusterId) {
        self.firewalls.lock().await.remove(cluster);
        self.remove_table(cluster).await;
    }

    /// Returns the `nft` script for a cluster's table, or `None` if the cluster needs no table.
    async fn script_for_cluster(
        &self,
        table: &str,
        cluster: &ClusterId,
        firewall: &ClusterFirewall,
    ) -> Result<Option<String>> {
        let plans: Vec<_> = self
            .registry
            .ids_of(cluster)
            .iter()
            .filter_map(|id| self.registry.get(id).ok())
            .map(|r| r.plan)
            .collect();
        let private_ports = self.private_ports(&plans);
        if firewall.allow_list.is_empty() && private_ports.is_empty() {
            return Ok(None);
        }
        // The allow list also applies to the nodes' ports behind the extra endpoint, even while
        // that endpoint is off. The exception is a port that is also a peer port, for which
        // `extra_address` is `None`. That port stays open while the endpoint is off, as an SSH
        // tunnel to it is then the only way to a management page.
        let protects_extra_ports = firewall.has_extra_endpoint
            || plans.iter().any(|plan| {
                let address = SocketAddr::new(plan.address, plan.port);
                self.extra_address(&plan.engine, &plan.id, address).is_some()
            });
        // `ports` collects the ports to which the allow list applies, and `users` the OS users who
        // may reach all ports anyway.
        let mut ports: Vec<(IpAddr, u16)> = vec![];
        let mut users = BTreeSet::new();
        for plan in plans {
            // Replicas connect to their primary as the node's OS user.
            users.extend(
                Owner::for_user(self.node(&plan).await?.installed.user.as_deref())?
                    .map(|owner| owner.uid()),
            );
            ports.push((plan.address, plan.port));
        }
        let remote: Vec<_> = self
            .remote_nodes
            .lock()
            .iter()
            .filter(|tunnel| tunnel.cluster == *cluster)
            .map(|tunnel| tunnel.address)
            .collect();
        users.extend(
            users::ALL_KINDS
                .iter()
                .filter_map(|kind| self.cluster_user(cluster, *kind))
                .map(|owner| owner.uid()),
        );
        users.extend(Owner::for_user(self.config.engine_user.as_deref())?.map(|owner| owner.uid()));
        users.extend(
            // The pooler runs as the owner of its directory.
            self.pooler_dir(cluster).metadata().ok().map(|dir| dir.uid()).filter(|uid| *uid != 0),
        );
        ports.extend(remote.iter().map(|address| (address.ip(), address.port())));
        if protects_extra_ports {
            let extra: Vec<_> =
                ports.iter().map(|(ip, port)| (*ip, extra_endpoint::node_port(*port))).collect();
            ports.extend(extra);
        }
        let pooler_addresses =
            firewall.pooled.iter().flat_map(|pooled| [&pooled.pooler, &pooled.pooler_upstream]);
        ports.extend(
            pooler_addresses
                .filter_map(|address| Some((address.host.parse::<IpAddr>().ok()?, address.port))),
        );
        // An empty allow list admits everybody, so only the private ports get rules.
        if firewall.allow_list.is_empty() {
            ports.clear();
        }
        Ok(Some(rules_script(table, &ports, &private_ports, &users, &firewall.allow_list)))
    }

    /// Returns the ports between nodes that require no login, for these nodes and for their peers
    /// on other hosts.
    fn private_ports(&self, plans: &[NodePlan]) -> BTreeSet<SocketAddr> {
        let has_peers = |plan: &&NodePlan| plan.peers.is_some() || plan.shard.is_some();
        let Some(member) = plans
            .iter()
            .find(has_peers)
            .filter(|member| !self.peer_ports(&member.engine).require_auth)
        else {
            return BTreeSet::new();
        };
        let mut nodes: Vec<_> =
            plans.iter().map(|plan| (plan.id.clone(), (plan.address, plan.port).into())).collect();
        nodes.extend(
            self.remote_nodes
                .lock()
                .iter()
                .filter(|tunnel| tunnel.cluster == member.cluster)
                .map(|tunnel| (tunnel.node.clone(), tunnel.address)),
        );
        nodes
            .into_iter()
            .flat_map(|(node, address)| self.peer_addresses(&member.engine, &node, address))
            .collect()
    }
}

/// Removes all rules of a data directory. Call it after the directory's engines were stopped.
pub async fn free_all_ports(runtime: &dyn Runtime, data_dir: &Path) -> Result<()> {
    let Some(installation) =
        read_json::<Installation>(&data_dir.join("agent").join(crate::INSTALLATION_FILE))?
    else {
        return Ok(());
    };
    let present = list_tables(runtime).await?.unwrap_or_default();
    let script: String = present
        .iter()
        .filter(|name| name.starts_with(&table_prefix(&installation)))
        .map(|name| removal_script(name))
        .collect();
    if script.is_empty() { Ok(()) } else { run_script(runtime, script).await }
}

/// Lists the tables in the kernel. Returns `None` if `nft` is missing or not permitted.
async fn list_tables(runtime: &dyn Runtime) -> Result<Option<BTreeSet<String>>> {
    let Some(listed) =
        run_nft(runtime, vec!["list".into(), "tables".into(), "inet".into()], String::new())
            .await?
    else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(&listed.stdout);
    Ok(Some(
        text.lines()
            .filter_map(|line| line.strip_prefix("table inet "))
            .map(String::from)
            .collect(),
    ))
}

fn table_prefix(installation: &Installation) -> String {
    format!("mainstay_{}_", &installation.id[..8.min(installation.id.len())])
}

fn table_name(installation: &Installation, cluster: &ClusterId) -> String {
    format!("{}{cluster}", table_prefix(installation))
}

/// Returns a script that deletes the table, and that also works if the table does not exist.
fn removal_script(table: &str) -> String {
    format!("add table inet {table}\ndelete table inet {table}\n")
}

/// Mainstay and the gateway connect from this address.
const LOCAL_ADDRESS: Ipv4Addr = Ipv4Addr::LOCALHOST;

/// Returns the `nft` script that replaces a table. The chain `output` sends connections to `ports`
/// to the chain `clients`, which accepts the `allowed` addresses and passes the rest to `node`.
/// Connections to `private_ports` go directly to `node`, which accepts only `users`, and root from
/// [`LOCAL_ADDRESS`].
fn rules_script(
    table: &str,
    ports: &[(IpAddr, u16)],
    private_ports: &BTreeSet<SocketAddr>,
    users: &BTreeSet<u32>,
    allowed: &[AllowEntry],
) -> String {
    let family = |v4: bool| if v4 { "ip" } else { "ip6" };
    let mut script = removal_script(table);
    let _ = writeln!(
        script,
        "table inet {table} {{\n chain node {{\n  meta skuid 0 ip saddr {LOCAL_ADDRESS} accept"
    );
    for user in users {
        let _ = writeln!(script, "  meta skuid {user} accept");
    }
    script.push_str("  reject with tcp reset\n }\n chain clients {\n");
    for entry in allowed {
        let _ = writeln!(
            script,
            "  {} saddr {} accept",
            family(entry.cidr.addr().is_ipv4()),
            entry.cidr
        );
    }
    script.push_str(
        "  jump node\n }\n chain output {\n  type filter hook output priority 0; policy accept;\n",
    );
    for (address, port) in ports {
        let _ = writeln!(
            script,
            "  {} daddr {address} tcp dport {port} jump clients",
            family(address.is_ipv4())
        );
    }
    // The rules match only SYN packets, as the packets that the kernel sends for a closed
    // connection belong to no user.
    for address in private_ports {
        // A server that shares this address with other nodes listens at all addresses.
        let destination = if address.ip() == LOCAL_ADDRESS {
            "oifname lo".into()
        } else {
            format!("{} daddr {}", family(address.is_ipv4()), address.ip())
        };
        let _ = writeln!(
            script,
            "  {destination} tcp dport {} tcp flags syn jump node",
            address.port()
        );
    }
    script + " }\n}\n"
}

/// Runs an `nft` script. It succeeds without any effect if `nft` is missing or not permitted.
async fn run_script(runtime: &dyn Runtime, script: String) -> Result<()> {
    match run_nft(runtime, vec!["-f".into(), "-".into()], script).await? {
        Some(output) if output.status != 0 => {
            Err(Error::failed(ErrorCode::Nft, format!("nft: {}", output.stderr.trim())))
        }
        _ => Ok(()),
    }
}

/// Runs `nft`. Returns `None` if it is missing or not permitted.
async fn run_nft(
    runtime: &dyn Runtime,
    args: Vec<String>,
    input: String,
) -> Result<Option<ToolOutput>> {
    let program = NFT_PATHS.iter().map(Path::new).find(|path| path.exists());
    let Some(program) = program.filter(|_| is_root()) else { return Ok(None) };
    let command =
        ToolCommand { stdin: input.into_bytes(), ..ToolCommand::new(program.into(), args) };
    runtime.exec(command).await.map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_for_mainstay_the_engines_and_the_list() {
        let allowed: Vec<_> = ["10.0.0.0/8", "2001:db8::5"]
            .iter()
            .map(|text| AllowEntry::parse(text, "", 0).unwrap())
            .collect();
        let ports = [("127.70.1.2".parse().unwrap(), 5432), ("127.70.1.3".parse().unwrap(), 5432)];
        let rules = rules_script(
            "t",
            &ports,
            &["127.70.1.2:4567".parse().unwrap()].into(),
            &BTreeSet::from([105]),
            &allowed,
        );
        let expected = "add table inet t
delete table inet t
table inet t {
 chain node {
  meta skuid 0 ip saddr 127.0.0.1 accept
  meta skuid 105 accept
  reject with tcp reset
 }
 chain clients {
  ip saddr 10.0.0.0/8 accept
  ip6 saddr 2001:db8::5/128 accept
  jump node
 }
 chain output {
  type filter hook output priority 0; policy accept;
  ip daddr 127.70.1.2 tcp dport 5432 jump clients
  ip daddr 127.70.1.3 tcp dport 5432 jump clients
  ip daddr 127.70.1.2 tcp dport 4567 tcp flags syn jump node
 }
}
";
        assert_eq!(rules, expected);
    }
}
