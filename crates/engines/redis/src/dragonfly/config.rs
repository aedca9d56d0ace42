//! The parameters, flag files and process of a Dragonfly node.

use super::memory::{self, MAX_MEMORY};
use crate::{
    access_list::password_hash_rule,
    names::{ADMIN_USER, DEFAULT_USER, REPLICATION_USER, socket},
};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Exposure, Node, ServiceSpec},
    runtime::{FileSpec, InstanceSpec},
};
use mainstay_engine_support::{
    arg, derive_secret, private_file,
    start_parameters::{self, parameter},
};
use mainstay_model::engine::{Parameter, ParameterKind};
use std::{collections::BTreeMap, path::PathBuf, time::Duration};

/// The prefix of the files of a node's own snapshot.
pub(crate) const SNAPSHOT_PREFIX: &str = "dump";
/// The prefix of the files of a backup.
pub(crate) const BACKUP_PREFIX: &str = "backup";
/// A flag file in the data directory, so that it is lost together with the data. The server does
/// not start without it.
pub(super) const ROLE_FILE: &str = "role.flags";
/// A marker file in the data directory of a primary that has no snapshot yet.
pub(super) const NEW_MARKER: &str = "new";
/// The ACL rules of the cluster's user. Neither `REPLTAKEOVER` nor `CLIENT`, with its `PAUSE` and
/// `KILL`, is in `@ADMIN`, and Dragonfly's rules cannot name subcommands.
pub(super) const USER_RULES: &str = "+@ALL -@ADMIN -REPLTAKEOVER -CLIENT +ROLE +LASTSAVE +SLOWLOG";
/// The flag that says when the server writes its snapshots.
pub(super) const SCHEDULE_FLAG: &str = "snapshot_cron";
const SNAPSHOT_MINUTES: &str = "snapshot_minutes";
const DEFAULT_MINUTES: &str = "1";
/// The value of a setting that stands for an empty flag.
const EMPTY_FLAG_VALUE: &str = "none";
/// No parameter begins with this, so it marks the settings that [`with_flags`] adds.
const FLAG_PREFIX: &str = "--";

pub(super) fn parameters() -> Vec<Parameter> {
    use ParameterKind::{Boolean, Integer, OneOf, Size};
    vec![
        parameter(
            "cache_mode",
            Boolean,
            "off",
            "Delete rarely used keys near the memory limit, instead of refusing writes.",
        ),
        parameter(
            "default_lua_flags",
            OneOf { values: vec![EMPTY_FLAG_VALUE.into(), "allow-undeclared-keys".into()] },
            EMPTY_FLAG_VALUE,
            "allow-undeclared-keys lets scripts use keys that they do not declare, which BullMQ needs. Each script then blocks all other commands.",
        ),
        parameter(
            "maxclients",
            Integer { min: 100, max: 100_000, unit: None },
            "64000",
            "Most client connections.",
        ),
        parameter(
            MAX_MEMORY,
            Size { min: 0, max: 1 << 46 },
            "0",
            "Memory limit, at least 256MB. A node has at most one thread for each 256MB. 0 lets the server choose.",
        ),
        parameter(
            SNAPSHOT_MINUTES,
            Integer { min: 1, max: 30, unit: None },
            DEFAULT_MINUTES,
            "Minutes between snapshots. A crash loses the writes since the last one.",
        ),
    ]
}

/// Returns the path of the summary file of the snapshot with this prefix.
pub(super) fn summary_path(node: &Node, name: &str) -> PathBuf {
    node.paths.data.join(format!("{name}-summary.dfs"))
}

/// Prepares the data directory of a primary that may start without a snapshot.
pub(super) async fn init_empty_primary(node: &Node) -> Result<()> {
    node.put_dir(&node.paths.data).await?;
    node.put_files(vec![private_file(node.paths.data.join(NEW_MARKER), "")]).await?;
    write_role(node, None).await
}

/// Returns the value of [`SCHEDULE_FLAG`] for these settings.
pub(super) fn snapshot_cron(settings: &BTreeMap<String, String>) -> String {
    format!("*/{} * * * *", settings.get(SNAPSHOT_MINUTES).map_or(DEFAULT_MINUTES, String::as_str))
}

/// Returns a node whose [`service`] has these flags in place of the usual ones. They do not count
/// as its settings.
pub(super) fn with_flags(node: &Node, flags: Vec<(&str, String)>) -> Node {
    let mut node = node.clone();
    for (name, value) in flags {
        node.plan.settings.insert(format!("{FLAG_PREFIX}{name}"), value);
    }
    node
}

