//! The control plane with its database in a cluster on its own hosts, which are lost.

mod messages;
mod packages;
mod patches;
mod replaced;
mod walk;

use crate::support::{
    CommandOutput, binary, decode_output,
    durability::{CheckedLoad, start_fleet, wait_for_candidates},
    fleet::{FIRST_HOST, Fleet, Machine},
    lease, lose_data_dir,
    minio::Minio,
    unpacked_dir,
};
use jiff::Timestamp;
use mainstay_model::leader::DEFAULT_LEASE_MS;
use mainstay_testkit::{saw, until};
use serde_json::Value;
use std::{
    io::Write,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

const HOSTS: [&str; 3] = ["a", "b", "c"];
/// The limits after the loss of a host, with the default lease.
const MAX_API_PAUSE: Duration = Duration::from_secs(15);
const MAX_RESTORE_POINT_AGE: Duration = Duration::from_secs(120);

/// Three hosts with the cluster `postgres`, and an S3 server that outlasts them.
struct Installation {
    minio: Minio,
    added: Vec<Machine>,
    /// The hosts that have no power.
    off: Vec<String>,
    fleet: Fleet,
}

impl Installation {
    fn new(fleet: Fleet, minio: Minio) -> Installation {
        Installation { minio, added: vec![], off: vec![], fleet }
    }

    fn start() -> Option<Installation> {
        let fleet = start_fleet(&["postgres"], None)?;
        wait_for_candidates(&fleet.m, "postgres", 2);
        Some(Installation::new(fleet, Minio::start_at(FIRST_HOST)?))
    }

    /// Also gives the cluster PITR and an off-site restore point, and saves the kit.
    fn highly_available() -> Option<Installation> {
        let installation = Installation::start()?;
        let m = &installation.fleet.m;
        installation.add_storage("vault", &installation.minio);
        m.psql(
            "postgres",
            "create table big as select md5(n::text) from generate_series(1, 3e5) n",
        );
        m.cli(&["storage", "use", "vault", "--cluster", "postgres"]);
        m.cli(&["cluster", "pitr", "on", "postgres"]);
        m.cli(&["backup", "control-plane", "--save-kit", &installation.kit()]);
        m.cli(&["control-plane", "ha", "on"]);
        until("the cluster is free", || m.try_cli(&["backup", "create", "postgres"]).code == 0);
        m.cli(&["backup", "control-plane", "--now"]);
        Some(installation)
    }

    fn add_storage(&self, name: &str, minio: &Minio) {
        let flags = minio.flags();
        let flags = flags.iter().map(String::as_str);
        self.fleet.m.cli(&Vec::from_iter(["storage", "add", name].into_iter().chain(flags)));
    }

    fn kit(&self) -> String {
        self.fleet.m.dir.join("kit").display().to_string()
    }

    fn machine(&mut self, host: &str) -> &mut Machine {
        let Fleet { b, c, .. } = &mut self.fleet;
        [b, c].into_iter().chain(&mut self.added).find(|machine| machine.name == host).unwrap()
    }

    fn find_machine(&self, host: &str) -> &Machine {
        let Fleet { b, c, .. } = &self.fleet;
        [b, c].into_iter().chain(&self.added).find(|machine| machine.name == host).unwrap()
    }

    fn command(&self, host: &str) -> Command {
        if host != "a" {
            return self.find_machine(host).mainstay();
        }
        let mut command = self.fleet.m.wrapped_command(binary());
        command.arg("--data-dir").arg(self.fleet.m.data());
        command
    }

    /// Runs the command line on a host, as a person there would.
    fn run(&self, host: &str, line: &str) -> CommandOutput {
        saw(decode_output(self.command(host).args(line.split(' ')).output().unwrap()))
    }

    /// Returns `null` if the command fails.
    fn json(&self, host: &str, line: &str) -> Value {
        let output = self.run(host, &format!("{line} --output json"));
        if output.code == 0 { output.json() } else { Value::Null }
    }

    /// Runs a command that must succeed, and returns what it printed to standard error.
    fn must_run(&self, host: &str, line: &str) -> String {
        let output = self.run(host, line);
        assert_eq!(output.code, 0, "{line} on {host}: {output:?}");
        output.err
    }

    /// Joins a new machine to whichever host leads.
    fn join(&mut self, name: &'static str, number: u8, disk: Option<&Path>) {
        let mut machine = self.fleet.add_empty_on(name, number, disk);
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

    /// Lists the running hosts that have a `server.json`, which only a leader writes.
    fn serving(&self) -> Vec<&'static str> {
        let Fleet { m, b, c, .. } = &self.fleet;
        let others = [b, c].into_iter().chain(&self.added).map(|it| (it.name, it.data.clone()));
        let hosts = [("a", m.data())].into_iter().chain(others);
        let running = hosts.filter(|(host, _)| !self.off.iter().any(|off| off == host));
        running
            .filter(|(_, data)| data.join("server.json").exists())
            .map(|(host, _)| host)
            .collect()
    }

    fn leader(&self) -> &'static str {
        until("a host leads", || {
            let mut serving = self.serving().into_iter();
            serving.find(|host| self.json(host, "control-plane ha show").is_object())
        })
    }

    fn wait_until_ready(&self) -> &'static str {
        until("the control plane and the cluster would survive the loss of a host", || {
            let leader = self.leader();
            let cluster = self.json(leader, "cluster show postgres");
            let nodes = cluster["host_failover"]["nodes"].as_array().into_iter().flatten();
            let candidates = nodes.filter(|node| node["can_take_over"] == true).count();
            let is_ready = self.json(leader, "control-plane ha show")["ready"] == true;
            (is_ready && candidates == 2).then_some(leader)
        })
    }

    fn wait_until_off(&self, host: &str) {
        until("high availability is off", || {
            self.json(host, "control-plane ha show")["state"] == "off"
        });
    }

    fn cut_power(&mut self, host: &str) {
        self.off.push(host.into());
        if host == "a" { self.fleet.m.cut_power() } else { self.machine(host).cut_power() }
    }

    /// Also cuts the link, so that nothing ends the host's connections. The first host keeps its
    /// link, as the bridge and the S3 server are in its network.
    fn unplug(&mut self, host: &str) {
        if host != "a" {
            self.machine(host).set_link_up(false);
        }
        self.cut_power(host);
    }

    fn boot(&mut self, host: &str) {
        self.off.retain(|off| off != host);
        if host == "a" {
            return self.fleet.m.spawn();
        }
        self.machine(host).set_link_up(true);
        self.machine(host).spawn(&["agent", "run"], &[]);
    }

    /// Waits until the off-site restore point has passed `at`. Returns its greatest age until then.
    fn wait_for_restore_point(&self, at: Timestamp) -> Duration {
        let mut oldest = Duration::ZERO;
        until("the off-site restore point advances", || {
            let cluster = self.json(self.leader(), "cluster show postgres");
            let point: Timestamp = cluster["offsite"]["to"].as_str()?.parse().unwrap();
            oldest = oldest.max(Timestamp::now().duration_since(point).unsigned_abs());
            (point > at).then_some(())
        });
        oldest
    }

    fn assert_no_gap(&self) {
        let window = self.json(self.leader(), "cluster pitr postgres");
        assert_eq!(window["gaps"], serde_json::json!([]), "{window}");
    }

    /// Runs the commands that a message has printed, each on a line of its own.
    fn follow_advice(&self, host: &str, advice: &str) {
        let lines = advice.lines().filter_map(|line| line.strip_prefix("  mainstay "));
        for line in lines.map(|line| line.replace("CLUSTER", "postgres")) {
            until(&line, || {
                let output = self.run(host, &format!("{line} --yes"));
                // A step that may lose writes is left to the user, who takes the first one.
                let remedies = self.json(host, "cluster repair postgres");
                let step = remedies["remedies"][0]["command"].as_str().unwrap_or_default();
                if output.code != 0 && line.contains("repair") && step.contains("node promote") {
                    self.run(host, &format!("{} --yes", step.trim_start_matches("mainstay ")));
                }
                output.code == 0
            });
        }
    }

    /// Runs SQL through the endpoint on a host.
    fn query(&self, host: &str, sql: &str) -> String {
        let login = self.json(host, "cluster credentials postgres");
        let mut psql = Command::new("psql");
        psql.args([login["url"].as_str().unwrap(), "-Atqc", sql]);
        let output = decode_output(psql.output().unwrap());
        assert_eq!(output.code, 0, "{output:?}");
        output.out.trim().into()
    }
}

