//! Debezium works with the configurations that the manual prints.

use super::{Shop, change_capture::Running, create_user};
use crate::support::{Credentials, clients::repository_root};
use mainstay_testkit::{missing, saw, until};
use serde_json::Value;
use std::{
    fs::{self, File},
    process::{Command, Stdio},
};

/// The first block of this language below a heading of the manual's page.
fn printed(heading: &str, language: &str) -> String {
    let page =
        fs::read_to_string(repository_root().join("docs/clusters/change-data-capture.md")).unwrap();
    let (_, section) = page.split_once(&format!("\n{heading}\n")).unwrap();
    let (_, block) = section.split_once(&format!("```{language}\n")).unwrap();
    block.split_once("```").unwrap().0.into()
}

fn configuration(heading: &str, login: &Credentials) -> String {
    let values = [
        ("HOST", login.host.clone()),
        ("PORT", login.port.to_string()),
        ("PASSWORD", login.password.clone()),
    ];
    values.iter().fold(printed(heading, "properties"), |text, (name, value)| {
        text.replace(&format!("={name}\n"), &format!("={value}\n"))
    })
}

/// `r orders 1` for a row of the snapshot, `c orders 1` for an insert. Heartbeats and definitions
/// of tables are left out.
fn change(line: &str) -> Option<String> {
    let event: Value = serde_json::from_str(line).ok()?;
    let payload = &event["payload"];
    Some(format!(
        "{} {} {}",
        payload["op"].as_str()?,
        payload["source"]["table"].as_str()?,
        payload["after"]["id"]
    ))
}

fn delivers_rows_and_changes(engine: &'static str, heading: &str) {
    let Ok(jars) = repository_root().join(".deps/debezium/opt/debezium").canonicalize() else {
        missing("Debezium is not unpacked; scripts/setup.sh test debezium fetches it");
        return;
    };
    let Some(shop) = Shop::create(engine, &[]) else { return };
    shop.sql(
        "create table orders (id int primary key); create table customers (id int primary key)",
    );
    shop.sql("insert into orders values (1); insert into customers values (2)");
    let login = create_user(&shop.m, "feed", "replication", &["--restart"]);
    if shop.is_postgres() {
        shop.sql("alter table customers enable row level security; create policy nobody on customers using (false)");
        shop.sql(&printed("## PostgreSQL", "sql"));
    }

    let dir = shop.m.dir.join("debezium");
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("shop.properties"), configuration(heading, &login)).unwrap();
    let mut java = Command::new("java");
    java.args(["-Xmx400m", "-XX:TieredStopAtLevel=1", "-cp"]).arg(jars.join("*"));
    java.arg(repository_root().join("tests/Debezium.java"))
        .arg("shop.properties")
        .current_dir(&dir);
    java.stdin(Stdio::null()).stdout(File::create(dir.join("events")).unwrap());
    let mut debezium = Running(java.spawn().unwrap());
    let mut has_delivered = |expected: &[&str]| {
        assert!(debezium.0.try_wait().unwrap().is_none(), "Debezium has stopped");
        let events = fs::read_to_string(dir.join("events")).unwrap();
        let changes: Vec<String> = saw(events.lines().filter_map(change).collect());
        expected.iter().all(|wanted| changes.iter().any(|found| found == wanted))
    };
    until("the snapshot has all rows", || has_delivered(&["r orders 1", "r customers 2"]));
    shop.sql("insert into orders values (3)");
    until("the change arrives", || has_delivered(&["c orders 3"]));
}

#[test]
fn postgres() {
    delivers_rows_and_changes("postgres", "### Debezium for PostgreSQL");
}

#[test]
fn mysql() {
    delivers_rows_and_changes("mysql", "### Debezium for MySQL");
}
