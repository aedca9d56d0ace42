//! A node's configuration files. They are in `run`, outside the data directory, and are rewritten
//! before every start. So a data directory can be copied, restored or handed to a user without the
//! addresses, accounts or limits of its original node.
//!
//! Only a replica's connection to its primary must be in the data directory. It is in
//! `postgresql.auto.conf`, which the server reads last, beside `standby.signal`.

use crate::{
    access::{REPLICATION, port, socket},
    edition,
    extensions::preloaded,
    grants, parameters, slot_sync,
    standby_limits::{PREPARED, SENDERS, wal_senders},
    trusted,
};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Exposure, Node, ServiceSpec},
    files::unblocked,
    runtime::{FileSpec, InstanceSpec, Signal},
};
use mainstay_engine_support::{environment, private_file, version_key};
use mainstay_model::engine::PRELOAD_SETTING;
use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

/// The first version that keeps summaries of its log.
const SUMMARIES_SINCE: u32 = 17;

/// The first version in which a role that is no superuser may have connections kept for it.
pub(super) const RESERVED_SINCE: u32 = 16;

const INCLUDE: &str = "include_if_exists";

/// Names of the files of one exposure, so that a check beside a served node overwrites nothing.
struct Files {
    main: PathBuf,
    access: PathBuf,
    idents: PathBuf,
}

impl Files {
    fn of(node: &Node) -> Files {
        let stem = match node.exposure {
            Exposure::Served => "postgresql",
            Exposure::Isolated => "isolated",
        };
        let file = |kind: &str| node.paths.run.join(format!("{stem}{kind}.conf"));
        Files { main: file(""), access: file(".hba"), idents: file(".ident") }
    }
}

/// Where a replica finds the replication password: never in the data directory, which is backed up.
pub(super) fn pass_file(node: &Node) -> PathBuf {
    node.paths.run.join("replication.pgpass")
}

pub(super) fn pass_file_spec(node: &Node) -> FileSpec {
    let password =
        node.plan.accounts.replication.reveal().replace('\\', "\\\\").replace(':', "\\:");
    private_file(pass_file(node), format!("*:*:*:{REPLICATION}:{password}\n"))
}

pub(super) fn service(node: &Node) -> ServiceSpec {
    let files = Files::of(node);
    let mut args = vec![
        "-D".into(),
        text(&node.paths.data),
        "-c".into(),
        format!("config_file={}", text(&files.main)),
    ];
    if slot_sync::syncs(node) {
        args.extend(["-c".into(), format!("{}=on", slot_sync::SYNC)]);
    }
    let served = node.exposure == Exposure::Served;
    let log = if served { "postgresql.log" } else { "isolated.log" };
    ServiceSpec {
        files: config_files(node),
        spec: InstanceSpec {
            env: environment(node),
            working_dir: node.paths.root.clone(),
            // Fast shutdown: sessions are cut, replicas receive the last checkpoint.
            stop_signal: Signal::Int,
            restarts: if served { 5 } else { 0 },
            lock_files: vec![
                node.paths.data.join("postmaster.pid"),
                socket(node).with_added_extension("lock"),
            ],
            ..node.instance_spec("postgres", args, log)
        },
        ready_within: Duration::from_secs(15),
    }
}

pub(super) fn config_files(node: &Node) -> Vec<FileSpec> {
    let files = Files::of(node);
    let mut all = vec![
        private_file(files.main.clone(), main_file(node, &files)),
        access_spec(node, true),
        private_file(files.idents, String::new()),
    ];
    if node.exposure == Exposure::Served {
        all.push(pass_file_spec(node));
    }
    all
}

/// Removes what [`config_files`] wrote for an isolated instance.
pub(super) fn isolated_files(node: &Node) -> Vec<PathBuf> {
    let files = Files::of(&Node { exposure: Exposure::Isolated, ..node.clone() });
    vec![files.main, files.access, files.idents]
}

