//! Where KeyDB differs from Redis 7: it is a Redis 6.2, and all of its nodes can accept writes.
//!
//! Such nodes **merge** what they get from each other, so one that comes back with old data brings back what was deleted meanwhile.
//! Therefore only the node that begins a cluster reads its snapshot. Every other one starts empty and without a port, copies the
//! data, and only then replaces its snapshot and listens. They keep no append-only file: KeyDB cannot read back the writes of other
//! nodes from it.
//!
//! A node is told only of others that listen: if its first connection to one fails, KeyDB 6.3.4 closes file descriptor 0, which by the
//! second time belongs to a client or a replica.

use super::{
    Flavour, RedisFamily,
    config::{self, DUMP, Line},
    connect::{Session, admin, admin_at, admin_within},
    info::Info,
    replicate,
};
use crate::{
    common::{remove_file, served_instance},
    http::NO_SERVER,
    staged::STILL,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node, Service, Upstream},
    multi_primary::{BeginsAlone, Membership, MultiPrimary},
    progress::Progress,
    runtime::InstanceState,
};
use mainstay_model::{
    Error,
    node::{EngineState, Observed, Position},
    text::count,
};
use redis::{aio::MultiplexedConnection, cmd};
use std::{
    collections::BTreeMap,
    fs::File,
    io::{BufRead, BufReader, Read},
    net::IpAddr,
    path::PathBuf,
    time::UNIX_EPOCH,
};

pub(super) const NAME: &str = "keydb";
pub(super) const FLAVOUR: Flavour = Flavour {
    name: NAME,
    title: "KeyDB",
    purpose: "A fork of Redis in which all nodes can accept writes. No longer maintained; prefer Valkey.",
    install_hint: "install the packages keydb-server and keydb-tools, 6.3 or later, from the repository of keydb.dev",
    install_command: "sudo apt install keydb-server keydb-tools",
    version_field: "redis_version",
    users: &["keydb", "nobody"],
    oldest: [6, 3],
};
pub(super) const TESTED: &str = "All three modes were tested by hand with 6.3.4 built from its source; automatic tests run Redis in its \
    place, without the mode multi-primary. KeyDB is no longer maintained: to move to Valkey, restore a backup to a Valkey cluster.";

/// The append-only file, in the data directory.
pub(super) const LOG: &str = "appendonly.aof";
/// The snapshot of a node that has not copied all data yet.
const HALF_COPY: &str = "joining.rdb";
/// A setting by which `first_service` says that the node reads its snapshot.
const BEGINS: &str = "begins";
const COPYING: &str = "it is copying the data of the other nodes";

/// Scripts of `KEYDB.CRON` run without the rights of a user.
pub(super) const USER_RIGHTS: &str = "~* &* +@all -@admin -migrate -restore-asking -rreplay -keydb.mvccrestore -keydb.cron +role \
    +lastsave +slowlog +latency +client|id +client|info +client|list +client|getname +client|setname +client|reply +client|tracking \
    +client|unblock";

pub(super) fn is(node: &Node) -> bool {
    node.plan.engine == NAME
}

pub(super) fn knows(setting: &str) -> bool {
    const LATER: [&str; 7] = [
        "appenddirname",
        "busy-reply-threshold",
        "enable-debug-command",
        "io-threads",
        "latency-tracking",
        "shutdown-on-sigterm",
        "shutdown-timeout",
    ];
    !LATER.contains(&setting) && !setting.contains("listpack")
}

/// Later lines win.
pub(super) fn adapt(node: &Node, lines: &mut Vec<Line>) {
    lines.retain(|(name, _)| knows(name));
    // The default that Mainstay lists; KeyDB's own is 16.
    lines.insert(0, ("maxmemory-samples", "5".into()));
    lines.push(("enable-motd", "no".into()));
    if node.plan.peers.is_none() || node.exposure == Exposure::Isolated {
        return;
    }
    let own = [("appendonly", "no"), ("save", "60 1"), ("multi-master", "yes"), ("active-replica", "yes")];
    lines.extend(own.map(|(name, value)| (name, value.into())));
    if !node.plan.settings.contains_key(BEGINS) {
        lines.extend([("dbfilename", HALF_COPY.into()), ("port", "0".into())]);
    }
}

pub(super) async fn drop_half_copy(node: &Node) -> Result<()> {
    match node.plan.peers.is_some() && node.runtime.inspect(&served_instance(node)).await?.state != InstanceState::Running {
        true => remove_file(&node.paths.data.join(HALF_COPY)).await,
        false => Ok(()),
    }
}

