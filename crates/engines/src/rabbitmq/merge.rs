//! Turns a backup of all nodes, which has a folder for each, into the data of a single first node.
//! It then restores like any other backup, whatever nodes the cluster has. `merge.erl` does the
//! work.
//!
//! The first node is the one that began a cluster. It has the same RabbitMQ name in every cluster,
//! so only its files can be restored as they are.

use super::{
    api::format_names,
    config::{self, FIRST_ADDRESS_SETTING},
    member::{FIRST_NODE_NAME, Member, node_name_at},
};
use mainstay_drivers::{
    Result,
    engine::{Node, NodePaths},
    files::{self, unblocked},
    runtime::ToolCommand,
};
use mainstay_engine_support::{checksummed_source, chown_to_node_user, private_file, remove_dir};
use mainstay_model::{
    Error, ErrorCode, Sensitive,
    backup::{Check, ensure_checks_passed},
    text::pluralize,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

/// The file with the [`Origin`], in the folder of each node.
pub(super) const ORIGIN_FILE: &str = "origin.json";
/// The folder in the data directory that holds messages until they are loaded into the new node.
const WORK_DIR: &str = "merging";
const PROGRAM: &str = include_str!("merge.erl");
const RUN_PROGRAM: &str = "\
    {ok, M, Code} = compile:file(\"mainstay_merge\", [binary, report_errors]), \
    {module, M} = code:load_binary(M, \"mainstay_merge\", Code), M:main(Code).";
/// The Erlang flags of an ordinary node that a temporary node without clients needs too.
/// `merge.erl` adds the port.
const ERLANG_FLAGS: &str = "\
    -boot start_sasl +W w +pc unicode +P 1048576 +t 5000000 +Q 65536 +zdbbl 128000 +sbwt none \
    +sbwtdcpu none +sbwtdio none -syslog logger [] -syslog syslog_error_logger false \
    -kernel prevent_overlapping_partitions false -start_epmd false";

/// The addresses that a backed-up node needs to start again under its name, and to find the others.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Origin {
    address: IpAddr,
    /// The address of the cluster's first node, or `None` in that node itself.
    first: Option<IpAddr>,
}

impl Origin {
    pub fn new(node: &Node, member: &Member) -> Origin {
        Origin { address: node.plan.address, first: member.first }
    }
}

/// Lists the nodes' folders in restored data. There are none if the backup has only one node's
/// files.
pub(super) fn node_folders(data: &Path) -> Result<Vec<PathBuf>> {
    let mut folders = vec![];
    for entry in files::read_dir(data)? {
        let path = entry?.path();
        if files::is_file(path.join(ORIGIN_FILE)) {
            folders.push(path);
        }
    }
    folders.sort();
    Ok(folders)
}

/// Checks the files in `folders`, and replaces them with those of one node.
pub(super) async fn merge(node: &Node, folders: &[PathBuf]) -> Result<Vec<Check>> {
    let mut checks = vec![];
    for folder in folders {
        checks.push(checksummed_source::verify(folder).await?);
    }
    ensure_checks_passed(&checks)?;
    let mut parts = vec![];
    for folder in folders {
        parts.push((folder.as_path(), read_origin(folder).await?));
    }
    match parts.as_slice() {
        [(folder, Origin { first: None, .. })] => {
            move_to_data_dir(folder, &node.paths.data).await?
        }
        _ => checks.push(compare_counts(&run_merge(node, &parts).await?)),
    }
    Ok(checks)
}

async fn read_origin(folder: &Path) -> Result<Origin> {
    let bytes = unblocked::read(folder.join(ORIGIN_FILE)).await?;
    let origin: Origin = serde_json::from_slice(&bytes)
        .map_err(|e| Error::integrity(format!("{ORIGIN_FILE} is not readable: {e}")))?;
    if !origin.address.is_loopback() || origin.first.is_some_and(|first| !first.is_loopback()) {
        return Err(Error::integrity(format!("{ORIGIN_FILE} names an address that no node has")));
    }
    Ok(origin)
}

/// Moves a folder's files up into the data directory. The files of a first node that was alone need
/// no merge.
async fn move_to_data_dir(folder: &Path, data: &Path) -> Result<()> {
    unblocked::remove_file(folder.join(ORIGIN_FILE)).await?;
    for entry in files::read_dir(folder)? {
        let entry = entry?;
        unblocked::rename(entry.path(), data.join(entry.file_name())).await?;
    }
    remove_dir(folder).await
}

