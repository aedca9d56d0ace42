//! A node's configuration files. They are in `run` and are rewritten before every start;
//! `CONFIG REWRITE` is never used. The role must survive a restart without Mainstay, so it is
//! stored in the data directory.

use crate::{
    access_list::acl_file_content,
    aof_manifest, cluster,
    connect::{Session, admin_session},
    flavour::Flavour,
    keydb,
    names::{DUMP_FILE, REPLICATION_USER, socket},
    parameters::{self, Line, RedisSetting},
    role,
};
use mainstay_drivers::{
    Result,
    engine::{ConfigureOutcome, Exposure, Node, ServiceSpec},
    files::{self, unblocked},
    runtime::{FileSpec, InstanceSpec},
};
use mainstay_engine_support::{environment, instance_file_stem, private_file};
use redis::cmd;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

fn config_path(node: &Node) -> PathBuf {
    node.paths.run.join(format!("{}.conf", instance_file_stem(node)))
}

fn acl_path(node: &Node) -> PathBuf {
    node.paths.run.join(format!("{}.acl", instance_file_stem(node)))
}

/// Returns the files of an isolated instance, which are removed after its use.
pub(super) fn isolated_files(node: &Node) -> Vec<PathBuf> {
    let node = Node { exposure: Exposure::Isolated, ..node.clone() };
    vec![config_path(&node), acl_path(&node), socket(&node)]
}

pub(super) fn service(flavour: &Flavour, node: &Node) -> ServiceSpec {
    let served = node.exposure == Exposure::Served;
    ServiceSpec {
        files: files(node),
        spec: InstanceSpec {
            env: environment(node),
            working_dir: node.paths.root.clone(),
            // The runtime must not restart a multi-primary node, which would come back with its old
            // data, nor a node of a shard, which has to pass `prepare_start` each time.
            restarts: if served && node.plan.peers.is_none() && node.plan.shard.is_none() {
                5
            } else {
                0
            },
            ..node.instance_spec(
                format!("{}-server", flavour.name),
                vec![path_text(&config_path(node))],
                if served { format!("{}.log", flavour.name) } else { "isolated.log".into() },
            )
        },
        ready_within: Duration::from_secs(15),
    }
}

pub(super) fn files(node: &Node) -> Vec<FileSpec> {
    vec![private_file(config_path(node), config_text(node)), acl_file(node)]
}

pub(super) fn acl_file(node: &Node) -> FileSpec {
    private_file(acl_path(node), acl_file_content(node))
}

fn config_text(node: &Node) -> String {
    let mut lines = common_lines(node);
    match node.exposure {
        Exposure::Served => lines.extend(served_lines(node)),
        Exposure::Isolated => lines.extend(isolated_lines(node)),
    }
    if cluster::is_member(node) {
        lines.extend(cluster::config_lines(node));
    }
    if keydb::is_keydb_node(node) {
        keydb::adapt_config(node, &mut lines);
    }
    let head =
        "# Written by Mainstay before every start. Change settings with Mainstay, not here.\n";
    lines
        .iter()
        .fold(head.to_string(), |content, (name, value)| format!("{content}{name} {value}\n"))
}

fn common_lines(node: &Node) -> Vec<Line> {
    vec![
        ("daemonize", "no".into()),
        ("supervised", "no".into()),
        // Log to standard output, which the runtime writes to its log file.
        ("logfile", "\"\"".into()),
        ("always-show-logo", "no".into()),
        ("dir", quoted(&path_text(&node.paths.data))),
        ("dbfilename", DUMP_FILE.into()),
        ("appenddirname", role::AOF_DIR.into()),
        ("aclfile", quoted(&path_text(&acl_path(node)))),
        ("unixsocket", quoted(&path_text(&socket(node)))),
        ("unixsocketperm", "700".into()),
        // Protected mode guards only servers without passwords, and these have passwords.
        ("protected-mode", "no".into()),
        // Validate the payloads that clients pass to `RESTORE`.
        ("sanitize-dump-payload", "clients".into()),
        ("rdbchecksum", "yes".into()),
        // The append-only file is flushed at shutdown and has all data. Saving a snapshot too would
        // only make the shutdown of a large node slow.
        ("shutdown-on-sigterm", "nosave".into()),
        ("shutdown-timeout", "5".into()),
    ]
}

fn served_lines(node: &Node) -> Vec<Line> {
    let address = node.plan.address.to_string();
    let mut lines: Vec<Line> = vec![
        ("bind", address.clone()),
        ("port", node.plan.port.to_string()),
        ("appendonly", "yes".into()),
        ("save", "3600 1 300 100 60 10000".into()),
        // Otherwise the primary lists a replica by the address that it connects from, which on
        // loopback is the same for all.
        ("replica-announce-ip", address),
        ("replica-announce-port", node.plan.port.to_string()),
        ("masteruser", REPLICATION_USER.into()),
        ("masterauth", quoted(node.plan.accounts.replication.reveal())),
        ("repl-diskless-sync", "yes".into()),
        // Waiting for further replicas would add five seconds to each deploy and each backup.
        ("repl-diskless-sync-delay", "0".into()),
        // A replica keeps its old data until the whole new snapshot has arrived.
        ("repl-diskless-load", "disabled".into()),
        ("repl-backlog-size", "16mb".into()),
    ];
    // A replica needs the times too, as its file continues the WAL archive after a promotion.
    if !keydb::is_keydb_node(node) {
        lines.push(("aof-timestamp-enabled", "yes".into()));
    }
    lines.extend(
        parameters::chosen_lines(&node.plan.settings)
            .into_iter()
            .map(|(name, value)| (name, quoted(&value))),
    );
    lines.push(("include", quoted(&path_text(&role::file_path(&node.paths.data)))));
    lines
}

