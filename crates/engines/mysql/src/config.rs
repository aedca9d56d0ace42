//! A node's configuration files. They are in `run` and are rewritten before every start. The role
//! must survive a restart without Mainstay, so it is stored in the data directory.
//!
//! The options here are MariaDB's; MySQL has its own in `mysql/config.rs`. The last part of this
//! file reads and changes the settings of a running server, and MySQL uses [`configure`] too.

use crate::{
    accounts::admin_statements,
    collations,
    connect::{Session, admin_session},
    event_owners, galera_config,
    names::socket,
    parameters::{ConfigLine, MySqlSetting, catalogue, lower_case},
    role::{
        self,
        memory_tables::{LARGEST_TABLE_BYTES, allow_large_tables},
    },
    start_limits,
    text_settings::{OPTIMIZER_SWITCH, TIME_ZONE},
    tools::{base_dir, environment},
    zone_setting::to_config_line,
};
use mainstay_drivers::{
    Result,
    engine::{ConfigureOutcome, Exposure, Node, ServiceSpec},
    files::{self, unblocked},
    runtime::{FileSpec, InstanceSpec},
};
use mainstay_engine_support::{arg, instance_file_stem, private_file};
use mainstay_model::Error;
use std::{collections::BTreeMap, path::PathBuf, time::Duration};

pub(super) fn main_file(node: &Node) -> PathBuf {
    node.paths.run.join(format!("{}.cnf", instance_file_stem(node)))
}

/// The `init_file` of an isolated instance, which sets up the administrator.
pub(super) fn admin_init_file(node: &Node) -> PathBuf {
    node.paths.run.join("isolated.sql")
}

pub(super) fn slow_log_file(node: &Node) -> PathBuf {
    node.paths.log.join("slow.log")
}

pub(super) fn certificate_file(node: &Node) -> PathBuf {
    node.paths.run.join("certificate.pem")
}

/// The files of an isolated instance, which are deleted after it has stopped.
pub(super) fn isolated_files(node: &Node) -> Vec<PathBuf> {
    let node = Node { exposure: Exposure::Isolated, ..node.clone() };
    vec![main_file(&node), admin_init_file(&node), socket(&node)]
}

/// Describes how to run the node's server, with the files that it needs.
pub(super) fn service(node: &Node) -> ServiceSpec {
    let is_served = node.exposure == Exposure::Served;
    ServiceSpec {
        files: files(node),
        spec: InstanceSpec {
            env: environment(node),
            working_dir: node.paths.root.clone(),
            slow_log_file: is_served.then(|| slow_log_file(node)),
            // A Galera node must recover its position before it starts: see `galera.rs`.
            restarts: if is_served && node.plan.peers.is_none() { 5 } else { 0 },
            ..node.instance_spec(
                "mariadbd",
                vec![format!("--defaults-file={}", arg(&main_file(node)))],
                if is_served { "mariadb.log" } else { "isolated.log" },
            )
        },
        ready_within: Duration::from_secs(30),
    }
}

/// Returns the option file, and for an isolated instance also its `init_file`.
pub(super) fn files(node: &Node) -> Vec<FileSpec> {
    let mut files = vec![private_file(main_file(node), configuration(node))];
    if node.exposure == Exposure::Isolated {
        // Whatever the accounts in a backup are, Mainstay can log in.
        let text = admin_statements(node)
            .into_iter()
            .fold(String::new(), |script, statement| script + &statement + ";\n");
        files.push(private_file(admin_init_file(node), text));
    }
    files
}

fn configuration(node: &Node) -> String {
    let mut lines = common_lines(node);
    lines.extend(collations::config_line(node));
    match node.exposure {
        Exposure::Served => lines.extend(served_lines(node)),
        Exposure::Isolated => lines.extend(isolated_lines(node)),
    }
    let is_member = node.exposure == Exposure::Served && node.plan.peers.is_some();
    let galera_sections = if is_member { galera_config::sst_sections(node) } else { String::new() };
    render(&lines) + &galera_sections
}

/// Returns the text of an option file with these lines in `[mysqld]`.
pub(super) fn render(lines: &[ConfigLine]) -> String {
    let head = "# Written by Mainstay before every start. Change settings with Mainstay, not here.\n[mysqld]\n";
    lines.iter().fold(head.to_string(), |text, (name, value)| format!("{text}{name} = {value}\n"))
}