/// Writes [`ROLE_FILE`] for a replica of `upstream`. For `None`, a primary, the file is empty.
pub(crate) async fn write_role(node: &Node, upstream: Option<&ClusterPeer>) -> Result<()> {
    let path = node.paths.data.join(ROLE_FILE);
    let flags = upstream
        .map(|upstream| format!("--replicaof={}:{}\n", upstream.address, upstream.port))
        .unwrap_or_default();
    node.put_dir(&node.paths.data).await?;
    node.put_files(vec![private_file(path, flags)]).await
}

pub(super) fn access_file(node: &Node) -> FileSpec {
    let accounts = &node.plan.accounts;
    let users = [
        (DEFAULT_USER, &accounts.user.password, format!("~* &* {USER_RULES}")),
        (ADMIN_USER, &accounts.admin, "~* &* +@ALL".into()),
        (REPLICATION_USER, &accounts.replication, "+DFLY +PING +REPLCONF".into()),
    ];
    private_file(
        node.paths.run.join("users.acl"),
        users
            .map(|(name, password, rules)| {
                format!("USER {name} ON {} {rules}\n", password_hash_rule(password))
            })
            .concat(),
    )
}

/// Builds the flag file and the process. The user's settings override the fixed flags, and those of
/// [`with_flags`] override both.
pub(crate) fn service(node: &Node) -> ServiceSpec {
    let plan = &node.plan;
    let known_parameters = parameters();
    let access = access_file(node);
    // An instance that is not served is isolated: it has no TCP port, and loads a backup's files.
    let served = node.exposure == Exposure::Served;
    let mut flags: BTreeMap<&str, String> = BTreeMap::from([
        ("dir", arg(&node.paths.data)),
        ("dbfilename", if served { SNAPSHOT_PREFIX } else { BACKUP_PREFIX }.into()),
        ("unixsocket", arg(&socket(node))),
        ("unixsocketperm", "700".into()),
        ("bind", plan.address.to_string()),
        ("port", if served { plan.port } else { 0 }.to_string()),
        ("proactor_threads", memory::thread_count(node).to_string()),
        // Otherwise the primary lists the address that the connection comes from.
        ("replica_announce_ip", plan.address.to_string()),
        ("aclfile", arg(&access.path)),
        // Otherwise a server that cannot read its ACL file would accept any client.
        ("requirepass", hex::encode(derive_secret(node, "nobody"))),
        ("masteruser", REPLICATION_USER.into()),
        ("masterauth", plan.accounts.replication.reveal().into()),
        ("break_replication_on_master_restart", "true".into()),
        ("primary_port_http_enabled", "false".into()),
        ("version_check", "false".into()),
        ("logtostderr", "true".into()),
    ]);
    // An isolated instance gets none of the settings, as it must not evict what was restored.
    for (parameter, value) in
        start_parameters::planned_values(&known_parameters, node).filter(|_| served)
    {
        let (name, value) = match (&*parameter.name, &parameter.kind) {
            (SNAPSHOT_MINUTES, _) => (SCHEDULE_FLAG, snapshot_cron(&plan.settings)),
            (name, ParameterKind::Boolean) => (name, (value == "on").to_string()),
            (name, _) if value == EMPTY_FLAG_VALUE => (name, String::new()),
            (name, _) => (name, start_parameters::in_base_units(parameter, value)),
        };
        flags.insert(name, value);
    }
    for (name, value) in &plan.settings {
        flags.extend(name.strip_prefix(FLAG_PREFIX).map(|name| (name, value.clone())));
    }
    let main = private_file(
        node.paths.run.join("server.flags"),
        flags.iter().map(|(name, value)| format!("--{name}={value}\n")).collect::<String>(),
    );
    let spec = InstanceSpec {
        // A primary exits when a replica takes over, and must not be restarted as a primary.
        restarts: 0,
        ..node.instance_spec(
            super::NAME,
            // The later file overrides the first, into which an earlier release wrote the number of
            // threads.
            vec![format!(
                "--flagfile={},{}",
                arg(&node.paths.data.join(ROLE_FILE)),
                arg(&main.path)
            )],
            if served { "dragonfly.log" } else { "isolated.log" },
        )
    };
    let mut files = vec![main, access];
    files.extend(served.then(|| start_parameters::file(&known_parameters, node)));
    ServiceSpec { files, spec, ready_within: Duration::from_secs(30) }
}
