//! What happens to the installation of a walk.

use super::{CLUSTERS, DISK_MEBIBYTES, Walk, advice::quoted_commands};
use jiff::{SignedDuration, Timestamp};
use mainstay_testkit::{Disk, until, until_within};
use rand::{RngExt, seq::IndexedRandom};
use rustix::fs::{FallocateFlags, fallocate};
use std::{
    fs::{self, File},
    ops::Range,
    process::{Child, Stdio},
    time::Duration,
};

type Step = fn(&mut Walk);

pub(super) const STEPS: [(&str, Step); 8] = [
    ("lose", Walk::lose_one),
    ("lose_two", Walk::lose_two),
    ("replace", Walk::replace),
    ("drain", Walk::drain),
    ("fill_disk", Walk::fill_disk),
    ("lose_bucket", Walk::lose_bucket),
    ("window", Walk::open_window),
    ("off_and_on", Walk::turn_off_and_on),
];
const NEW_HOSTS: &str = "defghijklmnopqrstuvwxyz";
const WORK: [&str; 4] = [
    "backup create CLUSTER",
    "backup test latest --from-cluster CLUSTER",
    "backup control-plane --now",
    "rehearsal run",
];
const TIMEOUT: Duration = Duration::from_secs(420);

/// A command that may never get its answer.
struct BackgroundWork(Child);

impl Drop for BackgroundWork {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Walk {
    fn sleep(&mut self, milliseconds: Range<u64>) {
        std::thread::sleep(Duration::from_millis(self.random.random_range(milliseconds)));
    }

    fn any_host(&mut self) -> &'static str {
        self.hosts.choose(&mut self.random).unwrap()
    }

    /// Starts some work, and returns at a random moment of it.
    fn start_work(&mut self) -> BackgroundWork {
        let work = WORK.choose(&mut self.random).unwrap();
        let line = work.replace("CLUSTER", CLUSTERS.choose(&mut self.random).unwrap());
        self.log(&format!("meanwhile: mainstay {line}"));
        let mut command = self.installation.command(self.installation.leader());
        command.args(line.split(' ')).stdout(Stdio::null()).stderr(Stdio::null());
        let work = BackgroundWork(command.spawn().unwrap());
        self.sleep(0..4000);
        work
    }

    /// Cuts a host's power, and compares what follows with the forecast.
    fn lose(&mut self, host: &'static str) {
        let leader = self.installation.leader();
        let _work = self.start_work();
        let promised = Vec::from_iter(CLUSTERS.into_iter().filter(|name| {
            self.ask(&format!("cluster show {name}"))["survives_host_loss"] == true
        }));
        self.log(&format!("host {host} is lost while {leader} leads; {promised:?} are to go on"));
        self.writers.note_fault(&format!("host {host} is lost"));
        self.installation.unplug(host);
        for name in promised {
            if !self.writers.are_served(name) {
                self.find(format!("{name} was to survive the loss of {host}, and takes no writes"));
            }
        }
    }

    /// Loses one of three hosts, and waits until Mainstay has noticed that.
    fn lose_first(&mut self, host: &'static str) {
        self.lose(host);
        until("the host is known to be lost", || {
            self.ask(&format!("host show {host}"))["status"] == "unreachable"
        });
        // The message about the host is written now, and says whether replicas have taken over.
        for name in CLUSTERS {
            let cluster = self.ask(&format!("cluster show {name}"));
            let mut nodes = cluster["nodes"].as_array().unwrap().iter();
            if nodes.any(|node| node["role"] == "primary" && node["host"] == host) {
                self.find(format!("the primary of {name} is still said to be on host {host}"));
            }
        }
    }

    fn bring_back(&mut self, host: &str) {
        self.log(&format!("host {host} returns"));
        self.writers.note_fault(&format!("host {host} returns"));
        self.installation.boot(host);
    }

    fn lose_one(&mut self) {
        let host = self.any_host();
        self.lose_first(host);
        self.sleep(0..20_000);
        self.bring_back(host);
    }

    fn lose_two(&mut self) {
        let first = self.any_host();
        self.lose_first(first);
        self.sleep(5000..15_000);
        let others = Vec::from_iter(self.hosts.iter().copied().filter(|host| *host != first));
        let second = *others.choose(&mut self.random).unwrap();
        self.lose(second);
        self.sleep(0..20_000);
        let order = if self.random.random() { [first, second] } else { [second, first] };
        for host in order {
            self.bring_back(host);
            self.sleep(0..10_000);
        }
    }