fn common_lines(node: &Node) -> Vec<ConfigLine> {
    vec![
        ("basedir", arg(&base_dir(node))),
        ("datadir", arg(&node.paths.data)),
        ("tmpdir", arg(&node.paths.run)),
        ("socket", arg(&socket(node))),
        ("pid_file", arg(&node.paths.run.join(format!("{}.pid", instance_file_stem(node))))),
        ("skip_name_resolve", "ON".into()),
        // Otherwise `DATA DIRECTORY` could put a table anywhere on this host.
        ("skip_symbolic_links", "ON".into()),
        ("character_set_server", "utf8mb4".into()),
        lower_case::config_line(node),
        // Only the role file starts replication.
        ("skip_slave_start", "ON".into()),
    ]
}

/// Returns the options of a node that serves clients. If an option appears twice, the server uses
/// the later line, so the order matters.
fn served_lines(node: &Node) -> Vec<ConfigLine> {
    let mut lines: Vec<ConfigLine> = vec![
        ("bind_address", node.plan.address.to_string()),
        ("port", node.plan.port.to_string()),
        ("ssl_cert", arg(&certificate_file(node))),
        ("ssl_key", arg(&certificate_file(node))),
        ("slow_query_log_file", arg(&slow_log_file(node))),
        // This shows which session holds the metadata lock that DDL waits for.
        ("performance_schema_instrument", "'wait/lock/metadata/sql/mdl=ON'".into()),
    ];
    lines.extend(match &node.plan.peers {
        Some(peers) => galera_config::lines(node, peers),
        None => replication_lines(node),
    });
    lines.extend(start_limits::lines(node));
    lines.extend(
        catalogue::config_lines(node).into_iter().filter_map(|line| to_config_line(node, line)),
    );
    lines.extend(event_owners::config_line(node));
    lines
}

fn replication_lines(node: &Node) -> Vec<ConfigLine> {
    vec![
        ("init_file", arg(&role::role_file_path(&node.paths.data))),
        ("read_only", "ON".into()),
        ("log_bin", "binlog".into()),
        ("relay_log", "relay".into()),
        ("log_slave_updates", "ON".into()),
        ("gtid_strict_mode", "ON".into()),
        ("binlog_format", "ROW".into()),
        // An acknowledged commit must be in both the redo log and the binary log. Otherwise
        // replicas could have transactions that their primary has lost.
        ("sync_binlog", "1".into()),
        // With row-based logging, non-deterministic functions are harmless, so owners may create
        // triggers and functions.
        ("log_bin_trust_function_creators", "ON".into()),
        ("max_binlog_size", "268435456".into()),
        // A replica that is away for longer is seeded anew.
        ("binlog_expire_logs_seconds", "259200".into()),
        // From 11.4 on, a server without a replica would otherwise never purge its logs.
        ("loose_slave_connections_needed_for_purge", "0".into()),
        ("loose_max_binlog_total_size", "8589934592".into()),
        ("init_slave", format!("'{}'", allow_large_tables())),
        ("slave_net_timeout", "10".into()),
        // By default, a replica gives up after a day without its primary.
        ("master_retry_count", "0".into()),
        // The primary lists its replicas by these values.
        ("report_host", node.plan.name.clone()),
        ("report_port", node.plan.port.to_string()),
    ]
}

/// An isolated instance has no network, replication or events, and a binary log only for a replay.
fn isolated_lines(node: &Node) -> Vec<ConfigLine> {
    let mut lines: Vec<ConfigLine> = vec![
        ("skip_networking", "ON".into()),
        ("event_scheduler", "OFF".into()),
        ("ssl", "OFF".into()),
        ("max_heap_table_size", LARGEST_TABLE_BYTES.to_string()),
        ("init_file", arg(&admin_init_file(node))),
    ];
    lines.extend(match node.plan.archives_wal {
        true => vec![
            ("log_bin", "binlog".into()),
            ("binlog_format", "ROW".into()),
            ("log_bin_trust_function_creators", "ON".into()),
            // The data is discarded if the replay fails, so commits need not be durable.
            ("innodb_flush_log_at_trx_commit", "0".into()),
        ],
        false => vec![("skip_log_bin", "ON".into())],
    });
    lines
}

/// Creates a self-signed certificate for a node that has none from Mainstay's CA. Without any, the
/// server takes seconds at each start to generate a large key.
pub(super) async fn ensure_certificate(node: &Node) -> Result<()> {
    let path = certificate_file(node);
    if node.exposure == Exposure::Isolated || files::is_file(&path) {
        return Ok(());
    }
    let generated = rcgen::generate_simple_self_signed(vec![node.plan.name.clone()])
        .map_err(Error::internal)?;
    let pem = generated.cert.pem() + &generated.signing_key.serialize_pem();
    node.put_files(vec![private_file(path, pem)]).await
}

