//! What clients of RabbitMQ and OpenSearch can create is neither lost by a planned operation, nor
//! does it stop the backups.

use crate::support::clients::{
    Client, amqp, assert_loss_refused, run_when_unlocked, start_with_engine,
};
use mainstay_testkit::until;

#[test]
fn rabbitmq_loses_no_message_without_consent() {
    let Some(m) = start_with_engine("rabbitmq") else { return };
    m.cli(&["cluster", "create", "jobs", "--engine", "rabbitmq"]);
    run_when_unlocked(&m, &["database", "create", "jobs", "billing"]);
    let login = m.credentials("jobs");
    let url =
        format!("amqp://{}:{}@{}:{}/billing", login.user, login.password, login.host, login.port);
    let ask = |commands: &[&str]| amqp(&url, None, commands).expect("the broker answers");
    ask(&["declare orders quorum", "declare mails classic"]);
    m.cli(&["database", "delete", "jobs", "billing", "--dry-run"]);

    ask(&["publish orders 1 2 3", "publish mails 4"]);
    assert_loss_refused(&m, &["database delete jobs billing"], "orders in billing");
    // Persistent messages survive a restart.
    m.cli(&["cluster", "restart", "jobs", "--dry-run"]);

    run_when_unlocked(&m, &["backup", "create", "jobs", "--stop-nodes", "--yes"]);
    let with_messages = m.cli(&["backup", "list", "jobs"])[0].clone();
    run_when_unlocked(&m, &["backup", "create", "jobs"]);
    assert_eq!(
        m.cli(&["restore", "plan", "latest", "--to", "jobs"])["backup"],
        with_messages["id"]
    );

    ask(&["transient mails 5"]);
    let stops = ["cluster restart jobs", "cluster delete jobs", "backup create jobs --stop-nodes"];
    assert_loss_refused(&m, &stops, "mails in billing");
    assert_eq!(ask(&["read mails"]), "4 5");
    run_when_unlocked(&m, &["database", "delete", "jobs", "billing", "--allow-data-loss", "--yes"]);
    assert_eq!(amqp(&url, None, &["read orders"]), None);
}

#[test]
fn opensearch_backs_up_whatever_indices_a_client_makes() {
    let Some(m) = start_with_engine("opensearch") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "opensearch"]);
    let shop = Client::for_cluster(&m, "shop");
    let put =
        |path: &str, body: &str| shop.http("PUT", path, body).unwrap_or_else(|| panic!("{path}"));
    // Together, these names exceed what a snapshot's own metadata can hold.
    let closed = Vec::from_iter((0..5).map(|n| format!("{}{n}", "c".repeat(240))));
    for index in
        ["notes", "blocked", ".plugins-mine"].into_iter().chain(closed.iter().map(String::as_str))
    {
        put(&format!("/{index}/_doc/1?refresh=true"), r#"{"n": 1}"#);
    }
    for index in &closed {
        shop.http("POST", &format!("/{index}/_close"), "").unwrap();
    }
    put("/blocked/_settings", r#"{"index.blocks.metadata": true}"#);
    let nowhere = r#"{"settings": {"index.routing.allocation.require._name": "none"}}"#;
    put("/nowhere?wait_for_active_shards=0", nowhere);
    // One node takes only the first of these shards.
    let half = r#"{"settings": {"number_of_shards": 2, "index.routing.allocation.total_shards_per_node": 1}}"#;
    put("/half?wait_for_active_shards=0", half);
    let write_half =
        |id: &u32| shop.http("PUT", &format!("/half/_doc/{id}?timeout=1s"), "{}").is_some();
    let id = (1..20).find(write_half).expect("one shard takes writes");

    run_when_unlocked(&m, &["backup", "create", "shop"]);
    m.cli(&["restore", "run", "latest", "--from-cluster", "shop", "--new", "copy"]);
    let copy = Client::for_cluster(&m, "copy");
    for index in ["notes", "blocked", ".plugins-mine"] {
        let path = format!("/{index}/_source/1");
        until(index, || copy.http("GET", &path, "").is_some_and(|source| source["n"] == 1));
    }
    until("half", || copy.http("GET", &format!("/half/_source/{id}"), "").is_some());
    for client in [&shop, &copy] {
        assert_eq!(client.http("GET", "/blocked/_settings", ""), None, "it is still blocked");
        assert_eq!(client.http("GET", &format!("/{}/_count", closed[0]), ""), None, "it is closed");
    }
}
