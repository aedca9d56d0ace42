//! Backups of RabbitMQ's messages on three nodes, and their restores.

use crate::support::{
    Mainstay, binary,
    clients::{Client, curl, restore, run_when_unlocked, start_with_engine, wait_until_running},
    decode_output, lose_data_dir, unpacked_dir,
};
use mainstay_testkit::{saw, until};
use serde_json::Value;
use std::{
    path::Path,
    process::{Command, Stdio},
};

const WITH_MESSAGES: &str = "definitions and messages";
const QUEUES: [&str; 3] = ["classic", "quorum", "stream"];
/// More than a queue delivers before it waits for its consumer.
const MESSAGES: usize = 300;

fn bodies() -> String {
    Vec::from_iter((0..MESSAGES).map(|n| n.to_string())).join(" ")
}

/// Each queue is named after its type. One classic queue is declared at each node.
fn fill(m: &Mainstay) {
    let client = Client::for_cluster(m, "shop");
    for kind in QUEUES {
        let declare = format!("declare {kind} {kind}");
        let publish = format!("publish {kind} {}", bodies());
        assert!(client.amqp(&[declare.as_str(), publish.as_str()]).is_some(), "{kind}");
    }
    assert!(client.amqp(&["declare routed", "route routed orders.paid job"]).is_some());
    for (number, node) in m.cli(&["node", "list", "shop"]).as_array().unwrap().iter().enumerate() {
        let mut direct = client.clone();
        direct.login.host = node["address"].as_str().unwrap().into();
        direct.login.port = node["port"].as_u64().unwrap().try_into().unwrap();
        let declare = format!("declare local{number} classic");
        let publish = format!("publish local{number} {number}");
        assert!(direct.amqp(&[declare.as_str(), publish.as_str()]).is_some(), "{node}");
    }
}

fn assert_has_messages(m: &Mainstay, cluster: &str) {
    let client = Client::for_cluster(m, cluster);
    until("it serves", || client.amqp(&["declare routed"]).is_some());
    let ask = |command: &str| client.amqp(&[command]);
    assert_eq!(ask("read classic"), Some(bodies()), "{cluster}");
    let mut quorum = ask("read quorum").unwrap_or_default();
    // Reading returns the messages to the queue, which may put some of them at its end.
    if cluster == "copy" {
        let mut sorted = Vec::from_iter(quorum.split(' '));
        sorted.sort_by_key(|body| body.parse::<usize>().ok());
        quorum = sorted.join(" ");
    }
    assert_eq!(quorum, bodies(), "{cluster}");
    let offsets = Vec::from_iter((0..MESSAGES).map(|n| format!("{n}:{n}"))).join(" ");
    assert_eq!(ask("offsets stream"), Some(offsets), "{cluster}");
    assert_eq!(ask("origin routed").as_deref(), Some("amq.topic orders.paid 7"), "{cluster}");
    for number in 0..3 {
        assert_eq!(ask(&format!("read local{number}")), Some(number.to_string()), "{cluster}");
    }
}

fn assert_has_three_members(m: &Mainstay) {
    let login = Client::for_cluster(m, "shop").login;
    let nodes = m.cli(&["node", "list", "shop"]);
    let address = nodes[0]["address"].as_str().unwrap();
    let port = nodes[0]["port"].as_u64().unwrap() + 10_000;
    let url = format!("http://{}:{}@{address}:{port}", login.user, login.password);
    let members = |name: &str| {
        let all = curl(&url, "GET", "/api/queues?disable_stats=true", &[])?;
        let queue = all.as_array()?.iter().find(|queue| queue["name"] == name)?;
        queue["members"].as_array().map(Vec::len)
    };
    for name in ["quorum", "stream"] {
        until("it has three members", || saw(members(name)) == Some(3));
    }
}

