//! How KeyDB differs from Redis 7: it is based on Redis 6.2, and all of its nodes can accept
//! writes.
//!
//! Such nodes **merge** what they get from each other, so one that restarts with old data brings
//! back keys that were deleted meanwhile. Therefore only the node that bootstraps a cluster loads
//! its snapshot. Every other node starts empty and without a port, copies the data, and only then
//! replaces its snapshot and listens. The nodes have no append-only file, because KeyDB cannot load
//! the writes of other nodes from it.
//!
//! A node replicates only from nodes that listen already. If its first connection to one fails,
//! KeyDB 6.3.4 closes file descriptor 0, which by the second time belongs to a client or a replica.

use crate::{flavour::Flavour, names::DUMP_FILE, parameters::Line};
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
    os_users: &["keydb", "nobody"],
    oldest_version: [6, 3],
};
pub(super) const EXPERIMENTAL_NOTE: &str = "All three modes were tested by hand with 6.3.4 built from its source; automatic tests run Redis in its \
    place, without the mode multi-primary. KeyDB is no longer maintained: to move to Valkey, restore a backup to a Valkey cluster.";

/// The append-only file, in the data directory.
pub(super) const AOF_FILE: &str = "appendonly.aof";
/// The snapshot of a node that has not copied all data yet.
pub(super) const PARTIAL_COPY_FILE: &str = "joining.rdb";
/// A pseudo-setting with which `bootstrap_service` marks the node that loads its snapshot.
pub(super) const BOOTSTRAP_SETTING: &str = "begins";
const COPYING_DETAIL: &str = "it is copying the data of the other nodes";

/// The ACL rules of the cluster's user. `KEYDB.CRON` is denied, because its scripts bypass the
/// user's rules.
pub(super) const USER_RULES: &str = "~* &* +@all -@admin -migrate -restore-asking -rreplay -keydb.mvccrestore -keydb.cron +role \
    +lastsave +slowlog +latency +client|id +client|info +client|list +client|getname +client|setname +client|reply +client|tracking \
    +client|unblock";

pub(super) fn is_keydb_node(node: &Node) -> bool {
    node.plan.engine == NAME
}

/// Whether KeyDB has this setting of Redis 7.
pub(super) fn has_setting(setting: &str) -> bool {
    const REDIS_7_SETTINGS: [&str; 7] = [
        "appenddirname",
        "busy-reply-threshold",
        "enable-debug-command",
        "io-threads",
        "latency-tracking",
        "shutdown-on-sigterm",
        "shutdown-timeout",
    ];
    !REDIS_7_SETTINGS.contains(&setting) && !setting.contains("listpack")
}

/// Adapts the configuration of Redis to KeyDB. Later lines override earlier ones.
pub(super) fn adapt_config(node: &Node, lines: &mut Vec<Line>) {
    lines.retain(|(name, _)| has_setting(name));
    // Mainstay lists 5 as the default, whereas KeyDB's own is 16.
    lines.insert(0, ("maxmemory-samples", "5".into()));
    lines.push(("enable-motd", "no".into()));
    if node.plan.peers.is_none() || node.exposure == Exposure::Isolated {
        return;
    }
    let multi_primary = [
        ("appendonly", "no"),
        ("save", "60 1"),
        ("multi-master", "yes"),
        ("active-replica", "yes"),
    ];
    lines.extend(multi_primary.map(|(name, value)| (name, value.into())));
    if !node.plan.settings.contains_key(BOOTSTRAP_SETTING) {
        lines.extend([("dbfilename", PARTIAL_COPY_FILE.into()), ("port", "0".into())]);
    }
}

/// Returns a warning if members in the snapshot have an expiry time from `EXPIREMEMBER`. KeyDB
/// writes each time as an AUX field between the keys, which other servers skip.
pub(super) async fn member_expiry_warning(snapshot: PathBuf) -> Result<Option<String>> {
    let counting = tokio::task::spawn_blocking(move || {
        count_member_expiries(BufReader::with_capacity(1 << 20, files::open(snapshot)?))
    });
    let count = counting.await.map_err(Error::internal)??;
    let lost = "set with KeyDB's EXPIREMEMBER cannot be kept, so these members would stay for ever";
    Ok((count > 0).then(|| format!("{} {lost}", pluralize(count, "expiry time"))))
}

/// Counts the places where the AUX opcode is followed by the field's name. This searches the bytes,
/// and does not parse the file.
fn count_member_expiries(mut snapshot: impl BufRead) -> std::io::Result<u64> {
    const AUX_OPCODE: u8 = 0xfa;
    // The name with its length byte. It is too short to be compressed.
    const FIELD_NAME: &[u8] = b"\x13keydb-subexpire-key";
    let mut count = 0;
    let mut name = vec![];
    while snapshot.skip_until(AUX_OPCODE)? > 0 {
        // Another opcode within the next bytes begins a new candidate.
        loop {
            name.clear();
            snapshot.by_ref().take(FIELD_NAME.len() as u64).read_until(AUX_OPCODE, &mut name)?;
            if name.last() != Some(&AUX_OPCODE) {
                break;
            }
        }
        count += u64::from(name == FIELD_NAME);
    }
    Ok(count)
}

/// Reports a multi-primary node as starting until it has joined. The last step of joining sets
/// `dbfilename` to the usual name.
pub(super) async fn observe_joining(
    observation: NodeObservation,
    connection: &mut MultiplexedConnection,
) -> NodeObservation {
    let name =
        cmd("CONFIG").arg("GET").arg("dbfilename").query_async::<Vec<String>>(connection).await;
    match name.map(|reply| reply.iter().any(|word| word == DUMP_FILE)) {
        Ok(true) => observation,
        Ok(false) => NodeObservation {
            state: EngineState::Starting,
            detail: Some(COPYING_DETAIL.into()),
            post_start_problem: Some(format!("a node is not ready: {COPYING_DETAIL}")),
            ..observation
        },
        Err(e) => NodeObservation::unknown(
            observation.at,
            format!("the server did not answer a command: {e}"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::info::Info;
    use crate::keydb_members::replication_links;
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
            assert_eq!(
                count_member_expiries(BufReader::with_capacity(7, &file[..])).unwrap(),
                members
            );
        }
    }

    #[test]
    fn every_link_of_a_node_is_read() {
        let info = Info::parse(
            "role:active-replica\r\nmaster_global_link_status:down\r\nmaster_host:127.0.0.3\r\nmaster_port:3\r\nmaster_link_status:up\r\n\
             master_1_host:127.0.0.2\r\nmaster_1_port:2\r\nmaster_1_link_status:down\r\n",
        );
        assert_eq!(
            replication_links(&info),
            BTreeMap::from([("127.0.0.2:2".into(), false), ("127.0.0.3:3".into(), true)])
        );
        assert!(replication_links(&Info::parse("role:master\r\nmaster_replid:a\r\n")).is_empty());
    }
}
