//! Writes and reads numbers with an engine's own client: `etcdctl`, `redis-cli`, Python libraries,
//! and `curl`. Also has helpers that change and kill the nodes of any engine.

use crate::support::{Credentials, Mainstay, decode_output};
use mainstay_testkit::until;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    collections::BTreeSet,
    io::Write,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

pub fn repository_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Starts Mainstay with the engine from `.deps`. Returns `None` if the engine is not unpacked.
pub fn start_with_engine(engine: &str) -> Option<Mainstay> {
    start_with_engine_in(&std::env::temp_dir(), engine)
}

/// Does the same as [`start_with_engine`], with the data directory below `parent`.
pub fn start_with_engine_in(parent: &Path, engine: &str) -> Option<Mainstay> {
    let Ok(dir) = repository_root().join(".deps").join(engine).canonicalize() else {
        mainstay_testkit::missing(&format!(
            "{engine} is not unpacked; scripts/setup.sh test {engine} fetches it"
        ));
        return None;
    };
    Some(Mainstay::start_in_with(parent, &["--engine-dir", dir.to_str().unwrap()]))
}

/// Creates a directory like that of an unpacked package, with a stub from `tests/stubs` and links
/// to real programs.
pub fn stub_engine_dir(stub: &str, real: &[(&str, PathBuf)]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let bin = dir.path().join("usr/bin");
    std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
    std::fs::create_dir_all(&bin).unwrap();
    std::fs::copy(repository_root().join("tests/stubs").join(stub), bin.join(stub)).unwrap();
    real.iter()
        .for_each(|(name, program)| std::os::unix::fs::symlink(program, bin.join(name)).unwrap());
    dir
}

pub fn amqp(url: &str, ca: Option<&Path>, commands: &[&str]) -> Option<String> {
    run_python_client("tests/amqp.py", url, ca, commands)
}

pub fn kafka(url: &str, ca: Option<&Path>, commands: &[&str]) -> Option<String> {
    run_python_client("tests/kafka.py", url, ca, commands)
}

/// Runs commands with a Python client, and returns the result of the last one if all succeeded.
fn run_python_client(
    program: &str,
    url: &str,
    ca: Option<&Path>,
    commands: &[&str],
) -> Option<String> {
    let mut client = Command::new(repository_root().join(program));
    client
        .envs(ca.map(|ca| ("CLIENT_CA", ca)))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut client = client.spawn().unwrap();
    writeln!(client.stdin.take().unwrap(), "{url}\n{}", commands.join("\n")).unwrap();
    let out = decode_output(client.wait_with_output().unwrap()).out;
    out.lines()
        .filter(|line| line.starts_with("error"))
        .for_each(|line| eprintln!("{commands:?}: {line}"));
    let results: Vec<_> = out.lines().map_while(|line| line.strip_prefix("ok")).collect();
    results.get(commands.len()).map(|last| last.trim().to_string())
}

pub fn etcdctl(login: &Credentials, scheme: &str, args: &[&str]) -> Option<String> {
    let mut client = Command::new(repository_root().join(".deps/etcd/usr/bin/etcdctl"));
    client.env("ETCDCTL_USER", format!("{}:{}", login.user, login.password));
    client
        .arg(format!("--endpoints={scheme}://{}:{}", login.host, login.port))
        .args(["--dial-timeout=10s", "--command-timeout=10s"]);
    let output = decode_output(client.args(args).stdin(Stdio::null()).output().unwrap());
    (output.code == 0).then_some(output.out)
}

/// Sends a request, and returns its response if it succeeded and is JSON.
pub fn curl(url: &str, method: &str, path: &str, extra_args: &[&str]) -> Option<serde_json::Value> {
    let mut client = Command::new("curl");
    client
        .args([
            "--silent",
            "--fail",
            "--noproxy",
            "*",
            "--max-time",
            "20",
            "-X",
            method,
            &format!("{url}{path}"),
        ])
        .args(extra_args);
    serde_json::from_str(&decode_output(client.stdin(Stdio::null()).output().unwrap()).out).ok()
}

/// The protocol that a [`Client`] speaks.
#[derive(Clone, Copy, PartialEq)]
pub enum Kind {
    Etcd,
    RabbitMq,
    OpenSearch,
    Kafka,
    ClickHouse,
    Redis,
    MySql,
    Postgres,
}

/// A client that stores numbers in a cluster, as rows, keys, documents or messages.
#[derive(Clone)]
pub struct Client {
    pub kind: Kind,
    pub login: Credentials,
}