fn recover_all(m: &mut Mainstay, kit: &Path) {
    lose_data_dir(m);
    let mut command = Command::new(binary());
    command.args(["recover", "--all", "--yes", "--key"]).arg(kit).arg("--data-dir").arg(m.data());
    command.arg("--engine-dir").arg(unpacked_dir("rabbitmq").unwrap());
    let recovered = decode_output(command.stdin(Stdio::null()).output().unwrap());
    assert_eq!(recovered.code, 0, "{recovered:?}");
    m.up();
}

fn final_backup(m: &Mainstay) -> Value {
    let all = m.cli(&["backup", "list"]);
    let last = all.as_array().unwrap().iter().find(|backup| backup["kind"] == "final");
    last.unwrap_or_else(|| panic!("{all}")).clone()
}

#[test]
fn the_messages_of_three_nodes_come_back() {
    let Some(mut m) = start_with_engine("rabbitmq") else { return };
    let cloud = m.dir.join("cloud");
    let kit = m.dir.join("control-plane.kit");
    let path = cloud.to_str().unwrap();
    m.cli(&["storage", "add", "cloud", "--kind", "local", "--offsite", "yes", "--path", path]);
    m.cli(&["backup", "control-plane", "--save-kit", kit.to_str().unwrap()]);
    m.cli(&["storage", "use", "cloud"]);
    m.cli(&["cluster", "create", "shop", "--engine", "rabbitmq", "--replicas", "2"]);
    fill(&m);

    let schedule = m.cli(&["schedule", "set", "shop", "--stop-nodes"]);
    assert_eq!(schedule["stop_nodes"], true, "{schedule}");
    let plan = m.cli(&["backup", "create", "shop", "--stop-nodes", "--dry-run"]);
    assert!(plan["numbers"]["stop_seconds"].is_u64(), "{plan}");
    let create = ["backup", "create", "shop", "--stop-nodes", "--storage", "cloud"];
    run_when_unlocked(&m, &create);
    let backup = m.cli(&["backup", "list", "shop"])[0].clone();
    assert_eq!(backup["contents"], WITH_MESSAGES, "{backup}");
    wait_until_running(&m, "shop", 3);
    assert_has_messages(&m, "shop");

    run_when_unlocked(&m, &["backup", "test", backup["id"].as_str().unwrap()]);
    let tested = m.cli(&["backup", "show", backup["id"].as_str().unwrap()]);
    assert_eq!(tested["drill"]["ok"], true, "{tested}");

    m.cli(&["backup", "control-plane", "--now"]);
    recover_all(&mut m, &kit);
    wait_until_running(&m, "shop", 3);
    assert_has_three_members(&m);
    assert_has_messages(&m, "shop");

    run_when_unlocked(&m, &["backup", "create", "shop"]);
    let newest = m.cli(&["backup", "list", "shop"])[0].clone();
    let plan = m.cli(&["restore", "plan", newest["id"].as_str().unwrap(), "--to", "shop"]);
    assert!(plan["warnings"].to_string().contains(backup["id"].as_str().unwrap()), "{plan}");

    let client = Client::for_cluster(&m, "shop");
    assert!(client.amqp(&["delete quorum", "publish stream later"]).is_some());
    restore(&m, &backup, "--to", "shop");
    wait_until_running(&m, "shop", 3);
    assert_has_three_members(&m);
    assert_has_messages(&m, "shop");

    run_when_unlocked(&m, &["cluster", "delete", "shop", "--yes"]);
    let last = final_backup(&m);
    assert_eq!(last["contents"], WITH_MESSAGES, "{last}");
    restore(&m, &last, "--new", "copy");
    assert_has_messages(&m, "copy");
    let copy = Client::for_cluster(&m, "copy");
    until("the stream goes on at its next offset", || {
        let offsets = saw(copy.amqp(&["publish stream next", "offsets stream"]));
        offsets.is_some_and(|all| all.contains(&format!(" {MESSAGES}:next")))
    });
}