#[test]
fn it_is_turned_on_and_off_while_databases_serve() {
    let Some(installation) = Installation::start() else { return };
    let Fleet { m, b, c, .. } = &installation.fleet;
    let checked = CheckedLoad::start(&installation.fleet, "postgres", false);
    m.cli(&["cluster", "create", "here", "--engine", "postgres", "--replicas=1", "--host=a,b"]);
    wait_for_candidates(m, "here", 1);
    let refusal = || m.try_cli(&["control-plane", "ha", "on"]).err;
    assert!(refusal().contains("a storage that all hosts reach"), "{}", refusal());
    let Some(on_loopback) = Minio::start() else { return };
    installation.add_storage("near", &on_loopback);
    assert!(refusal().contains("host b does not reach storage near"), "{}", refusal());
    installation.add_storage("vault", &installation.minio);
    m.cli(&["control-plane", "ha", "on", "--dry-run"]);
    assert_eq!(m.cli(&["control-plane", "ha", "show"])["state"], "off");
    let names = |noun: &str| {
        let list = m.cli(&[noun, "list"]);
        Vec::from_iter(list.as_array().unwrap().iter().map(|item| item["name"].clone()))
    };
    let before = (names("cluster"), names("project"));
    let node_directories = (b.node_directories(), c.node_directories());

    for round in ["first", "second"] {
        let turned_on = m.cli(&["control-plane", "ha", "on"]);
        assert_eq!(turned_on["ready"], true, "{turned_on}");
        assert!(!m.data().join("mainstay.db").exists());
        assert_eq!((names("cluster"), names("project")), before);
        let project = "--project=pj_00000000000000000000000000";
        assert_eq!(m.try_cli(&["cluster", "credentials", "mainstay-db", project]).code, 3);
        let refused = m.try_cli(&["host", "set", "b", "--standby", "off"]);
        assert!(refused.err.contains("control-plane ha off"), "{refused:?}");
        let status = installation.run("b", "status");
        assert!(status.out.contains("here") && !status.out.contains("This host"), "{status:?}");
        let rescue = installation.run("b", "control-plane rescue --yes");
        assert!(rescue.err.contains("database answers"), "{rescue:?}");
        m.cli(&["database", "create", "postgres", round]);

        assert_eq!(m.cli(&["control-plane", "ha", "off"])["state"], "off");
        assert!(m.cli(&["database", "list", "postgres"]).to_string().contains(round));
        assert_eq!((b.node_directories(), c.node_directories()), node_directories);
        until("no host has the keys", || {
            [&m.data(), &b.data, &c.data].iter().all(|dir| !dir.join("agent/standby.json").exists())
        });
    }
    assert!(m.cli(&["audit", "verify"]).is_object());
    let alerts = m.cli(&["alert", "list", "--state=all"]).to_string();
    assert!(!alerts.contains("mainstay-db") && !alerts.contains("task_crashed"), "{alerts}");
    let audit = m.cli(&["audit", "list"]).to_string();
    assert!(!audit.contains("\"failover\"") && !audit.contains("connectionsClosed"), "{audit}");
    checked.assert_passes();
}

