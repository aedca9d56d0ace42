//! The whole job for engines whose nodes vote, with their own clients: `etcdctl`, RabbitMQ's library for Python, and `curl`.

use crate::support::{Credentials, Load, Mainstay, said, until_within};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    collections::BTreeSet,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// Three servers may start at once.
fn until(what: &str, holds: impl FnMut() -> bool) {
    until_within(180, what, holds);
}

fn project() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// `None` where it is not installed.
fn with(engine: &str) -> Option<Mainstay> {
    let Ok(dir) = project().join(".deps").join(engine).canonicalize() else {
        mainstay_testkit::skipped(&format!("{engine} is not unpacked; run scripts/setup.sh test"));
        return None;
    };
    Some(Mainstay::start_with(&["--engine-dir", dir.to_str().unwrap()]))
}

/// The result of the last command, if all succeeded.
fn amqp(url: &str, ca: Option<&Path>, commands: &[&str]) -> Option<String> {
    let mut client = Command::new(project().join("tests/amqp.py"));
    client.envs(ca.map(|ca| ("AMQP_CA", ca))).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut client = client.spawn().unwrap();
    writeln!(client.stdin.take().unwrap(), "{url}\n{}", commands.join("\n")).unwrap();
    let out = said(client.wait_with_output().unwrap()).out;
    let results: Vec<_> = out.lines().map_while(|line| line.strip_prefix("ok")).collect();
    results.get(commands.len()).map(|last| last.trim().to_string())
}

fn etcdctl(login: &Credentials, scheme: &str, args: &[&str]) -> Option<String> {
    let mut client = Command::new(project().join(".deps/etcd/usr/bin/etcdctl"));
    client.env("ETCDCTL_USER", format!("{}:{}", login.user, login.password));
    client.arg(format!("--endpoints={scheme}://{}:{}", login.host, login.port)).args(["--dial-timeout=10s", "--command-timeout=10s"]);
    let said = said(client.args(args).stdin(Stdio::null()).output().unwrap());
    (said.code == 0).then_some(said.out)
}

/// `more` are further arguments.
fn curl(url: &str, method: &str, path: &str, more: &[&str]) -> Option<serde_json::Value> {
    let mut client = Command::new("curl");
    client.args(["--silent", "--fail", "--noproxy", "*", "--max-time", "20", "-X", method, &format!("{url}{path}")]).args(more);
    serde_json::from_str(&said(client.stdin(Stdio::null()).output().unwrap()).out).ok()
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Keys,
    Broker,
    Search,
}

#[derive(Clone)]
struct Client {
    kind: Kind,
    login: Credentials,
}

impl Client {
    fn of(m: &Mainstay, cluster: &str) -> Client {
        let kind = match m.cli(&["cluster", "show", cluster])["engine"].as_str() {
            Some("rabbitmq") => Kind::Broker,
            Some("opensearch") => Kind::Search,
            _ => Kind::Keys,
        };
        Client { kind, login: m.credentials(cluster) }
    }

    fn http(&self, method: &str, path: &str, body: &str) -> Option<serde_json::Value> {
        let Credentials { user, password, host, port, .. } = &self.login;
        curl(&format!("http://{user}:{password}@{host}:{port}"), method, path, &["--json", body])
    }

    fn amqp(&self, commands: &[&str]) -> Option<String> {
        let Credentials { user, password, host, port, .. } = &self.login;
        amqp(&format!("amqp://{user}:{password}@{host}:{port}"), None, commands)
    }

    fn write(&self, n: u64) -> bool {
        match self.kind {
            Kind::Search => self.http("PUT", &format!("/numbers/_doc/{n}?refresh=true"), "{}").is_some(),
            Kind::Broker => self.amqp(&["declare numbers", &format!("publish numbers {n}")]).is_some(),
            Kind::Keys => etcdctl(&self.login, "http", &["put", &format!("n/{n}"), &n.to_string()]).is_some(),
        }
    }