fn main_file(node: &Node, files: &Files) -> String {
    let mut lines = common_lines(node, files);
    lines.extend(edition::of(node).into_iter().flat_map(|edition| edition.settings(node.exposure)));
    match node.exposure {
        Exposure::Served => lines.extend(served_lines(node)),
        Exposure::Isolated => lines.extend(isolated_lines(node)),
    }
    let head =
        "# Written by Mainstay before every start. Change settings with Mainstay, not here.\n";
    appended(head.to_string(), &lines)
}

fn appended(start: String, lines: &[Line]) -> String {
    lines.iter().fold(start, |all, (name, value)| format!("{all}{name} = {}\n", quoted(value)))
}

type Line = (&'static str, String);

fn common_lines(node: &Node, files: &Files) -> Vec<Line> {
    let mut lines = vec![
        ("hba_file", text(&files.access)),
        ("ident_file", text(&files.idents)),
        ("port", port(node).to_string()),
        ("unix_socket_directories", text(&node.paths.sockets)),
        ("unix_socket_permissions", "0700".into()),
        ("cluster_name", node.plan.name.clone()),
        ("password_encryption", "scram-sha-256".into()),
        ("fsync", "on".into()),
        ("full_page_writes", "on".into()),
        ("log_destination", "stderr".into()),
        ("logging_collector", "off".into()),
        ("log_line_prefix", "%m [%p] %q%u@%d ".into()),
        ("log_timezone", "UTC".into()),
        ("timezone", "UTC".into()),
        ("lc_messages", "C".into()),
    ];
    // A sandbox cannot allow new files in a directory that has Mainstay's own.
    if node.isolation.sandbox.is_some() && node.paths.root.starts_with("/dev/shm") {
        lines.push(("dynamic_shared_memory_type", "sysv".into()));
    }
    lines
}

fn served_lines(node: &Node) -> Vec<Line> {
    let mut lines: Vec<Line> = vec![
        ("listen_addresses", node.plan.address.to_string()),
        ("hot_standby", "on".into()),
        // A former primary may be rewound without checksums too.
        ("wal_log_hints", "on".into()),
        (SENDERS, wal_senders(node)),
        ("max_replication_slots", wal_senders(node)),
        ("wal_sender_timeout", "20s".into()),
        ("wal_receiver_timeout", "20s".into()),
        ("wal_receiver_status_interval", "1s".into()),
        // How soon a replica looks again for its primary, and so how long it stands after a
        // hand-over.
        ("wal_retrieve_retry_interval", "200ms".into()),
        ("tcp_keepalives_idle", "30".into()),
        ("tcp_keepalives_interval", "5".into()),
        ("tcp_keepalives_count", "4".into()),
    ];
    let major = version_key(&node.installed.version).first().copied().unwrap_or_default();
    lines.extend(reserved_lines(&node.plan.settings, major));
    if major >= SUMMARIES_SINCE {
        // So that a backup can ask which blocks changed since the one before.
        lines.push(("summarize_wal", "on".into()));
    }
    lines.extend(parameters::lines(&node.plan));
    lines.push((PRELOAD_SETTING, preloaded(node)));
    lines.extend(disk_limit_lines(node));
    // Last, where `with_trusted_extensions` puts it.
    lines.extend(trusted::setting(node));
    lines
}

/// The main file with the place of trusted extensions, if it was written before they were there.
pub(super) async fn with_trusted_extensions(node: &Node) -> Result<Option<FileSpec>> {
    let Some(setting) = trusted::setting(node) else { return Ok(None) };
    let path = Files::of(node).main;
    let written = unblocked::read_to_string(&path).await?;
    let is_set = written.lines().any(|line| line.starts_with(setting.0));
    Ok((!is_set).then(|| private_file(path, appended(written, &[setting]))))
}

/// Has the limits that follow the disk.
pub(super) fn disk_limits_file(node: &Node) -> PathBuf {
    node.paths.run.join("disk-limits.conf")
}

/// The last value of a parameter counts, so chosen values are repeated after that file.
fn disk_limit_lines(node: &Node) -> Vec<Line> {
    let is_chosen_limit = |name: &str| {
        node.plan.settings.contains_key(name)
            && parameters::ALWAYS.iter().any(|(limit, _)| *limit == name)
    };
    let mut lines = vec![(INCLUDE, text(&disk_limits_file(node)))];
    lines.extend(
        parameters::lines(&node.plan).into_iter().filter(|(name, _)| is_chosen_limit(name)),
    );
    lines
}

/// The main file with the limits that follow the disk, if an earlier version of Mainstay has
/// written it without them.
pub(super) async fn with_disk_limits(node: &Node) -> Result<Option<FileSpec>> {
    let path = Files::of(node).main;
    let written = unblocked::read_to_string(&path).await?;
    if written.lines().any(|line| line.starts_with(INCLUDE)) {
        return Ok(None);
    }
    Ok(Some(private_file(path, appended(written, &disk_limit_lines(node)))))
}

/// Connections that an application cannot take, however many it opens: a cluster whose clients hold
/// all others is still looked after and backed up. They are within `max_connections`, which
/// replicas have to match.
fn reserved_lines(settings: &BTreeMap<String, String>, major: u32) -> Vec<Line> {
    let most: u32 = settings.get("max_connections").and_then(|n| n.parse().ok()).unwrap_or(100);
    let mut lines = vec![("superuser_reserved_connections", (most / 5).clamp(3, 8).to_string())];
    if major >= RESERVED_SINCE {
        // For the replication role, which is no superuser, where a replica looks at its primary's
        // slots.
        lines.push(("reserved_connections", "2".into()));
    }
    lines
}

/// Nobody can reach it, nothing leaves it, and nothing runs in it by itself. Limits are small, so
/// read-only sessions during recovery are off: those would demand the source's limits.
fn isolated_lines(node: &Node) -> Vec<Line> {
    vec![
        // What was prepared when the backup was made comes back, and must find room.
        (PREPARED, node.plan.settings.get(PREPARED).cloned().unwrap_or_else(|| "0".into())),
        ("listen_addresses", String::new()),
        ("hot_standby", "off".into()),
        ("archive_mode", "off".into()),
        // With this and recovery.signal the server ends recovery at the end of the backup's own log
        // and opens a new timeline; without a new one it would reuse log names of the source.
        ("restore_command", "/bin/false".into()),
        ("recovery_target_timeline", "current".into()),
        // Makes the restored files durable with one call instead of one fsync each.
        ("recovery_init_sync_method", "syncfs".into()),
        ("primary_conninfo", String::new()),
        ("primary_slot_name", String::new()),
        ("synchronous_standby_names", String::new()),
        ("max_wal_senders", "0".into()),
        ("max_logical_replication_workers", "0".into()),
        (PRELOAD_SETTING, edition::of(node).map_or("", |edition| edition.extension).into()),
        ("session_preload_libraries", String::new()),
        ("autovacuum", "off".into()),
        ("max_connections", "20".into()),
        ("shared_buffers", "32MB".into()),
        // What is asked of it must not fill the disk that everybody lives on.
        ("temp_file_limit", "1GB".into()),
        // Replaying a busy backup with few checkpoints is faster; there is nothing to recover
        // twice.
        ("max_wal_size", "8GB".into()),
    ]
}

/// Who may come in how. Nothing on TCP is trusted; the administrator is not let in there at all.
pub(super) fn access_spec(node: &Node, clients: bool) -> FileSpec {
    let rules = match node.exposure {
        Exposure::Isolated => "local all mainstay trust\nlocal all all scram-sha-256\n",
        Exposure::Served => {
            "local all mainstay scram-sha-256\n\
             local all all reject\n\
             host replication mainstay_replication all scram-sha-256\n\
             host postgres mainstay_replication all scram-sha-256\n\
             host all mainstay,mainstay_replication all reject\n\
             host replication all all reject\n"
        }
    };
    let others = match clients && node.exposure == Exposure::Served {
        true => grants::access_rules(node) + "host all all all scram-sha-256\n",
        false => String::new(),
    };
    private_file(Files::of(node).access, format!("{rules}{others}"))
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// A value in PostgreSQL's configuration language: quotes doubled, backslashes and line ends
/// escaped.
pub(super) fn quoted(value: &str) -> String {
    let escaped =
        value.replace('\\', "\\\\").replace('\'', "''").replace('\n', "\\n").replace('\r', "\\r");
    format!("'{escaped}'")
}

/// The slot of the WAL archive, and the name with which its receiver connects.
pub(super) const ARCHIVE_SLOT: &str = "mainstay_log";

/// The slot a node holds on its primary. Node names are lower-case letters, digits and dashes.
pub(super) fn slot_name(node_name: &str) -> String {
    node_name.replace('-', "_")
}

/// Settings in `postgresql.auto.conf` that say whom to follow, where to stop and where to archive:
/// never inherited from another node or another life.
const INHERITED: [&str; 17] = [
    "primary_conninfo",
    "primary_slot_name",
    "synchronous_standby_names",
    "promote_trigger_file",
    "synchronized_standby_slots",
    "restore_command",
    "archive_command",
    "archive_cleanup_command",
    "recovery_end_command",
    "recovery_target",
    "recovery_target_name",
    "recovery_target_time",
    "recovery_target_xid",
    "recovery_target_lsn",
    "recovery_target_action",
    "recovery_target_inclusive",
    "recovery_target_timeline",
];

/// `postgresql.auto.conf` without what must not be inherited.
pub(super) fn cleaned(auto_conf: &str) -> String {
    let name =
        |line: &str| line.split(['=', ' ', '\t']).next().unwrap_or_default().to_ascii_lowercase();
    auto_conf
        .lines()
        .filter(|line| !INHERITED.contains(&name(line.trim()).as_str()))
        .map(|l| format!("{l}\n"))
        .collect()
}

/// `postgresql.auto.conf` of a replica of `upstream`.
pub(super) fn following(auto_conf: &str, node: &Node, upstream: &ClusterPeer) -> String {
    let link = conninfo(node, upstream.address, upstream.port);
    let slot = slot_name(&node.plan.name);
    format!(
        "{}primary_conninfo = {}\nprimary_slot_name = {}\n",
        cleaned(auto_conf),
        quoted(&link),
        quoted(&slot)
    )
}

pub(super) fn conninfo(node: &Node, address: IpAddr, port: u16) -> String {
    let value = |v: &str| format!("'{}'", v.replace('\\', "\\\\").replace('\'', "\\'"));
    format!(
        "host={} port={port} user={REPLICATION} application_name={} passfile={} dbname=postgres connect_timeout=5 gssencmode=disable",
        value(&address.to_string()),
        value(&node.plan.name),
        value(&text(&pass_file(node))),
    )
}

pub(super) fn auto_conf(data: &Path) -> PathBuf {
    data.join("postgresql.auto.conf")
}

pub(super) async fn read_auto_conf(data: &Path) -> Result<String> {
    match unblocked::read_to_string(auto_conf(data)).await {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(String::new()),
        other => Ok(other?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_cannot_leave_their_quotes() {
        assert_eq!(quoted("it's \\ here\nport = 1"), "'it''s \\\\ here\\nport = 1'");
    }

    #[test]
    fn what_must_not_be_inherited_is_taken_out() {
        let text = "# c\nprimary_conninfo = 'host=x'\nwork_mem = '4MB'\nPrimary_Slot_Name='a'\nrestore_command 'cp x'\n";
        assert_eq!(cleaned(text), "# c\nwork_mem = '4MB'\n");
    }

    #[test]
    fn some_connections_are_not_the_applications() {
        let reserved = |most: &str, major| {
            let lines =
                reserved_lines(&[("max_connections".to_string(), most.to_string())].into(), major);
            lines.into_iter().map(|(_, n)| n.parse::<u32>().unwrap()).collect::<Vec<_>>()
        };
        assert_eq!(
            [reserved("10", 15), reserved("20", 15), reserved("1000", 15), reserved("x", 17)],
            [vec![3], vec![4], vec![8], vec![8, 2]]
        );
    }

    #[test]
    fn a_slot_is_named_after_its_node() {
        assert_eq!(slot_name("pg-one-12"), "pg_one_12");
    }
}