    fn add_host(&mut self) -> &'static str {
        let name = &NEW_HOSTS[self.joined..=self.joined];
        self.joined += 1;
        let disk = Disk::mount("ext4", DISK_MEBIBYTES).unwrap();
        self.installation.join(name, 3 + u8::try_from(self.joined).unwrap(), Some(&disk.path()));
        self.disks.insert(name, disk);
        self.hosts.push(name);
        self.log(&format!("host {name} has joined"));
        name
    }

    /// Runs a command until Mainstay no longer has this host, and switches that off.
    fn remove_host(&mut self, host: &str, command: &str) {
        until("the host is removed", || {
            self.follow(command);
            let hosts = self.ask("host list");
            let is_gone = hosts.as_array().unwrap().iter().all(|known| known["name"] != host);
            self.sleep(2000..3000);
            is_gone
        });
        if !self.installation.off.iter().any(|off| off == host) {
            self.installation.unplug(host);
        }
        self.hosts.retain(|known| *known != host);
        self.installation.added.retain(|machine| machine.name != host);
        self.disks.remove(host);
    }

    /// Replaces the oldest host, so that none of the first three stays.
    fn replace(&mut self) {
        let old = self.hosts[0];
        self.lose_first(old);
        let new = self.add_host();
        self.remove_host(old, &format!("host replace {old} {new} --yes"));
    }

    /// Moves all nodes from a host to a new one, and removes it.
    fn drain(&mut self) {
        let old = self.any_host();
        self.add_host();
        let _work = self.start_work();
        until_within(TIMEOUT, "the host is drained", || {
            self.writers.note_fault(&format!("host {old} is drained"));
            let leader = self.installation.leader();
            let drained = self.installation.run(leader, &format!("host drain {old} --yes"));
            self.log_result(&format!("host drain {old}"), &drained);
            for command in quoted_commands(&drained.err) {
                self.follow(&command);
            }
            self.sleep(2000..3000);
            drained.code == 0
        });
        self.follow_advice_until_healthy();
        self.remove_host(old, &format!("host remove {old} --yes"));
    }

    fn fill_disk(&mut self) {
        let candidates = self.hosts.iter().filter_map(|host| match *host {
            "b" => Some((*host, self.first_disk.path())),
            _ => Some((*host, self.disks.get(host)?.path())),
        });
        let candidates = Vec::from_iter(candidates);
        let (host, disk) = candidates.choose(&mut self.random).unwrap();
        let _work = self.start_work();
        self.log(&format!("the disk of host {host} is full"));
        self.writers.note_fault(&format!("the disk of host {host} is full"));
        let path = disk.join("filler");
        let filler = File::create(&path).unwrap();
        let mut size = 0;
        for step in [64 << 20, 1 << 20, 4 << 10] {
            while fallocate(&filler, FallocateFlags::empty(), size, step).is_ok() {
                size += step;
            }
        }
        drop(filler);
        self.sleep(15_000..45_000);
        self.log("it has room again");
        self.writers.note_fault("the disk has room again");
        fs::remove_file(path).unwrap();
    }

    fn lose_bucket(&mut self) {
        let _work = self.start_work();
        self.installation.minio.stop();
        self.sleep(15_000..60_000);
        self.log("the bucket is back");
        self.installation.minio.resume();
    }

    fn open_window(&mut self) {
        let set_window = |walk: &Walk, from: SignedDuration| {
            let begins = Timestamp::now() + from;
            let ends = begins + SignedDuration::from_hours(3);
            let [begins, ends] = [begins, ends].map(|time| time.strftime("%H:%M").to_string());
            walk.ask(&format!("control-plane ha on --window={begins}-{ends} --time-zone=UTC"));
        };
        self.packages.update();
        let _work = self.start_work();
        set_window(self, SignedDuration::ZERO);
        until_within(TIMEOUT, "no outdated program runs", || {
            self.packages.count_outdated() == [0, 0]
        });
        set_window(self, SignedDuration::from_hours(12));
    }

    fn turn_off_and_on(&mut self) {
        let _work = self.start_work();
        for state in ["off", "on"] {
            let command = format!("control-plane ha {state}");
            if !self.follow(&command) {
                self.find(format!("{command} has failed"));
                until(&command, || self.follow(&command));
            }
            // If the control plane moves to another host, the command says to follow it there.
            until(&command, || self.ask("control-plane ha show")["state"] == state);
        }
    }
}