/// An isolated instance has no network, no append-only file yet, no automatic snapshots, and no
/// memory limit that would evict restored keys. It allows `DEBUG` on its socket, for the digests of
/// values. After a point-in-time recovery, the append-only file has taken the snapshot's place.
fn isolated_lines(node: &Node) -> Vec<Line> {
    let data = &node.paths.data;
    let is_replayed =
        !files::exists(data.join(DUMP_FILE)) && files::is_file(aof_manifest::path(data));
    vec![
        ("port", "0".into()),
        ("appendonly", if is_replayed { "yes" } else { "no" }.into()),
        ("auto-aof-rewrite-percentage", "0".into()),
        ("save", "\"\"".into()),
        ("maxmemory", "0".into()),
        ("maxmemory-policy", "noeviction".into()),
        ("enable-debug-command", "local".into()),
    ]
}

/// Converts a path to text. Mainstay chooses the paths of nodes, so they are UTF-8.
pub(super) fn path_text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// Quotes a value for the configuration file, with escapes for all special bytes.
fn quoted(value: &str) -> String {
    let mut out = String::from("\"");
    for byte in value.bytes() {
        match byte {
            b'"' | b'\\' => out.extend(['\\', byte as char]),
            b' '..=b'~' => out.push(byte as char),
            _ => out.push_str(&format!("\\x{byte:02x}")),
        }
    }
    out + "\""
}

/// Changes the settings that differ on the running server, then writes the files for its next
/// start. A setting that the user never chose keeps the server's value, and one that is no longer
/// chosen returns to its default.
pub(super) async fn configure(flavour: &Flavour, node: &Node) -> Result<ConfigureOutcome> {
    let wanted = parameters::desired_settings(
        flavour.lazyfree_default(&node.installed.version),
        &node.plan.settings,
    )?;
    let written = unblocked::read_to_string(config_path(node)).await.unwrap_or_default();
    let was_chosen = |name: &str| written.lines().any(|line| line.split(' ').next() == Some(name));
    let mut session = admin_session(node).await?;
    let before = read_settings(&mut session, node, &wanted).await?;
    let differs = |setting: &&RedisSetting| {
        (setting.is_chosen || was_chosen(setting.name))
            && before.get(setting.name).is_some_and(|value| *value != setting.value)
    };
    let changes: Vec<_> =
        wanted.iter().filter(|setting| !setting.needs_restart).filter(differs).collect();
    // One `CONFIG SET` applies all values or none. KeyDB accepts only one setting at a time.
    for batch in changes.chunks(if keydb::is_keydb_node(node) { 1 } else { wanted.len() }) {
        let mut change = cmd("CONFIG");
        change.arg("SET");
        batch.iter().for_each(|setting| {
            change.arg(setting.name).arg(&setting.value);
        });
        session.query::<()>("changing its settings", &change).await?;
    }
    node.put_files(files(node)).await?;
    let after = read_settings(&mut session, node, &wanted).await?;
    let needs_restart = wanted
        .iter()
        .any(|setting| setting.needs_restart && setting.pending_change(&after).is_some());
    Ok(match (needs_restart, before == after) {
        (true, _) => ConfigureOutcome::RestartNeeded,
        (false, false) => ConfigureOutcome::Reloaded,
        (false, true) => ConfigureOutcome::Unchanged,
    })
}

/// Reads the values of these settings from the server, in the server's notation.
async fn read_settings(
    session: &mut Session,
    node: &Node,
    wanted: &[RedisSetting],
) -> Result<BTreeMap<String, String>> {
    let mut values = BTreeMap::new();
    // KeyDB accepts only one name at a time.
    for batch in wanted.chunks(if keydb::is_keydb_node(node) { 1 } else { wanted.len() }) {
        values.extend(
            session
                .query::<BTreeMap<String, String>>(
                    "reading its settings",
                    &config_get_command(batch),
                )
                .await?,
        );
    }
    Ok(values)
}

pub(super) fn config_get_command(wanted: &[RedisSetting]) -> redis::Cmd {
    let mut command = cmd("CONFIG");
    command.arg("GET").arg(wanted.iter().map(|setting| setting.name).collect::<Vec<_>>());
    command
}

/// Reads all settings from the server, in the notation that users type.
pub(super) async fn current_settings(
    flavour: &Flavour,
    node: &Node,
) -> Result<BTreeMap<String, String>> {
    let known = parameters::desired_settings(
        flavour.lazyfree_default(&node.installed.version),
        &BTreeMap::new(),
    )?;
    let reported = read_settings(&mut admin_session(node).await?, node, &known).await?;
    Ok(known
        .iter()
        .filter_map(|setting| {
            Some((setting.name.to_string(), setting.to_user_notation(reported.get(setting.name)?)))
        })
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_value_leaves_its_quotes() {
        assert_eq!(quoted(r#"a"b\c"#), r#""a\"b\\c""#);
        assert_eq!(quoted("a\nappendonly no"), "\"a\\x0aappendonly no\"");
        assert_eq!(quoted("ä"), "\"\\xc3\\xa4\"");
    }
}
