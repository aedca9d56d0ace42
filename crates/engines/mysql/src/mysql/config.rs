//! A MySQL node's configuration files, at the same paths as MariaDB's.

use super::{
    accounts::admin_statements,
    discover::{CLONE_PLUGIN, plugin_dir, share_dir},
    group_config,
};
use crate::{
    config::{admin_init_file, certificate_file, main_file, render, slow_log_file},
    event_owners,
    names::socket,
    parameters::{ConfigLine, catalogue, lower_case},
    role::{memory_tables::LARGEST_TABLE_BYTES, role_file_path as role_file},
    start_limits,
    tools::{base_dir, environment},
};
use mainstay_drivers::{
    engine::{Exposure, Node, ServiceSpec},
    runtime::{FileSpec, InstanceSpec},
};
use mainstay_engine_support::{arg, instance_file_stem, private_file};
use std::time::Duration;

const BUFFER_POOL: &str = "innodb_buffer_pool_size";

/// Describes how to run the node's server, with the files that it needs.
pub(super) fn service(node: &Node) -> ServiceSpec {
    let is_served = node.exposure == Exposure::Served;
    ServiceSpec {
        files: files(node),
        spec: InstanceSpec {
            env: environment(node),
            working_dir: node.paths.root.clone(),
            slow_log_file: is_served.then(|| slow_log_file(node)),
            // The runtime restarts neither an isolated instance nor a group member by itself. A
            // member must get the addresses of the others before it starts: see `group.rs`.
            restarts: if is_served && node.plan.peers.is_none() { 5 } else { 0 },
            lock_files: vec![socket(node).with_added_extension("lock")],
            ..node.instance_spec(
                "mysqld",
                vec![format!("--defaults-file={}", arg(&main_file(node)))],
                if is_served { "mysql.log" } else { "isolated.log" },
            )
        },
        ready_within: Duration::from_secs(60),
    }
}

/// Returns the option file, and for an isolated instance also its `init_file`.
pub(super) fn files(node: &Node) -> Vec<FileSpec> {
    let mut lines = common_lines(node);
    let mut files = vec![];
    match node.exposure {
        Exposure::Served => lines.extend(served_lines(node)),
        Exposure::Isolated => {
            lines.extend(isolated_lines(node));
            // Whatever the accounts in a backup are, Mainstay can log in.
            let text = admin_statements(node)
                .into_iter()
                .fold(String::new(), |script, statement| script + &statement + ";\n");
            files.push(private_file(admin_init_file(node), text));
        }
    }
    files.insert(
        0,
        private_file(main_file(node), render(&lines) + &group_config::include_directive(node)),
    );
    files
}

/// Returns the installation's paths, wherever it was unpacked, the options whose defaults
/// depend on the build, and those that are fixed when the data is created.
pub(super) fn installation_lines(node: &Node) -> Vec<ConfigLine> {
    let base = base_dir(node);
    let mut lines = vec![("basedir", arg(&base))];
    if let Some(share) = share_dir(&base) {
        lines.push(("lc_messages_dir", arg(&share)));
        lines.push(("character_sets_dir", arg(&share.join("charsets"))));
    }
    lines.extend(plugin_dir(&base).map(|dir| ("plugin_dir", arg(&dir))));
    // The default of some packages is a directory that only their installer creates.
    lines.push(("secure_file_priv", "NULL".into()));
    lines.push(("mysqlx", "OFF".into()));
    lines.extend([
        ("character_set_server", "utf8mb4".into()),
        ("collation_server", super::accounts::COLLATION.into()),
        lower_case::config_line(node),
    ]);
    lines
}

fn common_lines(node: &Node) -> Vec<ConfigLine> {
    let mut lines = installation_lines(node);
    lines.extend([
        ("datadir", arg(&node.paths.data)),
        ("tmpdir", arg(&node.paths.run)),
        ("socket", arg(&socket(node))),
        ("pid_file", arg(&node.paths.run.join(format!("{}.pid", instance_file_stem(node))))),
        ("ssl_cert", arg(&certificate_file(node))),
        ("ssl_key", arg(&certificate_file(node))),
        ("skip_name_resolve", "ON".into()),
        ("gtid_mode", "ON".into()),
        ("enforce_gtid_consistency", "ON".into()),
        // Only the role file starts replication.
        ("skip_replica_start", "ON".into()),
    ]);
    lines
}

/// Returns the options of a node that serves clients. If an option appears twice, the server uses
/// the later line, so the order matters.
fn served_lines(node: &Node) -> Vec<ConfigLine> {
    let mut lines: Vec<ConfigLine> = vec![
        ("bind_address", node.plan.address.to_string()),
        ("port", node.plan.port.to_string()),
        ("plugin_load_add", CLONE_PLUGIN.into()),
        // The ID is the same at each start, and differs between the nodes of a cluster. It is never
        // 0, which disables replication, or the default 1.
        ("server_id", crc32c::crc32c(node.plan.id.as_str().as_bytes()).max(2).to_string()),
        ("init_file", arg(&role_file(&node.paths.data))),
        ("read_only", "ON".into()),
        ("log_bin", "binlog".into()),
        ("relay_log", "relay".into()),
        // After a crash, the relay log is discarded and fetched again.
        ("relay_log_recovery", "ON".into()),
        // With a binary log, only administrators could otherwise create triggers and functions.
        ("log_bin_trust_function_creators", "ON".into()),
        ("max_binlog_size", "268435456".into()),
        // This is three days. A replica that is away for longer needs a new copy of the data.
        ("binlog_expire_logs_seconds", "259200".into()),
        ("replica_net_timeout", "10".into()),
        // The primary lists its replicas by these values.
        ("report_host", node.plan.name.clone()),
        ("report_port", node.plan.port.to_string()),
        ("slow_query_log_file", arg(&slow_log_file(node))),
    ];
    let chosen = catalogue::config_lines(node);
    if let Some((_, size)) = chosen.iter().find(|(name, _)| *name == BUFFER_POOL) {
        // Otherwise the server rounds the size up to a multiple of these two.
        lines.extend([
            ("innodb_buffer_pool_instances", "1".into()),
            ("innodb_buffer_pool_chunk_size", size.clone()),
        ]);
    }
    lines.extend(
        chosen.into_iter().filter_map(|line| crate::zone_setting::to_config_line(node, line)),
    );
    lines.extend(start_limits::lines(node));
    lines.extend(group_config::lines(node));
    lines.extend(event_owners::config_line(node));
    lines
}

/// An isolated instance has no network, binary log, replication or events.
fn isolated_lines(node: &Node) -> Vec<ConfigLine> {
    vec![
        ("skip_networking", "ON".into()),
        ("skip_log_bin", "ON".into()),
        ("event_scheduler", "OFF".into()),
        ("performance_schema", "OFF".into()),
        ("caching_sha2_password_auto_generate_rsa_keys", "OFF".into()),
        // Rows of a binary log may be as large as this.
        ("max_allowed_packet", "1073741824".into()),
        ("max_heap_table_size", LARGEST_TABLE_BYTES.to_string()),
        // A binary log does not say that a session turned these off to create a table.
        ("innodb_strict_mode", "OFF".into()),
        ("restrict_fk_on_non_standard_key", "OFF".into()),
        ("init_file", arg(&admin_init_file(node))),
    ]
}