    /// `None` without an answer, or without the queue.
    fn numbers(&self) -> Option<BTreeSet<u64>> {
        let found = match self.kind {
            Kind::Search => self.http("GET", "/numbers/_search?size=10000&allow_partial_search_results=false", "").and_then(|found| {
                Some(found["hits"]["hits"].as_array()?.iter().filter_map(|hit| hit["_id"].as_str()).collect::<Vec<_>>().join(" "))
            }),
            Kind::Broker => self.amqp(&["read numbers"]),
            Kind::Keys => etcdctl(&self.login, "http", &["get", "n/", "--prefix", "--print-value-only"]),
        };
        Some(found?.split_whitespace().map(|n| n.parse().unwrap()).collect())
    }

    fn delete_all(&self) {
        assert!(match self.kind {
            Kind::Search => self.http("DELETE", "/numbers", "").is_some(),
            Kind::Broker => self.amqp(&["delete numbers"]).is_some(),
            Kind::Keys => etcdctl(&self.login, "http", &["del", "", "--from-key"]).is_some(),
        });
    }

    #[track_caller]
    fn has(&self, written: &BTreeSet<u64>) {
        let mut found = None;
        until("it answers", || {
            found = self.numbers();
            found.is_some()
        });
        assert_eq!(written.difference(&found.unwrap()).collect::<Vec<_>>(), Vec::<&u64>::new(), "acknowledged and lost");
    }
}

/// After an election, Mainstay may be sending clients to another node by an operation of its own.
fn change(m: &Mainstay, args: &[&str]) {
    until("no other operation is in the way", || {
        let said = m.say(args);
        assert!(said.code == 0 || said.err.contains("is locked by"), "{args:?}: {} {}", said.out, said.err);
        said.code == 0
    });
}

fn runs(m: &Mainstay, cluster: &str, nodes: usize) {
    until("all nodes run", || {
        let shown = m.cli(&["cluster", "show", cluster]);
        let all = shown["nodes"].as_array().unwrap();
        shown["status"] == "running" && all.len() == nodes && all.iter().all(|node| node["status"] == "running")
    });
}

fn id_of(m: &Mainstay, cluster: &str, node: &str) -> String {
    m.nodes(cluster).iter().find(|found| found["name"] == node).unwrap()["id"].as_str().unwrap().into()
}

/// The server has its node's directory in its arguments, or works in it.
fn kill(m: &Mainstay, node: &str) {
    let is_it = |(pid, line): &(i32, String)| {
        line.contains(node) || std::fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd.to_string_lossy().contains(node))
    };
    let all: Vec<_> = m.processes().into_iter().filter(is_it).collect();
    assert!(!all.is_empty(), "{node} does not run");
    all.iter().for_each(|(pid, _)| _ = kill_process(Pid::from_raw(*pid).unwrap(), Signal::KILL));
}

