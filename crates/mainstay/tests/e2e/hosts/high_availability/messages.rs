//! What a notification channel gets when hosts are lost.

use super::Installation;
use crate::{faults::webhooks::Receiver, support::fleet::FIRST_HOST};
use mainstay_testkit::{saw, until};
use serde_json::Value;

fn add_channel(installation: &Installation) -> Receiver {
    let channel = Receiver::at(FIRST_HOST, 0, false);
    let url = channel.url();
    installation.fleet.m.cli(&["notifier", "add", "ops", "--kind", "webhook", "--url", &url]);
    installation.wait_until_ready();
    channel
}

#[test]
fn a_lost_leader_is_one_message_and_its_return_another() {
    let Some(mut installation) = Installation::highly_available() else { return };
    let m = &installation.fleet.m;
    let nodes = m.nodes("postgres");
    let on_leader = nodes.iter().find(|node| node["host"] == "a").unwrap();
    if on_leader["role"] != "primary" {
        let name = on_leader["name"].as_str().unwrap();
        m.cli(&["node", "promote", "postgres", name, "--yes"]);
        installation.wait_until_ready();
        until("the cluster is free", || m.try_cli(&["backup", "create", "postgres"]).code == 0);
    }
    let channel = add_channel(&installation);
    let has_alert = |installation: &Installation, kind: &str| {
        let alerts = installation.json(installation.leader(), "alert list");
        saw(alerts).as_array().is_none_or(|all| all.iter().any(|alert| alert["kind"] == kind))
    };

    installation.cut_power("a");
    until("the loss is reported", || channel.count("host a does not answer") > 0);
    assert_eq!(channel.count("a replica took over, and no acknowledged write was lost"), 1);
    until("its consequences are listed", || {
        has_alert(&installation, "primary_lost") && has_alert(&installation, "etcd_unwell")
    });

    installation.boot("a");
    until("the return is reported", || channel.count("Host a answers again") > 0);
    installation.wait_until_ready();
    until("the consequences end", || {
        !has_alert(&installation, "primary_lost") && !has_alert(&installation, "etcd_unwell")
    });
    let messages = channel.messages();
    let titles: Vec<&Value> = messages.iter().map(|message| &message["title"]).collect();
    assert_eq!(titles, ["a: host unreachable", "a: host unreachable (resolved)"], "{messages:#?}");
}

#[test]
fn a_leader_that_is_left_alone_reports_that_no_host_leads() {
    let Some(mut installation) = Installation::highly_available() else { return };
    let channel = add_channel(&installation);
    until("the leader has the channel", || {
        installation.fleet.m.data().join("agent/watch.json").exists()
    });
    installation.cut_power("b");
    installation.cut_power("c");
    // The lease has to run out, and then more than a minute has to pass.
    std::thread::sleep(std::time::Duration::from_secs(70));
    until("the report comes", || channel.count("standby a has seen no host run") == 1);
}
