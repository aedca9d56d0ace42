//! A random walk of faults and maintenance on three highly available hosts, under writers. After
//! each step, it repairs only what Mainstay advises, and the installation has to be healthy again.
//!
//! `MAINSTAY_STEPS=replace,lose_two` takes these steps instead of random ones.

mod advice;
mod steps;
mod writers;

use super::{HOSTS, Installation, packages::Packages};
use crate::{
    faults::walk::deck::Deck,
    support::{CommandOutput, durability::wait_for_candidates},
};
use jiff::Timestamp;
use mainstay_testkit::{Disk, next_seed, saw, soaks, until};
use rand::{SeedableRng, rngs::StdRng};
use serde_json::Value;
use std::{collections::BTreeMap, io::Write, time::Instant};
use steps::STEPS;
use writers::Writers;

const CLUSTERS: [&str; 3] = ["postgres", "mariadb", "valkey"];
const CREATE: [&str; 3] = [
    "postgres --engine postgres --version 15 --replicas 2 --host b,c,a",
    "mariadb --engine mariadb --replicas 2 --host a,b,c --set innodb_log_file_size=32MB",
    "valkey --engine valkey --replicas 1 --host b,a",
];
const DISK_MEBIBYTES: u64 = 4096;

struct Walk {
    writers: Writers,
    installation: Installation,
    /// The hosts that belong to the installation, and the disks of those that have their own.
    hosts: Vec<&'static str>,
    disks: BTreeMap<&'static str, Disk>,
    /// The disk of `b`, which lasts as long as the fleet.
    first_disk: Disk,
    joined: usize,
    packages: Packages,
    random: StdRng,
    started: Instant,
    /// What was wrong, and did not keep the walk from going on.
    findings: Vec<String>,
}

impl Walk {
    fn start(seed: u64) -> Option<Walk> {
        let packages = Packages::copy(&["mariadb", "valkey"])?;
        let first_disk = Disk::mount("ext4", DISK_MEBIBYTES)?;
        let installation = Installation::with_packages(&packages, Some(first_disk.path()))?;
        let m = &installation.fleet.m;
        installation.add_storage("vault", &installation.minio);
        for (cluster, create) in CLUSTERS.into_iter().zip(CREATE) {
            installation.must_run("a", &format!("cluster create {create}"));
            m.cli(&["storage", "use", "vault", "--cluster", cluster]);
            m.cli(&["cluster", "pitr", "on", cluster]);
        }
        wait_for_candidates(m, "postgres", 2);
        m.cli(&["db-user", "create", "postgres", "probe", "--access=read-only"]);
        m.cli(&["backup", "control-plane", "--save-kit", &installation.kit()]);
        m.cli(&["backup", "control-plane", "--now"]);
        m.cli(&["control-plane", "ha", "on"]);
        let mut walk = Walk {
            writers: Writers::new(m),
            installation,
            hosts: HOSTS.into(),
            disks: BTreeMap::new(),
            first_disk,
            joined: 0,
            packages,
            random: StdRng::seed_from_u64(seed),
            started: Instant::now(),
            findings: vec![],
        };
        walk.follow_advice_until_healthy();
        Some(walk)
    }

    /// This bypasses the capture of the output, so that a long walk shows its progress.
    fn log(&self, text: &str) {
        let seconds = self.started.elapsed().as_secs();
        let _ = writeln!(std::io::stderr(), "{:.0} {seconds:>4} s  {text}", Timestamp::now());
    }

    fn log_result(&self, line: &str, output: &CommandOutput) {
        let said = output.err.lines().rfind(|_| output.code != 0).unwrap_or_default();
        self.log(&format!("mainstay {line}: exit {} {said}", output.code));
    }

    fn find(&mut self, finding: String) {
        self.log(&format!("WRONG: {finding}"));
        self.findings.push(finding);
    }

    /// Asks the leader until it answers.
    fn ask(&self, line: &str) -> Value {
        until(line, || {
            let answer = self.installation.json(self.installation.leader(), line);
            Some(answer).filter(|answer| !answer.is_null())
        })
    }

    fn take(&mut self, name: &str) {
        let (_, step) = STEPS.iter().find(|(known, _)| *known == name).expect("the step exists");
        self.log(&format!("== {name}"));
        self.start_writers();
        step(self);
        self.follow_advice_until_healthy();
        self.check_commands();
        self.stop_writers();
        self.check_backups();
    }

    fn check_commands(&mut self) {
        for host in self.hosts.clone() {
            let listed = self.installation.run(host, "cluster list");
            if listed.code != 0 {
                self.find(format!("commands fail on host {host}: {listed:?}"));
            }
        }
    }

    /// Waits until the bucket has what each cluster has now, and a new password.
    fn check_backups(&self) {
        let now = Timestamp::now();
        let is_later = |time: &Value| time.as_str().is_some_and(|time| now < time.parse().unwrap());
        self.ask("db-user rotate postgres probe --yes");
        // Only `make soak` runs the task that makes this backup unasked.
        if !soaks() {
            self.ask("backup control-plane --now");
        }
        until("Mainstay backs itself up", || {
            let backups = saw(self.ask("backup control-plane"));
            let mut all = backups.as_array().unwrap().iter();
            all.any(|backup| backup["storage"] == "vault" && is_later(&backup["last_at"]))
        });
        for cluster in CLUSTERS {
            until(&format!("the off-site restore point of {cluster} advances"), || {
                is_later(&saw(&self.ask(&format!("cluster show {cluster}"))["offsite"])["to"])
            });
        }
    }

    /// Loses all hosts, and recovers on an empty machine with the address of the first one.
    fn recover(&mut self) {
        self.log("== recover");
        for host in self.hosts.clone() {
            self.installation.cut_power(host);
        }
        std::fs::remove_dir_all(self.installation.fleet.m.data()).unwrap();
        let kit = self.installation.kit();
        let flags = self.packages.flags().join(" ");
        self.installation.must_run("a", &format!("recover --all --yes --key {kit} {flags}"));
        self.installation.boot("a");
        self.installation.wait_until_off("a");
        self.check_earlier_writes();
    }
}

fn walk(count: usize) {
    let seed = next_seed();
    let Some(mut walk) = Walk::start(seed) else { return };
    let mut deck = Deck::new(STEPS.map(|(name, _)| name).into());
    let chosen = std::env::var("MAINSTAY_STEPS");
    let steps = match &chosen {
        Ok(names) => Vec::from_iter(names.split(',')),
        Err(_) => Vec::from_iter((0..count).map(|_| deck.draw(&mut walk.random))),
    };
    walk.log(&format!("seed {seed}: {}", steps.join(",")));
    steps.into_iter().for_each(|step| walk.take(step));
    walk.recover();
    assert!(walk.findings.is_empty(), "seed {seed}: {:#?}", walk.findings);
}

#[test]
fn a_few_steps() {
    walk(3);
}

#[test]
#[ignore = "it takes half an hour; make soak runs it"]
fn twenty_steps() {
    walk(20);
}
