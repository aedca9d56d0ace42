//! Open connections through planned promotions: no statement fails, and what cannot move is closed and counted.

use crate::{
    soak::promote_around,
    support::{Credentials, Load, Mainstay, Resp, Session, said},
};
use mainstay_testkit::until;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

fn promote(m: &Mainstay, cluster: &str, node: &str) -> String {
    let said = m.say(&["node", "promote", cluster, node, "--yes"]);
    assert_eq!(said.code, 0, "{}", said.err);
    let line = said.err.lines().find_map(|line| Some(line.split_once("open connections: ")?.1.to_string()));
    line.unwrap_or_else(|| panic!("the connections are not counted: {}", said.err))
}

fn pgbench(c: &Credentials, flags: &str) -> Command {
    let all = std::fs::read_dir("/usr/lib/postgresql").unwrap().flatten().map(|version| version.path().join("bin/pgbench"));
    let mut command = Command::new(all.filter(|path| path.exists()).max().unwrap_or(PathBuf::from("pgbench")));
    command.args(["-h", &c.host, "-p", &c.port.to_string(), "-U", &c.user]).args(flags.split(' ')).arg(&c.database);
    command.env("PGPASSWORD", &c.password).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// `pgbench` in each of its protocols, with and without TLS. It never connects again.
pub struct Bank(Vec<Child>);

impl Bank {
    pub fn open(c: &Credentials) -> Bank {
        Bank::with(c, &[("simple", "disable"), ("extended", "require"), ("prepared", "require")])
    }

    pub fn with(c: &Credentials, modes: &[(&str, &str)]) -> Bank {
        let made = said(pgbench(c, "-i -q").output().unwrap());
        assert_eq!(made.code, 0, "{}", made.err);
        let run =
            |(mode, tls): &(&str, &str)| pgbench(c, &format!("-n -c 2 -R 20 -T 36000 -M {mode}")).env("PGSSLMODE", tls).spawn().unwrap();
        Bank(modes.iter().map(run).collect())
    }

    /// Each transaction that was acknowledged is there once, and none failed.
    pub fn close(mut self, c: &Credentials) {
        let mut done = 0;
        for child in self.0.drain(..) {
            // Its own timer's signal.
            let _ = kill_process(Pid::from_child(&child), Signal::ALARM);
            let said = said(child.wait_with_output().unwrap());
            assert!(said.code == 0 && said.out.contains("failed transactions: 0 "), "{} {}", said.out, said.err);
            done += said.out.lines().find_map(|line| line.split_once("actually processed: ")?.1.parse::<u64>().ok()).unwrap();
        }
        let sums = "select count(*), sum(delta) = (select sum(abalance) from pgbench_accounts) from pgbench_history";
        assert_eq!((c.psql(sums).out.trim(), done > 20), (&*format!("{done}|t"), true));
    }
}

impl Drop for Bank {
    fn drop(&mut self) {
        self.0.iter_mut().for_each(|child| drop(child.kill()));
    }
}

const SET_UP: &str = "
create role reader; grant reader to current_user;
create function enter() returns void language sql as $$ select set_config('hidden.name', 'by a function', false) $$;
set work_mem = '7MB'; set app.tenant = 'it''s größe'; set search_path = nowhere, public; set client_encoding = 'LATIN1';
do $$ begin perform enter(); end $$; prepare twice(int) as select 2 * $1; set role reader; select 'ready'";
const LOOK: &str = "select current_setting('work_mem'), length(current_setting('app.tenant')), current_setting('hidden.name'),
current_setting('search_path'), current_setting('client_encoding'), current_user, current_setting('cluster_name')";

#[test]
fn postgres_sessions_keep_their_state() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--replicas", "1"]);
    let c = m.credentials("shop");
    let with = |statement: &str| {
        let mut session = c.session();
        assert!(session.ask(statement).is_some(), "{statement}");
        session
    };
    let mut kept = with(SET_UP);
    let bound =
        ["create temp table t(n int); select 1", "listen news; select 1", "select pg_advisory_lock(1)", "begin; select 1"].map(with);
    let closed = "4 closed (LISTEN: 1, advisory locks: 1, temporary tables: 1, unfinished transaction or statement: 1)";
    assert_eq!(promote(&m, "shop", "shop-2"), format!("1 kept, {closed}"));
    assert_eq!(bound.map(|mut session| session.ask("select 1")), [None, None, None, None]);
    assert_eq!(kept.ask(LOOK).unwrap(), "7MB|10|by a function|nowhere, public|LATIN1|reader|shop-2");
    assert_eq!(promote(&m, "shop", "shop-1"), "1 kept, 0 closed");

    let bank = Bank::open(&c);
    until("all clients are there", || m.psql("shop", "select count(*) from pg_stat_activity where application_name = 'pgbench'") == "6");
    let last = promote_around(&m, "shop");
    bank.close(&c);
    assert!(kept.ask(LOOK).unwrap().ends_with(&format!("|reader|{last}")));
    assert_eq!(kept.ask("execute twice(21)").unwrap(), "42");
    is_cancelled(&m, kept);
}

