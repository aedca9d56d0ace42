//! Automatic failover between three hosts, with real etcd and a writer on every host that uses that host's endpoint.
//!
//! After each fault: no node acknowledged a write that was begun after its successor had acknowledged one; in `sync` mode every
//! acknowledged write is there; in `async` mode those that are missing are from the old primary's last moments.

use crate::{
    fleet::{FIRST, Fleet, placed},
    soak::unpacked_dir,
    support::{Credentials, Mainstay, Resp, Session, files, until, until_within},
};
use rustix::{
    process::{Pid, Signal, kill_process},
    thread::{LinkNameSpaceType, move_into_link_name_space},
};
use std::{
    collections::HashSet,
    fs::File,
    io::Write,
    os::fd::AsFd,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::{JoinHandle, sleep},
    time::{Duration, Instant},
};

/// The goal is 8 s on a quiet machine; tests share two cores with other suites.
const TAKES_AT_MOST: Duration = Duration::from_secs(30);

#[derive(Debug, Clone)]
struct Ack {
    n: u64,
    node: String,
    began: Instant,
    ended: Instant,
}

/// One cluster `shop` of an engine, as its own client sees it.
#[derive(Clone)]
struct Shop {
    engine: &'static str,
    client: PathBuf,
    login: Credentials,
}

impl Shop {
    /// At the endpoint of the host with this number, from that host.
    fn client(&self, namespace: &str, host: usize) -> Command {
        let (c, mut command, address) = (&self.login, Command::new("nsenter"), format!("10.77.0.{host}"));
        command.arg(format!("--net={namespace}")).arg(&self.client);
        let port = c.port.to_string();
        match self.engine {
            "postgres" => command.args(["-h", &address, "-p", &port, "-U", &c.user, "-d", &c.database, "-Atq", "-v", "ON_ERROR_STOP=1"]),
            "mariadb" | "mysql" => command.args(["--no-defaults", "-nBN", "-h", &address, "-P", &port, "-u", &c.user, &c.database]),
            _ => command.args(["-h", &address, "-p", &port, "--user", &c.user, "--raw"]),
        };
        command.envs(["PGPASSWORD", "MYSQL_PWD", "REDISCLI_AUTH"].map(|name| (name, &c.password))).env("PGSSLMODE", "require");
        command
    }

    /// For a thread that is in the namespace of that host: what writes a number, and says who has taken it.
    fn connect(&self, namespace: &str, host: usize) -> Option<Box<dyn FnMut(u64) -> Option<String>>> {
        let by = |said: String| said.trim_start_matches('+').strip_prefix("by ").map(String::from);
        let statement: fn(u64) -> String = match self.engine {
            "postgres" => |n| format!("insert into w values ({n}) returning 'by ' || current_setting('cluster_name')"),
            "mariadb" | "mysql" => |n| format!("insert into w values ({n}); select concat('by ', @@server_id)"),
            _ => {
                let script =
                    "redis.call('sadd', 'w', ARGV[1]); return {ok='by ' .. string.match(redis.call('info', 'server'), 'run_id:(%w+)')}";
                let mut session = Resp::connect(&Credentials { host: format!("10.77.0.{host}"), ..self.login.clone() }).ok()?;
                return Some(Box::new(move |n| by(session.call(&["eval", script, "0", &n.to_string()]).ok()?)));
            }
        };
        let mut session = Session::of(self.client(namespace, host));
        Some(Box::new(move |n| by(session.ask(&statement(n))?)))
    }

    fn run(&self, fleet: &Fleet, statement: &str) -> String {
        let mut client = self.client(&fleet.namespaces()[0], 1);
        let flag: &[&str] = match self.engine {
            "postgres" => &["-c", statement],
            "mariadb" | "mysql" => &["-e", statement],
            _ => &["smembers", "w"],
        };
        let said = crate::support::said(client.args(flag).output().unwrap());
        assert_eq!(said.code, 0, "{}", said.err);
        said.out
    }
}

