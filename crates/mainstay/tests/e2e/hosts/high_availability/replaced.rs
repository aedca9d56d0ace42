//! No host is special: each runs commands, and each can be replaced.

use super::Installation;
use crate::support::{binary, decode_output};
use mainstay_gateway::Authority;
use mainstay_model::Time;
use mainstay_testkit::{saw, until};
use serde_json::Value;
use std::{fs, process::Command};

impl Installation {
    /// Runs a command that must succeed, and returns what it printed to standard error.
    fn must_run(&self, host: &str, line: &str) -> String {
        let output = self.run(host, line);
        assert_eq!(output.code, 0, "{line} on {host}: {output:?}");
        output.err
    }

    /// Joins a new machine to whichever host leads.
    fn join(&mut self, name: &'static str, number: u8) {
        let mut machine = self.fleet.add_empty(name, number);
        let token = until("a token is issued", || {
            Some(self.json(self.leader(), "host token")).filter(Value::is_object)
        });
        let mut join = machine.mainstay();
        join.args(["agent", "join", "--name", name]);
        join.args(["--server", token["server"].as_str().unwrap()]);
        join.args(["--token", token["token"].as_str().unwrap()]);
        let joined = decode_output(join.output().unwrap());
        assert_eq!(joined.code, 0, "{joined:?}");
        machine.spawn(&["agent", "run"], &[]);
        self.added.push(machine);
        until("the new host answers", || {
            self.json(self.leader(), &format!("host show {name}"))["status"] == "ready"
        });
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
    installation.join("d", 4);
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