/// With the key that the client has from its first server.
fn is_cancelled(m: &Mainstay, mut session: Session) {
    let (client, sleeping) = (session.pid(), "select count(*) from pg_stat_activity where wait_event = 'PgSleep'");
    let asked = std::thread::spawn(move || session.ask("select pg_sleep(3600)"));
    until("it sleeps", || m.psql("shop", sleeping) == "1");
    kill_process(client, Signal::INT).unwrap();
    until("it was cancelled", || m.psql("shop", sleeping) == "0");
    assert_eq!(asked.join().unwrap(), None);
}

/// Counts up with a script in transactions, on one connection with a database of its own. Returns how many failed.
pub fn counter(c: &Credentials) -> (Load, Arc<AtomicU64>) {
    let (mut session, failed) = (Resp::connect(c).unwrap(), Arc::<AtomicU64>::default());
    assert_eq!(session.call(&["SELECT", "3"]).unwrap(), "+OK");
    let count = failed.clone();
    let sha = session.call(&["SCRIPT", "LOAD", "return redis.call('incr', KEYS[1])"]).and_then(|_| session.line()).unwrap();
    let load = Load::start(move |n| {
        let replies = [&["MULTI"][..], &["EVALSHA", &sha, "1", "n"], &["EXEC"]].map(|command| session.call(command).unwrap_or_default());
        let is_right = replies == ["+OK", "+QUEUED", "*1"] && session.line().is_ok_and(|count| count == format!(":{}", n + 1));
        count.fetch_add(u64::from(!is_right), Ordering::Relaxed);
        is_right
    });
    (load, failed)
}

#[test]
fn redis_sessions_keep_their_state() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "memo", "--engine", m.kv(), "--replicas", "1"]);
    let c = m.credentials("memo");
    let (silent, mut subscriber, mut worker) = (Resp::unknown(&c).unwrap(), Resp::connect(&c).unwrap(), Resp::connect(&c).unwrap());
    assert_eq!(subscriber.call(&["SUBSCRIBE", "news"]).unwrap(), "*3");
    let popped = std::thread::spawn(move || worker.call(&["BLPOP", "jobs", "0"]).ok());
    until("the worker waits", || m.redis("memo", &["info", "clients"]).contains("blocked_clients:1"));
    let (load, failed) = counter(&c);
    assert_eq!(promote(&m, "memo", "memo-2"), "2 kept, 2 closed (blocking commands: 1, subscriptions: 1)");
    assert_eq!(popped.join().unwrap(), None);
    assert_eq!({ silent }.call(&["AUTH", &c.user, &c.password]).unwrap(), "+OK");
    assert_eq!(promote(&m, "memo", "memo-1"), "1 kept, 0 closed");

    // It sends without waiting for replies, and never connects again.
    let mut pipelining = Command::new("redis-cli");
    pipelining.args(["-h", &c.host, "-p", &c.port.to_string(), "--user", &c.user, "-3", "--pipe", "--pipe-timeout", "0"]);
    pipelining.env("REDISCLI_AUTH", &c.password);
    let mut pipelining = pipelining.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut input = pipelining.stdin.take().unwrap();
    let pipeline =
        Load::start(move |_| std::io::Write::write_all(&mut input, b"INCR piped\r\n*2\r\n$4\r\nINCR\r\n$5\r\npiped\r\n").is_ok());
    promote_around(&m, "memo");
    let (sent, counted) = (2 * pipeline.end().len(), load.end().len());
    let piped = said(pipelining.wait_with_output().unwrap());
    assert!(piped.out.contains(&format!("errors: 0, replies: {sent}")), "{} {}", piped.out, piped.err);
    assert_eq!((failed.load(Ordering::Relaxed), counted > 100, m.redis("memo", &["get", "piped"])), (0, true, sent.to_string()));
}