/// Runs `merge.erl`. Returns a row for each queue and stream, with the numbers of messages that
/// were `found` and `restored`.
async fn run_merge(node: &Node, parts: &[(&Path, Origin)]) -> Result<Vec<Value>> {
    // Each backed-up node starts on its folder under its former name. These nodes are numbered from
    // 1, and the new node that gets their messages has the number 0.
    let mut old_nodes = vec![];
    for (number, (folder, origin)) in parts.iter().enumerate() {
        let mut member = temporary_node(node, number + 1, folder);
        member.plan.address = origin.address;
        member.plan.settings.extend(
            origin.first.map(|first| (FIRST_ADDRESS_SETTING.to_string(), first.to_string())),
        );
        let name = if origin.first.is_some() {
            node_name_at(origin.address)
        } else {
            FIRST_NODE_NAME.into()
        };
        let interface = config::erlang_address(origin.address);
        let network = format!("-kernel inet_dist_use_interface {interface} -name {name}");
        old_nodes.push(prepare_node(&member, &network).await?);
    }
    let target = temporary_node(node, 0, &node.paths.data);
    let new_node =
        prepare_node(&target, &format!("-dist_listen false -name {FIRST_NODE_NAME}")).await?;
    let work_dir = node.paths.data.join(WORK_DIR);
    node.put_dir(&work_dir).await?;
    let plan = json!({ "old": old_nodes, "new": new_node, "work": work_dir });
    let run_dir = &node.paths.run;
    node.put_files(vec![
        private_file(run_dir.join("mainstay_merge.erl"), PROGRAM),
        private_file(run_dir.join("plan.json"), plan.to_string()),
    ])
    .await?;
    chown_to_node_user(node, &node.paths.data).await?;
    let mut command = ToolCommand {
        working_dir: run_dir.clone(),
        offline: true,
        ..node.tool_command("erl", ["-noinput", "+pc", "unicode", "-eval", RUN_PROGRAM])
    };
    let variables = [("LANG", "C.UTF-8"), ("ERL_CRASH_DUMP_SECONDS", "0")];
    command.env.extend(variables.map(|(name, value)| (name.to_string(), value.to_string())));
    command.env.insert("HOME".into(), run_dir.display().to_string());
    let output = node.runtime.exec(command).await?;
    if output.status != 0 {
        let message = format!(
            "the messages of the backup's {} could not be restored: {}",
            pluralize(parts.len(), "node"),
            Sensitive(describe_failure(&output.stderr, &String::from_utf8_lossy(&output.stdout)))
        );
        return Err(Error::failed(ErrorCode::ToolFailed, message));
    }
    remove_dir(&work_dir).await?;
    let report = unblocked::read(run_dir.join("report.json")).await?;
    serde_json::from_slice(&report).map_err(Error::internal)
}

/// Returns a temporary node on `data`, with its own run and socket directories below those of
/// `node`.
fn temporary_node(node: &Node, number: usize, data: &Path) -> Node {
    let subdir = number.to_string();
    let paths = NodePaths {
        data: data.to_owned(),
        run: node.paths.run.join(&subdir),
        sockets: node.paths.sockets.join(&subdir),
        ..node.paths.clone()
    };
    Node { paths, ..node.clone() }
}

/// Writes the configuration of a temporary node, and returns how to start it. `network` holds the
/// Erlang flags for the node's name and its connections to other nodes.
async fn prepare_node(node: &Node, network: &str) -> Result<Value> {
    let service = config::service(node);
    node.put_dir(&node.paths.run).await?;
    node.put_dir(&node.paths.sockets).await?;
    node.put_files(service.files).await?;
    let args: Vec<&str> =
        ERLANG_FLAGS.split_whitespace().chain(network.split_whitespace()).collect();
    Ok(json!({
        "program": service.spec.program,
        "args": args,
        "env": service.spec.env,
        "data": node.paths.data,
        "socket": config::management_socket(node),
    }))
}

/// Returns the reason that `merge.erl` gave, and the last error that a node or the compiler
/// reported.
fn describe_failure(stderr: &str, stdout: &str) -> String {
    let is_error = |line: &&str| line.contains("[error]") || line.starts_with("mainstay_merge.erl");
    let reason = stderr.lines().rfind(|line| !line.trim().is_empty());
    let lines: Vec<String> = reason
        .into_iter()
        .chain(stdout.lines().rfind(is_error))
        .map(|line| line.chars().take(600).collect())
        .collect();
    if lines.is_empty() { "its nodes ended without a reason".into() } else { lines.join("; ") }
}

/// Checks in the rows of [`run_merge`] that each queue has got all messages that were found.
fn compare_counts(queues: &[Value]) -> Check {
    const NAME: &str = "message_counts";
    let count = |queue: &Value, field: &str| queue[field].as_u64().unwrap_or(0);
    let total = |field: &str| queues.iter().map(|queue| count(queue, field)).sum::<u64>();
    let incomplete: Vec<&Value> =
        queues.iter().filter(|queue| count(queue, "restored") < count(queue, "found")).collect();
    if incomplete.is_empty() {
        let detail = format!("all {} were restored", pluralize(total("found"), "message"));
        return Check::new(NAME, true, detail);
    }
    let lost: u64 =
        incomplete.iter().map(|&queue| count(queue, "found") - count(queue, "restored")).sum();
    let detail = format!(
        "{lost} of {} messages are missing, in the queues {}",
        total("found"),
        format_names(incomplete)
    );
    Check::new(NAME, false, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(name: &str, found: u64, restored: u64) -> Value {
        json!({ "vhost": "/", "name": name, "found": found, "restored": restored })
    }

    #[test]
    fn a_surplus_in_one_queue_does_not_hide_a_loss_in_another() {
        assert!(compare_counts(&[row("orders", 3, 3), row("empty", 0, 0)]).ok);
        let check = compare_counts(&[row("orders", 3, 1), row("dead", 1, 3)]);
        assert!(check.failed(), "{check:?}");
        assert!(check.compares_counts(), "{check:?}");
        assert_eq!(check.detail, "2 of 4 messages are missing, in the queues orders");
    }
}
