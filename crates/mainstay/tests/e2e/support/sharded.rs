//! Helpers for the tests of shards: clients that follow redirections, and the shards as Mainstay
//! shows them.

use crate::support::{Credentials, Load, Mainstay, Resp, Session, clients::repository_root};
use mainstay_testkit::until;
use rustix::process::Pid;
use serde_json::Value;
use std::{collections::HashMap, io, process::Command};

pub const NAME: &str = "cache";
pub const REDIS_PY: &str = "tests/cluster_client.py";
pub const IOREDIS: &str = "tests/cluster_client.cjs";

pub fn create(m: &Mainstay, engine: &str, shards: &str, replicas: &str) {
    m.cli(&[
        "cluster",
        "create",
        NAME,
        "--engine",
        engine,
        "--shards",
        shards,
        "--replicas",
        replicas,
    ]);
}

pub fn shards(m: &Mainstay, cluster: &str) -> Vec<Value> {
    m.cli(&["cluster", "shards", cluster]).as_array().unwrap().clone()
}

/// Returns the name of the primary of a shard. Shards are numbered from 1.
pub fn primary(m: &Mainstay, shard: usize) -> String {
    shards(m, NAME)[shard - 1]["primary"].as_str().unwrap().into()
}

pub fn replica(m: &Mainstay, shard: usize) -> String {
    let shard = &shards(m, NAME)[shard - 1];
    shard["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .find(|node| **node != shard["primary"])
        .unwrap()
        .as_str()
        .unwrap()
        .into()
}

pub fn node(m: &Mainstay, name: &str) -> Value {
    m.nodes(NAME).into_iter().find(|node| node["name"] == name).unwrap()
}

pub fn pid(m: &Mainstay, name: &str) -> Pid {
    let listen_address =
        format!("{}:{}", node(m, name)["address"].as_str().unwrap(), node(m, name)["port"]);
    Pid::from_raw(
        m.processes().into_iter().find(|(_, line)| line.contains(&listen_address)).unwrap().0,
    )
    .unwrap()
}

/// Opens a session with one node, through its endpoint.
pub fn session(m: &Mainstay, name: &str) -> Resp {
    Resp::connect(&Credentials {
        port: node(m, name)["port"].as_u64().unwrap() as u16,
        ..m.credentials(NAME)
    })
    .unwrap()
}

pub fn key_count(session: &mut Resp) -> u64 {
    session.call(&["DBSIZE"]).unwrap()[1..].parse().unwrap()
}

/// Returns a function that starts the client library `program`, with verified TLS or without TLS.
pub fn library_client(
    m: &Mainstay,
    program: &str,
    with_tls: bool,
) -> impl Fn() -> Session + Send + 'static {
    let url = m.cli(&["cluster", "credentials", NAME])[if with_tls { "tls_url" } else { "url" }]
        .as_str()
        .unwrap()
        .to_string();
    let program = repository_root().join(program);
    let ca = with_tls.then(|| m.data().join("tls/ca.pem"));
    move || {
        let mut client = Command::new(&program);
        client.env("CLIENT_URL", &url).envs(ca.iter().map(|ca| ("CLIENT_CA", ca)));
        Session::spawn(client)
    }
}

/// Starts a load that sets `PREFIX:n` through a single client, so that a library that gives up
/// fails the test.
pub fn load(m: &Mainstay, program: &str, prefix: &'static str, with_tls: bool) -> Load {
    let mut session = library_client(m, program, with_tls)();
    let load = Load::start(move |n| {
        session
            .query(&format!("SET {prefix}:{n} {n}"))
            .expect("the client has ended")
            .starts_with("ok")
    });
    load.wait_for_writes(20);
    load
}

/// A Redis Cluster client that follows `MOVED` and `ASK`. It is much faster than the libraries.
pub struct ClusterClient {
    login: Credentials,
    sessions: HashMap<String, Resp>,
}

impl ClusterClient {
    pub fn for_cluster(m: &Mainstay, cluster: &str) -> ClusterClient {
        ClusterClient::new(m.credentials(cluster))
    }

    pub fn new(login: Credentials) -> ClusterClient {
        ClusterClient { login, sessions: HashMap::new() }
    }

    /// Sends a command, and returns the value of a bulk string, or else the first line of the
    /// reply.
    pub fn try_call(&mut self, command: &[&str]) -> io::Result<String> {
        let mut address = format!("{}:{}", self.login.host, self.login.port);
        let mut is_asking = false;
        loop {
            let (host, port) = address.rsplit_once(':').unwrap();
            let login = Credentials {
                host: host.into(),
                port: port.parse().unwrap(),
                ..self.login.clone()
            };
            let mut session =
                self.sessions.remove(&address).map_or_else(|| Resp::connect(&login), Ok)?;
            if is_asking {
                session.call(&["ASKING"])?;
            }
            let reply = session.call(command)?;
            let reply =
                if reply.starts_with('$') && reply != "$-1" { session.line()? } else { reply };
            self.sessions.insert(address, session);
            let ["-MOVED" | "-ASK", _, next] = reply.split(' ').collect::<Vec<_>>()[..] else {
                return Ok(reply);
            };
            address = next.into();
            is_asking = reply.starts_with("-ASK");
        }
    }

    /// Sends a command, and retries while the cluster is unreachable or down.
    pub fn call(&mut self, command: &[&str]) -> String {
        until("the cluster answers", || {
            self.try_call(command).ok().filter(|reply| !reply.starts_with("-CLUSTERDOWN"))
        })
    }

    /// Sets `keys` keys in the slot of `tag`. It works in batches, because a single script could
    /// take so long that a replica takes over.
    pub fn fill(&mut self, tag: &str, keys: u64) {
        let script = "for n = tonumber(ARGV[1]), tonumber(ARGV[2]) do redis.call('SET', KEYS[1] .. n, n) end return 'filled'";
        for first in (1..=keys).step_by(5000) {
            let last = keys.min(first + 4999);
            assert_eq!(
                self.call(&[
                    "EVAL",
                    script,
                    "1",
                    &format!("{{{tag}}}"),
                    &first.to_string(),
                    &last.to_string()
                ]),
                "filled"
            );
        }
    }

    /// Asserts that `written` is not empty, and that the key `PREFIX:n` has the value `n` for each
    /// of its numbers.
    #[track_caller]
    pub fn assert_contains(&mut self, prefix: &str, written: &[u64]) {
        let lost: Vec<_> = written
            .iter()
            .filter(|n| self.call(&["GET", &format!("{prefix}:{n}")]) != n.to_string())
            .collect();
        assert!(
            lost.is_empty(),
            "{prefix}: of {} acknowledged writes, these are lost: {lost:?}",
            written.len()
        );
        assert!(
            !written.is_empty(),
            "{prefix}: of {} acknowledged writes, these are lost: {lost:?}",
            written.len()
        );
    }
}
