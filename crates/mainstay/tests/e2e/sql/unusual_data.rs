//! A database with unusual schemas and values stays the same through restores, point-in-time
//! recovery, migrations and extracts. The data is compared with the engine's own dump tool.

mod content;
pub(super) mod database;
mod generator;

use crate::{
    storage::pitr::{format_micros, wait_until_restorable, window},
    support::{Mainstay, unpacked_dir},
};
use database::{Database, Engine, Server};
use generator::Generator;
use mainstay_testkit::{next_seed, until};
use std::path::PathBuf;

struct World {
    m: Mainstay,
    engine: Engine,
    /// The folder with the engine's `bin`.
    home: PathBuf,
    sql: Generator,
}

impl World {
    fn start(engine: Engine) -> Option<World> {
        let (m, home) = if engine == Engine::Postgres {
            let versions = std::fs::read_dir("/usr/lib/postgresql")
                .unwrap()
                .flatten()
                .map(|version| version.path());
            (
                Mainstay::start(),
                versions.filter(|home| home.join("bin/initdb").exists()).max().unwrap(),
            )
        } else {
            let dir = unpacked_dir(engine.name())?;
            (Mainstay::start_with(&["--engine-dir", dir.to_str().unwrap()]), dir.join("usr"))
        };
        Some(World { m, engine, home, sql: Generator::new(engine, next_seed()) })
    }

    fn create(&self, cluster: &str) -> Database {
        let version = ["--version", self.home.file_name().unwrap().to_str().unwrap()];
        let version = if self.engine == Engine::Postgres { &version[..] } else { &[] };
        self.m.cli(
            &[&["cluster", "create", cluster, "--engine", self.engine.name()], version].concat(),
        );
        self.database(cluster, None)
    }

    fn database(&self, cluster: &str, name: Option<&str>) -> Database {
        let mut login = self.m.credentials(cluster);
        login.database = name.map_or(login.database, String::from);
        Database { engine: self.engine, home: self.home.clone(), login }
    }

    /// The cluster `shop`.
    fn untidy(&mut self) -> Database {
        let shop = self.create("shop");
        shop.run(&self.sql.beginning());
        shop
    }

    fn back_up(&self) -> String {
        self.m.cli(&["backup", "create", "shop"])["id"].as_str().unwrap().into()
    }

    /// A server that the cluster `new` follows.
    fn followed(&mut self) -> Server {
        let server = Server::start(self.engine, &self.home, &self.m.dir.join("source"));
        let old = &server.database;
        let password = self.m.dir.join("password");
        old.run(&self.sql.beginning());
        self.create("new");
        std::fs::write(&password, &old.login.password).unwrap();
        let (scheme, more) = if self.engine == Engine::Postgres {
            ("postgresql", &["--trust-source"][..])
        } else {
            ("mysql", &[][..])
        };
        let from = format!("{scheme}://mover@127.0.0.1:{}/old", old.login.port);
        let access = [
            "--from",
            &from,
            "--password-file",
            password.to_str().unwrap(),
            "--tls",
            "off",
            "--method",
            "live",
        ];
        self.m.cli(
            &[&["migration", "start", "new", "--yes", "--no-wait"], &access[..], more].concat(),
        );
        old.run(&self.sql.writes());
        until("the cluster follows", || {
            let shown = self.m.try_cli(&["migration", "show", "new"]).json();
            assert!(shown["error"].is_null(), "{}", shown["error"]);
            shown["step"] == "wait_for_cutover"
        });
        server
    }
}

/// The lines from the first that differs, on both sides.
fn difference(expected: &[String], found: &[String]) -> Option<String> {
    let at = (0..expected.len().max(found.len())).find(|at| expected.get(*at) != found.get(*at))?;
    let [a, b] = [expected, found].map(|lines| lines.get(at).map_or("", String::as_str));
    let column = a.chars().zip(b.chars()).take_while(|(a, b)| a == b).count();
    let [a, b] = [a, b]
        .map(|line| String::from_iter(line.chars().skip(column.saturating_sub(100)).take(300)));
    Some(format!(
        "line {at}, after {:.100}\nexpected: {a}\n   found: {b}",
        expected[at.saturating_sub(1)]
    ))
}

