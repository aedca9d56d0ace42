//! A mistake is found and undone while writers go on.
//!
//! In the seeded tests, each seed has its own tables, writers and mistake. The mistakes of one round
//! of seeds are one transaction, so that they share the restores of its undo.

mod model;

use super::{
    moments::World,
    unusual_data::database::{Database, Engine},
};
use crate::{
    storage::pitr::wait_until_restorable,
    support::{Load, clients::run_when_unlocked},
};
use mainstay_testkit::next_seed;
use model::{Counts, Rows, Seed};
use serde_json::Value;
use std::{collections::BTreeMap, time::Duration};

const SEEDS_PER_ROUND: usize = 20;

/// What happens in a round, besides the mistake and its undo.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Event {
    Nothing,
    Backup,
    Promotion,
    Kill,
    PreparedTransaction,
}

const EVENTS: [Event; 5] =
    [Event::Nothing, Event::Kill, Event::Promotion, Event::PreparedTransaction, Event::Backup];

fn read_rows(database: &Database, seeds: &[Seed]) -> BTreeMap<u64, Rows> {
    let mut all = BTreeMap::from_iter(seeds.iter().map(|seed| (seed.number, Rows::new())));
    for line in database.run(&String::from_iter(seeds.iter().map(Seed::select))).lines() {
        let words = Vec::from_iter(line.split('|').map(String::from));
        let key = (words[1].parse().unwrap(), words[2].parse().ok());
        all.get_mut(&words[0].parse().unwrap()).unwrap().insert(key, words[3..].into());
    }
    all
}

/// Waits until all writes are archived, and returns the notable changes, newest first.
fn list(w: &World, options: &[&str]) -> Vec<Value> {
    wait_until_restorable(&w.m, "shop", jiff::Timestamp::now().as_microsecond());
    w.m.cli(&[&["change", "list", "shop"], options].concat()).as_array().unwrap().clone()
}

fn id(change: &Value) -> &str {
    change["id"].as_str().unwrap()
}

fn counts(change: &Value) -> Counts {
    let count = |effect: &Value| {
        let table = effect["table"].as_str().unwrap().trim_start_matches("public.");
        let kind = effect["kind"].as_str().unwrap();
        let rows = effect["rows"].as_u64().filter(|_| kind != "emptied").unwrap_or(1);
        ((table.to_string(), kind.to_string()), rows)
    };
    change["effects"].as_array().unwrap().iter().map(count).collect()
}

fn transaction(engine: Engine, event: Event, statements: &str) -> String {
    match (event, engine) {
        (Event::PreparedTransaction, Engine::Postgres) => {
            format!("BEGIN; {statements} PREPARE TRANSACTION 'x'; COMMIT PREPARED 'x';")
        }
        (Event::PreparedTransaction, _) => {
            format!("XA START 'x'; {statements} XA END 'x'; XA PREPARE 'x'; XA COMMIT 'x';")
        }
        _ => format!("BEGIN; {statements} COMMIT;"),
    }
}

/// Undoes the change, and returns how many rows were kept.
fn undo(w: &mut World, change: &str, event: Event, seed: u64) -> u64 {
    let result = if event == Event::Kill {
        w.m.cli(&["change", "undo", change, "--dry-run"]);
        let started = w.m.cli(&["change", "undo", change, "--yes", "--no-wait"]);
        std::thread::sleep(Duration::from_millis(seed * 97 % 600));
        w.m.kill();
        w.m.up();
        w.m.cli(&["operation", "watch", id(&started)]);
        w.m.cli(&["operation", "show", id(&started)])["output"].clone()
    } else {
        w.m.cli(&["change", "undo", change, "--yes"])
    };
    result["tables"].as_array().unwrap().iter().map(|table| table["kept"].as_u64().unwrap()).sum()
}