/// A node without a snapshot counts as an unfinished copy.
pub(super) async fn save_first_snapshot(node: &Node) -> Result<()> {
    match node.plan.peers.is_some() && !node.paths.data.join(DUMP).is_file() {
        true => admin_within(node, STILL).await?.ask("writing a snapshot", &cmd("SAVE")).await,
        false => Ok(()),
    }
}

/// Says how many members of a snapshot have a time of `EXPIREMEMBER`, if any do. KeyDB writes each as a field of its own
/// between the keys, which other servers skip.
pub(super) async fn lost_member_expiries(snapshot: PathBuf) -> Result<Option<String>> {
    let found = tokio::task::spawn_blocking(move || member_expiries(BufReader::with_capacity(1 << 20, File::open(snapshot)?)));
    let found = found.await.map_err(Error::internal)??;
    let lost = "set with KeyDB's EXPIREMEMBER cannot be kept, so these members would stay for ever";
    Ok((found > 0).then(|| format!("{} {lost}", count(found, "expiry time"))))
}

fn member_expiries(mut snapshot: impl BufRead) -> std::io::Result<u64> {
    const FIELD: u8 = 0xfa;
    // With its length. It is too short to be compressed.
    const FIELD_NAME: &[u8] = b"\x13keydb-subexpire-key";
    let (mut found, mut name) = (0, vec![]);
    while snapshot.skip_until(FIELD)? > 0 {
        loop {
            name.clear();
            snapshot.by_ref().take(FIELD_NAME.len() as u64).read_until(FIELD, &mut name)?;
            if name.last() != Some(&FIELD) {
                break;
            }
        }
        found += u64::from(name == FIELD_NAME);
    }
    Ok(found)
}

/// A node has joined when its snapshot has the usual name, which it gets last.
pub(super) async fn observe(seen: Observed, link: &mut MultiplexedConnection) -> Observed {
    let name = cmd("CONFIG").arg("GET").arg("dbfilename").query_async::<Vec<String>>(link).await;
    match name.map(|answer| answer.iter().any(|word| word == DUMP)) {
        Ok(true) => seen,
        Ok(false) => Observed {
            state: EngineState::Starting,
            detail: Some(COPYING.into()),
            trouble: Some(format!("a node is not ready: {COPYING}")),
            ..seen
        },
        Err(e) => Observed::unknown(seen.at, format!("the server did not answer a command: {e}")),
    }
}

/// The addresses that a node replicates from, each with whether all of that node's data has arrived.
fn links(info: &Info) -> BTreeMap<String, bool> {
    let link = |at: usize| {
        let field = |name: &str| info.text(&if at == 0 { format!("master_{name}") } else { format!("master_{at}_{name}") });
        Some((format!("{}:{}", field("host")?, field("port")?), field("link_status") == Some("up")))
    };
    (0..).map_while(link).collect()
}

fn address(node: &Upstream) -> String {
    format!("{}:{}", node.address, node.port)
}

/// Those that listen.
async fn running(node: &Node) -> Result<Vec<(&Upstream, Session)>> {
    let mut all = vec![];
    for peer in node.plan.peers.iter().flatten() {
        match admin_at(node, peer).await {
            Ok(session) => all.push((peer, session)),
            Err(e) if e.code == NO_SERVER => {}
            Err(e) => return Err(e),
        }
    }
    Ok(all)
}

/// Following already is done.
async fn follow(session: &mut Session, address: IpAddr, port: u16) -> Result<()> {
    session.ask("following another node", cmd("REPLICAOF").arg(address.to_string()).arg(port)).await
}

async fn admit(node: &Node) -> Result<()> {
    let (mut own, others) = (admin_within(node, STILL).await?, running(node).await?);
    for (peer, _) in &others {
        follow(&mut own, peer.address, peer.port).await?;
    }
    let links = links(&own.info().await?);
    let has_all = !others.is_empty() && others.iter().all(|(peer, _)| links.get(&address(peer)) == Some(&true));
    // Refused while another snapshot is being written; this is called again.
    if !has_all || own.ask::<()>("writing a snapshot", &cmd("SAVE")).await.is_err() {
        return Ok(());
    }
    own.ask::<()>("opening its port", cmd("CONFIG").arg("SET").arg("port").arg(node.plan.port)).await?;
    // Of two nodes that join at once, the later one finds the other now.
    for (peer, mut other) in running(node).await? {
        follow(&mut own, peer.address, peer.port).await?;
        follow(&mut other, node.plan.address, node.plan.port).await?;
    }
    match tokio::fs::rename(node.paths.data.join(HALF_COPY), node.paths.data.join(DUMP)).await {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(e.into()),
        _ => own.ask("naming its snapshot", cmd("CONFIG").arg("SET").arg("dbfilename").arg(DUMP)).await,
    }
}