#[test]
fn each_host_is_lost_in_turn_and_then_all_lose_power() {
    let Some(mut installation) = Installation::highly_available() else { return };
    let checked = CheckedLoad::start(&installation.fleet, "postgres", false);
    let slowdown = lease().as_secs_f64() * 1000.0 / DEFAULT_LEASE_MS as f64;
    let mut during_outage = Timestamp::now();
    for host in HOSTS {
        let leader = installation.wait_until_ready();
        let backup = until("a backup starts", || {
            installation.json(leader, "backup create postgres --no-wait")["id"]
                .as_str()
                .map(String::from)
        });
        checked.load.note_fault(&format!("host {host} loses power"));
        installation.cut_power(host);
        let lost_at = Instant::now();
        during_outage = Timestamp::now() + Duration::from_secs(3);
        // The leader's database may have been on that host, so it has to write.
        until("the API takes a change", || {
            let mut serving = installation.serving().into_iter();
            serving.any(|leader| {
                installation.run(leader, &format!("project create after-{host}")).code == 0
            })
        });
        let pause = lost_at.elapsed();
        let age = installation.wait_for_restore_point(Timestamp::now());
        let _ = writeln!(
            std::io::stderr(),
            "{host} lost, {leader} led: API {pause:.1?}, restore point {age:.1?}"
        );
        assert!(pause < MAX_API_PAUSE.mul_f64(slowdown), "{pause:?}");
        assert!(age < MAX_RESTORE_POINT_AGE, "{age:?}");
        let leader = installation.leader();
        assert_eq!(installation.json(leader, "control-plane ha show")["ready"], false);
        until("the interrupted backup ends", || {
            installation.json(leader, &format!("operation show {backup}"))["finished_at"]
                .is_string()
        });
        until("a backup succeeds without the host", || {
            installation.run(leader, "backup create postgres --storage vault").code == 0
        });
        installation.assert_no_gap();
        installation.boot(host);
    }
    installation.wait_until_ready();

    checked.load.note_fault("all hosts lose power");
    HOSTS.into_iter().for_each(|host| installation.cut_power(host));
    HOSTS.into_iter().for_each(|host| installation.boot(host));
    let leader = installation.wait_until_ready();
    installation.wait_for_restore_point(Timestamp::now());
    installation.assert_no_gap();
    let restore = format!("restore run --until {during_outage} --from-cluster postgres --new then");
    assert_eq!(installation.run(leader, &restore).code, 0);
    assert!(installation.json(leader, "audit verify").is_object());

    // The control plane returns to the host on which it was made highly available.
    if leader == "a" {
        installation.fleet.m.kill();
        installation.leader();
        installation.boot("a");
        installation.wait_until_ready();
    }
    assert_eq!(installation.json(installation.leader(), "control-plane ha off")["moves_to"], "a");
    installation.wait_until_off("a");
    assert!(installation.fleet.m.data().join("mainstay.db").exists());
    wait_for_candidates(&installation.fleet.m, "postgres", 2);
    checked.assert_passes();
}

