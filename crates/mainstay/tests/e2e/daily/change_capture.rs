//! Change data capture, judged by `pg_recvlogical`.

use super::{Shop, create_user, each};
use crate::{
    clients::project,
    support::{Credentials, sql_load},
};
use mainstay_testkit::{saw, until};
use std::{
    collections::BTreeSet,
    process::{Child, Command, Stdio},
};

fn receiver(login: &Credentials) -> Command {
    let mut command = Command::new(project().join(".deps/postgresql17/usr/lib/postgresql/17/bin/pg_recvlogical"));
    command.args(["-h", &login.host, "-p", &login.port.to_string(), "-U", &login.user, "-d", &login.database, "--slot", "feed"]);
    command.env("PGPASSWORD", &login.password).stdin(Stdio::null());
    command
}

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn no_change_is_missed_across_promotions() {
    let Some(shop) = Shop::create("postgres", &["--replicas", "1"]) else { return };
    let (m, file) = (&shop.m, shop.m.dir.join("changes"));
    shop.sql("create table w (n bigint primary key)");
    let login = create_user(m, "feed", "replication", &["--restart"]);
    shop.may_not(&login, "insert into w values (-1)");
    assert!(receiver(&login).arg("--create-slot").status().unwrap().success());
    let _receiver = Running(receiver(&login).args(["--start", "-F", "1", "-s", "1", "-f"]).arg(&file).spawn().unwrap());
    let received = || -> BTreeSet<u64> {
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        text.lines().filter_map(|line| line.strip_prefix("table public.w: INSERT: n[bigint]:")?.parse().ok()).collect()
    };

    let load = sql_load(m.credentials("shop"));
    for _ in 0..2 {
        load.more(30);
        let count = received().len();
        until("changes arrive", || received().len() > count);
        let replica = m.nodes("shop").into_iter().find(|node| node["role"] == "replica").unwrap();
        m.cli(&["node", "promote", "shop", replica["name"].as_str().unwrap(), "--yes"]);
    }
    load.more(30);
    assert!(load.end().len() >= 90);
    let stored: BTreeSet<u64> = shop.sql("select n from w").lines().map(|n| n.parse().unwrap()).collect();
    until("every change has arrived", || saw(stored.difference(&received()).count()) == 0);
    assert_eq!(received(), stored);

    let slots = m.cli(&["cluster", "slots", "shop"]);
    assert!(each(&slots, "name") == ["feed"] && slots[0]["failover"] == true && slots[0]["limit_bytes"].is_u64(), "{slots}");
    let deleted = m.say(&["db-user", "delete", "shop", "feed", "--yes"]);
    assert!(deleted.code == 0 && deleted.err.contains("slot feed is deleted"), "{deleted:?}");
    assert_eq!(each(&m.cli(&["cluster", "slots", "shop"]), "name").len(), 0);
}

#[test]
fn a_slot_that_holds_wal_back_raises_an_alert() {
    let Some(shop) = Shop::create("postgres", &["--set", "max_slot_wal_keep_size=64MB"]) else { return };
    let login = create_user(&shop.m, "feed", "replication", &["--restart"]);
    assert!(receiver(&login).arg("--create-slot").status().unwrap().success());
    shop.sql("create table filler as select repeat('x', 1000) from generate_series(1, 40000)");
    let is_raised = || saw(each(&shop.m.cli(&["alert", "list"]), "kind")).contains(&"slot_behind".into());
    until("the alert is raised", is_raised);
    shop.m.cli(&["cluster", "slots", "shop", "--delete", "feed", "--yes"]);
    until("the alert is over", || !is_raised());
}
