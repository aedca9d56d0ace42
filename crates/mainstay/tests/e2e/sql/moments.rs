//! A restore to a moment has all that happened before it, and nothing later. Random statements run
//! with pauses, and the restore to a moment in each pause is compared with the engine's own dump.

mod statements;

use super::unusual_data::database::{Database, Engine};
use crate::{
    storage::pitr::{format_micros, wait_until_restorable, window},
    support::{Mainstay, clients::run_when_unlocked, unpacked_dir},
};
use mainstay_testkit::{next_seed, until};
use rustix::process::{Pid, Signal, kill_process};
use statements::{JOINED_DELETES, Script, VOLATILE};
use std::{path::PathBuf, time::Duration};

const SECOND: i64 = 1_000_000;

/// An installation with the cluster `shop`, whose recovery window is open.
pub(super) struct World {
    pub m: Mainstay,
    pub engine: Engine,
    /// The folder with the engine's `bin`.
    home: PathBuf,
}

impl World {
    pub fn postgres() -> World {
        let versions = std::fs::read_dir("/usr/lib/postgresql").unwrap().flatten();
        let homes = versions.map(|version| version.path());
        let home = homes.filter(|home| home.join("bin/initdb").exists()).max().unwrap();
        let version = home.file_name().unwrap().to_str().unwrap().to_string();
        World { m: Mainstay::start(), engine: Engine::Postgres, home }
            .with_cluster(&["--version", &version])
    }

    pub fn unpacked(engine: Engine, build: &str, flags: &[&str]) -> Option<World> {
        let dir = unpacked_dir(build)?;
        let m = Mainstay::start_with(&["--engine-dir", dir.to_str().unwrap()]);
        Some(World { m, engine, home: dir.join("usr") }.with_cluster(flags))
    }

    fn with_cluster(self, flags: &[&str]) -> World {
        let create = ["cluster", "create", "shop", "--pitr", "--engine", self.engine.name()];
        self.m.cli(&[&create[..], flags].concat());
        until("the window opens", || window(&self.m, "shop")["from"].is_string());
        self
    }

    pub fn database(&self, cluster: &str, name: Option<&str>) -> Database {
        let mut login = self.m.credentials(cluster);
        login.database = name.map_or(login.database, String::from);
        Database { engine: self.engine, home: self.home.clone(), login }
    }

    /// Dumps the cluster's own database, and each one that the statements have created.
    fn dump(&self, cluster: &str) -> Vec<String> {
        let mut database = self.database(cluster, None);
        let mut lines = database.content();
        let names = database.run(match self.engine {
            Engine::Postgres => "SELECT datname FROM pg_database WHERE datname ~ '^db' ORDER BY 1",
            _ => "SHOW DATABASES LIKE 'db%'",
        });
        for name in names.lines() {
            database.login.database = name.into();
            lines.push(format!("database {name}"));
            lines.extend(database.content());
        }
        lines.retain(|line| !line.contains(VOLATILE));
        lines
    }

    fn restore(&self, moment: i64, target: &[&str]) {
        wait_until_restorable(&self.m, "shop", moment);
        let time = format_micros(moment);
        self.m.cli(&[&["restore", "run", "--until", &time, "--yes"], target].concat());
    }
}

fn now() -> i64 {
    jiff::Timestamp::now().as_microsecond()
}

/// Parses the line of `pg_dump` that sets a sequence.
fn sequence_value(line: &str) -> Option<(&str, i64)> {
    let (name, rest) = line.strip_prefix("SELECT pg_catalog.setval(")?.split_once(", ")?;
    Some((name, rest.strip_suffix(", true);")?.parse().ok()?))
}

/// PostgreSQL logs a sequence 32 values ahead, so every recovery may skip as many.
fn is_same_line(expected: &str, found: &str) -> bool {
    match sequence_value(expected).zip(sequence_value(found)) {
        Some(((name, value), (other, restored))) => {
            name == other && (value..=value + 32).contains(&restored)
        }
        None => expected == found,
    }
}

fn difference(expected: &[String], found: &[String]) -> Option<String> {
    let same = expected.iter().zip(found).take_while(|(a, b)| is_same_line(a, b)).count();
    let [expected, found] = [expected, found].map(|lines| lines.get(same));
    expected.or(found).map(|_| format!("line {same}: expected {expected:?}, found {found:?}"))
}

