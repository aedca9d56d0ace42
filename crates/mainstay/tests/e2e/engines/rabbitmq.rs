//! The members of RabbitMQ's queues while nodes leave and restart.

use crate::support::{
    Mainstay,
    clients::{Client, curl, run_when_unlocked, start_with_engine},
};
use mainstay_testkit::until;

/// The lowest number of members that a queue has.
fn fewest_members(m: &Mainstay, client: &Client) -> Option<usize> {
    let nodes = m.cli(&["node", "list", "shop"]);
    let address = nodes[0]["address"].as_str()?;
    let port = nodes[0]["port"].as_u64()? + 10_000;
    let url = format!("http://{}:{}@{address}:{port}", client.login.user, client.login.password);
    let queues = curl(&url, "GET", "/api/queues?disable_stats=true", &[])?;
    queues.as_array()?.iter().map(|queue| queue["members"].as_array().map_or(0, Vec::len)).min()
}

#[test]
fn queues_have_three_members_after_a_removal_and_after_a_restart() {
    let Some(m) = start_with_engine("rabbitmq") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "rabbitmq", "--replicas", "3"]);
    let client = Client::for_cluster(&m, "shop");
    for queue in ["a", "b", "c", "d"] {
        let declare = format!("declare {queue}");
        let publish = format!("publish {queue} job");
        assert!(client.amqp(&[declare.as_str(), publish.as_str()]).is_some());
    }
    run_when_unlocked(&m, &["node", "remove", "shop", "shop-4", "--yes"]);
    assert_eq!(fewest_members(&m, &client), Some(3));
    assert_eq!(client.amqp(&["read d"]).as_deref(), Some("job"));

    assert!(client.amqp(&["declare alone quorum x-quorum-initial-group-size=1"]).is_some());
    run_when_unlocked(&m, &["cluster", "restart", "shop", "--yes"]);
    until("the queue has three members", || fewest_members(&m, &client) == Some(3));
}