fn run_round(w: &mut World, round: usize, event: Event) {
    let mut seeds = Vec::from_iter((0..SEEDS_PER_ROUND).map(|_| Seed::new(w.engine, next_seed())));
    let shop = w.database("shop", None);
    shop.run(&String::from_iter(seeds.iter_mut().map(Seed::create)));
    if round % 2 == 1 {
        run_when_unlocked(&w.m, &["backup", "create", "shop"]);
    }
    shop.run(&String::from_iter(seeds.iter_mut().map(|seed| seed.writes(10))));
    let before = read_rows(&shop, &seeds);
    let mut expected = Counts::new();
    let mut statements = String::new();
    for seed in &mut seeds {
        let (statement, counts) = seed.mistake(&before[&seed.number]);
        statements += &statement;
        expected.extend(counts);
    }
    shop.run(&transaction(w.engine, event, &statements));
    let after = read_rows(&shop, &seeds);
    match event {
        Event::Backup => run_when_unlocked(&w.m, &["backup", "create", "shop"]),
        Event::Promotion => {
            let nodes = w.m.nodes("shop");
            let replica = nodes.iter().find(|node| node["role"] == "replica").unwrap();
            let name = replica["name"].as_str().unwrap();
            run_when_unlocked(&w.m, &["node", "promote", "shop", name, "--yes"]);
        }
        _ => {}
    }
    shop.run(&String::from_iter(seeds.iter_mut().map(|seed| seed.writes(25))));
    let now = read_rows(&shop, &seeds);

    let listed = list(w, &[]);
    let mistake = listed.iter().find(|change| counts(change).len() > 2).expect("it is listed");
    assert_eq!(counts(mistake), expected, "{event:?}");
    let kept = undo(w, id(mistake), event, seeds[0].number);
    let undone = read_rows(&shop, &seeds);
    let mut expected_kept = 0;
    for (seed, rows) in &undone {
        let (expected, kept) = model::undo(&before[seed], &after[seed], &now[seed]);
        assert_eq!(*rows, expected, "seed {seed}, {event:?}");
        expected_kept += kept;
    }
    assert_eq!(kept, expected_kept, "{event:?}");
    assert!(kept > 0 && undone != now);

    let copy = format!("before{round}");
    w.m.cli(&["restore", "run", "--before", id(mistake), "--new", &copy, "--expires", "1h"]);
    assert!(read_rows(&w.database(&copy, None), &seeds) == before, "{event:?}");
    w.m.cli(&["cluster", "stop", &copy, "--yes"]);
}

fn mistakes_are_undone(mut w: World, seeds: usize) {
    let rounds = seeds / SEEDS_PER_ROUND;
    if rounds > 1 {
        if w.engine == Engine::Postgres {
            w.m.cli(&[
                "cluster",
                "settings",
                "shop",
                "--set",
                "max_prepared_transactions=2",
                "--yes",
            ]);
            run_when_unlocked(&w.m, &["cluster", "restart", "shop", "--yes"]);
        }
        run_when_unlocked(&w.m, &["node", "add", "shop", "--yes"]);
    }
    let shop = w.database("shop", None);
    shop.run("CREATE TABLE ledger (n int PRIMARY KEY)");
    let writer = w.database("shop", None);
    let load = Load::start(move |n| {
        std::thread::sleep(Duration::from_millis(200));
        writer.try_run(&format!("INSERT INTO ledger VALUES ({n})")).code == 0
    });
    for (round, event) in EVENTS.into_iter().cycle().take(rounds).enumerate() {
        run_round(&mut w, round, event);
        eprintln!("{} seeds have passed", (round + 1) * SEEDS_PER_ROUND);
    }
    let acknowledged = load.end();
    let stored = shop.run("SELECT n FROM ledger");
    assert!(acknowledged.iter().all(|n| stored.lines().any(|line| line == n.to_string())));
}

#[test]
fn a_few_seeds() {
    mistakes_are_undone(World::postgres(), SEEDS_PER_ROUND);
}

#[test]
fn seeds_postgres() {
    mistakes_are_undone(World::postgres(), 200);
}

#[test]
fn seeds_mariadb() {
    World::unpacked(Engine::Mariadb, "mariadb", &[])
        .into_iter()
        .for_each(|w| mistakes_are_undone(w, 200));
}

#[test]
fn seeds_mysql() {
    World::unpacked(Engine::Mysql, "mysql", &[])
        .into_iter()
        .for_each(|w| mistakes_are_undone(w, 200));
}

