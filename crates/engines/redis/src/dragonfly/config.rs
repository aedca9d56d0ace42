//! The process of a node, its parameters and its files.

use crate::{
    access_list::hashed,
    names::{ADMIN, REPLICATION, USER, socket},
};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Exposure, Node, ServiceSpec},
    files,
    runtime::{FileSpec, InstanceSpec},
};
use mainstay_engine_support::{
    arg, derived, private_file,
    start_parameters::{self, parameter},
};
use mainstay_model::{
    Error,
    amount::{format_size, parse_size},
    engine::{Parameter, ParameterKind},
};
use std::{path::PathBuf, time::Duration};

/// What the files of a node's own snapshot begin with.
pub(super) const SNAPSHOT: &str = "dump";
/// The same in a backup.
pub(super) const BACKUP: &str = "backup";
/// In the data directory: flags that share the data's fate. Without the file the server does not
/// start.
pub(super) const ROLE: &str = "role.flags";
/// In the data directory of a primary that has no snapshot yet.
pub(super) const NEW: &str = "new";
/// Neither `REPLTAKEOVER` nor `CLIENT`, with its `PAUSE` and `KILL`, counts as administration.
/// Rights cannot name subcommands.
pub(super) const USER_COMMANDS: &str =
    "+@ALL -@ADMIN -REPLTAKEOVER -CLIENT +ROLE +LASTSAVE +SLOWLOG";
const MINUTES: &str = "snapshot_minutes";
const THREADS: &str = "--proactor_threads=";
/// With a lower `maxmemory` for each thread, the server exits.
const THREAD_BYTES: u64 = 256 << 20;

pub(super) fn parameters() -> Vec<Parameter> {
    use ParameterKind::{Boolean, Integer, Size};
    vec![
        parameter(
            "cache_mode",
            Boolean,
            "off",
            "Delete rarely used keys near the memory limit, instead of refusing writes.",
        ),
        parameter(
            "maxclients",
            Integer { min: 100, max: 100_000, unit: None },
            "64000",
            "Most client connections.",
        ),
        parameter(
            "maxmemory",
            Size { min: 0, max: 1 << 46 },
            "0",
            "Memory limit, at least 256MB for each thread; a new node has no more threads than fit. 0 lets the server choose.",
        ),
        parameter(
            MINUTES,
            Integer { min: 1, max: 30, unit: None },
            "1",
            "Minutes between snapshots. A crash loses the writes since the last one.",
        ),
    ]
}

pub(super) fn summary(node: &Node, name: &str) -> PathBuf {
    node.paths.data.join(format!("{name}-summary.dfs"))
}

pub(super) async fn begin_empty(node: &Node) -> Result<()> {
    node.put_dir(&node.paths.data).await?;
    node.put_files(vec![private_file(node.paths.data.join(NEW), "")]).await?;
    write_role(node, None).await
}

/// One for each processor, as far as `maxmemory` allows. The number never changes: each thread
/// writes a file, and with fewer of them a file of an older snapshot would be loaded too.
pub(super) fn threads(node: &Node) -> Result<u64> {
    let limit = node
        .plan
        .settings
        .get("maxmemory")
        .and_then(|value| parse_size(value))
        .filter(|limit| *limit > 0);
    let most = limit.map_or(u64::MAX, |limit| limit / THREAD_BYTES);
    let processors = std::thread::available_parallelism().map_or(1, |n| n.get() as u64);
    let threads = fixed_threads(node).unwrap_or(processors.min(most).max(1));
    if threads <= most {
        return Ok(threads);
    }
    let name = &node.plan.name;
    let least = format_size(threads * THREAD_BYTES);
    let why = format!(
        "maxmemory must be 0 or at least {least}: Dragonfly needs 256MB for each thread, and {name} has {threads}"
    );
    let e = Error::invalid("maxmemory", why);
    Err(if threads > 1 {
        e.with_hint(
            "for fewer threads, create a cluster with the lower limit and restore a backup into it",
        )
    } else {
        e
    })
}

fn fixed_threads(node: &Node) -> Option<u64> {
    files::read_to_string(node.paths.data.join(ROLE))
        .ok()?
        .lines()
        .find_map(|line| line.strip_prefix(THREADS)?.parse().ok())
}

pub(super) async fn write_role(node: &Node, upstream: Option<&ClusterPeer>) -> Result<()> {
    let path = node.paths.data.join(ROLE);
    let threads = fixed_threads(node).map_or_else(|| threads(node), Ok)?;
    let follows = upstream
        .map(|upstream| format!("--replicaof={}:{}\n", upstream.address, upstream.port))
        .unwrap_or_default();
    node.put_dir(&node.paths.data).await?;
    node.put_files(vec![private_file(path, format!("{THREADS}{threads}\n{follows}"))]).await
}

pub(super) fn access_file(node: &Node) -> FileSpec {
    let accounts = &node.plan.accounts;
    let users = [
        (USER, &accounts.user.password, format!("~* &* {USER_COMMANDS}")),
        (ADMIN, &accounts.admin, "~* &* +@ALL".into()),
        (REPLICATION, &accounts.replication, "+DFLY +PING +REPLCONF".into()),
    ];
    private_file(
        node.paths.run.join("users.acl"),
        users
            .map(|(name, password, rights)| {
                format!("USER {name} ON {} {rights}\n", hashed(password))
            })
            .concat(),
    )
}

pub(super) fn service(node: &Node) -> ServiceSpec {
    let plan = &node.plan;
    let all = parameters();
    let access = access_file(node);
    let served = node.exposure == Exposure::Served;
    let mut flags = vec![
        ("dir", arg(&node.paths.data)),
        ("dbfilename", if served { SNAPSHOT } else { BACKUP }.into()),
        ("unixsocket", arg(&socket(node))),
        ("unixsocketperm", "700".into()),
        ("bind", plan.address.to_string()),
        ("port", if served { plan.port } else { 0 }.to_string()),
        ("aclfile", arg(&access.path)),
        // A server that cannot read its accounts would else let everybody in.
        ("requirepass", hex::encode(derived(node, "nobody"))),
        ("masteruser", REPLICATION.into()),
        ("masterauth", plan.accounts.replication.reveal().into()),
        ("break_replication_on_master_restart", "true".into()),
        ("primary_port_http_enabled", "false".into()),
        ("version_check", "false".into()),
        ("logtostderr", "true".into()),
    ];
    // An isolated instance must not evict what was restored.
    for (parameter, value) in start_parameters::wanted(&all, node).filter(|_| served) {
        flags.push(match (&*parameter.name, &parameter.kind) {
            (MINUTES, _) => ("snapshot_cron", format!("*/{value} * * * *")),
            (name, ParameterKind::Boolean) => (name, (value == "on").to_string()),
            (name, _) => (name, start_parameters::plain(parameter, value)),
        });
    }
    let main = private_file(
        node.paths.run.join("server.flags"),
        flags.iter().map(|(name, value)| format!("--{name}={value}\n")).collect::<String>(),
    );
    let spec = InstanceSpec {
        // A primary ends by itself when a replica takes over, and must not come back as one.
        restarts: 0,
        ..node.instance_spec(
            super::NAME,
            vec![format!("--flagfile={},{}", arg(&main.path), arg(&node.paths.data.join(ROLE)))],
            "dragonfly.log",
        )
    };
    ServiceSpec {
        files: vec![main, access, start_parameters::file(&all, node)],
        spec,
        ready_within: Duration::from_secs(30),
    }
}