struct Writers {
    acks: Arc<Mutex<Vec<Ack>>>,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Writers {
    fn start(fleet: &Fleet, shop: &Shop) -> Writers {
        let (acks, stop) = (Arc::<Mutex<Vec<Ack>>>::default(), Arc::<AtomicBool>::default());
        let on = |(host, namespace): (usize, String)| {
            let (shop, acks, stop) = (shop.clone(), acks.clone(), stop.clone());
            std::thread::spawn(move || {
                move_into_link_name_space(File::open(&namespace).unwrap().as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
                let mut session = None;
                for n in (host as u64..).step_by(3).take_while(|_| !stop.load(Ordering::Relaxed)) {
                    let began = Instant::now();
                    session = session.or_else(|| shop.connect(&namespace, host + 1));
                    match session.as_mut().and_then(|write| write(n)) {
                        Some(node) => acks.lock().unwrap().push(Ack { n, node, began, ended: Instant::now() }),
                        None => session = None,
                    }
                    sleep(Duration::from_millis(if session.is_some() { 20 } else { 200 }));
                }
            })
        };
        let threads = fleet.namespaces().into_iter().enumerate().map(on).collect();
        Writers { acks, stop, threads }
    }

    fn last(&self) -> Ack {
        let now = Instant::now();
        until("a write is acknowledged", || self.acks.lock().unwrap().last().is_some_and(|ack| ack.began > now));
        self.acks.lock().unwrap().last().unwrap().clone()
    }

    /// Waits for a write on another node, and says how long after the fault that came.
    fn see_takeover(&self, what: &str, fault: impl FnOnce()) {
        let old = self.last();
        let at = Instant::now();
        fault();
        let first = || self.acks.lock().unwrap().iter().find(|ack| ack.ended > at && ack.node != old.node).map(|ack| ack.ended - at);
        until(what, || first().is_some());
        let _ = writeln!(std::io::stderr(), "{what}: first write on the new primary after {:.1} s", first().unwrap().as_secs_f64());
        assert!(first().unwrap() < TAKES_AT_MOST);
    }

    fn judge(mut self, fleet: &Fleet, shop: &Shop) {
        self.stop.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| thread.join().unwrap());
        let acks = self.acks.lock().unwrap();
        assert!((0..3).all(|host| acks.iter().any(|ack| ack.n % 3 == host)), "an endpoint took no write");
        let there: HashSet<u64> = shop.run(fleet, "select n from w").lines().filter_map(|line| line.parse().ok()).collect();
        for (at, ack) in acks.iter().enumerate() {
            // Between two reigns of one node are a resync and many writes.
            let is_overtaken = |other: &&Ack| other.node != ack.node && other.ended < ack.began;
            let before = &acks[at.saturating_sub(20)..at];
            let successor = before.iter().skip_while(|other| other.node != ack.node).find(is_overtaken);
            assert!(successor.is_none(), "two primaries: {ack:?} after {successor:?}");
            let was_last = || acks[at..].iter().take_while(|a| a.node == ack.node).all(|a| a.ended < ack.ended + Duration::from_secs(5));
            assert!(there.contains(&ack.n) || shop.engine != "postgres" && was_last(), "{ack:?} is lost");
        }
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// With the primary on `b`.
fn open(engine: &'static str) -> Option<(Fleet, Shop, Writers)> {
    let is_sql = ["mariadb", "mysql"].contains(&engine);
    let (etcd, dir) = (unpacked_dir("etcd")?, if is_sql { unpacked_dir(engine)? } else { unpacked_dir("valkey")? });
    let fleet = Fleet::with(&["--engine-dir", etcd.to_str()?, "--engine-dir", dir.to_str()?], &["--endpoint-address", FIRST])?;
    fleet.m.cli(&["cluster", "create", "shop", "--engine", engine, "--replicas", "2", "--host", "b,c,a"]);
    let client = if is_sql { dir.join("usr/bin").join(engine) } else { if engine == "postgres" { "psql" } else { "redis-cli" }.into() };
    let shop = Shop { engine, client, login: fleet.m.credentials("shop") };
    shop.run(&fleet, "create table w(n bigint primary key)");
    let writers = Writers::start(&fleet, &shop);
    is_ready(&fleet.m, 2);
    Some((fleet, shop, writers))
}

fn is_ready(m: &Mainstay, heirs: usize) {
    let able = |shown: serde_json::Value| shown["nodes"].as_array().unwrap().iter().filter(|node| node["can_take_over"] == true).count();
    until_within(120, "replicas can take over", || able(m.cli(&["cluster", "show", "shop", "--explain-failover"])) == heirs);
}

/// The takeover is recorded and told, and the old primary becomes a replica by itself, with its data kept aside.
fn mend(m: &Mainstay, old: &str, data: &Path) {
    until("the old primary is fenced", || m.nodes("shop").iter().any(|node| node["name"] == old && node["status"] == "fenced"));
    until("it is told", || m.cli(&["alert", "list"]).to_string().contains(&format!("{old} or its host failed")));
    is_ready(m, 2);
    let is_aside = |file: &PathBuf| file.components().any(|part| part.as_os_str().to_string_lossy().starts_with("old-op_"));
    assert!(files(&data.join("nodes")).iter().any(is_aside), "the data of {old} is gone");
}

fn signal(pids: &[Pid], signal: Signal) {
    assert!(!pids.is_empty());
    pids.iter().for_each(|pid| kill_process(*pid, signal).unwrap());
}

#[test]
fn postgres_loses_nothing_whichever_host_fails() {
    let Some((mut fleet, shop, writers)) = open("postgres") else { return };
    let Fleet { m, b, .. } = &mut fleet;
    assert!(m.cli(&["cluster", "credentials", "shop"])["all_hosts_url"].as_str().unwrap().contains(",10.77.0.2:"));
    writers.see_takeover("the primary's host is cut off", || b.plug(false));
    b.plug(true);
    mend(m, "shop-1", &b.data);

    until("a planned promotion", || m.say(&["node", "promote", "shop", "shop-3", "--yes"]).code == 0 || placed(m, "shop").ends_with('*'));
    is_ready(m, 2);
    writers.see_takeover("the first host loses power, with the primary", || m.cut_power());
    m.up();
    mend(m, "shop-3", &m.data());
    assert!(m.cli(&["backup", "list", "shop"]).to_string().contains("after a failover"));
    writers.judge(&fleet, &shop);
}

#[test]
fn the_primary_stays_through_the_loss_of_etcd_but_not_of_its_agent() {
    let Some((mut fleet, shop, writers)) = open("valkey") else { return };
    let Fleet { m, b, c, .. } = &mut fleet;
    let (before, majority) = (writers.last(), [b.pids("bin/etcd"), c.pids("bin/etcd")].concat());
    signal(&majority, Signal::STOP);
    sleep(Duration::from_secs(8));
    assert_eq!(writers.last().node, before.node);
    let refused = m.say(&["node", "promote", "shop", "shop-2", "--yes"]);
    assert!(refused.code != 0 && refused.err.contains("etcd does not answer"), "{}", refused.err);
    m.cli(&["coordination", "rebuild"]);
    until("etcd runs anew", || m.cli(&["coordination", "show"])["sentence"] == "etcd runs on three hosts");
    is_ready(m, 2);
    assert_eq!(writers.last().node, before.node);

    let agent = b.pids("agent run");
    writers.see_takeover("the primary's agent is stopped", || signal(&agent, Signal::STOP));
    signal(&agent, Signal::CONT);
    mend(m, "shop-1", &b.data);
    writers.judge(&fleet, &shop);
}

#[test]
fn strict_writes_wait_for_a_replica_and_operations_leave_failover_working() {
    let Some((mut fleet, shop, writers)) = open("postgres") else { return };
    drop(writers);
    let Fleet { m, b, .. } = &mut fleet;
    let backup = m.cli(&["backup", "create", "shop"]);
    m.cli(&["cluster", "delete", "shop", "--skip-final-backup", "--yes"]);
    m.cli(&["cluster", "undelete", "shop", "--yes"]);
    is_ready(m, 2);
    m.cli(&["restore", "run", backup["id"].as_str().unwrap(), "--to", "shop", "--yes"]);
    let on =
        |m: &Mainstay, host: &str| m.nodes("shop").into_iter().find(|n| n["host"] == host).unwrap()["name"].as_str().unwrap().to_string();
    m.cli(&["node", "promote", "shop", &on(m, "b"), "--yes"]);
    m.cli(&["cluster", "replication", "shop", "strict"]);
    m.cli(&["node", "remove", "shop", &on(m, "a"), "--yes"]);
    is_ready(m, 1);

    let successor = on(m, "c");
    b.cut_power();
    until("the replica takes over", || placed(m, "shop").contains(&format!("{successor}@c*")));
    let shop = Shop { login: m.credentials("shop"), ..shop };
    let namespace = fleet.namespaces()[0].clone();
    let write = std::thread::spawn(move || shop.connect(&namespace, 1).unwrap()(1 << 40));
    sleep(Duration::from_secs(5));
    assert!(!write.is_finished(), "a write ended without any replica");
    assert!(fleet.m.cli(&["cluster", "show", "shop"]).to_string().contains("writes are waiting"));
    fleet.b.start(&fleet.m);
    is_ready(&fleet.m, 1);
    assert_eq!(write.join().unwrap(), Some(successor));
}

fn survives_a_power_cut(engine: &'static str) {
    let Some((mut fleet, shop, writers)) = open(engine) else { return };
    let Fleet { m, b, .. } = &mut fleet;
    writers.see_takeover(&format!("{engine}: the primary's host loses power"), || b.cut_power());
    b.start(m);
    mend(m, "shop-1", &b.data);
    writers.judge(&fleet, &shop);
}

#[test]
fn mariadb_survives_a_power_cut() {
    survives_a_power_cut("mariadb");
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn the_others_survive_a_power_cut() {
    ["postgres", "valkey", "mysql"].into_iter().for_each(survives_a_power_cut);
}
