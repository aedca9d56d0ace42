//! A binary log that a real server cannot apply, or that would give other rows, becomes a gap in the
//! recovery window.

use crate::{
    storage::pitr::{format_micros, wait_until_restorable, window},
    support::{
        Mainstay,
        clients::{Client, run_when_unlocked, start_with_engine, wait_until_running},
    },
};
use jiff::Timestamp;
use mainstay_testkit::until;
use std::time::Duration;

/// A moment with a second of its own, as MariaDB logs no fractions.
fn moment() -> i64 {
    std::thread::sleep(Duration::from_millis(1100));
    let now = Timestamp::now().as_microsecond();
    std::thread::sleep(Duration::from_millis(1100));
    now
}

/// Creates a cluster, and deletes a row that `unlogged` has changed behind the log's back. Returns
/// a moment before the deletion and one after it.
fn break_log(m: &Mainstay, options: &[&str], unlogged: &str) -> (i64, i64) {
    m.cli(&[&["cluster", "create", "shop", "--pitr"][..], options].concat());
    until("the window is open", || window(m, "shop")["to"].is_string());
    let client = Client::for_cluster(m, "shop");
    client.mysql("CREATE TABLE kept (n int PRIMARY KEY); INSERT INTO kept VALUES (1)").unwrap();
    client.mysql(unlogged).unwrap();
    let before = moment();
    client.mysql("DELETE FROM odd; INSERT INTO kept VALUES (2)").unwrap();
    let after = moment();
    wait_until_restorable(m, "shop", after);
    (before, after)
}

/// Checks the gap, the alert and the new window, and restores a moment on each side of the gap.
fn check_gap(m: &Mainstay, (before, after): (i64, i64)) {
    until("a new window is open", || window(m, "shop")["gaps"][0].is_object());
    let shown = window(m, "shop");
    let last_good = shown["gaps"][0]["from"].as_str().unwrap();
    let micros = last_good.parse::<Timestamp>().unwrap().as_microsecond();
    assert!((before..after).contains(&micros), "{before} {after} {shown}");
    assert!(shown["breaks"].to_string().contains("error 1032"), "{shown}");
    let refused = m.try_cli(&["restore", "plan", "--until", &format_micros(after), "--to", "shop"]);
    assert!(refused.code != 0 && refused.err.contains("last good moment"), "{refused:?}");
    until("the alert is raised", || {
        m.cli(&["alert", "list"]).to_string().contains("replay_failed")
    });
    assert!(!m.cli(&["alert", "list"]).to_string().contains("drill_failed"));

    let backups = m.cli(&["backup", "list", "shop"]);
    let backups = backups.as_array().unwrap();
    assert!(backups.iter().all(|backup| backup["status"] == "completed"), "{backups:?}");
    Client::for_cluster(m, "shop").mysql("INSERT INTO kept VALUES (3)").unwrap();
    let later = moment();
    wait_until_restorable(m, "shop", later);
    run_when_unlocked(m, &["backup", "test", backups[0]["id"].as_str().unwrap()]);
    until("the alert ends", || !m.cli(&["alert", "list"]).to_string().contains("replay_failed"));

    m.cli(&["restore", "run", "--until", last_good, "--from-cluster", "shop", "--new", "earlier"]);
    assert_eq!(Client::for_cluster(m, "earlier").mysql("SELECT n FROM kept").unwrap(), "1\n");
}

/// MariaDB does not log this setting of the session, so a replay gets other values.
#[test]
fn a_restore_test_finds_the_gap_in_mariadb() {
    let Some(m) = start_with_engine("mariadb") else { return };
    let unlogged = "CREATE TABLE odd (n int); INSERT INTO odd VALUES (1); \
                    SET div_precision_increment = 10; \
                    ALTER TABLE odd ADD third varchar(30) DEFAULT (n / 3)";
    let moments = break_log(&m, &["--engine", "mariadb"], unlogged);
    let failed = m.try_cli(&["backup", "test", "latest", "--from-cluster", "shop"]);
    assert!(failed.code != 0 && failed.err.contains("cannot be replayed"), "{failed:?}");
    check_gap(&m, moments);
}

