//! Protects the nodes' own ports. Clients connect through the endpoint, which checks the allow
//! list. But every process on this machine can also reach the nodes directly. With root rights,
//! `nft` rules apply the allow list there too, with one table for each cluster. Otherwise, clients
//! still have to log in. The rules close ports between nodes that ask for no login to other users,
//! also without an allow list.

use crate::{
    agent::Agent,
    host::{
        files::read_json,
        firewall_inputs::{Guard, Table},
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

const PROGRAMS: [&str; 3] = ["/usr/sbin/nft", "/sbin/nft", "/usr/bin/nft"];

impl Agent {
    /// If this is not possible, the endpoint still checks the allow list.
    pub(crate) async fn guard_ports(&self, route: &ClusterRoute) {
        let mut guarded = self.firewalls.lock().await;
        let mut guard = Guard::of_route(route);
        self.set_rules(&route.cluster, &mut guard).await;
        guarded.insert(route.cluster.clone(), guard);
    }

    /// Before a node starts.
    pub(crate) async fn guard_node(&self, plan: &NodePlan) {
        let mut guarded = self.firewalls.lock().await;
        let first = || Guard {
            allow_list: plan.allow_list.clone(),
            pooled: None,
            has_extra_endpoint: false,
            has_route: false,
            table: Table::NotNeeded,
        };
        self.set_rules(&plan.cluster, guarded.entry(plan.cluster.clone()).or_insert_with(first))
            .await;
    }

    /// After a node has come or gone. A rule that is left would shut out the next cluster that gets
    /// the node's address.
    pub(crate) async fn guard_again(&self, cluster: &ClusterId) {
        let mut guarded = self.firewalls.lock().await;
        let Some(guard) = guarded.get_mut(cluster) else { return };
        let is_gone = !guard.has_route && self.registry.ids_of(cluster).is_empty();
        if is_gone {
            guard.allow_list.clear();
        }
        self.set_rules(cluster, guard).await;
        if is_gone {
            guarded.remove(cluster);
        }
    }

    /// Puts back the tables that are missing. Returns the clusters for which that failed, and why.
    pub(crate) async fn check_firewall(&self) -> BTreeMap<ClusterId, String> {
        let mut problems = BTreeMap::new();
        let may_need_table = |(cluster, guard): (&ClusterId, &Guard)| {
            (guard.table != Table::NotNeeded).then(|| cluster.clone())
        };
        let clusters: Vec<ClusterId> =
            self.firewalls.lock().await.iter().filter_map(may_need_table).collect();
        if clusters.is_empty() {
            return problems;
        }
        // If the tables cannot be listed, setting them tells why.
        let Some(present) =
            tables(&*self.config.runtime).await.unwrap_or_else(|_| Some(BTreeSet::new()))
        else {
            return problems;
        };
        for cluster in clusters {
            let is_present = present.contains(&table(&self.installation, &cluster));
            let mut guarded = self.firewalls.lock().await;
            let Some(guard) = guarded.get_mut(&cluster) else { continue };
            match guard.table {
                Table::Set if is_present => continue,
                Table::Set => {
                    tracing::warn!(%cluster, "the firewall rules for the nodes' own ports were removed, and are set again")
                }
                // There is nothing to remove.
                Table::Unknown if !is_present => guard.table = Table::NotNeeded,
                _ => {}
            }
            self.set_rules(&cluster, guard).await;
            if let Table::Failed(reason) = &guard.table {
                problems.insert(cluster, reason.clone());
            }
        }
        problems
    }

    async fn set_rules(&self, cluster: &ClusterId, guard: &mut Guard) {
        let name = table(&self.installation, cluster);
        let set = match self.rules(&name, cluster, guard).await {
            Ok(Some(script)) => apply(&*self.config.runtime, script).await.map(|()| Table::Set),
            Ok(None) if guard.table == Table::NotNeeded => return,
            Ok(None) => Ok(self.remove_table(cluster).await),
            Err(e) => Err(e),
        };
        let state = set.unwrap_or_else(|e| Table::Failed(clean(&e.message)));
        if let Table::Failed(reason) = &state
            && state != guard.table
        {
            tracing::warn!(%cluster, "the firewall rules for the nodes' own ports could not be set: {reason}");
        }
        guard.table = state;
    }

    async fn remove_table(&self, cluster: &ClusterId) -> Table {
        let Err(e) =
            apply(&*self.config.runtime, removal(&table(&self.installation, cluster))).await
        else {
            return Table::NotNeeded;
        };
        tracing::warn!(%cluster, "the firewall rules for the nodes' own ports could not be removed: {e}");
        Table::Unknown
    }

    /// For a user that the rules did not know yet. Without ports to guard there is no table, and
    /// nothing to do.
    pub(crate) async fn allow_user(&self, cluster: &ClusterId, user: &Owner) {
        let rule = format!(
            "insert rule inet {} node meta skuid {} accept\n",
            table(&self.installation, cluster),
            user.uid()
        );
        let _ = apply(&*self.config.runtime, rule).await;
    }

    pub(crate) async fn free_ports(&self, cluster: &ClusterId) {
        self.firewalls.lock().await.remove(cluster);
        self.remove_table(cluster).await;
    }

    /// `None` if the cluster needs no table.
    async fn rules(
        &self,
        table: &str,
        cluster: &ClusterId,
        guard: &Guard,
    ) -> Result<Option<String>> {
        let plans: Vec<_> = self
            .registry
            .ids_of(cluster)
            .iter()
            .filter_map(|id| self.registry.get(id).ok())
            .map(|r| r.plan)
            .collect();
        let private = self.private_ports(&plans);
        if guard.allow_list.is_empty() && private.is_empty() {
            return Ok(None);
        }
        // While the extra endpoint is off, a port that is also a peer port stays open: an SSH
        // tunnel to it is then the only way to a management page.
        let guards_extra_ports = guard.has_extra_endpoint
            || plans.iter().any(|plan| {
                let address = SocketAddr::new(plan.address, plan.port);
                self.extra_address(&plan.engine, &plan.id, address).is_some()
            });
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
        let far: Vec<_> = self
            .remote_nodes
            .lock()
            .iter()
            .filter(|far| far.cluster == *cluster)
            .map(|far| far.address)
            .collect();
        users.extend(
            users::ALL
                .iter()
                .filter_map(|runs| self.own_user(cluster, *runs))
                .map(|owner| owner.uid()),
        );
        users.extend(Owner::for_user(self.config.engine_user.as_deref())?.map(|owner| owner.uid()));
        users.extend(
            self.pooler_dir(cluster).metadata().ok().map(|dir| dir.uid()).filter(|uid| *uid != 0),
        );
        ports.extend(far.iter().map(|address| (address.ip(), address.port())));
        if guards_extra_ports {
            let extra: Vec<_> =
                ports.iter().map(|(ip, port)| (*ip, extra_endpoint::node_port(*port))).collect();
            ports.extend(extra);
        }
        let inner =
            guard.pooled.iter().flat_map(|pooled| [&pooled.pooler, &pooled.pooler_upstream]);
        ports.extend(inner.filter_map(|at| Some((at.host.parse::<IpAddr>().ok()?, at.port))));
        ports.retain(|_| !guard.allow_list.is_empty());
        Ok(Some(rules(table, &ports, &private, &users, &guard.allow_list)))
    }

    /// Ports between nodes that ask for no login: of these nodes, and of their peers on other
    /// hosts.
    fn private_ports(&self, plans: &[NodePlan]) -> BTreeSet<SocketAddr> {
        let has_peers = |plan: &&NodePlan| plan.peers.is_some() || plan.shard.is_some();
        let Some(one) =
            plans.iter().find(has_peers).filter(|one| !self.peer_ports(&one.engine).require_auth)
        else {
            return BTreeSet::new();
        };
        let mut nodes: Vec<_> =
            plans.iter().map(|plan| (plan.id.clone(), (plan.address, plan.port).into())).collect();
        nodes.extend(
            self.remote_nodes
                .lock()
                .iter()
                .filter(|far| far.cluster == one.cluster)
                .map(|far| (far.node.clone(), far.address)),
        );
        nodes
            .into_iter()
            .flat_map(|(node, address)| self.peer_addresses(&one.engine, &node, address))
            .collect()
    }
}

/// Removes all rules of a data directory. For use after its engines were stopped.
pub async fn free_all_ports(runtime: &dyn Runtime, data_dir: &Path) -> Result<()> {
    let Some(installation) =
        read_json::<Installation>(&data_dir.join("agent").join(crate::INSTALLATION))?
    else {
        return Ok(());
    };
    let present = tables(runtime).await?.unwrap_or_default();
    let script: String = present
        .iter()
        .filter(|name| name.starts_with(&prefix(&installation)))
        .map(|name| removal(name))
        .collect();
    if script.is_empty() { Ok(()) } else { apply(runtime, script).await }
}

/// The names of the tables in the kernel. `None` as for [`nft`].
async fn tables(runtime: &dyn Runtime) -> Result<Option<BTreeSet<String>>> {
    let Some(listed) =
        nft(runtime, vec!["list".into(), "tables".into(), "inet".into()], String::new()).await?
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

fn prefix(installation: &Installation) -> String {
    format!("mainstay_{}_", &installation.id[..8.min(installation.id.len())])
}

fn table(installation: &Installation, cluster: &ClusterId) -> String {
    format!("{}{cluster}", prefix(installation))
}

/// Also works if the table does not exist.
fn removal(table: &str) -> String {
    format!("add table inet {table}\ndelete table inet {table}\n")
}

/// Mainstay and the gateway connect from this address.
const OWN: Ipv4Addr = Ipv4Addr::LOCALHOST;

fn rules(
    table: &str,
    ports: &[(IpAddr, u16)],
    private: &BTreeSet<SocketAddr>,
    users: &BTreeSet<u32>,
    allowed: &[AllowEntry],
) -> String {
    let family = |v4: bool| if v4 { "ip" } else { "ip6" };
    let mut out = removal(table);
    let _ = writeln!(
        out,
        "table inet {table} {{\n chain node {{\n  meta skuid 0 ip saddr {OWN} accept"
    );
    for user in users {
        let _ = writeln!(out, "  meta skuid {user} accept");
    }
    out.push_str("  reject with tcp reset\n }\n chain clients {\n");
    for entry in allowed {
        let _ =
            writeln!(out, "  {} saddr {} accept", family(entry.cidr.addr().is_ipv4()), entry.cidr);
    }
    out.push_str(
        "  jump node\n }\n chain output {\n  type filter hook output priority 0; policy accept;\n",
    );
    for (address, port) in ports {
        let _ = writeln!(
            out,
            "  {} daddr {address} tcp dport {port} jump clients",
            family(address.is_ipv4())
        );
    }
    // Only first packets: those that the kernel sends for a closed connection belong to no user.
    for at in private {
        // A server that shares this address with other nodes listens at all addresses.
        let to = if at.ip() == OWN {
            "oifname lo".into()
        } else {
            format!("{} daddr {}", family(at.is_ipv4()), at.ip())
        };
        let _ = writeln!(out, "  {to} tcp dport {} tcp flags syn jump node", at.port());
    }
    out + " }\n}\n"
}

async fn apply(runtime: &dyn Runtime, script: String) -> Result<()> {
    match nft(runtime, vec!["-f".into(), "-".into()], script).await? {
        Some(out) if out.status != 0 => {
            Err(Error::failed(ErrorCode::Nft, format!("nft: {}", out.stderr.trim())))
        }
        _ => Ok(()),
    }
}

/// `None` if `nft` is missing or not permitted.
async fn nft(
    runtime: &dyn Runtime,
    args: Vec<String>,
    input: String,
) -> Result<Option<ToolOutput>> {
    let program = PROGRAMS.iter().map(Path::new).find(|path| path.exists());
    let Some(program) = program.filter(|_| is_root()) else { return Ok(None) };
    let exec = ToolCommand { stdin: input.into_bytes(), ..ToolCommand::new(program.into(), args) };
    runtime.exec(exec).await.map(Some)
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
        let rules = rules(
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
