//! Open connections through planned promotions: no statement fails, and what cannot move is closed
//! and counted.

use crate::{
    sql::promotions::promote_in_turn,
    support::{Credentials, Load, Mainstay, Resp, Session, decode_output},
};
use mainstay_testkit::{eventually, until};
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
    let output = m.try_cli(&["node", "promote", cluster, node, "--yes"]);
    assert_eq!(output.code, 0, "{}", output.err);
    let line = output
        .err
        .lines()
        .find_map(|line| Some(line.split_once("open connections: ")?.1.to_string()));
    line.unwrap_or_else(|| panic!("the connections are not counted: {}", output.err))
}

fn pgbench(c: &Credentials, flags: &str) -> Command {
    let all = std::fs::read_dir("/usr/lib/postgresql")
        .unwrap()
        .flatten()
        .map(|version| version.path().join("bin/pgbench"));
    let mut command =
        Command::new(all.filter(|path| path.exists()).max().unwrap_or(PathBuf::from("pgbench")));
    command
        .args(["-h", &c.host, "-p", &c.port.to_string(), "-U", &c.user])
        .args(flags.split(' '))
        .arg(&c.database);
    command
        .env("PGPASSWORD", &c.password)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// `pgbench` in each of its protocols, with and without TLS. It never connects again.
pub struct Bank(Vec<Child>);

impl Bank {
    pub fn open(c: &Credentials) -> Bank {
        Bank::with(c, &[("simple", "disable"), ("extended", "require"), ("prepared", "require")])
    }

    pub fn with(c: &Credentials, modes: &[(&str, &str)]) -> Bank {
        let made = decode_output(pgbench(c, "-i -q").output().unwrap());
        assert_eq!(made.code, 0, "{}", made.err);
        let run = |(mode, tls): &(&str, &str)| {
            pgbench(c, &format!("-n -c 2 -R 20 -T 36000 -M {mode}"))
                .env("PGSSLMODE", tls)
                .spawn()
                .unwrap()
        };
        Bank(modes.iter().map(run).collect())
    }

    /// Stops `pgbench`, and asserts that no transaction failed and that each acknowledged one is
    /// stored once.
    pub fn close(mut self, c: &Credentials) {
        let mut done = 0;
        for child in self.0.drain(..) {
            // Its own timer's signal.
            let _ = kill_process(Pid::from_child(&child), Signal::ALARM);
            let output = decode_output(child.wait_with_output().unwrap());
            assert!(output.code == 0, "{} {}", output.out, output.err);
            assert!(
                output.out.contains("failed transactions: 0 "),
                "{} {}",
                output.out,
                output.err
            );
            done += output
                .out
                .lines()
                .find_map(|line| line.split_once("actually processed: ")?.1.parse::<u64>().ok())
                .unwrap();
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
        assert!(session.query(statement).is_some(), "{statement}");
        session
    };
    let mut kept = with(SET_UP);
    let bound = [
        "create temp table t(n int); select 1",
        "listen news; select 1",
        "select pg_advisory_lock(1)",
        "begin; select 1",
    ]
    .map(with);
    let closed = "4 closed (LISTEN: 1, advisory locks: 1, temporary tables: 1, unfinished transaction or statement: 1)";
    assert_eq!(promote(&m, "shop", "shop-2"), format!("1 kept, {closed}"));
    assert_eq!(bound.map(|mut session| session.query("select 1")), [None, None, None, None]);
    assert_eq!(
        kept.query(LOOK).unwrap(),
        "7MB|10|by a function|nowhere, public|LATIN1|reader|shop-2"
    );
    assert_eq!(promote(&m, "shop", "shop-1"), "1 kept, 0 closed");

    let bank = Bank::open(&c);
    until("all clients are there", || {
        m.psql("shop", "select count(*) from pg_stat_activity where application_name = 'pgbench'")
            == "6"
    });
    let last = promote_in_turn(&m, "shop");
    bank.close(&c);
    assert!(kept.query(LOOK).unwrap().ends_with(&format!("|reader|{last}")));
    assert_eq!(kept.query("execute twice(21)").unwrap(), "42");
    is_cancelled(&m, kept);
}

/// A database, its content, what a session does there, what another one does afterwards, and a
/// question to the session.
type Case = [&'static str; 5];

const TENANT: &str = "select current_setting('app.' || 'tenant', true)";
const KEPT: &[Case] = &[
    [
        "shop",
        "create function f() returns text return set_config('app.tenant', 'f', false)",
        "select f()",
        "",
        TENANT,
    ],
    ["shop", "", "select 1", "", TENANT],
    [
        "shop",
        "create procedure p() begin atomic select set_config('a.atomic', 'p', false); end",
        "call p()",
        "",
        "select current_setting('a.' || 'atomic')",
    ],
    [
        "shop",
        "create view v as select set_config('a.view', 'v', false)",
        "table v",
        "",
        "select current_setting('a.' || 'view')",
    ],
    ["shop", "", "set /* comment */ a . y = '1'", "", "select current_setting('a.' || 'y')"],
    [
        "shop",
        "",
        "begin; set local a.local = '1'; commit",
        "",
        "select current_setting('a.' || 'local')",
    ],
    [
        "shop",
        "",
        "set lock_timeout = 7; set statement_timeout = 1",
        "",
        "show statement_timeout; show lock_timeout; show jit",
    ],
    [
        "shop",
        "create table grows as select 1 as n",
        "prepare p as select n from grows",
        "alter table grows add m int",
        "execute p",
    ],
    [
        "roles",
        "alter role current_user in database roles set role = ro",
        "set role none",
        "",
        "select current_user",
    ],
];
const CLOSED: &[Case] = &[
    [
        "shop",
        "create table item as select 100 as price",
        "prepare p as table item",
        "alter table item alter price type real",
        "",
    ],
    [
        "shop",
        "create table named as select 1 as a",
        "prepare p as table named",
        "alter table named rename a to b",
        "",
    ],
    ["shop", "", "select setseed(0.5)", "", ""],
    ["path", "", "select 1", "alter role current_user in database path set search_path = s2", ""],
    [
        "reset",
        "",
        "set timezone = 'Asia/Tokyo'",
        "alter database reset set timezone = 'Europe/Berlin'",
        "",
    ],
    [
        "computed",
        "create function f(n text) returns text return set_config('app.' || n, 'f', false)",
        "select f('tenant')",
        "",
        "",
    ],
];

#[tokio::test(flavor = "multi_thread")]
async fn postgres_sessions_are_the_same_or_closed() {
    use tokio_postgres::{Client, NoTls, SimpleQueryMessage::Row};
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--replicas", "1"]);
    let c = m.credentials("shop");
    let connect = async |database: &str| {
        let mut config = tokio_postgres::Config::new();
        config.host(&c.host).port(c.port).user(&c.user).password(&c.password).dbname(database);
        let (client, connection) = config.connect(NoTls).await.unwrap();
        tokio::spawn(connection);
        client
    };
    // Backwards, so that the gateway learns no names from it.
    let elsewhere = async |database: &str, sql: &str| {
        let block = format!(
            "do $$ begin execute reverse($x${}$x$); end $$",
            String::from_iter(sql.chars().rev())
        );
        if !sql.is_empty() {
            connect(database).await.batch_execute(&block).await.unwrap();
        }
    };
    let answer = async |client: &Client, question: &str| {
        let all = eventually("it answers within its timeout", async || {
            client.simple_query(question).await
        })
        .await;
        Vec::from_iter(all.iter().filter_map(|message| {
            if let Row(row) = message { Some(row.get(0).map(String::from)) } else { None }
        }))
    };
    elsewhere("shop", "create role ro; grant ro to current_user").await;
    for database in ["roles", "path", "reset", "computed"] {
        m.psql("shop", &format!("create database {database}"));
    }
    let mut sessions = vec![];
    for [database, content, own, other, question] in KEPT.iter().chain(CLOSED) {
        elsewhere(database, content).await;
        let client = connect(database).await;
        client.batch_execute(own).await.unwrap();
        elsewhere(database, other).await;
        sessions.push((answer(&client, question).await, client));
    }
    let [stale, dated, sound] =
        [connect("shop").await, connect("shop").await, connect("shop").await];
    let by_protocol = "select m from grows where n = $1";
    let _stale = stale.prepare(by_protocol).await.unwrap();
    elsewhere("shop", "alter table grows alter m type real using 1.5").await;
    let _dated = dated.prepare("select '01/02/2030'::date").await.unwrap();
    dated.batch_execute("set datestyle = dmy").await.unwrap();
    let statement = sound.prepare(by_protocol).await.unwrap();

    let closed = "8 closed (changed default settings: 2, custom parameters with unknown names: 1, prepared statements: 4, setseed: 1)";
    assert_eq!(promote(&m, "shop", "shop-2"), format!("{} kept, {closed}", KEPT.len() + 1));
    for ([.., own, _, question], (before, client)) in KEPT.iter().zip(&sessions) {
        assert_eq!(&answer(client, question).await, before, "{own}");
    }
    for client in sessions[KEPT.len()..].iter().map(|(_, client)| client).chain([&stale, &dated]) {
        assert!(client.batch_execute("select 1").await.is_err());
    }
    assert_eq!(sound.query_one(&statement, &[&1]).await.unwrap().get::<_, f32>(0), 1.5);
}

/// With the key that the client has from its first server.
fn is_cancelled(m: &Mainstay, mut session: Session) {
    let client = session.pid();
    let sleeping = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'";
    let asked = std::thread::spawn(move || session.query("select pg_sleep(3600)"));
    until("it sleeps", || m.psql("shop", sleeping) == "1");
    kill_process(client, Signal::INT).unwrap();
    until("it was cancelled", || m.psql("shop", sleeping) == "0");
    assert_eq!(asked.join().unwrap(), None);
}

/// Counts up with a script in transactions, on one connection with a database of its own. Returns
/// how many failed.
pub fn counter(c: &Credentials) -> (Load, Arc<AtomicU64>) {
    let mut session = Resp::connect(c).unwrap();
    let failed = Arc::<AtomicU64>::default();
    assert_eq!(session.call(&["SELECT", "3"]).unwrap(), "+OK");
    let count = failed.clone();
    let sha = session
        .call(&["SCRIPT", "LOAD", "return redis.call('incr', KEYS[1])"])
        .and_then(|_| session.line())
        .unwrap();
    let load = Load::start(move |n| {
        let replies = [&["MULTI"][..], &["EVALSHA", &sha, "1", "n"], &["EXEC"]]
            .map(|command| session.call(command).unwrap_or_default());
        let is_right = replies == ["+OK", "+QUEUED", "*1"]
            && session.line().is_ok_and(|count| count == format!(":{}", n + 1));
        count.fetch_add(u64::from(!is_right), Ordering::Relaxed);
        is_right
    });
    (load, failed)
}

#[test]
fn redis_sessions_keep_their_state() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "memo", "--engine", m.redis_engine(), "--replicas", "1"]);
    let c = m.credentials("memo");
    let silent = Resp::connect_anonymously(&c).unwrap();
    let mut subscriber = Resp::connect(&c).unwrap();
    let mut worker = Resp::connect(&c).unwrap();
    assert_eq!(subscriber.call(&["SUBSCRIBE", "news"]).unwrap(), "*3");
    let popped = std::thread::spawn(move || worker.call(&["BLPOP", "jobs", "0"]).ok());
    until("the worker waits", || {
        m.redis("memo", &["info", "clients"]).contains("blocked_clients:1")
    });
    m.redis("memo", &["eval", "for n = 1, 1000 do redis.call('set', 'k' .. n, 1); redis.call('sadd', 'set', 'm' .. n) end", "0"]);
    let page =
        |command: &[&str]| m.redis("memo", command).lines().map(String::from).collect::<Vec<_>>();
    let keys = page(&["scan", "0"]);
    let members = page(&["sscan", "set", "0"]);
    let (load, failed) = counter(&c);
    assert_eq!(
        promote(&m, "memo", "memo-2"),
        "2 kept, 2 closed (blocking commands: 1, subscriptions: 1)"
    );
    for old in [&["scan", &keys[0]][..], &["sscan", "set", &members[0]]] {
        assert_eq!(c.redis(old).out.trim(), "ERR invalid cursor");
    }
    assert_eq!(page(&["--scan", "--pattern", "k*"]).len(), 1000);
    assert_eq!(popped.join().unwrap(), None);
    assert_eq!({ silent }.call(&["AUTH", &c.user, &c.password]).unwrap(), "+OK");
    assert_eq!(promote(&m, "memo", "memo-1"), "1 kept, 0 closed");

    // It sends without waiting for replies, and never connects again.
    let mut pipelining = Command::new("redis-cli");
    pipelining.args([
        "-h",
        &c.host,
        "-p",
        &c.port.to_string(),
        "--user",
        &c.user,
        "-3",
        "--pipe",
        "--pipe-timeout",
        "0",
    ]);
    pipelining.env("REDISCLI_AUTH", &c.password);
    let mut pipelining = pipelining
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = pipelining.stdin.take().unwrap();
    let pipeline = Load::start(move |_| {
        std::io::Write::write_all(&mut input, b"INCR piped\r\n*2\r\n$4\r\nINCR\r\n$5\r\npiped\r\n")
            .is_ok()
    });
    promote_in_turn(&m, "memo");
    let sent = 2 * pipeline.end().len();
    let counted = load.end().len();
    let piped = decode_output(pipelining.wait_with_output().unwrap());
    assert!(
        piped.out.contains(&format!("errors: 0, replies: {sent}")),
        "{} {}",
        piped.out,
        piped.err
    );
    assert_eq!(
        (failed.load(Ordering::Relaxed), counted > 100, m.redis("memo", &["get", "piped"])),
        (0, true, sent.to_string())
    );
}