/// Nothing that was acknowledged is lost by a drain, a crash, a power cut, a lost disk, or by leaving one node of three.
fn three_nodes_keep_their_writes(engine: &str) {
    let Some(mut m) = with(engine) else { return };
    m.cli(&["cluster", "create", "shop", "--engine", engine, "--replicas", if engine == "rabbitmq" { "0" } else { "2" }]);
    let client = Client::of(&m, "shop");
    if client.kind == Kind::Broker {
        // What was there before them has to get to the other nodes too.
        assert!(client.amqp(&["declare größe stream", "publish größe early", "declare numbers"]).is_some());
        (0..2).for_each(|_| change(&m, &["node", "add", "shop"]));
    }
    assert_eq!(m.cli(&["cluster", "show", "shop"])["mode"], "multi-primary");
    let load = Load::start({
        let client = client.clone();
        move |n| (client.write(n), std::thread::sleep(std::time::Duration::from_millis(400))).0
    });
    change(&m, &["node", "restart", "shop", "shop-1", "--yes"]);
    kill(&m, &id_of(&m, "shop", "shop-2"));
    until("the others serve", || client.write(1_000_000));
    runs(&m, "shop", 3);
    let mut written: BTreeSet<u64> = load.end().into_iter().chain([1_000_000]).collect();
    assert!(written.len() > 3, "{written:?}");

    let first = id_of(&m, "shop", "shop-1");
    m.cut_power();
    std::fs::remove_dir_all(m.data().join("nodes").join(first).join("data")).unwrap();
    m.up();
    client.has(&written);
    let refused = || m.say(&["node", "restart", "shop", "shop-2", "--yes"]).err.contains("would have no majority");
    until("the majority is protected", refused);
    until("the node is rebuilt", || m.say(&["cluster", "resync", "shop", "--node", "shop-1", "--yes"]).code == 0);
    runs(&m, "shop", 3);

    if client.kind == Kind::Broker {
        until("the stream is read", || client.amqp(&["first größe"]).as_deref() == Some("early"));
        assert!(m.say(&["node", "remove", "shop", "shop-2", "--dry-run"]).err.contains("größe"));
        assert!(client.amqp(&["delete größe"]).is_some());
    }
    change(&m, &["cluster", "resync", "shop", "--node", "shop-2", "--yes"]);
    if client.kind == Kind::Search {
        // Every node has shards that no other one has.
        assert!(client.http("PUT", "/once", r#"{"settings":{"number_of_shards":6,"number_of_replicas":0}}"#).is_some());
        (0..20).for_each(|_| assert!(client.http("POST", "/once/_doc?refresh=true", "{}").is_some()));
        assert!(m.say(&["cluster", "resync", "shop", "--node", "shop-2", "--yes"]).err.contains("only it has all of"));
        m.cli(&["cluster", "assertions", "shop", "--add", "all", "--query", "count once", "--expect", "equals 20"]);
        assert_eq!(m.cli(&["backup", "test", m.cli(&["backup", "create", "shop"])["id"].as_str().unwrap()])["drill"]["ok"], true);
    }
    for node in ["shop-2", "shop-3"] {
        change(&m, &["node", "remove", "shop", node, "--yes"]);
        written.insert(written.last().unwrap() + 1);
        until("it serves", || client.write(*written.last().unwrap()));
    }
    client.has(&written);
    assert!(client.kind != Kind::Search || client.http("GET", "/once/_count", "").unwrap()["count"] == 20);
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn three_nodes_of_opensearch_keep_their_writes() {
    three_nodes_keep_their_writes("opensearch");
}

#[test]
fn three_nodes_of_etcd_keep_their_writes() {
    three_nodes_keep_their_writes("etcd");
}

#[test]
fn three_nodes_of_rabbitmq_keep_their_writes() {
    three_nodes_keep_their_writes("rabbitmq");
}

fn restore(m: &Mainstay, backup: &serde_json::Value, how: &str, cluster: &str) {
    change(m, &["restore", "run", backup["id"].as_str().unwrap(), how, cluster, "--yes"]);
}

/// The backup of `shop` has 1 and 2. It comes back in a new cluster, which grows, and there in place, and that is undone.
fn comes_back(m: &Mainstay, backup: &serde_json::Value) {
    Client::of(m, "shop").delete_all();
    assert_eq!(m.cli(&["backup", "test", backup["id"].as_str().unwrap()])["drill"]["ok"], true);
    restore(m, backup, "--new", "copy");
    change(m, &["cluster", "delete", "shop", "--yes"]);
    let copy = Client::of(m, "copy");
    assert_eq!(copy.numbers(), Some([1, 2].into()));
    change(m, &["node", "add", "copy"]);
    change(m, &["node", "add", "copy"]);
    assert!(copy.write(3));
    restore(m, backup, "--to", "copy");
    assert_eq!(copy.numbers(), Some([1, 2].into()));
    runs(m, "copy", 3);
    change(m, &["restore", "undo", m.cli(&["restore", "list"])[0]["id"].as_str().unwrap(), "--yes"]);
    copy.has(&[1, 2, 3].into());
    change(m, &["cluster", "delete", "copy", "--skip-final-backup", "--yes"]);
    assert_eq!(m.remnants(), Vec::<String>::new());
}

#[test]
fn etcd_comes_back_to_one_node_and_to_three() {
    let Some(m) = with("etcd") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "etcd"]);
    let (client, ca) = (Client::of(&m, "shop"), m.data().join("tls/ca.pem"));
    assert!(client.write(1) && etcdctl(&client.login, "https", &["--cacert", ca.to_str().unwrap(), "put", "n/2", "2"]).is_some());
    comes_back(&m, &m.cli(&["backup", "create", "shop"]));
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn opensearch_comes_back_to_one_node_and_to_three() {
    let Some(m) = with("opensearch") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "opensearch"]);
    assert!(Client::of(&m, "shop").write(1) && Client::of(&m, "shop").write(2));
    comes_back(&m, &m.cli(&["backup", "create", "shop"]));
}

