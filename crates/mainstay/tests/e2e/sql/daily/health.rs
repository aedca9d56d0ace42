//! A cluster that fails its applications is not shown as healthy.

use super::{Shop, for_sql_engines};
use crate::support::{Credentials, Mainstay, clients::node_id};
use mainstay_testkit::{saw, until};
use serde_json::Value;

for_sql_engines!(limits_and_prepared_transactions_are_reported);

fn shown(m: &Mainstay) -> Value {
    saw(m.cli(&["cluster", "show", "shop"]))
}

fn wait_for_degraded(m: &Mainstay, reason: &str) {
    until(&format!("the status says {reason}"), || {
        let cluster = shown(m);
        cluster["status"] == "degraded" && cluster["status_reason"].to_string().contains(reason)
    });
}

fn wait_for_alert(m: &Mainstay, kind: &str, words: &str) {
    until(&format!("there is an alert {kind}"), || {
        let alerts = saw(m.cli(&["alert", "list", "shop"]));
        alerts
            .as_array()
            .unwrap()
            .iter()
            .any(|alert| alert["kind"] == kind && alert["sentence"].to_string().contains(words))
    });
}

fn limits_and_prepared_transactions_are_reported(engine: &'static str) {
    let prepared: &[&str] =
        if engine == "postgres" { &["--set", "max_prepared_transactions=5"] } else { &[] };
    let Some(shop) = Shop::create(engine, &[prepared, &["--set", "max_connections=20"]].concat())
    else {
        return;
    };
    let m = &shop.m;
    shop.sql(if shop.is_postgres() {
        "create table orders (id serial primary key); select setval('orders_id_seq', 2147483647)"
    } else {
        "create table orders (id int auto_increment primary key); insert into orders values (2147483647)"
    });
    a_prepared_transaction_is_listed(&shop);
    wait_for_degraded(m, "refuses inserts");
    wait_for_alert(m, "limit_reached", "orders");

    let login = m.credentials("shop");
    let mut sessions = vec![];
    until("all connections are taken", || {
        let mut session = shop.session(&login);
        sessions.extend(session.query("select 1").map(|_| session));
        shown(m)["status_reason"].to_string().contains("refuses new connections")
    });
    assert!(sessions.len() <= 20, "{}", sessions.len());
    the_advice_of_a_refused_terminal_frees_a_connection(m);
}

fn the_advice_of_a_refused_terminal_frees_a_connection(m: &Mainstay) {
    let connect = || saw(m.try_cli(&["cluster", "connect", "shop"]));
    let refused = connect();
    assert!(refused.err.contains("`mainstay cluster activity shop --idle`"), "{}", refused.err);
    let activity = m.cli(&["cluster", "activity", "shop", "--idle"]);
    let user = m.credentials("shop").user;
    let sessions = activity["sessions"].as_array().unwrap();
    let session = sessions.iter().find(|session| session["user"] == user).unwrap();
    let id = session["id"].to_string();
    m.cli(&["cluster", "activity", "shop", "--terminate", &id]);
    until("the terminal opens", || connect().code == 0);
}

fn a_prepared_transaction_is_listed(shop: &Shop) {
    if shop.is_postgres() {
        shop.sql("begin; insert into orders values (1); prepare transaction 'forgotten'");
    } else {
        shop.sql("xa start 'forgotten'; insert into orders values (1); xa end 'forgotten'; xa prepare 'forgotten'");
        assert!(shop.sql("xa recover").contains("forgotten"));
    }
    let listed =
        || saw(shop.m.cli(&["cluster", "activity", "shop"]))["prepared_transactions"][0].clone();
    until("it is listed with its age", || listed()["seconds"].is_u64());
    assert_eq!(listed()["name"], "'forgotten'");
    shop.sql(listed()["rollback"].as_str().unwrap());
    until("it is gone", || listed().is_null());
}

#[test]
fn a_full_memory_blocks_writes_unless_keys_are_evicted() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "shop", "--engine", m.redis_engine(), "--set", "maxmemory=32MB"]);
    m.redis("shop", &["SETRANGE", "large", "40000000", "x"]);
    wait_for_degraded(&m, "maxmemory");
    wait_for_alert(&m, "writes_blocked", "32MB");
    m.cli(&["cluster", "settings", "shop", "--set", "maxmemory-policy=allkeys-lru"]);
    until("it runs", || shown(&m)["status"] == "running");
}

#[test]
fn a_replica_that_stopped_gets_no_reads() {
    let Some(shop) = Shop::create("mariadb", &["--replicas", "1"]) else { return };
    let m = &shop.m;
    let endpoint = shown(m)["endpoints"]["read_only"].clone();
    let host = endpoint["host"].as_str().unwrap().to_string();
    let reader = Credentials {
        host,
        port: endpoint["port"].as_u64().unwrap() as u16,
        ..m.credentials("shop")
    };
    shop.sql("create table lost (id int primary key, n int) engine=MyISAM; insert into lost values (1, 1)");
    until("the replica has the row", || {
        saw(shop.try_sql_as(&reader, "select count(*) from lost")).out.trim() == "1"
    });
    // The replica loses the rows of this table, and then cannot apply their change.
    let replica = m.data().join("nodes").join(node_id(m, "shop", "shop-2"));
    std::fs::remove_file(replica.join("data/app/lost.MYD")).unwrap();
    m.cli(&["node", "restart", "shop", "shop-2", "--yes"]);
    shop.sql("update lost set n = 2");
    wait_for_alert(m, "replication_lag", "lost");
    until("the replica gets no reads", || saw(shop.try_sql_as(&reader, "select 1")).code != 0);
}