#[async_trait]
impl MultiPrimary for RedisFamily {
    fn notes(&self) -> &'static [&'static str] {
        &[
            "Every node accepts writes and sends them to the others afterwards. If two nodes change one key, they may keep different values.",
            "A node that crashes loses the writes that it had not sent yet. If all nodes crash, up to a minute of writes is lost.",
            "A node that starts again copies all data from the others. A restore stops all nodes, as they would merge old data back in.",
        ]
    }

    fn begins_alone(&self) -> Option<&dyn BeginsAlone> {
        Some(self)
    }

    async fn join(&self, node: &Node, _member: &Upstream, _progress: &Progress) -> Result<()> {
        replicate::bootstrap(node).await
    }

    async fn admit(&self, node: &Node) -> Result<()> {
        admit(node).await.or_else(|e| if e.is_transient() { Ok(()) } else { Err(e) })
    }

    async fn leave(&self, node: &Node, leaving: &Upstream) -> Result<()> {
        let others = running(node).await?.into_iter().map(|(_, session)| session);
        for mut session in others.chain(super::connect::admin_if_running(node).await?).collect::<Vec<_>>() {
            if links(&session.info().await?).contains_key(&address(leaving)) {
                session
                    .ask::<()>("forgetting a node", cmd("REPLICAOF").arg("REMOVE").arg(leaving.address.to_string()).arg(leaving.port))
                    .await?;
            }
        }
        Ok(())
    }

    async fn membership(&self, node: &Node) -> Result<Membership> {
        let links = links(&admin(node).await?.info().await?);
        let linked = node.plan.peers.iter().flatten().filter(|peer| links.get(&address(peer)) == Some(&true));
        Ok(Membership { serves: true, others: linked.map(|peer| peer.name.clone()).collect(), position: None, detail: None })
    }
}

#[async_trait]
impl BeginsAlone for RedisFamily {
    fn first_service(&self, node: &Node) -> Service {
        let mut first = node.clone();
        first.plan.settings.insert(BEGINS.into(), String::new());
        config::service(self.flavour, &first)
    }

    /// The nodes have no common count of writes, but share a host and its clock.
    async fn last_position(&self, node: &Node) -> Result<Position> {
        let written = match std::fs::metadata(node.paths.data.join(DUMP)) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound && super::role::file(&node.paths.data).is_file() => {
                return Err(Error::conflict("copy_incomplete", format!("{} had not copied all data yet", node.plan.name)));
            }
            found => found?.modified()?,
        };
        let micros = written.duration_since(UNIX_EPOCH).map_err(Error::internal)?.as_micros() as u64;
        Ok(Position {
            history: node.plan.cluster.to_string(),
            text: format!("snapshot of {}", mainstay_model::Time(micros as i64)),
            bytes: micros,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{Rng, SeedableRng, rngs::StdRng};

    #[test]
    fn expiry_times_of_members_are_found_between_any_bytes() {
        let mut random = StdRng::seed_from_u64(mainstay_testkit::next_seed());
        for members in 0..50 {
            let mut file = vec![];
            for _ in 0..members {
                file.extend((0..random.next_u32() % 30).map(|_| [0xfa, 0x13, b'k'][random.next_u32() as usize % 3]));
                file.extend(b"\xfa\x13keydb-subexpire-key\x01m\xfa\x14keydb-subexpire-when\x011");
            }
            file.extend(b"\x13keydb-subexpire-key\xfa\x13keydb");
            assert_eq!(member_expiries(BufReader::with_capacity(7, &file[..])).unwrap(), members);
        }
    }

    #[test]
    fn every_link_of_a_node_is_read() {
        let info = Info::parse(
            "role:active-replica\r\nmaster_global_link_status:down\r\nmaster_host:127.0.0.3\r\nmaster_port:3\r\nmaster_link_status:up\r\n\
             master_1_host:127.0.0.2\r\nmaster_1_port:2\r\nmaster_1_link_status:down\r\n",
        );
        assert_eq!(links(&info), BTreeMap::from([("127.0.0.2:2".into(), false), ("127.0.0.3:3".into(), true)]));
        assert!(links(&Info::parse("role:master\r\nmaster_replid:a\r\n")).is_empty());
    }
}
