//! What the tests of shards share: clients that follow redirections, and the shards as Mainstay
//! shows them.

use crate::support::{Credentials, Load, Mainstay, Resp, Session, clients::project};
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
    let listens =
        format!("{}:{}", node(m, name)["address"].as_str().unwrap(), node(m, name)["port"]);
    Pid::from_raw(m.processes().into_iter().find(|(_, line)| line.contains(&listens)).unwrap().0)
        .unwrap()
}

/// A session with one node, through its endpoint.
pub fn session(m: &Mainstay, name: &str) -> Resp {
    Resp::connect(&Credentials {
        port: node(m, name)["port"].as_u64().unwrap() as u16,
        ..m.credentials(NAME)
    })
    .unwrap()
}

pub fn size(session: &mut Resp) -> u64 {
    session.call(&["DBSIZE"]).unwrap()[1..].parse().unwrap()
}

/// A library's client, with verified TLS or without.
pub fn library(
    m: &Mainstay,
    program: &str,
    with_tls: bool,
) -> impl Fn() -> Session + Send + 'static {
    let url = m.cli(&["cluster", "credentials", NAME])[if with_tls { "tls_url" } else { "url" }]
        .as_str()
        .unwrap()
        .to_string();
    let program = project().join(program);
    let ca = with_tls.then(|| m.data().join("tls/ca.pem"));
    move || {
        let mut client = Command::new(&program);
        client.env("CLIENT_URL", &url).envs(ca.iter().map(|ca| ("CLIENT_CA", ca)));
        Session::of(client)
    }
}

/// Sets `PREFIX:n` with one client for all the time: a library that gives up fails the test.
pub fn load(m: &Mainstay, program: &str, prefix: &'static str, with_tls: bool) -> Load {
    let mut session = library(m, program, with_tls)();
    let load = Load::start(move |n| {
        session
            .ask(&format!("SET {prefix}:{n} {n}"))
            .expect("the client has ended")
            .starts_with("ok")
    });
    load.more(20);
    load
}

/// Follows `MOVED` and `ASK`. It is much faster than the libraries.
pub struct Follower {
    login: Credentials,
    sessions: HashMap<String, Resp>,
}

impl Follower {
    pub fn of(m: &Mainstay, cluster: &str) -> Follower {
        Follower::with(m.credentials(cluster))
    }

    pub fn with(login: Credentials) -> Follower {
        Follower { login, sessions: HashMap::new() }
    }

    /// The first line of the reply, or the text of a string.
    pub fn try_call(&mut self, command: &[&str]) -> io::Result<String> {
        let mut at = format!("{}:{}", self.login.host, self.login.port);
        let mut is_asking = false;
        loop {
            let (host, port) = at.rsplit_once(':').unwrap();
            let login = Credentials {
                host: host.into(),
                port: port.parse().unwrap(),
                ..self.login.clone()
            };
            let mut session =
                self.sessions.remove(&at).map_or_else(|| Resp::connect(&login), Ok)?;
            if is_asking {
                session.call(&["ASKING"])?;
            }
            let reply = session.call(command)?;
            let reply =
                if reply.starts_with('$') && reply != "$-1" { session.line()? } else { reply };
            self.sessions.insert(at, session);
            let ["-MOVED" | "-ASK", _, next] = reply.split(' ').collect::<Vec<_>>()[..] else {
                return Ok(reply);
            };
            (at, is_asking) = (next.into(), reply.starts_with("-ASK"));
        }
    }

    pub fn call(&mut self, command: &[&str]) -> String {
        until("the cluster answers", || {
            self.try_call(command).ok().filter(|reply| !reply.starts_with("-CLUSTERDOWN"))
        })
    }

    /// Sets so many keys in the slot of `tag`. A single script could take so long that a replica
    /// takes over.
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

    #[track_caller]
    pub fn has(&mut self, prefix: &str, written: &[u64]) {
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
