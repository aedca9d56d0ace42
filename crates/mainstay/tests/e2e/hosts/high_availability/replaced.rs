//! No host is special: each runs commands, and each can be replaced.

use super::{HOSTS, Installation};
use crate::support::{binary, decode_output};
use mainstay_gateway::Authority;
use mainstay_model::Time;
use mainstay_testkit::{saw, until};
use serde_json::Value;
use std::{collections::BTreeSet, fs, process::Command};

impl Installation {
    fn alerts(&self, host: &str) -> Vec<Value> {
        until("the alerts are listed", || self.json(host, "alert list").as_array().cloned())
    }

    fn alert_about(&self, host: &str, name: &str) -> Option<Value> {
        let alert = self.alerts(host).into_iter().find(|alert| alert["object_name"] == name);
        alert.map(|alert| alert["id"].clone())
    }

    fn findings(&self, host: &str) -> BTreeSet<String> {
        let report = self.run(host, "doctor --output json").json();
        let findings = report["findings"].as_array().unwrap().iter();
        findings.map(|finding| finding["code"].to_string()).collect()
    }
}

#[test]
fn commands_reach_the_leader_from_every_host() {
    let Some(mut installation) = Installation::highly_available() else { return };
    installation.must_run("b", "database create postgres from_b");
    let audit = installation.json("c", "audit list").to_string();
    assert!(audit.contains("10.77.0.2"), "{audit}");
    assert_eq!(installation.run("b", "cluster list --token mst_wrong").code, 5);

    // A host without the keys needs a token, and a removed host gets no answer.
    installation.join("d", 4, None);
    let refused = installation.run("d", "cluster list");
    assert!(refused.code == 2 && refused.err.contains("needs a token"), "{refused:?}");
    let token = fs::read_to_string(installation.fleet.m.data().join("admin.token")).unwrap();
    let with_token = format!("cluster list --token {token}");
    installation.must_run("d", &with_token);
    installation.must_run("c", "host remove d --yes");
    assert_eq!(installation.run("d", &with_token).code, 7);

    // The leader is not trusted once the host knows another CA.
    let copy = installation.fleet.m.dir.join("copy-of-b");
    fs::create_dir_all(copy.join("agent/identity")).unwrap();
    for file in ["membership.json", "identity/chain.pem", "identity/key.pem", "identity/ca.pem"] {
        let original = installation.fleet.b.data.join("agent").join(file);
        fs::copy(original, copy.join("agent").join(file)).unwrap();
    }
    let list_from_copy = || {
        let mut command = Command::new(binary());
        command.arg("--data-dir").arg(&copy).args(["cluster", "list"]);
        saw(decode_output(command.output().unwrap())).code
    };
    assert_eq!(list_from_copy(), 0);
    Authority::open(&copy, Time::from_micros(jiff::Timestamp::now().as_microsecond())).unwrap();
    fs::copy(Authority::certificate_file(&copy), copy.join("agent/identity/ca.pem")).unwrap();
    assert_eq!(list_from_copy(), 7);

    installation.wait_until_ready();
    installation.cut_power("a");
    let unanswered = installation.run("b", "cluster list");
    assert!(unanswered.code == 7 && unanswered.err.contains("mainstay status"), "{unanswered:?}");
    installation.must_run("b", "status");
    for host in ["b", "c"] {
        until("the host finds the new leader", || {
            installation.run(host, "host set b --region eu").code == 0
        });
    }
}

#[test]
fn running_hosts_are_retired_with_their_copies_of_the_database() {
    let Some(mut installation) = Installation::highly_available() else { return };
    installation.wait_until_ready();
    installation.must_run("a", "node remove postgres postgres-3 --yes");
    let refused = installation.run("a", "host drain a");
    assert!(refused.code == 1 && refused.err.contains("needs a host of its own"), "{refused:?}");

    // The first host leads, and has the primary of Mainstay's database.
    installation.join("d", 4, None);
    let refused = installation.run("b", "host remove a --yes");
    assert!(refused.code == 4 && refused.err.contains("host drain a"), "{refused:?}");
    installation.must_run("b", "host drain a");
    until("the drained host is removed", || installation.run("b", "host remove a --yes").code == 0);
    installation.cut_power("a");
    let is_ready = |installation: &Installation| {
        saw(installation.json("d", "control-plane ha show"))["ready"] == true
    };
    until("three other hosts have the database", || is_ready(&installation));

    installation.join("e", 5, None);
    let old = if installation.leader() == "c" { "b" } else { "c" };
    until("a standby is replaced", || {
        installation.run("d", &format!("host replace {old} e --yes")).code == 0
    });
    assert_eq!(installation.machine(old).node_directories(), 0);
    installation.cut_power(old);
    until("the new host can take over", || is_ready(&installation));
    installation.cut_power(installation.leader());
    installation.must_run(installation.leader(), "project create afterwards");
    let alerts = installation.json(installation.leader(), "alert list --state=all").to_string();
    assert!(alerts.starts_with('[') && !alerts.contains("mainstay-db"), "{alerts}");
}

