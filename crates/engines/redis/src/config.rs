//! A node's configuration files. They are in `run` and are rewritten before every start;
//! `CONFIG REWRITE` is never used. The role must survive a restart without Mainstay, so it is
//! stored in the data directory.

use crate::{
    access_list::access_list,
    cluster,
    connect::{Session, admin},
    flavour::Flavour,
    keydb,
    names::{DUMP, REPLICATION, socket},
    parameters::{self, Line, RedisSetting},
    role,
};
use mainstay_drivers::{
    Result,
    engine::{ConfigureOutcome, Exposure, Node, ServiceSpec},
    files::unblocked,
    runtime::{FileSpec, InstanceSpec},
};
use mainstay_engine_support::{environment, private_file, stem};
use redis::cmd;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

fn main_file(node: &Node) -> PathBuf {
    node.paths.run.join(format!("{}.conf", stem(node)))
}

fn access_file(node: &Node) -> PathBuf {
    node.paths.run.join(format!("{}.acl", stem(node)))
}

/// What an isolated instance had been given, to be removed when it is done with.
pub(super) fn isolated_files(node: &Node) -> Vec<PathBuf> {
    let node = Node { exposure: Exposure::Isolated, ..node.clone() };
    vec![main_file(&node), access_file(&node), socket(&node)]
}

pub(super) fn service(flavour: &Flavour, node: &Node) -> ServiceSpec {
    let served = node.exposure == Exposure::Served;
    ServiceSpec {
        files: files(node),
        spec: InstanceSpec {
            env: environment(node),
            working_dir: node.paths.root.clone(),
            // One of several primaries would come back with its old data. That of a shard must pass
            // `prepare_start` each time.
            restarts: if served && node.plan.peers.is_none() && node.plan.shard.is_none() {
                5
            } else {
                0
            },
            ..node.instance_spec(
                format!("{}-server", flavour.name),
                vec![text(&main_file(node))],
                if served { format!("{}.log", flavour.name) } else { "isolated.log".into() },
            )
        },
        ready_within: Duration::from_secs(15),
    }
}

pub(super) fn files(node: &Node) -> Vec<FileSpec> {
    vec![private_file(main_file(node), configuration(node)), access_spec(node)]
}

pub(super) fn access_spec(node: &Node) -> FileSpec {
    private_file(access_file(node), access_list(node))
}

fn configuration(node: &Node) -> String {
    let mut lines = common_lines(node);
    match node.exposure {
        Exposure::Served => lines.extend(served_lines(node)),
        Exposure::Isolated => lines.extend(isolated_lines()),
    }
    if cluster::is_member(node) {
        lines.extend(cluster::lines(node));
    }
    if keydb::is(node) {
        keydb::adapt(node, &mut lines);
    }
    let head =
        "# Written by Mainstay before every start. Change settings with Mainstay, not here.\n";
    lines.iter().fold(head.to_string(), |all, (name, value)| format!("{all}{name} {value}\n"))
}

fn common_lines(node: &Node) -> Vec<Line> {
    vec![
        ("daemonize", "no".into()),
        ("supervised", "no".into()),
        // To standard output, and so to the file the runtime keeps.
        ("logfile", "\"\"".into()),
        ("always-show-logo", "no".into()),
        ("dir", quoted(&text(&node.paths.data))),
        ("dbfilename", DUMP.into()),
        ("appenddirname", role::LOG_DIR.into()),
        ("aclfile", quoted(&text(&access_file(node)))),
        ("unixsocket", quoted(&text(&socket(node)))),
        ("unixsocketperm", "700".into()),
        // It only guards servers without passwords; ours have them.
        ("protected-mode", "no".into()),
        // Dumped values that a client hands in are looked through before they are believed.
        ("sanitize-dump-payload", "clients".into()),
        ("rdbchecksum", "yes".into()),
        // The log is flushed at a stop and holds everything: to write a snapshot as well would only
        // make stops as slow as the data is large.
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
        // Seen from its primary a replica has the address it connects from, on loopback always the
        // same.
        ("replica-announce-ip", address),
        ("replica-announce-port", node.plan.port.to_string()),
        ("masteruser", REPLICATION.into()),
        ("masterauth", quoted(node.plan.accounts.replication.reveal())),
        ("repl-diskless-sync", "yes".into()),
        // Waiting for further replicas would cost each deploy and each backup five seconds.
        ("repl-diskless-sync-delay", "0".into()),
        // A replica keeps what it has until all of the new has arrived.
        ("repl-diskless-load", "disabled".into()),
        ("repl-backlog-size", "16mb".into()),
    ];
    lines.extend(
        parameters::chosen(&node.plan.settings)
            .into_iter()
            .map(|(name, value)| (name, quoted(&value))),
    );
    lines.push(("include", quoted(&text(&role::file(&node.paths.data)))));
    lines
}

