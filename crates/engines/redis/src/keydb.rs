//! Where KeyDB differs from Redis 7: it is a Redis 6.2, and all of its nodes can accept writes.
//!
//! Such nodes **merge** what they get from each other, so one that comes back with old data brings
//! back what was deleted meanwhile. Therefore only the node that begins a cluster reads its
//! snapshot. Every other one starts empty and without a port, copies the data, and only then
//! replaces its snapshot and listens. They keep no append-only file: KeyDB cannot read back the
//! writes of other nodes from it.
//!
//! A node is told only of others that listen: if its first connection to one fails, KeyDB 6.3.4
//! closes file descriptor 0, which by the second time belongs to a client or a replica.

use crate::{flavour::Flavour, names::DUMP, parameters::Line};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    files,
    install::DistroPackages,
};
use mainstay_model::{
    Error,
    node::{EngineState, NodeObservation},
    text::pluralize,
};
use redis::{aio::MultiplexedConnection, cmd};
use std::{
    io::{BufRead, BufReader, Read},
    path::PathBuf,
};

pub(super) const NAME: &str = "keydb";
pub(super) const FLAVOUR: Flavour = Flavour {
    name: NAME,
    title: "KeyDB",
    purpose: "A fork of Redis in which all nodes can accept writes. No longer maintained; prefer Valkey.",
    install_hint: "install KeyDB 6.3 or later with its tools from the repository of keydb.dev",
    packages: DistroPackages::NONE,
    version_field: "redis_version",
    users: &["keydb", "nobody"],
    oldest: [6, 3],
};
pub(super) const TESTED: &str = "All three modes were tested by hand with 6.3.4 built from its source; automatic tests run Redis in its \
    place, without the mode multi-primary. KeyDB is no longer maintained: to move to Valkey, restore a backup to a Valkey cluster.";

/// The append-only file, in the data directory.
pub(super) const LOG: &str = "appendonly.aof";
/// The snapshot of a node that has not copied all data yet.
pub(super) const HALF_COPY: &str = "joining.rdb";
/// A setting by which `bootstrap_service` says that the node reads its snapshot.
pub(super) const BEGINS: &str = "begins";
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
    let own = [
        ("appendonly", "no"),
        ("save", "60 1"),
        ("multi-master", "yes"),
        ("active-replica", "yes"),
    ];
    lines.extend(own.map(|(name, value)| (name, value.into())));
    if !node.plan.settings.contains_key(BEGINS) {
        lines.extend([("dbfilename", HALF_COPY.into()), ("port", "0".into())]);
    }
}

/// Says how many members of a snapshot have a time of `EXPIREMEMBER`, if any do. KeyDB writes each
/// as a field of its own between the keys, which other servers skip.
pub(super) async fn lost_member_expiries(snapshot: PathBuf) -> Result<Option<String>> {
    let found = tokio::task::spawn_blocking(move || {
        member_expiries(BufReader::with_capacity(1 << 20, files::open(snapshot)?))
    });
    let found = found.await.map_err(Error::internal)??;
    let lost = "set with KeyDB's EXPIREMEMBER cannot be kept, so these members would stay for ever";
    Ok((found > 0).then(|| format!("{} {lost}", pluralize(found, "expiry time"))))
}

fn member_expiries(mut snapshot: impl BufRead) -> std::io::Result<u64> {
    const FIELD: u8 = 0xfa;
    // With its length. It is too short to be compressed.
    const FIELD_NAME: &[u8] = b"\x13keydb-subexpire-key";
    let mut found = 0;
    let mut name = vec![];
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
pub(super) async fn observe(
    seen: NodeObservation,
    link: &mut MultiplexedConnection,
) -> NodeObservation {
    let name = cmd("CONFIG").arg("GET").arg("dbfilename").query_async::<Vec<String>>(link).await;
    match name.map(|answer| answer.iter().any(|word| word == DUMP)) {
        Ok(true) => seen,
        Ok(false) => NodeObservation {
            state: EngineState::Starting,
            detail: Some(COPYING.into()),
            post_start_problem: Some(format!("a node is not ready: {COPYING}")),
            ..seen
        },
        Err(e) => {
            NodeObservation::unknown(seen.at, format!("the server did not answer a command: {e}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::info::Info;
    use crate::keydb_members::links;
    use rand::{Rng, SeedableRng, rngs::StdRng};
    use std::collections::BTreeMap;

    #[test]
    fn expiry_times_of_members_are_found_between_any_bytes() {
        let mut random = StdRng::seed_from_u64(mainstay_testkit::next_seed());
        for members in 0..50 {
            let mut file = vec![];
            for _ in 0..members {
                file.extend(
                    (0..random.next_u32() % 30)
                        .map(|_| [0xfa, 0x13, b'k'][random.next_u32() as usize % 3]),
                );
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
        assert_eq!(
            links(&info),
            BTreeMap::from([("127.0.0.2:2".into(), false), ("127.0.0.3:3".into(), true)])
        );
        assert!(links(&Info::parse("role:master\r\nmaster_replid:a\r\n")).is_empty());
    }
}
