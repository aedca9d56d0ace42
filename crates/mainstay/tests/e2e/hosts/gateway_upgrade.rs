//! An upgrade of Mainstay replaces the gateway while clients are connected.

use crate::support::{Credentials, Mainstay, binary, durability::signal, sql_load};
use mainstay_testkit::{saw, until};
use rustix::process::{Pid, Signal};
use serde_json::Value;
use std::{
    fs,
    io::Write,
    net::TcpStream,
    sync::mpsc::{RecvTimeoutError, Sender, channel},
    thread::JoinHandle,
    time::Duration,
};

/// Opens a connection every few milliseconds, and keeps the errors.
pub struct ConnectionProber(Sender<()>, JoinHandle<Vec<String>>);

impl ConnectionProber {
    pub fn start(to: Credentials) -> ConnectionProber {
        let (stop, stopped) = channel();
        let knock = move || {
            let mut errors = vec![];
            while stopped.recv_timeout(Duration::from_millis(20)) == Err(RecvTimeoutError::Timeout)
            {
                errors.extend(
                    TcpStream::connect((to.host.as_str(), to.port)).err().map(|e| e.to_string()),
                );
            }
            errors
        };
        ConnectionProber(stop, std::thread::spawn(knock))
    }

    pub fn errors(self) -> Vec<String> {
        drop(self.0);
        self.1.join().unwrap()
    }
}

pub fn state(m: &Mainstay) -> Value {
    saw(m.cli(&["host", "list"])[0]["gateway"].clone())
}

pub fn pids(m: &Mainstay) -> Vec<i32> {
    m.processes()
        .into_iter()
        .filter(|(_, line)| line.contains(" gateway --data-dir"))
        .map(|(pid, _)| pid)
        .collect()
}

/// Ends a gateway of 0.1.0, next to which this version does not start.
pub fn end_gateway(m: &Mainstay) {
    let gateways: Vec<Pid> = pids(m).into_iter().filter_map(Pid::from_raw).collect();
    signal(&gateways, Signal::TERM);
    until("the gateway has ended", || pids(m).is_empty());
}

/// Restarts Mainstay as another program. A connection must be open. Returns the gateway that drains
/// then.
fn upgrade(m: &mut Mainstay, name: &str) -> Pid {
    let former = until("one gateway runs", || Some(pids(m)).filter(|all| all.len() == 1))[0];
    // The copies are large.
    if m.program != binary() {
        fs::remove_file(&m.program).unwrap();
    }
    m.program = m.dir.join(name).to_str().unwrap().into();
    fs::copy(binary(), &m.program).unwrap();
    fs::File::options().append(true).open(&m.program).unwrap().write_all(name.as_bytes()).unwrap();
    m.kill();
    m.up();
    until("the gateway is replaced", || state(m)["draining"][0]["pid"] == former);
    Pid::from_raw(former).unwrap()
}

#[test]
fn sessions_outlast_an_upgrade_and_follow_a_promotion() {
    let mut m = Mainstay::start();
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--replicas", "1"]);
    m.psql("shop", "create table w(n bigint primary key)");
    let shop = m.credentials("shop");
    let mut open = shop.session();
    assert_eq!(open.query("select 1").as_deref(), Some("1"));
    let load = sql_load(shop.clone());
    let knocker = ConnectionProber::start(shop);
    load.wait_for_writes(5);

    let former = upgrade(&mut m, "next");
    load.wait_for_writes(5);
    assert_eq!(knocker.errors(), Vec::<String>::new());
    assert_eq!(open.query("select 2").as_deref(), Some("2"));
    assert!(
        m.cli(&["status"])["old_gateways"][0].as_str().unwrap().contains("host replace-gateway")
    );

    m.cli(&["node", "promote", "shop", "shop-2", "--yes"]);
    assert_eq!(open.query("insert into w values (-1) returning n").as_deref(), Some("-1"));
    load.wait_for_writes(5);
    let acknowledged = load.end();
    let stored = m.psql("shop", "select n from w");
    let stored: Vec<i64> = stored.lines().map(|n| n.parse().unwrap()).collect();
    assert!(stored.contains(&-1));
    assert!(acknowledged.iter().all(|n| stored.contains(&n.cast_signed())));

    drop(open);
    until("the former gateway ends", || !pids(&m).contains(&former.as_raw_pid()));
    assert_eq!((pids(&m).len(), m.cli(&["status"])["old_gateways"].clone()), (1, Value::Null));
}

#[test]
fn a_draining_gateway_never_outlives_its_orders() {
    let mut m = Mainstay::start();
    m.cli(&["cluster", "create", "shop", "--engine", "postgres"]);
    let connect = |m: &Mainstay| {
        until("a client connects", || {
            let mut session = m.credentials("shop").session();
            session.query("select 1").map(|_| session)
        })
    };

    // It hangs while the allow-list changes.
    let mut open = connect(&m);
    let former = upgrade(&mut m, "second");
    signal(&[former], Signal::STOP);
    m.cli(&["cluster", "allow", "shop", "--set", "127.0.0.0/8", "--yes"]);
    assert!(!pids(&m).contains(&former.as_raw_pid()));
    assert_eq!(open.query("select 1"), None);

    // The serving gateway crashes.
    let mut open = connect(&m);
    upgrade(&mut m, "third");
    let before = pids(&m);
    let draining = state(&m)["draining"][0]["pid"].clone();
    let crashed = *before.iter().find(|pid| draining != **pid).unwrap();
    signal(&[Pid::from_raw(crashed).unwrap()], Signal::KILL);
    until("one new gateway runs", || matches!(pids(&m)[..], [only] if !before.contains(&only)));
    assert_eq!(open.query("select 1"), None);

    let mut open = connect(&m);
    upgrade(&mut m, "fourth");
    m.cli(&["host", "replace-gateway", "--yes"]);
    assert_eq!((open.query("select 1"), pids(&m).len()), (None, 1));

    let _open = connect(&m);
    upgrade(&mut m, "fifth");
    m.kill();
    let down = std::process::Command::new(binary())
        .args(["down", "--engines", "--data-dir"])
        .arg(m.data())
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&down.stderr).contains("1 database and"), "{down:?}");
    assert_eq!(pids(&m), Vec::<i32>::new());
}