/// Also shows that the judge notices one changed value, which most collations take for the same.
#[track_caller]
fn assert_same(expected: &[String], copy: &Database) {
    assert!(expected.len() > 200, "the dump has only {} lines", expected.len());
    if let Some(difference) = difference(expected, &copy.content()) {
        panic!("the copy differs in {difference}");
    }
    copy.run("UPDATE witness SET value = 'Value' WHERE id = 1");
    assert!(
        difference(expected, &copy.content()).is_some_and(|lines| lines.contains("Value")),
        "the judge notices nothing"
    );
    copy.run("UPDATE witness SET value = 'value' WHERE id = 1");
}

fn restore(mut w: World) {
    let shop = w.untidy();
    let expected = shop.content();
    let floats = shop.floats();
    let backup = w.back_up();
    shop.run(&w.sql.changes());
    w.m.cli(&["restore", "run", &backup, "--new", "copy"]);
    let copy = w.database("copy", None);
    assert_same(&expected, &copy);
    assert_eq!(copy.floats(), floats);
}

#[test]
fn a_backup_its_restore_and_the_undo_name_memory_tables() {
    for w in [Engine::Mariadb, Engine::Mysql].into_iter().filter_map(World::start) {
        let shop = w.create("shop");
        shop.run("CREATE TABLE carts (n int) ENGINE = MEMORY; INSERT INTO carts VALUES (1)");
        let backup = w.back_up();
        assert_eq!(
            w.m.cli(&["backup", "show", &backup])["left_out"],
            format!("rows of MEMORY tables: {}.carts", shop.login.database)
        );
        shop.run("CREATE TABLE later (n int) ENGINE = MEMORY");
        let restored =
            w.m.try_cli(&["restore", "run", &backup, "--to", "shop", "--allow-data-loss", "--yes"]);
        assert!(restored.code == 0, "{restored:?}");
        assert!(restored.err.contains("MEMORY tables are empty afterwards"), "{restored:?}");
        assert_eq!(shop.run("SELECT count(*) FROM carts").trim(), "0");
        let plan =
            w.m.cli(&["restore", "undo", restored.json()["id"].as_str().unwrap(), "--dry-run"]);
        assert!(
            plan["warnings"][0].as_str().is_some_and(|warning| warning.contains(".later")),
            "{plan}"
        );
    }
}

fn point_in_time(mut w: World) {
    let shop = w.untidy();
    w.m.cli(&["cluster", "pitr", "on", "shop"]);
    until("the first base", || window(&w.m, "shop")["from"].is_string());
    shop.run(&w.sql.changes());
    // Some logs note no more than the second.
    let moment = (jiff::Timestamp::now().as_second() + 1) * 1_000_000;
    let expected = shop.content();
    let floats = shop.floats();
    until("that second is over", || jiff::Timestamp::now().as_microsecond() > moment + 1_000_000);
    shop.run(&w.sql.changes());
    wait_until_restorable(&w.m, "shop", moment);
    w.m.cli(&[
        "restore",
        "run",
        "--until",
        &format_micros(moment),
        "--from-cluster",
        "shop",
        "--new",
        "copy",
    ]);
    let copy = w.database("copy", None);
    assert_same(&expected, &copy);
    assert_eq!(copy.floats(), floats);
}

fn live_migration(mut w: World) {
    let server = w.followed();
    let old = &server.database;
    let is_postgres = w.engine == Engine::Postgres;
    // PostgreSQL's log has no DDL.
    old.run(&if is_postgres { w.sql.writes() } else { w.sql.changes() });
    w.m.cli(&["migration", "cutover", "new", "--yes"]);
    let copy = w.database("new", (!is_postgres).then_some("old"));
    assert_same(&old.content(), &copy);
    assert_eq!(copy.floats(), old.floats());
}