#[test]
fn a_restore_finds_the_gap_in_mysql() {
    let Some(m) = start_with_engine("mysql") else { return };
    let unlogged = "CREATE TABLE odd (n int PRIMARY KEY); SET sql_log_bin = 0; \
                    INSERT INTO odd VALUES (1)";
    let options = ["--engine", "mysql", "--set", "session_variables_admin=on"];
    let moments = break_log(&m, &options, unlogged);
    let after = format_micros(moments.1);
    let failed = m.try_cli(&["restore", "run", "--until", &after, "--to", "shop", "--yes"]);
    assert!(failed.code != 0 && failed.err.contains("the last good moment is"), "{failed:?}");
    check_gap(&m, moments);
}

const SELECT_ODD: &str = "SELECT * FROM odd ORDER BY n";

/// Runs `alter`, which no replay can repeat, and restores a moment on each side of it. `harmless`
/// runs first and must leave no gap. Returns the rows of `odd`.
fn check_unrepeatable(m: &Mainstay, harmless: &str, alter: &str) -> String {
    until("the window is open", || window(m, "shop")["to"].is_string());
    let client = Client::for_cluster(m, "shop");
    client.mysql(harmless).unwrap();
    run_when_unlocked(m, &["backup", "create", "shop"]);
    wait_until_restorable(m, "shop", moment());
    assert!(window(m, "shop")["gaps"][0].is_null(), "{}", window(m, "shop"));

    client.mysql("CREATE TABLE kept (n int); INSERT INTO kept VALUES (1)").unwrap();
    let before = moment();
    client.mysql(alter).unwrap();
    let rows = client.mysql(SELECT_ODD).unwrap();
    assert_eq!(rows.lines().count(), 2);
    until("a new window is open", || window(m, "shop")["gaps"][0].is_object());
    let shown = window(m, "shop");
    assert!(shown["breaks"].to_string().contains("ALTER TABLE has"), "{shown}");
    let after = moment();
    wait_until_restorable(m, "shop", after);

    for (name, at, query, expected) in [
        ("earlier", before, "SELECT n FROM kept", "1\n"),
        ("later", after, SELECT_ODD, rows.as_str()),
    ] {
        let at = format_micros(at);
        run_when_unlocked(
            m,
            &["restore", "run", "--until", &at, "--from-cluster", "shop", "--new", name],
        );
        assert_eq!(Client::for_cluster(m, name).mysql(query).unwrap(), expected, "{name}");
    }
    rows
}

#[test]
fn restores_and_replicas_have_the_values_of_a_volatile_default() {
    let Some(m) = start_with_engine("mariadb") else { return };
    m.cli(&["cluster", "create", "shop", "--pitr", "--engine", "mariadb", "--replicas", "1"]);
    let harmless = "CREATE TABLE odd (n int PRIMARY KEY); \
                    ALTER TABLE odd ADD early char(36) DEFAULT uuid(); \
                    INSERT INTO odd (n) VALUES (1), (2); \
                    ALTER TABLE odd ADD made datetime(6) DEFAULT now(6), ENGINE = InnoDB";
    let rows = check_unrepeatable(&m, harmless, "ALTER TABLE odd ADD id char(36) DEFAULT uuid()");
    wait_until_running(&m, "shop", 2);
    run_when_unlocked(&m, &["node", "promote", "shop", "shop-2", "--yes"]);
    assert_eq!(Client::for_cluster(&m, "shop").mysql(SELECT_ODD).unwrap(), rows);
}

#[test]
fn a_restore_has_the_rows_of_a_converted_memory_table() {
    let Some(m) = start_with_engine("mysql") else { return };
    m.cli(&["cluster", "create", "shop", "--pitr", "--engine", "mysql"]);
    let harmless = "CREATE TABLE unused (n int) ENGINE = MEMORY; \
                    ALTER TABLE unused ENGINE = InnoDB; \
                    CREATE TABLE odd (n int) ENGINE = MEMORY; INSERT INTO odd VALUES (1), (2)";
    check_unrepeatable(&m, harmless, "ALTER TABLE odd ENGINE = InnoDB");
}
