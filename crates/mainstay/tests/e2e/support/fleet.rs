//! Three hosts on this machine. Each is a network namespace without a way out, and the test's
//! thread is in the first one. No host sees the data directory of another.
//! The namespaces have no names: they end with their processes. Each host's Mainstay has a session
//! of its own, as a service has: Linux shares the processors among sessions, and every engine is
//! one.

use crate::support::{Mainstay, Said, binary, said, test_flags_of};
use mainstay_testkit::until;
use rustix::{
    process::{Pid, Signal, kill_process},
    thread::{LinkNameSpaceType, move_into_link_name_space},
};
use serde_json::Value;
use std::{
    fs::File,
    io::{BufRead, BufReader, Write},
    os::fd::AsFd,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

pub const FIRST: &str = "10.77.0.1";

/// Lasts until its input is closed.
struct Namespace(Child);

impl Namespace {
    /// Of the disks that tests have mounted, it keeps only `own`.
    fn new(own: Option<&Path>) -> Option<Namespace> {
        let mut command = Command::new("unshare");
        let mut cat = command
            .args(["--net", "--mount", "cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .ok()?;
        let _ = cat.stdin.as_mut()?.write_all(b"\n");
        let echoed = BufReader::new(cat.stdout.take()?).read_line(&mut String::new()).ok()?;
        let made = Namespace(cat);
        let mounts = std::fs::read_to_string(format!("/proc/{}/mounts", made.0.id()))
            .ok()
            .filter(|_| echoed == 1)?;
        let disks = mounts
            .lines()
            .filter(|line| line.starts_with("/dev/loop"))
            .filter_map(|line| line.split(' ').nth(1))
            .map(Path::new);
        for disk in
            disks.filter(|disk| disk.starts_with(std::env::temp_dir()) && Some(*disk) != own)
        {
            let _ = made.command("umount").arg("--lazy").arg(disk).output();
        }
        made.ip("link set lo up").then_some(made)
    }

    fn mounts(&self) -> String {
        format!("--mount=/proc/{}/ns/mnt", self.0.id())
    }

    fn hide(&self, dir: &Path) {
        assert!(
            self.command("mount")
                .args(["-t", "tmpfs", "-o", "ro", "hidden"])
                .arg(dir)
                .status()
                .unwrap()
                .success()
        );
    }

    fn path(&self) -> String {
        format!("/proc/{}/ns/net", self.0.id())
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net={}", self.path()))
            .arg(self.mounts())
            .arg(program)
            .stdin(Stdio::null());
        command
    }

    fn ip(&self, words: &str) -> bool {
        self.command("ip").args(words.split(' ')).status().is_ok_and(|status| status.success())
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub struct Machine {
    pub name: &'static str,
    pub data: PathBuf,
    pub program: String,
    flags: Vec<String>,
    namespace: Namespace,
    agent: Option<Child>,
}

impl Machine {
    pub fn join(&self, token: &str) -> Said {
        let mut command = self.namespace.command(&self.program);
        command
            .args([
                "agent",
                "join",
                "--server",
                FIRST,
                "--token",
                token,
                "--name",
                self.name,
                "--data-dir",
            ])
            .arg(&self.data);
        said(command.output().unwrap())
    }

    pub fn start(&mut self, m: &Mainstay) {
        self.start_with(m, &[]);
    }

    pub fn start_with(&mut self, m: &Mainstay, environment: &[(&str, &str)]) {
        self.spawn(&["agent", "run"], environment);
        until("the host answers", || self.shown(m)["status"] != "unreachable");
    }

    /// Starts `agent run` or `up`, and does not wait for it.
    pub fn spawn(&mut self, verb: &[&str], environment: &[(&str, &str)]) {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.data.with_extension("log"))
            .unwrap();
        let mut command = self.namespace.command("setsid");
        command
            .arg(&self.program)
            .args(verb)
            .arg("--data-dir")
            .arg(&self.data)
            .args(&self.flags)
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        self.agent = Some(command.envs(environment.iter().copied()).spawn().unwrap());
    }

    pub fn command(&self, program: &str) -> Command {
        self.namespace.command(program)
    }

    /// The command line on this machine.
    pub fn mainstay(&self) -> Command {
        let mut command = self.namespace.command(binary());
        command.arg("--data-dir").arg(&self.data);
        command
    }

    pub fn shown(&self, m: &Mainstay) -> Value {
        m.cli(&["host", "show", self.name])
    }

    /// What has passed its link so far, in both directions.
    pub fn link_bytes(&self) -> u64 {
        let devices =
            std::fs::read_to_string(format!("/proc/{}/net/dev", self.namespace.0.id())).unwrap();
        let counters = devices.lines().find_map(|line| line.trim().strip_prefix("eth0:")).unwrap();
        counters.split_whitespace().step_by(8).map(|bytes| bytes.parse::<u64>().unwrap()).sum()
    }

    pub fn kill_agent(&mut self) {
        let mut agent = self.agent.take().expect("the agent runs");
        agent.kill().unwrap();
        agent.wait().unwrap();
    }

    /// Its processes go on, but no packet gets through.
    pub fn plug(&self, is_in: bool) {
        assert!(self.namespace.ip(if is_in { "link set eth0 up" } else { "link set eth0 down" }));
    }

    /// Drops all packets from and to these ports, or none any more.
    pub fn drop_packets(&self, ports: Option<&str>) {
        let chain = |ports| {
            format!(
                "chain c {{ type filter hook input priority 0; tcp dport {{ {ports} }} drop; tcp sport {{ {ports} }} drop; }}"
            )
        };
        let rules = ports.map_or("flush ruleset".into(), |ports| {
            format!("table inet t {{ {}; }}", chain(ports))
        });
        assert!(self.namespace.command("nft").arg(rules).status().unwrap().success());
    }

    /// The processes in its namespace of this program.
    pub fn named(&self, name: &str) -> Vec<Pid> {
        let is_it = |pid: &Pid| {
            std::fs::read_to_string(format!("/proc/{}/comm", pid.as_raw_nonzero()))
                .is_ok_and(|comm| comm.trim() == name)
        };
        self.pids("").into_iter().filter(is_it).collect()
    }

    /// The processes in its namespace whose command line has this text.
    pub fn pids(&self, text: &str) -> Vec<Pid> {
        let own = std::fs::read_link(self.namespace.path()).unwrap();
        let is_here = |pid: &i32| {
            std::fs::read_link(format!("/proc/{pid}/ns/net"))
                .is_ok_and(|namespace| namespace == own)
        };
        let line = |pid: &i32| {
            std::fs::read_to_string(format!("/proc/{pid}/cmdline"))
                .unwrap_or_default()
                .replace('\0', " ")
        };
        // Not the clients that tests run there, as they start again at once.
        let is_meant = |pid: &i32| {
            *pid as u32 != self.namespace.0.id()
                && line(pid).contains(text)
                && !line(pid).contains(" -h 10.77.")
        };
        let all = std::fs::read_dir("/proc")
            .unwrap()
            .flatten()
            .filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        all.filter(is_here).filter(is_meant).filter_map(Pid::from_raw).collect()
    }

    /// All of its processes end at once.
    pub fn cut_power(&mut self) {
        until("its processes have ended", || {
            let here = self.pids("");
            for pid in &here {
                let _ = kill_process(*pid, Signal::KILL);
            }
            here.is_empty()
        });
        if let Some(mut agent) = self.agent.take() {
            agent.wait().unwrap();
        }
    }

    pub fn node_directories(&self) -> usize {
        std::fs::read_dir(self.data.join("nodes")).map_or(0, Iterator::count)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let _ = self
            .namespace
            .command(binary())
            .args(["down", "--engines", "--data-dir"])
            .arg(&self.data)
            .output();
        if !std::thread::panicking() {
            self.cut_power();
        }
    }
}

/// Brings the thread back to where it was.
struct Entered(File, Namespace);

impl Drop for Entered {
    fn drop(&mut self) {
        let _ = move_into_link_name_space(self.0.as_fd(), Some(LinkNameSpaceType::Network));
    }
}

/// The test's thread is in a network of its own until the result is dropped.
pub fn own_network() -> Option<impl Sized> {
    let entered = Entered(File::open("/proc/thread-self/ns/net").unwrap(), Namespace::new(None)?);
    move_into_link_name_space(
        File::open(entered.1.path()).unwrap().as_fd(),
        Some(LinkNameSpaceType::Network),
    )
    .unwrap();
    Some(entered)
}

/// The hosts `a` (the first, in `eu`), `b` (in `eu`) and `c` (in `us`).
pub struct Fleet {
    pub b: Machine,
    pub c: Machine,
    pub m: Mainstay,
    /// For agents.
    flags: Vec<String>,
    entered: Entered,
}

impl Fleet {
    /// `flags` are for `up` and for the agents.
    pub fn start(flags: &[&str]) -> Option<Fleet> {
        Fleet::with(flags, &[])
    }

    /// Of `a`, `b` and `c`.
    pub fn namespaces(&self) -> [String; 3] {
        [&self.entered.1, &self.b.namespace, &self.c.namespace].map(Namespace::path)
    }

    pub fn with(flags: &[&str], for_up: &[&str]) -> Option<Fleet> {
        Fleet::of_program(binary(), flags, for_up, None)
    }

    /// One more host in `eu`, at `10.77.0.n`. Drop it before the fleet.
    pub fn add(&self, name: &'static str, n: u8) -> Machine {
        machine(&self.m, &self.entered.1, (name, n, "eu"), &self.flags, None)
    }

    /// A machine at `10.77.0.n` that has not joined. Drop it before the fleet.
    pub fn add_empty(&self, name: &'static str, n: u8) -> Machine {
        empty_machine(&self.m, &self.entered.1, (name, n), &self.flags, None)
    }

    /// The data directory of `b` is below `disk`, if there is one.
    pub fn of_program(
        program: &str,
        flags: &[&str],
        for_up: &[&str],
        disk: Option<PathBuf>,
    ) -> Option<Fleet> {
        let first =
            Namespace::new(disk.as_deref()).filter(|first| first.ip("link add br0 type bridge"));
        let Some(first) = first else {
            mainstay_testkit::skipped(
                "several hosts: network namespaces need root, iproute2 and a kernel with bridges",
            );
            return None;
        };
        assert!(first.ip(&format!("address add {FIRST}/24 dev br0")));
        assert!(first.ip("link set br0 up"));
        let entered = Entered(File::open("/proc/thread-self/ns/net").unwrap(), first);
        move_into_link_name_space(
            File::open(entered.1.path()).unwrap().as_fd(),
            Some(LinkNameSpaceType::Network),
        )
        .unwrap();
        let m = Mainstay::start_through(
            &["nsenter", &entered.1.mounts(), "setsid"],
            program,
            &[&["--host-address", FIRST], flags, for_up].concat(),
        );
        m.cli(&[
            "host",
            "set",
            m.cli(&["host", "list"])[0]["id"].as_str().unwrap(),
            "--name",
            "a",
            "--region",
            "eu",
        ]);
        let flags: Vec<String> =
            test_flags_of(program).iter().chain(flags).map(ToString::to_string).collect();
        let [b, c] = [("b", 2, "eu"), ("c", 3, "us")]
            .map(|place| machine(&m, &entered.1, place, &flags, disk.as_deref()));
        let all = [
            (&entered.1, m.data()),
            (&b.namespace, b.data.clone()),
            (&c.namespace, c.data.clone()),
        ];
        for (namespace, own) in &all {
            all.iter().filter(|(_, data)| data != own).for_each(|(_, data)| namespace.hide(data));
        }
        Some(Fleet { b, c, m, flags, entered })
    }
}

fn machine(
    m: &Mainstay,
    first: &Namespace,
    (name, n, region): (&'static str, u8, &str),
    flags: &[String],
    disk: Option<&Path>,
) -> Machine {
    let mut machine = empty_machine(m, first, (name, n), flags, disk);
    let joined = machine.join(&token(m, region));
    assert_eq!(joined.code, 0, "{}", joined.err);
    machine.start(m);
    machine
}

fn empty_machine(
    m: &Mainstay,
    first: &Namespace,
    (name, n): (&'static str, u8),
    flags: &[String],
    disk: Option<&Path>,
) -> Machine {
    let namespace = Namespace::new(disk).unwrap();
    assert!(
        first
            .ip(&format!("link add to-{name} type veth peer name eth0 netns {}", namespace.0.id()))
    );
    assert!(first.ip(&format!("link set to-{name} master br0 up")));
    assert!(namespace.ip(&format!("address add 10.77.0.{n}/24 dev eth0")));
    assert!(namespace.ip("link set eth0 up"));
    let data = disk.filter(|_| name == "b").unwrap_or(&m.dir).join(name);
    Machine { name, data, program: m.program.clone(), flags: flags.into(), namespace, agent: None }
}

pub fn token(m: &Mainstay, region: &str) -> String {
    m.cli(&["host", "token", "--region", region])["token"].as_str().unwrap().into()
}

/// `name@host` of each node, the primary with a star.
pub fn placed(m: &Mainstay, cluster: &str) -> String {
    let one = |n: &Value| {
        format!(
            "{}@{}{}",
            n["name"].as_str().unwrap(),
            n["host"].as_str().unwrap(),
            if n["role"] == "primary" { "*" } else { "" }
        )
    };
    m.nodes(cluster).iter().map(one).collect::<Vec<_>>().join(" ")
}