#[test]
fn every_original_host_is_replaced() {
    let Some(mut installation) = Installation::highly_available() else { return };
    installation.wait_until_ready();
    let backup_to = |installation: &Installation, host: &str, storages: &str| {
        until("a backup is made", || {
            let backup = installation.json(host, &format!("backup create postgres {storages}"));
            backup["id"].as_str().map(String::from)
        })
    };
    let only_local = backup_to(&installation, "a", "--storage local");
    let also_offsite = backup_to(&installation, "a", "--storage local --storage vault");
    let first_token = fs::read_to_string(installation.fleet.m.data().join("admin.token")).unwrap();
    let first_findings = installation.findings("a");

    // This storage is broken for every host, so no takeover may resolve its alert.
    let broken = installation.fleet.m.dir.join("broken");
    let add = format!("storage add broken --kind local --path {}", broken.display());
    installation.must_run("a", &add);
    fs::remove_dir_all(&broken).unwrap();
    fs::write(&broken, "").unwrap();
    installation.run("a", "storage check broken");
    let alert = until("the storage is an alert", || installation.alert_about("a", "broken"));

    for (old, (new, number)) in HOSTS.into_iter().zip([("d", 4), ("e", 5), ("f", 6)]) {
        installation.cut_power(old);
        installation.join(new, number, None);
        let standby = if old == "c" { "d" } else { "c" };
        let replaced = until("the host is replaced", || {
            let output = installation.run(standby, &format!("host replace {old} {new} --yes"));
            output.err.contains(&format!("host {old} removed")).then_some(output)
        });
        // A backup that the loss has interrupted may still hold the cluster.
        if replaced.code != 0 {
            assert!(replaced.err.contains("cluster repair postgres"), "{replaced:?}");
            installation.follow_advice(standby, "  mainstay cluster repair postgres");
        }
        if old == "a" {
            let warning = "No other storage has 1 backup of postgres";
            assert!(replaced.err.contains(warning), "{replaced:?}");
            assert!(replaced.err.contains("admin.token of host a"), "{replaced:?}");
            assert_eq!(
                installation.run("c", &format!("cluster list --token {first_token}")).code,
                5
            );
            assert_eq!(installation.alert_about("c", "broken"), Some(alert.clone()));
            installation.must_run("c", "storage remove broken --yes");
            assert_eq!(installation.run("c", &format!("backup show {only_local}")).code, 3);
            let kept = installation.json("c", &format!("backup show {also_offsite}"));
            assert_eq!(kept["copies"].as_array().unwrap().len(), 1, "{kept}");
        }
        installation.wait_until_ready();
    }

    let new_local = backup_to(&installation, "f", "--storage local");
    installation.must_run("d", &format!("restore run {new_local} --new again"));
    assert_eq!(installation.query("d", "select count(*) from big"), "300000");
    installation.must_run("e", "cluster delete again --yes");
    installation.must_run("e", "storage check local");
    installation.must_run("f", "backup control-plane --now");
    installation.wait_for_restore_point(jiff::Timestamp::now());
    installation.must_run("f", "rehearsal run");
    until("no alert is left", || saw(installation.alerts("d")).is_empty());
    until("the doctor finds nothing new", || {
        saw(installation.findings("e")).is_subset(&first_findings)
    });

    // The host that gets the database's file takes new flags, and passes them on.
    let leader = installation.leader();
    installation.must_run(leader, "control-plane ha off");
    let machine = installation.machine(leader);
    machine.kill_agent();
    machine.spawn(&["up", "--public-url", "https://new.example"], &[]);
    let log = machine.data.with_extension("log");
    until("the flag applies", || {
        fs::read_to_string(&log).unwrap().contains("running at https://new.example")
    });
    until("it is highly available again", || {
        installation.run(leader, "control-plane ha on").code == 0
    });
    installation.must_run(leader, &format!("backup verify {new_local}"));
}
