//! A node's configuration files. They are in `run`, outside the data directory, and are rewritten
//! before every start. So a data directory can be copied, restored or handed to a user without the
//! addresses, accounts or limits of its original node.
//!
//! Only a replica's connection to its primary must be in the data directory. It is in
//! `postgresql.auto.conf`, which the server reads last, beside `standby.signal`.

use crate::{
    access::{REPLICATION, port, socket},
    edition,
    extensions::{parameters::LAUNCH_JOBS, server},
    grants, parameters, slot_sync,
    standby_limits::{PREPARED_SETTING, WAL_SENDERS_SETTING, wal_senders},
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

/// The first version with WAL summaries.
const SUMMARIES_SINCE: u32 = 17;

/// The first version that can reserve connections for a role that is not a superuser.
pub(super) const RESERVED_CONNECTIONS_SINCE: u32 = 16;

const INCLUDE_DIRECTIVE: &str = "include_if_exists";

/// The paths of the configuration files. An isolated instance has its own, so that it overwrites
/// none of the served node's.
struct ConfigPaths {
    main: PathBuf,
    hba: PathBuf,
    ident: PathBuf,
}

impl ConfigPaths {
    fn for_node(node: &Node) -> ConfigPaths {
        let stem = match node.exposure {
            Exposure::Served => "postgresql",
            Exposure::Isolated => "isolated",
        };
        let file = |kind: &str| node.paths.run.join(format!("{stem}{kind}.conf"));
        ConfigPaths { main: file(""), hba: file(".hba"), ident: file(".ident") }
    }
}

/// The file with the replication password. It is outside the data directory, which is backed up.
pub(super) fn pass_file(node: &Node) -> PathBuf {
    node.paths.run.join("replication.pgpass")
}

pub(super) fn pass_file_spec(node: &Node) -> FileSpec {
    let password =
        node.plan.accounts.replication.reveal().replace('\\', "\\\\").replace(':', "\\:");
    private_file(pass_file(node), format!("*:*:*:{REPLICATION}:{password}\n"))
}

/// Returns how the server is started and stopped, with the configuration files that it needs.
pub(super) fn service(node: &Node) -> ServiceSpec {
    let paths = ConfigPaths::for_node(node);
    let mut args = vec![
        "-D".into(),
        path_text(&node.paths.data),
        "-c".into(),
        format!("config_file={}", path_text(&paths.main)),
    ];
    if slot_sync::is_enabled(node) {
        args.extend(["-c".into(), format!("{}=on", slot_sync::SYNC_SETTING)]);
    }
    let is_served = node.exposure == Exposure::Served;
    let mut env = environment(node);
    if !is_served {
        // Arguments take precedence over a superuser's `ALTER SYSTEM` in the data.
        for (name, value) in server::isolated_lines(node) {
            args.extend(["-c".into(), format!("{name}={value}")]);
        }
        let (name, value) = server::NO_CONNECTIONS;
        env.insert(name.into(), value.into());
    }
    let log = if is_served { "postgresql.log" } else { "isolated.log" };
    ServiceSpec {
        files: config_files(node),
        spec: InstanceSpec {
            env,
            working_dir: node.paths.root.clone(),
            // This is a fast shutdown: sessions end, and replicas receive the last checkpoint.
            stop_signal: Signal::Int,
            restarts: if is_served { 5 } else { 0 },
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
    let paths = ConfigPaths::for_node(node);
    let mut specs = vec![
        private_file(paths.main.clone(), main_file_content(node, &paths)),
        hba_file(node, ClientAccess::Allowed),
        private_file(paths.ident, String::new()),
    ];
    if node.exposure == Exposure::Served {
        specs.push(pass_file_spec(node));
    }
    specs
}

/// Returns the files that [`config_files`] writes for an isolated instance.
pub(super) fn isolated_files(node: &Node) -> Vec<PathBuf> {
    let paths = ConfigPaths::for_node(&Node { exposure: Exposure::Isolated, ..node.clone() });
    vec![paths.main, paths.hba, paths.ident]
}

fn main_file_content(node: &Node, paths: &ConfigPaths) -> String {
    let mut lines = common_lines(node, paths);
    lines.extend(
        edition::for_node(node).into_iter().flat_map(|edition| edition.settings(node.exposure)),
    );
    match node.exposure {
        Exposure::Served => lines.extend(served_lines(node)),
        Exposure::Isolated => {
            lines.extend(isolated_lines(node));
            lines.extend(server::isolated_lines(node));
        }
    }
    let head =
        "# Written by Mainstay before every start. Change settings with Mainstay, not here.\n";
    append_lines(
        head.to_string() + &parameters::custom::config_text(&node.plan, quote_value),
        &lines,
    )
}

fn append_lines(start: String, lines: &[Line]) -> String {
    lines
        .iter()
        .fold(start, |content, (name, value)| format!("{content}{name} = {}\n", quote_value(value)))
}

/// A setting's name and its unquoted value.
type Line = (&'static str, String);

/// The settings of both a served node and an isolated instance.
fn common_lines(node: &Node, paths: &ConfigPaths) -> Vec<Line> {
    let mut lines = vec![
        ("hba_file", path_text(&paths.hba)),
        ("ident_file", path_text(&paths.ident)),
        ("port", port(node).to_string()),
        ("unix_socket_directories", path_text(&node.paths.sockets)),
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
    // The sandbox cannot allow new files in `/dev/shm` if Mainstay's own files are there.
    if node.isolation.sandbox.is_some() && node.paths.root.starts_with("/dev/shm") {
        lines.push(("dynamic_shared_memory_type", "sysv".into()));
    }
    lines
}

/// The settings of a node that serves clients and replicas. If a name occurs twice, the last value
/// wins.
fn served_lines(node: &Node) -> Vec<Line> {
    let mut lines: Vec<Line> = vec![
        ("listen_addresses", node.plan.address.to_string()),
        ("hot_standby", "on".into()),
        // With this, `pg_rewind` works without data checksums too.
        ("wal_log_hints", "on".into()),
        (WAL_SENDERS_SETTING, wal_senders(node)),
        ("max_replication_slots", wal_senders(node)),
        ("wal_sender_timeout", "20s".into()),
        ("wal_receiver_timeout", "20s".into()),
        ("wal_receiver_status_interval", "1s".into()),
        // A replica retries its connection this often, which limits its delay after a switchover.
        ("wal_retrieve_retry_interval", "200ms".into()),
        ("tcp_keepalives_idle", "30".into()),
        ("tcp_keepalives_interval", "5".into()),
        ("tcp_keepalives_count", "4".into()),
    ];
    let major = version_key(&node.installed.version).first().copied().unwrap_or_default();
    lines.extend(reserved_lines(&node.plan.settings, major));
    if major >= SUMMARIES_SINCE {
        // Incremental backups read the changed blocks from these summaries.
        lines.push(("summarize_wal", "on".into()));
    }
    lines.extend(parameters::config_lines(&node.plan));
    lines.extend(server::served_lines(node));
    lines.extend(disk_limit_lines(node));
    // This line comes last, where `with_trusted_extensions` also appends it.
    lines.extend(trusted::config_line(node));
    lines
}

/// Returns the main file with the path of the trusted extensions appended, or `None` if it needs no
/// change.
pub(super) async fn with_trusted_extensions(node: &Node) -> Result<Option<FileSpec>> {
    let Some(setting) = trusted::config_line(node) else { return Ok(None) };
    let path = ConfigPaths::for_node(node).main;
    let content = unblocked::read_to_string(&path).await?;
    let (name, _) = setting;
    let is_set = content.lines().any(|line| line.starts_with(name));
    Ok((!is_set).then(|| private_file(path, append_lines(content, &[setting]))))
}

/// The file with the limits that depend on the free disk space.
pub(super) fn disk_limits_file(node: &Node) -> PathBuf {
    node.paths.run.join("disk-limits.conf")
}

/// Includes the file with the disk limits. The last value of a parameter wins, so the values that
/// the user has chosen are repeated after it.
fn disk_limit_lines(node: &Node) -> Vec<Line> {
    let is_chosen_limit = |name: &str| {
        node.plan.settings.contains_key(name)
            && parameters::DISK_DEFAULTS.iter().any(|(limit, _)| *limit == name)
    };
    let mut lines = vec![(INCLUDE_DIRECTIVE, path_text(&disk_limits_file(node)))];
    lines.extend(
        parameters::config_lines(&node.plan).into_iter().filter(|(name, _)| is_chosen_limit(name)),
    );
    lines
}

/// Returns the main file with the disk limits included, if an earlier version of Mainstay wrote it
/// without them.
pub(super) async fn with_disk_limits(node: &Node) -> Result<Option<FileSpec>> {
    let path = ConfigPaths::for_node(node).main;
    let content = unblocked::read_to_string(&path).await?;
    if content.lines().any(|line| line.starts_with(INCLUDE_DIRECTIVE)) {
        return Ok(None);
    }
    Ok(Some(private_file(path, append_lines(content, &disk_limit_lines(node)))))
}

/// Reserves connections, so that Mainstay can manage and back up a cluster whose clients use all
/// others. They count towards `max_connections`, which must match on replicas.
fn reserved_lines(settings: &BTreeMap<String, String>, major: u32) -> Vec<Line> {
    let max_connections: u32 =
        settings.get("max_connections").and_then(|n| n.parse().ok()).unwrap_or(100);
    let mut lines =
        vec![("superuser_reserved_connections", (max_connections / 5).clamp(3, 8).to_string())];
    if major >= RESERVED_CONNECTIONS_SINCE {
        // These are for the replication role, which is no superuser. Replicas use it to manage
        // their slots on the primary.
        lines.push(("reserved_connections", "2".into()));
    }
    lines
}

/// The settings of an isolated instance: it has no network, sends no WAL, and starts no background
/// work. `hot_standby` is off, because it would require limits as high as the source's.
fn isolated_lines(node: &Node) -> Vec<Line> {
    vec![
        // Recovery restores the prepared transactions of the backup, which need free slots.
        (
            PREPARED_SETTING,
            node.plan.settings.get(PREPARED_SETTING).cloned().unwrap_or_else(|| "0".into()),
        ),
        ("listen_addresses", String::new()),
        ("hot_standby", "off".into()),
        ("archive_mode", "off".into()),
        // With this and `recovery.signal`, recovery ends with the backup's own WAL and starts a new
        // timeline. Without a new timeline, the server would reuse the source's WAL file names.
        ("restore_command", "/bin/false".into()),
        ("recovery_target_timeline", "current".into()),
        // This makes the restored files durable with one call, instead of one fsync each.
        ("recovery_init_sync_method", "syncfs".into()),
        ("primary_conninfo", String::new()),
        ("primary_slot_name", String::new()),
        ("synchronous_standby_names", String::new()),
        ("max_wal_senders", "0".into()),
        ("max_logical_replication_workers", "0".into()),
        ("session_preload_libraries", String::new()),
        ("autovacuum", "off".into()),
        ("max_connections", "20".into()),
        ("shared_buffers", "32MB".into()),
        // A query must not fill the disk that the other clusters use.
        ("temp_file_limit", "1GB".into()),
        // Replay is faster with few checkpoints, and this instance never needs crash recovery.
        ("max_wal_size", "8GB".into()),
    ]
}

/// Whether `pg_hba.conf` admits other roles than Mainstay's own.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientAccess {
    Allowed,
    Refused,
}

/// Returns `pg_hba.conf`. Every TCP connection needs a password, and the administrator cannot use
/// TCP at all.
pub(super) fn hba_file(node: &Node, clients: ClientAccess) -> FileSpec {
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
    let client_rules = match clients == ClientAccess::Allowed && node.exposure == Exposure::Served {
        true => grants::access_rules(node) + "host all all all scram-sha-256\n",
        false => String::new(),
    };
    private_file(ConfigPaths::for_node(node).hba, format!("{rules}{client_rules}"))
}

fn path_text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// Quotes a value for a configuration file: doubles quotes, and escapes backslashes and line ends.
pub(super) fn quote_value(value: &str) -> String {
    let escaped =
        value.replace('\\', "\\\\").replace('\'', "''").replace('\n', "\\n").replace('\r', "\\r");
    format!("'{escaped}'")
}

/// The replication slot of the WAL archive, and the `application_name` of `pg_receivewal`.
pub(super) const ARCHIVE_SLOT: &str = "mainstay_log";

/// Returns the name of a node's replication slot on its primary. Node names have only lower-case
/// letters, digits and dashes.
pub(super) fn slot_name(node_name: &str) -> String {
    node_name.replace('-', "_")
}

/// The settings in `postgresql.auto.conf` that name the upstream, the recovery target and the
/// archive. A node must not inherit them from another node or from its own earlier role.
const NOT_INHERITED: [&str; 17] = [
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

/// Returns `postgresql.auto.conf` without the settings in [`NOT_INHERITED`].
pub(super) fn without_inherited(auto_conf: &str) -> String {
    without_settings(auto_conf, &NOT_INHERITED)
}

/// Returns `postgresql.auto.conf` for restored data. It also lacks the settings with which a
/// superuser's `ALTER SYSTEM` would start the original's jobs in a copy.
pub(super) fn restored_auto_conf(auto_conf: &str) -> String {
    let names = [PRELOAD_SETTING, LAUNCH_JOBS, "fsync", "full_page_writes"];
    without_settings(&without_inherited(auto_conf), &names)
}

fn without_settings(auto_conf: &str, names: &[&str]) -> String {
    let name =
        |line: &str| line.split(['=', ' ', '\t']).next().unwrap_or_default().to_ascii_lowercase();
    auto_conf
        .lines()
        .filter(|line| !names.contains(&name(line.trim()).as_str()))
        .map(|l| format!("{l}\n"))
        .collect()
}

/// Returns `postgresql.auto.conf` for a replica of `upstream`.
pub(super) fn replica_auto_conf(auto_conf: &str, node: &Node, upstream: &ClusterPeer) -> String {
    let connection = conninfo(node, upstream.address, upstream.port);
    let slot = slot_name(&node.plan.name);
    format!(
        "{}primary_conninfo = {}\nprimary_slot_name = {}\n",
        without_inherited(auto_conf),
        quote_value(&connection),
        quote_value(&slot)
    )
}

/// Returns the connection string with which the node connects to another node for replication.
pub(super) fn conninfo(node: &Node, address: IpAddr, port: u16) -> String {
    let quote = |value: &str| format!("'{}'", value.replace('\\', "\\\\").replace('\'', "\\'"));
    format!(
        "host={} port={port} user={REPLICATION} application_name={} passfile={} dbname=postgres connect_timeout=5 gssencmode=disable",
        quote(&address.to_string()),
        quote(&node.plan.name),
        quote(&path_text(&pass_file(node))),
    )
}

pub(super) fn auto_conf_path(data: &Path) -> PathBuf {
    data.join("postgresql.auto.conf")
}

pub(super) async fn read_auto_conf(data: &Path) -> Result<String> {
    match unblocked::read_to_string(auto_conf_path(data)).await {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(String::new()),
        other => Ok(other?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_cannot_leave_their_quotes() {
        assert_eq!(quote_value("it's \\ here\nport = 1"), "'it''s \\\\ here\\nport = 1'");
    }

    #[test]
    fn what_must_not_be_inherited_is_taken_out() {
        let text = "# c\nprimary_conninfo = 'host=x'\nwork_mem = '4MB'\nPrimary_Slot_Name='a'\nrestore_command 'cp x'\n";
        assert_eq!(without_inherited(text), "# c\nwork_mem = '4MB'\n");
        let jobs = "shared_preload_libraries = 'pg_cron'\ncron.launch_active_jobs = 'on'\n";
        assert_eq!(without_inherited(jobs), jobs);
        assert_eq!(restored_auto_conf(jobs), "");
    }

    #[test]
    fn some_connections_are_not_the_applications() {
        let reserved = |max_connections: &str, major| {
            let lines = reserved_lines(
                &[("max_connections".to_string(), max_connections.to_string())].into(),
                major,
            );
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