/// No network, no log yet, no snapshots of its own, no limit that would evict what was restored,
/// and whoever is at the socket may ask for digests of values.
fn isolated_lines() -> Vec<Line> {
    vec![
        ("port", "0".into()),
        ("appendonly", "no".into()),
        ("save", "\"\"".into()),
        ("maxmemory", "0".into()),
        ("maxmemory-policy", "noeviction".into()),
        ("enable-debug-command", "local".into()),
    ]
}

/// Paths of nodes are ours and UTF-8.
pub(super) fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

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

/// Tells the running server what differs, then writes the files for its next start. What was never
/// chosen is left as the server has it; what was chosen once and is no longer goes back to the
/// default.
pub(super) async fn configure(flavour: &Flavour, node: &Node) -> Result<ConfigureOutcome> {
    let wanted =
        parameters::wanted(flavour.frees_lazily(&node.installed.version), &node.plan.settings)?;
    let written = unblocked::read_to_string(main_file(node)).await.unwrap_or_default();
    let was_chosen = |name: &str| written.lines().any(|line| line.split(' ').next() == Some(name));
    let mut session = admin(node).await?;
    let before = ask_for(&mut session, node, &wanted).await?;
    let differs = |w: &&RedisSetting| {
        (w.is_chosen || was_chosen(w.name)) && before.get(w.name).is_some_and(|v| *v != w.value)
    };
    let changes: Vec<_> = wanted.iter().filter(|w| !w.needs_restart).filter(differs).collect();
    // All in one command, which takes every value or none. KeyDB takes one at a time.
    for together in changes.chunks(if keydb::is(node) { 1 } else { wanted.len() }) {
        let mut change = cmd("CONFIG");
        change.arg("SET");
        together.iter().for_each(|w| {
            change.arg(w.name).arg(&w.value);
        });
        session.ask::<()>("changing its settings", &change).await?;
    }
    node.put_files(files(node)).await?;
    let after = ask_for(&mut session, node, &wanted).await?;
    let waits = wanted.iter().any(|w| w.needs_restart && w.waiting(&after).is_some());
    Ok(match (waits, before == after) {
        (true, _) => ConfigureOutcome::RestartNeeded,
        (false, false) => ConfigureOutcome::Reloaded,
        (false, true) => ConfigureOutcome::Unchanged,
    })
}

/// What the server has of them, as it says it.
async fn ask_for(
    session: &mut Session,
    node: &Node,
    wanted: &[RedisSetting],
) -> Result<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    // KeyDB takes one name at a time.
    for together in wanted.chunks(if keydb::is(node) { 1 } else { wanted.len() }) {
        all.extend(
            session
                .ask::<BTreeMap<String, String>>("reading its settings", &question(together))
                .await?,
        );
    }
    Ok(all)
}

pub(super) fn question(wanted: &[RedisSetting]) -> redis::Cmd {
    let mut question = cmd("CONFIG");
    question.arg("GET").arg(wanted.iter().map(|w| w.name).collect::<Vec<_>>());
    question
}

pub(super) async fn settings(flavour: &Flavour, node: &Node) -> Result<BTreeMap<String, String>> {
    let all = parameters::wanted(flavour.frees_lazily(&node.installed.version), &BTreeMap::new())?;
    let now = ask_for(&mut admin(node).await?, node, &all).await?;
    Ok(all
        .iter()
        .filter_map(|w| Some((w.name.to_string(), w.in_words(now.get(w.name)?))))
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