/// Loses all hosts but `survivor`, and does what Mainstay prints there.
fn is_rescued_on(survivor: &str) {
    let Some(mut installation) = Installation::highly_available() else { return };
    installation.wait_until_ready();
    installation.fleet.m.cli(&["db-user", "create", "postgres", "late", "--access=read-only"]);
    for host in HOSTS.into_iter().filter(|host| *host != survivor) {
        installation.cut_power(host);
    }
    until("the status advises a rescue", || {
        installation.run(survivor, "status").out.contains("`mainstay control-plane rescue`")
    });
    let rescued = installation.run(survivor, "control-plane rescue --yes");
    assert_eq!(rescued.code, 0, "{rescued:?}");
    assert_eq!(rescued.out.matches("host remove").count(), 2, "{rescued:?}");
    installation.follow_advice(survivor, &rescued.out);
    installation.wait_until_off(survivor);
    let doctor = installation.run(survivor, "doctor");
    assert!(!doctor.out.contains("control_plane_kit"), "{doctor:?}");
    let operations = installation.json(survivor, "operation list");
    let is_stuck = |operation: &Value| operation["status"] == "stuck";
    assert!(!operations.as_array().unwrap().iter().any(is_stuck), "{operations}");

    assert_eq!(installation.query(survivor, "insert into big values ('') returning 1"), "1");
    assert_eq!(installation.query(survivor, "select count(*) from big"), "300001");
    assert!(installation.json(survivor, "db-user list postgres").to_string().contains("late"));
    until("it is backed up to both storages", || {
        installation.json(survivor, "backup create postgres")["status"] == "completed"
    });
    installation.cut_power(survivor);
    installation.boot(survivor);
    until("it comes back after a reboot", || {
        installation.json(survivor, "cluster show postgres")["status"] == "running"
    });
}

#[test]
fn a_standby_with_a_replica_is_rescued_after_the_loss_of_two_hosts() {
    is_rescued_on("c");
}

#[test]
fn the_leader_with_the_primary_is_rescued_after_the_loss_of_two_hosts() {
    is_rescued_on("a");
}

#[test]
fn it_starts_without_etcd_and_heals_on_a_new_host() {
    let Some(mut installation) = Installation::highly_available() else { return };
    installation.cut_power("c");
    until("the host is removed", || installation.run("a", "host remove c --gone --yes").code == 0);
    until("etcd is given up", || {
        installation.json("a", "coordination show")["members"] == serde_json::json!([])
    });
    let status = installation.run("a", "control-plane ha show");
    assert!(status.out.contains("lacks a third host"), "{status:?}");
    for host in ["a", "b"] {
        installation.cut_power(host);
        installation.boot(host);
    }
    assert_eq!(installation.leader(), "a");

    let added = installation.fleet.add("d", 4);
    until("the new host has a copy", || {
        installation.json("a", "control-plane ha show")["ready"] == true
    });
    installation.cut_power("a");
    until("another host leads", || {
        let on_added = added.mainstay().args(["host", "list"]).output().unwrap();
        on_added.status.success() || installation.json("b", "host list").is_array()
    });
}

#[test]
fn it_is_recovered_after_the_loss_of_all_hosts() {
    let Some(mut installation) = Installation::highly_available() else { return };
    installation.query("a", "insert into big values ('last')");
    installation.wait_for_restore_point(Timestamp::now());
    let rehearsal = installation.run("a", "rehearsal run");
    assert_eq!(rehearsal.code, 0, "{rehearsal:?}");
    installation.wait_until_ready();
    installation.cut_power("b");
    installation.cut_power("c");
    lose_data_dir(&mut installation.fleet.m);

    let etcd = unpacked_dir("etcd").unwrap();
    let recover =
        format!("recover --all --yes --key {} --engine-dir {}", installation.kit(), etcd.display());
    let recovered = installation.run("a", &recover);
    assert_eq!(recovered.code, 0, "{recovered:?}");
    assert!(!recovered.out.contains("mainstay-db"), "{recovered:?}");
    installation.boot("a");
    installation.wait_until_off("a");
    assert_eq!(installation.query("a", "select count(*) from big"), "300001");

    let _added = [installation.fleet.add("d", 4), installation.fleet.add("e", 5)];
    until("it is highly available again", || {
        installation.run("a", "control-plane ha on").code == 0
    });
}