#[test]
fn opensearch_comes_back_with_what_people_keep_beside_documents() {
    let Some(m) = with("opensearch") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "opensearch"]);
    let (shop, ca) = (Client::of(&m, "shop"), m.data().join("tls/ca.pem"));
    let tls = m.cli(&["cluster", "credentials", "shop"])["tls_url"].as_str().unwrap().to_string();
    assert!(shop.write(1) && curl(&tls, "PUT", "/numbers/_doc/2", &["--json", "{}", "--cacert", ca.to_str().unwrap()]).is_some());
    for (method, path, body) in [
        ("PUT", "/_index_template/logs", r#"{"index_patterns":["logs*"],"data_stream":{}}"#),
        ("POST", "/logs/_doc", r#"{"@timestamp":1}"#),
        ("PUT", "/_ingest/pipeline/tidy", r#"{"processors":[]}"#),
        ("PUT", "/gr%C3%B6%C3%9Fe", r#"{"aliases":{"sizes":{}}}"#),
        ("POST", "/sizes/_close", ""),
        ("PUT", "/numbers/_settings", r#"{"index.routing.allocation.require._name":"shop-1"}"#),
    ] {
        assert!(shop.http(method, path, body).is_some(), "{path}");
    }
    let backup = m.cli(&["backup", "create", "shop"]);
    change(&m, &["cluster", "delete", "shop", "--skip-final-backup", "--yes"]);
    restore(&m, &backup, "--new", "copy");
    let copy = Client::of(&m, "copy");
    assert_eq!(copy.numbers(), Some([1, 2].into()));
    assert!(["/_data_stream/logs", "/_ingest/pipeline/tidy"].iter().all(|path| copy.http("GET", path, "").is_some()));
    assert_eq!(copy.http("GET", "/logs/_count", "").unwrap()["count"], 1);
    assert_eq!(copy.http("GET", "/_cat/indices/sizes?format=json", "").unwrap()[0]["status"], "close");
}

#[test]
fn rabbitmq_comes_back_with_and_without_its_messages() {
    let Some(m) = with("rabbitmq") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "rabbitmq"]);
    let (client, ca) = (Client::of(&m, "shop"), m.data().join("tls/ca.pem"));
    let tls = m.cli(&["cluster", "credentials", "shop"])["tls_url"].as_str().unwrap().to_string();
    assert!(client.write(1) && amqp(&tls, Some(&ca), &["publish numbers 2", "declare events stream"]).is_some());
    let online = m.say(&["backup", "create", "shop"]);
    assert!(online.err.contains("but no messages") && online.json()["contents"] == "definitions, no messages", "{}", online.err);
    assert!(m.cli(&["cluster", "show", "shop"])["recoverability"]["sentence"].as_str().unwrap().contains("(definitions, no messages)"));
    change(&m, &["cluster", "stop", "shop", "--yes"]);
    m.cli(&["cluster", "assertions", "shop", "--add", "kept", "--query", "messages numbers", "--expect", "equals 2"]);
    let whole = m.cli(&["backup", "create", "shop"]);
    assert_eq!((&whole["contents"], &whole["proof"]), (&"definitions and messages".into(), &"verified".into()));

    let plan = m.cli(&["restore", "plan", online.json()["id"].as_str().unwrap(), "--to", "shop"]);
    assert!(plan["warnings"].to_string().contains("all queues are empty afterwards"), "{plan}");
    restore(&m, &online.json(), "--to", "shop");
    assert_eq!(client.numbers(), Some(BTreeSet::new()));
    comes_back(&m, &whole);
}