/// Undoing only one of the two rows would overwrite it with the content of the other.
fn swapped_keys_are_undone_only_together(w: &World) {
    const SEATS: &str = "SELECT concat(id, guest, paid) FROM seats ORDER BY id";
    let shop = w.database("shop", None);
    let seats = || Vec::from_iter(shop.run(SEATS).split_whitespace()).join(" ");
    shop.run(
        "CREATE TABLE seats (id int PRIMARY KEY, guest varchar(9), paid int, meal int);
         INSERT INTO seats VALUES (1, 'ann', 0, 0), (2, 'bob', 0, 0);
         BEGIN; UPDATE seats SET id = 9 WHERE id = 1; UPDATE seats SET id = 1 WHERE id = 2;
         UPDATE seats SET id = 2 WHERE id = 9; COMMIT;",
    );
    let listed = list(w, &["--table", "seats"]);
    let undo = ["change", "undo", id(&listed[0]), "--yes"];
    for (later, expected) in [("guest = 'bo'", "1bo0 2ann0"), ("paid = 5", "1bob5 2ann0")] {
        shop.run(&format!("UPDATE seats SET {later} WHERE id = 1"));
        let refused = w.m.try_cli(&undo);
        assert!(refused.code != 0 && refused.err.contains("could be lost"), "{refused:?}");
        assert_eq!(seats(), expected);
        shop.run("UPDATE seats SET guest = 'bob', paid = 0 WHERE id = 1");
    }
    w.m.cli(&undo);
    assert_eq!(seats(), "1ann0 2bob0");

    // The keys are rotated, and other values change with them.
    shop.run(
        "INSERT INTO seats VALUES (3, 'cy', 0, 0);
         BEGIN; UPDATE seats SET id = id + 12, paid = 7; UPDATE seats SET id = id % 3 + 1; COMMIT;
         UPDATE seats SET guest = 'bo' WHERE guest = 'bob'",
    );
    let listed = list(w, &["--table", "seats"]);
    let undo = ["change", "undo", id(&listed[1]), "--yes"];
    let refused = w.m.try_cli(&undo);
    assert!(refused.code != 0 && refused.err.contains("could be lost"), "{refused:?}");
    assert_eq!(seats(), "1cy7 2ann7 3bo7");
    // This later write is to a column that the change seems to have left as it was.
    shop.run("UPDATE seats SET guest = 'bob', meal = 1 WHERE guest = 'bo'");
    let refused = w.m.try_cli(&undo);
    assert!(refused.code != 0 && refused.err.contains("could be lost"), "{refused:?}");
    assert_eq!(seats(), "1cy7 2ann7 3bob7");
    shop.run("UPDATE seats SET meal = 0 WHERE meal = 1");
    w.m.cli(&undo);
    assert_eq!(seats(), "1ann0 2bob0 3cy0");
}