impl Client {
    pub fn for_cluster(m: &Mainstay, cluster: &str) -> Client {
        let kind = match m.cli(&["cluster", "show", cluster])["engine"].as_str() {
            Some("rabbitmq") => Kind::RabbitMq,
            Some("opensearch") => Kind::OpenSearch,
            Some("kafka") => Kind::Kafka,
            Some("clickhouse") => Kind::ClickHouse,
            Some("etcd") => Kind::Etcd,
            Some("mysql" | "mariadb") => Kind::MySql,
            Some("postgres" | "timescaledb") => Kind::Postgres,
            _ => Kind::Redis,
        };
        Client { kind, login: m.credentials(cluster) }
    }

    pub fn http(&self, method: &str, path: &str, body: &str) -> Option<serde_json::Value> {
        let Credentials { user, password, host, port, .. } = &self.login;
        curl(&format!("http://{user}:{password}@{host}:{port}"), method, path, &["--json", body])
    }

    pub fn amqp(&self, commands: &[&str]) -> Option<String> {
        let Credentials { user, password, host, port, .. } = &self.login;
        amqp(&format!("amqp://{user}:{password}@{host}:{port}"), None, commands)
    }

    pub fn kafka(&self, commands: &[&str]) -> Option<String> {
        let Credentials { user, password, host, port, .. } = &self.login;
        kafka(&format!("kafka://{user}:{password}@{host}:{port}"), None, commands)
    }

    /// Runs a query in ClickHouse.
    pub fn sql(&self, sql: &str) -> Option<String> {
        let Credentials { user, password, host, port, .. } = &self.login;
        let mut client = Command::new("curl");
        client.args([
            "--silent",
            "--fail",
            "--noproxy",
            "*",
            "--data-binary",
            sql,
            &format!("http://{user}:{password}@{host}:{port}"),
        ]);
        Some(decode_output(client.output().unwrap()))
            .filter(|output| output.code == 0)
            .map(|output| output.out.trim().into())
    }

    pub fn mysql(&self, sql: &str) -> Option<String> {
        let Credentials { user, password, host, port, database } = &self.login;
        let build = repository_root().join(".deps/mysql/usr");
        let mut client = Command::new(build.join("bin/mysql"));
        // MariaDB's logins need a plugin, which the client would look for on the host.
        client.env("LIBMYSQL_PLUGIN_DIR", build.join("lib/mysql/plugin"));
        client.args([
            "--no-defaults",
            "-N",
            "--get-server-public-key",
            "-u",
            user,
            "-h",
            host,
            "-P",
            &port.to_string(),
            database,
            "-e",
            sql,
        ]);
        Some(decode_output(client.env("MYSQL_PWD", password).output().unwrap()))
            .filter(|output| output.code == 0)
            .map(|output| output.out)
    }

    /// Writes the number `n`, and returns whether the write was acknowledged.
    pub fn write(&self, n: u64) -> bool {
        match self.kind {
            Kind::OpenSearch => self.http("PUT", &format!("/numbers/_doc/{n}?refresh=true"), "{}").is_some(),
            Kind::Kafka => self.kafka(&["declare numbers", &format!("publish numbers {n}")]).is_some(),
            Kind::ClickHouse => {
                self.sql("CREATE TABLE IF NOT EXISTS numbers (n UInt64) ENGINE MergeTree ORDER BY n");
                self.sql(&format!("INSERT INTO numbers VALUES ({n})")).is_some()
            }
            Kind::MySql => {
                self.mysql(&format!("CREATE TABLE IF NOT EXISTS numbers (n INT PRIMARY KEY); REPLACE INTO numbers VALUES ({n})")).is_some()
            }
            Kind::Postgres => {
                self.login.psql(&format!("CREATE TABLE IF NOT EXISTS numbers (n int); INSERT INTO numbers VALUES ({n})")).code == 0
            }
            Kind::Redis => self.login.redis(&["SET", &n.to_string(), "x"]).out.trim() == "OK",
            Kind::RabbitMq => self.amqp(&["declare numbers", &format!("publish numbers {n}")]).is_some(),
            Kind::Etcd => etcdctl(&self.login, "http", &["put", &format!("n/{n}"), &n.to_string()]).is_some(),
        }
    }