/// One value changes, and the log does not tell.
fn refused_cutover(mut w: World) {
    let server = w.followed();
    server.database.run(match w.engine {
        Engine::Postgres => {
            "ALTER TABLE witness ALTER value TYPE varchar(20) USING replace(value, 'v', 'V')"
        }
        _ => "SET sql_log_bin = 0; UPDATE witness SET value = 'Value' WHERE id = 1",
    });
    let refused = w.m.try_cli(&["migration", "cutover", "new", "--yes"]);
    assert!(refused.code != 0, "{refused:?}");
    assert!(refused.err.contains("witness"), "{refused:?}");
    server.database.run(&w.sql.writes());
}

#[test]
fn ddl_at_a_postgres_source_stops_the_cutover_and_no_write() {
    let mut w = World::start(Engine::Postgres).unwrap();
    let server = w.followed();
    server.database.run(&w.sql.changes());
    let refused = w.m.try_cli(&["migration", "cutover", "new", "--yes"]);
    assert!(refused.code != 0, "{refused:?}");
    server.database.run(&w.sql.writes());
}

fn dump_import(mut w: World) {
    let shop = w.untidy();
    let forms: &[&[&str]] = if w.engine == Engine::Postgres {
        &[&[], &["--format=custom"], &["--inserts"]]
    } else {
        &[&[]]
    };
    for (n, flags) in forms.iter().enumerate() {
        let cluster = format!("copy{n}");
        let file = w.m.dir.join("dump");
        std::fs::write(&file, shop.dump(flags)).unwrap();
        let copy = w.create(&cluster);
        w.m.cli(&["migration", "start", &cluster, "--file", file.to_str().unwrap(), "--yes"]);
        let mut expected = shop.content();
        // `--inserts` loses the sign of a zero, so here the measure is what `psql` makes of the
        // file.
        if flags.contains(&"--inserts") {
            shop.run("CREATE DATABASE by_psql");
            let by_psql = w.database("shop", Some("by_psql"));
            by_psql.run(&std::fs::read_to_string(&file).unwrap());
            expected = by_psql.content();
        }
        assert_same(&expected, &copy);
    }
}

fn extract(mut w: World) {
    let shop = w.untidy();
    let expected = shop.content();
    let backup = w.back_up();
    let table = w.sql.table_of_all_types();
    shop.run(&format!("DROP TABLE {table}"));
    let done = w.m.cli(&["restore", "extract", &backup, "--table", table, "--to", "shop", "--yes"]);
    assert_eq!(done["restored"]["method"] == "partial", w.engine == Engine::Postgres, "{done}");
    assert_same(&expected, &shop);

    let done = w.m.cli(&[
        "restore",
        "extract",
        &backup,
        "--database",
        &shop.login.database,
        "--as",
        "copy",
        "--to",
        "shop",
        "--yes",
    ]);
    // What the result names as left out is not expected.
    for (kind, name) in [
        ("VIEW", "summary"),
        ("VIEW", "wired_view"),
        ("FUNCTION", "tripwire"),
        ("FUNCTION", "twice"),
        ("EVENT", "nightly"),
    ] {
        if w.engine != Engine::Postgres && done["left_out"].to_string().contains(name) {
            shop.run(&format!("DROP {kind} {name}"));
        }
    }
    let copy = w.database("shop", Some("copy"));
    // The events of a database that is restored beside the live one are disabled.
    let disable = |line: &String| line.replace("PRESERVE ENABLE DO", "PRESERVE DISABLE DO");
    assert_same(&Vec::from_iter(shop.content().iter().map(disable)), &copy);
    assert_eq!(copy.floats(), shop.floats());
}

macro_rules! tests {
    ($($module:ident: $engine:ident),*) => {
        $(mod $module {
            tests!($engine; restore, point_in_time, live_migration, refused_cutover, dump_import, extract);
        })*
    };
    ($engine:ident; $($path:ident),*) => {
        $(#[test]
        fn $path() {
            super::World::start(super::Engine::$engine).into_iter().for_each(super::$path);
        })*
    };
}

tests!(postgres: Postgres, mariadb: Mariadb, mysql: Mysql);