/// Follows what the commands print: a drop, a refusal and its advice, and the undo of an undo.
fn a_user_is_led_through(w: World) {
    const PRICES: &str = "SELECT concat(sum(price), ' ', count(*)) FROM products";
    let shop = w.database("shop", None);
    shop.run(
        "CREATE TABLE products (id int PRIMARY KEY, price int);
         CREATE TABLE coupons (code varchar(9) PRIMARY KEY);
         CREATE TABLE notes (text varchar(9));
         INSERT INTO products VALUES (1, 10), (2, 20), (3, 30), (4, 40);
         INSERT INTO coupons VALUES ('a'), ('b');
         INSERT INTO notes VALUES ('a'), ('b'), ('c');",
    );
    let is_listed = |summary: &str| {
        let listed = list(&w, &["--since", "1h"]);
        let found = listed.iter().find(|change| change["summary"] == summary);
        id(found.unwrap_or_else(|| panic!("{summary}: {listed:#?}"))).to_string()
    };
    // MariaDB's times are whole seconds, and the mistakes have to be later than the backup.
    std::thread::sleep(Duration::from_secs(1));
    shop.run(
        "UPDATE products SET price = 0; UPDATE products SET price = 5 WHERE id = 4;
         DROP TABLE coupons; UPDATE notes SET text = 'x';",
    );
    let update = is_listed("updated 4 rows of products");
    let text =
        |args: &[&str]| w.m.command(args).output().map(crate::support::decode_output).unwrap();
    let unconfirmed = text(&["change", "undo", &update]);
    for words in
        ["will revert 3 rows (price)", "id 4: price was 40, became 0, and is 5 now", "--yes"]
    {
        assert!(
            unconfirmed.code == 2 && unconfirmed.err.contains(words),
            "{words}: {unconfirmed:?}"
        );
    }
    assert_eq!(shop.run(PRICES).trim(), "5 4");
    let file = w.m.dir.join("kept.csv");
    w.m.cli(&["change", "undo", &update, "--yes", "--kept-file", file.to_str().unwrap()]);
    assert_eq!(shop.run(PRICES).trim(), "65 4");
    assert!(std::fs::read_to_string(file).unwrap().ends_with(",price,40,0,5\n"));
    assert_eq!(w.m.cli(&["change", "show", &update])["kept"], 1);
    let again = w.m.try_cli(&["change", "undo", &update, "--yes"]);
    assert!(again.code != 0 && again.err.contains("already"), "{again:?}");
    w.m.cli(&["change", "undo", &is_listed("updated 3 rows of products"), "--yes"]);
    assert_eq!(shop.run(PRICES).trim(), "5 4");

    w.m.cli(&["change", "undo", &is_listed("dropped table coupons"), "--yes"]);
    assert_eq!(shop.run("SELECT count(*) FROM coupons").trim(), "2");

    let keyless = is_listed("updated 3 rows of notes");
    let refused = w.m.try_cli(&["change", "undo", &keyless, "--yes"]);
    let advice = format!("restore extract --before {keyless} --table TABLE --as NAME --to shop");
    assert!(refused.code != 0 && refused.err.contains(&advice), "{refused:?}");
    w.m.cli(&Vec::from_iter(
        advice.replace("TABLE", "notes").replace("NAME", "earlier").split(' '),
    ));
    assert_eq!(shop.run("SELECT min(text) FROM earlier").trim(), "a");

    shop.run(
        "CREATE TABLE items (id int PRIMARY KEY, price int, updated_at timestamp NULL);
         INSERT INTO items VALUES (1, 1, NULL), (2, 2, NULL);
         UPDATE items SET price = 0, updated_at = '2030-01-01';
         UPDATE items SET updated_at = '2031-01-01' WHERE id = 2;",
    );
    w.m.cli(&["change", "undo", &is_listed("updated 2 rows of items"), "--yes"]);
    assert_eq!(
        shop.run("SELECT concat(sum(price), ' ', count(updated_at)) FROM items").trim(),
        "3 1"
    );

    swapped_keys_are_undone_only_together(&w);

    // The row cannot get its former key back, so it has to stay under the new one.
    shop.run(
        "UPDATE items SET id = 11, updated_at = '2032-01-01' WHERE id = 1;
         INSERT INTO items VALUES (1, 50, NULL);",
    );
    w.m.cli(&["change", "undo", &is_listed("updated 1 row of items"), "--yes"]);
    assert_eq!(shop.run("SELECT price FROM items WHERE id = 11").trim(), "1");

    if w.engine == Engine::Postgres {
        shop.run(
            "CREATE TABLE parts (item int REFERENCES items); ALTER TABLE parts OWNER TO pg_database_owner;
             UPDATE items SET price = 9",
        );
        w.m.cli(&["change", "undo", &is_listed("updated 3 rows of items"), "--yes"]);
        assert_eq!(shop.run("SELECT sum(price) FROM items").trim(), "53");
    }

    shop.run("TRUNCATE products; INSERT INTO products VALUES (9, 90)");
    w.m.cli(&["change", "undo", &is_listed("emptied table products"), "--yes"]);
    assert_eq!(shop.run(PRICES).trim(), "95 5");
    let nodes = w.m.node_and_tmp_entries().into_iter().filter(|entry| entry.starts_with("nodes/"));
    assert_eq!(nodes.count(), 1, "a temporary node is left");
}

#[test]
fn steps_postgres() {
    a_user_is_led_through(World::postgres());
}

#[test]
fn steps_mariadb() {
    World::unpacked(Engine::Mariadb, "mariadb", &[]).into_iter().for_each(a_user_is_led_through);
}

#[test]
fn steps_mysql() {
    World::unpacked(Engine::Mysql, "mysql84", &["--version", "8.4"])
        .into_iter()
        .for_each(a_user_is_led_through);
}