    /// Returns all stored numbers, or `None` if the cluster does not answer or their queue is
    /// missing.
    pub fn numbers(&self) -> Option<BTreeSet<u64>> {
        let found = match self.kind {
            Kind::OpenSearch => self
                .http("GET", "/numbers/_search?size=10000&allow_partial_search_results=false", "")
                .and_then(|response| {
                    let hits = response["hits"]["hits"].as_array()?;
                    let ids: Vec<_> = hits.iter().filter_map(|hit| hit["_id"].as_str()).collect();
                    Some(ids.join(" "))
                }),
            Kind::Kafka => self.kafka(&["read numbers"]),
            Kind::ClickHouse => self.sql("SELECT n FROM numbers"),
            Kind::Redis => Some(self.login.redis(&["KEYS", "*"]))
                .filter(|output| output.code == 0 && !output.out.contains(' '))
                .map(|output| output.out),
            Kind::MySql => self.mysql("SELECT n FROM numbers"),
            Kind::Postgres => Some(self.login.psql("TABLE numbers"))
                .filter(|output| output.code == 0)
                .map(|output| output.out),
            Kind::RabbitMq => self.amqp(&["read numbers"]),
            Kind::Etcd => {
                etcdctl(&self.login, "http", &["get", "n/", "--prefix", "--print-value-only"])
            }
        };
        Some(found?.split_whitespace().map(|n| n.parse().unwrap()).collect())
    }

    pub fn delete_all(&self) {
        assert!(match self.kind {
            Kind::OpenSearch => self.http("DELETE", "/numbers", "").is_some(),
            Kind::Kafka => self.kafka(&["delete numbers"]).is_some(),
            Kind::ClickHouse => self.sql("DROP TABLE numbers").is_some(),
            Kind::Redis => self.login.redis(&["FLUSHALL"]).out.trim() == "OK",
            Kind::MySql => self.mysql("DROP TABLE numbers").is_some(),
            Kind::Postgres => self.login.psql("DROP TABLE numbers").code == 0,
            Kind::RabbitMq => self.amqp(&["delete numbers"]).is_some(),
            Kind::Etcd => etcdctl(&self.login, "http", &["del", "", "--from-key"]).is_some(),
        });
    }

    /// Waits until the cluster answers, and asserts that it has every number in `written`.
    #[track_caller]
    pub fn assert_contains(&self, written: &BTreeSet<u64>) {
        let mut found = None;
        until("it answers", || {
            found = self.numbers();
            found.is_some()
        });
        assert_eq!(
            written.difference(&found.unwrap()).collect::<Vec<_>>(),
            Vec::<&u64>::new(),
            "acknowledged and lost"
        );
    }
}

/// Runs a command, and retries while another operation locks the cluster. After an election,
/// Mainstay may start such an operation by itself to send clients to another node.
pub fn run_when_unlocked(m: &Mainstay, args: &[&str]) {
    until("no other operation is in the way", || {
        let output = m.try_cli(args);
        assert!(
            output.code == 0 || output.err.contains("is locked by"),
            "{args:?}: {} {}",
            output.out,
            output.err
        );
        output.code == 0
    });
}

/// Asserts that each command is refused, also as a dry run, and that the refusal names `lost`.
#[track_caller]
pub fn assert_loss_refused(m: &Mainstay, commands: &[&str], lost: &str) {
    for command in commands {
        for last in ["--dry-run", "--yes"] {
            let refused = m.try_cli(&Vec::from_iter(command.split(' ').chain([last])));
            let is_explained =
                refused.err.contains(lost) && refused.err.contains("--allow-data-loss");
            assert!(refused.code == 4 && is_explained, "{command} {last}: {refused:?}");
        }
    }
}

/// Waits until the cluster has exactly `nodes` nodes, and all of them run.
pub fn wait_until_running(m: &Mainstay, cluster: &str, nodes: usize) {
    until("all nodes run", || {
        let shown = m.cli(&["cluster", "show", cluster]);
        let all = shown["nodes"].as_array().unwrap();
        shown["status"] == "running"
            && all.len() == nodes
            && all.iter().all(|node| node["status"] == "running")
    });
}

pub fn node_id(m: &Mainstay, cluster: &str, node: &str) -> String {
    m.nodes(cluster).iter().find(|found| found["name"] == node).unwrap()["id"]
        .as_str()
        .unwrap()
        .into()
}

/// Kills every process that has the node's ID in its arguments or its working directory.
pub fn kill_node(m: &Mainstay, node: &str) {
    let belongs_to_node = |(pid, line): &(i32, String)| {
        line.contains(node)
            || std::fs::read_link(format!("/proc/{pid}/cwd"))
                .is_ok_and(|cwd| cwd.to_string_lossy().contains(node))
    };
    let processes: Vec<_> = m.processes().into_iter().filter(belongs_to_node).collect();
    assert!(!processes.is_empty(), "{node} does not run");
    processes
        .iter()
        .for_each(|(pid, _)| _ = kill_process(Pid::from_raw(*pid).unwrap(), Signal::KILL));
}

/// Restores `backup`. `target_flag` is `--to` or `--new`.
pub fn restore(m: &Mainstay, backup: &serde_json::Value, target_flag: &str, cluster: &str) {
    run_when_unlocked(
        m,
        &["restore", "run", backup["id"].as_str().unwrap(), target_flag, cluster, "--yes"],
    );
}
