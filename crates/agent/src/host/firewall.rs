//! Protects the nodes' own ports. Clients connect through the endpoint, which checks the allow list. But every process
//! on this machine can also reach the nodes directly. With root rights, `nft` rules apply the allow list there too,
//! with one table for each cluster. Otherwise, clients still have to log in. The rules close ports between nodes that ask for no
//! login to other users, also without an allow list.

use crate::{
    agent::Agent,
    host::{
        files::read_json,
        installation::Installation,
        owner::{Owner, is_root},
        users,
    },
};
use mainstay_drivers::{
    engine::NodePlan,
    runtime::{Exec, ExecOutput, Runtime},
};
use mainstay_model::{AllowEntry, ClusterId, Error, ErrorCode, Result, route::ClusterRoute};
use std::{
    collections::BTreeSet,
    fmt::Write,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    os::unix::fs::MetadataExt,
    path::Path,
};

const PROGRAMS: [&str; 3] = ["/usr/sbin/nft", "/sbin/nft", "/usr/bin/nft"];

impl Agent {
    /// If this is not possible, the endpoint still checks the allow list.
    pub(crate) async fn guard_ports(&self, route: &ClusterRoute, engine: &str) {
        let mut guarded = self.guarded.lock().await;
        self.set_rules(route, engine).await;
        guarded.remove(&route.cluster);
        if !route.allow_list.is_empty() || !self.peer_ports(engine).have_login {
            guarded.insert(route.cluster.clone(), (route.clone(), engine.into()));
        }
    }

    /// After a node has come or gone. A rule that is left would shut out the next cluster that gets the node's address.
    pub(crate) async fn guard_again(&self, cluster: &ClusterId) {
        if let Some((route, engine)) = self.guarded.lock().await.get(cluster) {
            self.set_rules(route, engine).await;
        }
    }

    async fn set_rules(&self, route: &ClusterRoute, engine: &str) {
        let set = async {
            let script = self.rules(&table(&self.installation, &route.cluster), route, engine).await?;
            apply(&*self.parts.runtime, script).await
        };
        if let Err(e) = set.await {
            tracing::warn!(cluster = %route.cluster, "the firewall rules for the nodes' own ports could not be set: {e}");
        }
    }

    /// For a user that the rules did not know yet. Without ports to guard there is no table, and nothing to do.
    pub(crate) async fn allow_user(&self, cluster: &ClusterId, user: &Owner) {
        let rule = format!("insert rule inet {} node meta skuid {} accept\n", table(&self.installation, cluster), user.uid());
        let _ = apply(&*self.parts.runtime, rule).await;
    }

    pub(crate) async fn free_ports(&self, cluster: &ClusterId) {
        self.guarded.lock().await.remove(cluster);
        if let Err(e) = apply(&*self.parts.runtime, removal(&table(&self.installation, cluster))).await {
            tracing::warn!(%cluster, "the firewall rules for the nodes' own ports could not be removed: {e}");
        }
    }

    async fn rules(&self, table: &str, route: &ClusterRoute, engine: &str) -> Result<String> {
        let plans: Vec<_> = self.registry.all().into_iter().map(|r| r.plan).filter(|plan| plan.cluster == route.cluster).collect();
        let private = self.private_ports(&plans, engine);
        if route.allow_list.is_empty() && private.is_empty() {
            return Ok(removal(table));
        }
        let (mut ports, mut users) = (vec![], BTreeSet::new());
        for plan in plans {
            // Replicas connect to their primary as the node's OS user.
            users.extend(Owner::of(self.node(&plan).await?.installed.user.as_deref())?.map(|owner| owner.uid()));
            ports.push((plan.address, plan.port));
        }
        let far: Vec<_> = self.far_nodes.lock().iter().filter(|far| far.cluster == route.cluster).map(|far| far.address).collect();
        users.extend(users::ALL.iter().filter_map(|runs| self.own_user(&route.cluster, *runs)).map(|owner| owner.uid()));
        users.extend(Owner::of(self.parts.engine_user.as_deref())?.map(|owner| owner.uid()));
        users.extend(self.pooler_dir(&route.cluster).metadata().ok().map(|dir| dir.uid()).filter(|uid| *uid != 0));
        ports.extend(far.iter().map(|address| (address.ip(), address.port())));
        let inner = route.pooled.iter().flat_map(|pooled| [&pooled.pooler, &pooled.back]);
        ports.extend(inner.filter_map(|at| Some((at.host.parse::<IpAddr>().ok()?, at.port))));
        ports.retain(|_| !route.allow_list.is_empty());
        Ok(rules(table, &ports, &private, &users, &route.allow_list))
    }