/// Applies changed settings to the running server, then writes the files for its next start. A
/// setting that was never chosen stays as it is, and one that is no longer chosen returns to its
/// default.
pub(super) async fn configure(node: &Node, files: Vec<FileSpec>) -> Result<ConfigureOutcome> {
    let wanted = catalogue::wanted(node, &node.plan.settings)?;
    let old_config = unblocked::read_to_string(main_file(node)).await.unwrap_or_default();
    // The old option file has a line for each setting that was chosen. The time zone has another
    // name there, or is left out (see `zone_setting`), so it always counts as chosen.
    let was_chosen = |name: &str| {
        name == TIME_ZONE || old_config.lines().any(|line| line.split(' ').next() == Some(name))
    };
    let mut session = admin_session(node).await?;
    let before = current_values(&mut session, &wanted).await?;
    let differs = |setting: &&MySqlSetting| {
        (setting.is_chosen || was_chosen(setting.name))
            && before.get(setting.name).is_some_and(|v| *v != setting.value)
    };
    let changes: Vec<&MySqlSetting> =
        wanted.iter().filter(|setting| !setting.needs_restart).filter(differs).collect();
    apply_changes(&mut session, &wanted, &changes, &before).await?;
    node.put_files(files).await?;
    let after = current_values(&mut session, &wanted).await?;
    let needs_restart = wanted
        .iter()
        .any(|setting| setting.needs_restart && setting.pending_change(&after).is_some());
    Ok(match (needs_restart, before == after) {
        (true, _) => ConfigureOutcome::RestartNeeded,
        (false, false) => ConfigureOutcome::Reloaded,
        (false, true) => ConfigureOutcome::Unchanged,
    })
}

/// Applies `changes`. The server rounds an unsuitable value to the nearest valid one and only
/// warns. In that case all changes are reverted and an error is returned.
async fn apply_changes(
    session: &mut Session,
    wanted: &[MySqlSetting],
    changes: &[&MySqlSetting],
    before: &BTreeMap<String, String>,
) -> Result<()> {
    if changes.is_empty() {
        return Ok(());
    }
    let set = |values: Vec<String>| format!("SET GLOBAL {}", values.join(", "));
    session
        .run(
            "changing its settings",
            &set(changes.iter().map(|setting| setting.assignment(&setting.value)).collect()),
        )
        .await?;
    let after = current_values(session, wanted).await?;
    let Some(rounded) = changes.iter().find(|setting| {
        setting.is_chosen && !setting.is_text() && after.get(setting.name) != Some(&setting.value)
    }) else {
        return Ok(());
    };
    let reverting =
        changes.iter().filter_map(|setting| Some(setting.assignment(before.get(setting.name)?)));
    session.run("taking its settings back", &set(reverting.collect())).await?;
    let nearest = after.get(rounded.name).map(|v| rounded.display_value(v)).unwrap_or_default();
    let message = format!(
        "the server does not take {} = {}; the nearest value is {nearest}",
        rounded.name,
        rounded.display_value(&rounded.value)
    );
    Err(Error::invalid(rounded.name, message))
}

/// Reads the values that these settings have in the running server.
async fn current_values(
    session: &mut Session,
    wanted: &[MySqlSetting],
) -> Result<BTreeMap<String, String>> {
    let rows = session.rows("reading its settings", &show_variables_query(wanted)).await?;
    let values: BTreeMap<String, String> = rows.into_iter().filter_map(first_two_values).collect();
    let by_name = |setting: &MySqlSetting| {
        Some((setting.name.to_string(), values.get(setting.variable)?.clone()))
    };
    Ok(wanted.iter().filter_map(by_name).collect())
}

/// Returns the first two values of a row. `None` if the first is NULL.
pub(super) fn first_two_values(row: Vec<Option<String>>) -> Option<(String, String)> {
    let mut values = row.into_iter();
    Some((values.next()??, values.next()?.unwrap_or_default()))
}

/// Returns the query for the current values of these settings.
pub(super) fn show_variables_query(wanted: &[MySqlSetting]) -> String {
    let names: Vec<_> = wanted.iter().map(|setting| format!("'{}'", setting.variable)).collect();
    format!("SHOW GLOBAL VARIABLES WHERE Variable_name IN ({})", names.join(", "))
}

/// Returns the current value of each parameter, formatted for people.
pub(super) async fn current_settings(node: &Node) -> Result<BTreeMap<String, String>> {
    let mut defaults = catalogue::wanted(node, &BTreeMap::new())?;
    // The server reports all switches, and not only those that differ from the default.
    defaults.retain(|setting| setting.name != OPTIMIZER_SWITCH);
    let current = current_values(&mut admin_session(node).await?, &defaults).await?;
    Ok(defaults
        .iter()
        .filter_map(|setting| {
            Some((setting.name.to_string(), setting.display_value(current.get(setting.name)?)))
        })
        .collect())
}