fn each_pause_is_restored(w: World) {
    let shop = w.database("shop", None);
    let mut script = Script::new(w.engine, next_seed());
    let mut pauses = vec![];
    while let Some(round) = script.next_round() {
        shop.run(&round.before);
        let expected = w.dump("shop");
        // MariaDB's log has whole seconds.
        let moment = (now() / SECOND + 2) * SECOND;
        if !round.begins_early() {
            std::thread::sleep(Duration::from_micros((moment - now()).unsigned_abs() + 50_000));
        }
        shop.run(&round.after);
        pauses.push((moment, expected, round.after));
    }
    let mut differences = vec![];
    for (number, (moment, expected, next)) in pauses.iter().enumerate() {
        let copy = format!("copy{number}");
        w.restore(*moment, &["--from-cluster", "shop", "--new", &copy]);
        let found = difference(expected, &w.dump(&copy));
        differences.extend(found.map(|found| format!("before {next}: {found}")));
        w.m.cli(&["cluster", "stop", &copy, "--yes"]);
    }
    assert!(differences.is_empty(), "{differences:#?}");
}

#[test]
fn postgres() {
    each_pause_is_restored(World::postgres());
}

#[test]
fn mariadb() {
    World::unpacked(Engine::Mariadb, "mariadb", &[]).into_iter().for_each(each_pause_is_restored);
}

#[test]
fn mysql_8() {
    let world = World::unpacked(Engine::Mysql, "mysql84", &["--version", "8.4"]);
    world.into_iter().for_each(each_pause_is_restored);
}

#[test]
fn mysql_9() {
    World::unpacked(Engine::Mysql, "mysql", &[]).into_iter().for_each(each_pause_is_restored);
}

#[test]
fn a_replica_of_mysql_follows_joined_deletes() {
    let Some(w) =
        World::unpacked(Engine::Mysql, "mysql84", &["--version", "8.4", "--replicas", "1"])
    else {
        return;
    };
    // The former primary becomes a replica without a restart.
    for (number, replica) in [("1", "shop-2"), ("2", "shop-1")] {
        let script = JOINED_DELETES.join(";\n").replace('#', number).replace('?', "0");
        w.database("shop", None).run(&script);
        let expected = w.dump("shop");
        run_when_unlocked(&w.m, &["node", "promote", "shop", replica, "--yes"]);
        assert_eq!(difference(&expected, &w.dump("shop")), None);
    }
}

/// The first moment has no commit since its backup. At the second one, the drop has begun.
#[test]
fn a_dropped_database_comes_back_alone_and_in_place() {
    let w = World::postgres();
    let shop = w.database("shop", None);
    let orders = |name| w.database("shop", Some(name)).run("SELECT count(*) FROM orders");
    shop.run("CREATE DATABASE sales");
    w.database("shop", Some("sales")).run("CREATE TABLE orders AS SELECT generate_series(1, 100)");
    shop.run("CREATE DATABASE slow TEMPLATE sales");
    w.m.cli(&["backup", "create", "shop"]);
    let before_drop = now();
    shop.run("DROP DATABASE sales");

    // The drop waits for a checkpoint.
    let processes = w.m.processes();
    let checkpointer = processes.iter().find(|(_, line)| line.contains("checkpointer")).unwrap();
    let checkpointer = Pid::from_raw(checkpointer.0).unwrap();
    kill_process(checkpointer, Signal::STOP).unwrap();
    let during_drop = std::thread::scope(|scope| {
        scope.spawn(|| shop.run("DROP DATABASE slow"));
        let limit = "SELECT datconnlimit FROM pg_database WHERE datname = 'slow'";
        until("the drop has begun", || shop.run(limit).trim() == "-2");
        shop.run("CREATE TABLE meanwhile AS SELECT 1");
        let moment = now();
        kill_process(checkpointer, Signal::CONT).unwrap();
        moment
    });

    wait_until_restorable(&w.m, "shop", during_drop);
    let time = format_micros(before_drop);
    let extract = ["restore", "extract", "--until", &time, "--database", "sales"];
    w.m.cli(&[&extract[..], &["--to", "shop", "--yes"]].concat());
    assert_eq!(orders("sales").trim(), "100");
    w.restore(during_drop, &["--to", "shop"]);
    assert_eq!(orders("slow").trim(), "100");
    assert_eq!(shop.run("TABLE meanwhile").trim(), "1");
}