    /// Ports between nodes that ask for no login: of these nodes, and of their peers on other hosts.
    fn private_ports(&self, plans: &[NodePlan], engine: &str) -> BTreeSet<SocketAddr> {
        let has_peers = |plan: &&NodePlan| plan.peers.is_some() || plan.shard.is_some();
        let Some(one) = plans.iter().find(has_peers).filter(|_| !self.peer_ports(engine).have_login) else { return BTreeSet::new() };
        let mut nodes: Vec<_> = plans.iter().map(|plan| (plan.id.clone(), (plan.address, plan.port).into())).collect();
        nodes.extend(self.far_nodes.lock().iter().filter(|far| far.cluster == one.cluster).map(|far| (far.node.clone(), far.address)));
        nodes.into_iter().flat_map(|(node, address)| self.peer_addresses(engine, &node, address)).collect()
    }
}

/// Removes all rules of a data directory. For use after its engines were stopped.
pub async fn free_all_ports(runtime: &dyn Runtime, data_dir: &Path) -> Result<()> {
    let Some(installation) = read_json::<Installation>(&data_dir.join("agent").join(crate::INSTALLATION))? else { return Ok(()) };
    let Some(listed) = nft(runtime, vec!["list".into(), "tables".into(), "inet".into()], String::new()).await? else { return Ok(()) };
    let text = String::from_utf8_lossy(&listed.stdout).into_owned();
    let ours = |line: &&str| line.starts_with(&prefix(&installation));
    let script: String = text.lines().filter_map(|line| line.strip_prefix("table inet ")).filter(ours).map(removal).collect();
    if script.is_empty() { Ok(()) } else { apply(runtime, script).await }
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

fn rules(table: &str, ports: &[(IpAddr, u16)], private: &BTreeSet<SocketAddr>, users: &BTreeSet<u32>, allowed: &[AllowEntry]) -> String {
    let family = |v4: bool| if v4 { "ip" } else { "ip6" };
    let mut out = removal(table);
    let _ = writeln!(out, "table inet {table} {{\n chain node {{\n  meta skuid 0 ip saddr {OWN} accept");
    for user in users {
        let _ = writeln!(out, "  meta skuid {user} accept");
    }
    out.push_str("  reject with tcp reset\n }\n chain clients {\n");
    for entry in allowed {
        let _ = writeln!(out, "  {} saddr {} accept", family(entry.cidr.addr().is_ipv4()), entry.cidr);
    }
    out.push_str("  jump node\n }\n chain output {\n  type filter hook output priority 0; policy accept;\n");
    for (address, port) in ports {
        let _ = writeln!(out, "  {} daddr {address} tcp dport {port} jump clients", family(address.is_ipv4()));
    }
    // Only first packets: those that the kernel sends for a closed connection belong to no user.
    for at in private {
        // A server that shares this address with other nodes listens at all addresses.
        let to = if at.ip() == OWN { "oifname lo".into() } else { format!("{} daddr {}", family(at.is_ipv4()), at.ip()) };
        let _ = writeln!(out, "  {to} tcp dport {} tcp flags syn jump node", at.port());
    }
    out + " }\n}\n"
}

async fn apply(runtime: &dyn Runtime, script: String) -> Result<()> {
    match nft(runtime, vec!["-f".into(), "-".into()], script).await? {
        Some(out) if out.status != 0 => Err(Error::failed(ErrorCode::Nft, format!("nft: {}", out.stderr.trim()))),
        _ => Ok(()),
    }
}

/// `None` if `nft` is missing or not permitted.
async fn nft(runtime: &dyn Runtime, args: Vec<String>, input: String) -> Result<Option<ExecOutput>> {
    let program = PROGRAMS.iter().map(Path::new).find(|path| path.exists());
    let Some(program) = program.filter(|_| is_root()) else { return Ok(None) };
    let exec = Exec { stdin: input.into_bytes(), ..Exec::new(program.into(), args) };
    runtime.exec(exec).await.map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_for_mainstay_the_engines_and_the_list() {
        let allowed: Vec<_> = ["10.0.0.0/8", "2001:db8::5"].iter().map(|text| AllowEntry::parse(text, "", 0).unwrap()).collect();
        let ports = [("127.70.1.2".parse().unwrap(), 5432), ("127.70.1.3".parse().unwrap(), 5432)];
        let rules = rules("t", &ports, &["127.70.1.2:4567".parse().unwrap()].into(), &BTreeSet::from([105]), &allowed);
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
