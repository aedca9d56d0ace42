//! Mainstay is killed while client connections are paused at an endpoint, and is not restarted. The
//! connections still resume.

use crate::support::Mainstay;
use mainstay_testkit::until;
use std::time::{Duration, Instant};

/// New connections wait 8 seconds, and people are promised 10. Beside other tests everything takes
/// longer.
const WITHIN: Duration = Duration::from_secs(40);

/// Kills it when the operation has come to this step, or a later one that is in time.
fn kill_at(m: &mut Mainstay, args: &[&str], step: &str) -> String {
    let output = m.try_cli(&[args, &["--no-wait"]].concat());
    assert_eq!(output.code, 0, "{args:?}: {}", output.err);
    let begun = output.json();
    let id = begun["id"].as_str().unwrap().to_string();
    let names: Vec<String> = begun["steps"]
        .as_array()
        .unwrap()
        .iter()
        .map(|s| s["name"].as_str().unwrap().into())
        .collect();
    let wanted = names.iter().position(|n| n == step).unwrap();
    loop {
        let now = m.cli(&["operation", "show", &id]);
        let at = now["step"].as_str().and_then(|s| names.iter().position(|n| n == s));
        if at.is_some_and(|at| at >= wanted) || now["finished_at"].is_string() {
            break;
        }
    }
    m.kill();
    id
}

fn writes_again(what: &str, write: impl FnMut() -> bool) {
    let killed = Instant::now();
    until(what, write);
    mainstay_testkit::assert_fast(what, killed.elapsed(), WITHIN);
}

#[test]
fn a_promotion_ends_without_mainstay() {
    let mut m = Mainstay::start();
    m.cli(&["cluster", "create", "pg-one", "--engine", "postgres", "--replicas", "1"]);
    m.psql("pg-one", "create table w(n bigint primary key)");
    let pg = m.credentials("pg-one");
    let mut rows = 0;
    for (i, step) in ["hold", "stop_writes", "wait_for_position", "promote", "open_endpoint"]
        .into_iter()
        .enumerate()
    {
        let node = format!("pg-one-{}", 2 - i % 2);
        let id = kill_at(&mut m, &["node", "promote", "pg-one", &node, "--yes"], step);
        rows += 1;
        writes_again(step, || {
            pg.psql(&format!("insert into w values ({rows}) on conflict do nothing")).code == 0
        });
        m.up();
        let end = m.cli(&["operation", "show", &id]);
        assert!(end["status"] == "succeeded" || end["status"] == "running", "{end}");
        m.try_cli(&["operation", "watch", &id]);
        assert_eq!(m.psql("pg-one", "select count(*) from w"), rows.to_string());
        let leads = m.nodes("pg-one").into_iter().filter(|n| n["role"] == "primary").count();
        assert_eq!(leads, 1, "{:?}", m.nodes("pg-one"));
    }
}

/// Its writers wait in the engine itself, for as long as nobody lets them go on.
#[test]
fn writers_that_an_engine_holds_go_on_too() {
    let mut m = Mainstay::start();
    let engine = m.redis_engine();
    m.cli(&["cluster", "create", "kv-one", "--engine", engine, "--replicas", "1"]);
    let kv = m.credentials("kv-one");
    for (i, step) in ["stop_writes", "wait_for_position", "promote"].into_iter().enumerate() {
        let node = format!("kv-one-{}", 2 - i % 2);
        let id = kill_at(&mut m, &["node", "promote", "kv-one", &node, "--yes"], step);
        writes_again(step, || kv.redis(&["set", step, "1"]).out.trim() == "OK");
        m.up();
        m.try_cli(&["operation", "watch", &id]);
        assert_eq!(m.redis("kv-one", &["get", step]), "1");
    }
}

#[test]
fn a_restore_ends_without_mainstay() {
    let mut m = Mainstay::start();
    m.cli(&["cluster", "create", "pg-one", "--engine", "postgres"]);
    m.psql("pg-one", "create table w(n bigint primary key); insert into w values (1)");
    let backup = m.cli(&["backup", "create", "pg-one"])["id"].as_str().unwrap().to_string();
    let pg = m.credentials("pg-one");
    for step in ["hold", "swap", "start"] {
        m.psql("pg-one", "insert into w values (2)");
        let id = kill_at(&mut m, &["restore", "run", &backup, "--to", "pg-one", "--yes"], step);
        let mut met = String::new();
        writes_again(step, || {
            let output = pg.psql("with new as (insert into w values (3) on conflict do nothing) select max(n) from w where n < 3");
            met = output.out.trim().into();
            output.code == 0
        });
        m.up();
        m.try_cli(&["operation", "watch", &id]);
        let expected =
            match (m.cli(&["operation", "show", &id])["status"] == "succeeded", met.as_str()) {
                (true, "1") => "1,3",
                // Killed before clients were held: the row went into the data that the restore
                // replaced afterwards.
                (true, "2") if step == "hold" => "1",
                (false, "2") => "1,2,3",
                other => panic!(
                    "{step}: whether it succeeded, and the last row that the write met: {other:?}"
                ),
            };
        assert_eq!(m.psql("pg-one", "select string_agg(n::text, ',' order by n) from w"), expected);
        m.psql("pg-one", "delete from w where n > 1");
    }
}
