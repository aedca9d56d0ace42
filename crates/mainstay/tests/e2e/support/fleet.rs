//! Three hosts on this machine. Each is an isolated network namespace, and the test's thread is in
//! the first one. No host sees the data directory of another. The namespaces have no names, so they
//! end with their processes. Like a service, each host's Mainstay has its own session, because
//! Linux shares the processors among sessions and every engine has one.

use crate::support::{CommandOutput, Mainstay, binary, decode_output, test_flags_of};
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

/// The address of the host `a`, which runs the control plane.
pub const FIRST_HOST: &str = "10.77.0.1";

/// A network and mount namespace. A `cat` process keeps it alive until its input is closed.
struct Namespace(Child);

impl Namespace {
    /// Creates a namespace, and unmounts in it all disks of tests except `own_disk`.
    fn new(own_disk: Option<&Path>) -> Option<Namespace> {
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
        let namespace = Namespace(cat);
        let mounts = std::fs::read_to_string(format!("/proc/{}/mounts", namespace.0.id()))
            .ok()
            .filter(|_| echoed == 1)?;
        let disks = mounts
            .lines()
            .filter(|line| line.starts_with("/dev/loop"))
            .filter_map(|line| line.split(' ').nth(1))
            .map(Path::new);
        for disk in
            disks.filter(|disk| disk.starts_with(std::env::temp_dir()) && Some(*disk) != own_disk)
        {
            let _ = namespace.command("umount").arg("--lazy").arg(disk).output();
        }
        namespace.ip("link set lo up").then_some(namespace)
    }

    /// Returns the flag with which `nsenter` enters the mount namespace.
    fn mount_flag(&self) -> String {
        format!("--mount=/proc/{}/ns/mnt", self.0.id())
    }

    /// Covers `dir` with an empty file system.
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
            .arg(self.mount_flag())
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

/// A host other than the first.
pub struct Machine {
    pub name: &'static str,
    pub address: String,
    pub data: PathBuf,
    pub program: String,
    flags: Vec<String>,
    namespace: Namespace,
    agent: Option<Child>,
}

impl Machine {
    pub fn join(&self, token: &str) -> CommandOutput {
        let mut command = self.namespace.command(&self.program);
        command
            .args([
                "agent",
                "join",
                "--server",
                FIRST_HOST,
                "--token",
                token,
                "--name",
                self.name,
                "--data-dir",
            ])
            .arg(&self.data);
        decode_output(command.output().unwrap())
    }

    pub fn start(&mut self, m: &Mainstay) {
        self.start_with(m, &[]);
    }

    /// Starts the agent with these environment variables, and waits until the host is reachable.
    pub fn start_with(&mut self, m: &Mainstay, environment: &[(&str, &str)]) {
        self.spawn(&["agent", "run"], environment);
        until("the host answers", || self.show(m)["status"] != "unreachable");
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

    /// Returns the path of its network namespace.
    pub fn network(&self) -> PathBuf {
        self.namespace.path().into()
    }

    /// Returns the command line that runs on this machine.
    pub fn mainstay(&self) -> Command {
        let mut command = self.namespace.command(binary());
        command.arg("--data-dir").arg(&self.data);
        command
    }

    /// Returns the output of `host show` for this host.
    pub fn show(&self, m: &Mainstay) -> Value {
        m.cli(&["host", "show", self.name])
    }

    /// Returns the bytes that its network link has sent and received so far.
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

    /// Connects or disconnects the network link. The machine's processes keep running.
    pub fn set_link_up(&self, is_up: bool) {
        assert!(self.namespace.ip(if is_up { "link set eth0 up" } else { "link set eth0 down" }));
    }

    /// Drops all TCP packets from and to `ports`. `None` removes the filter.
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

    /// Returns the machine's processes that run the program `name`.
    pub fn pids_by_name(&self, name: &str) -> Vec<Pid> {
        let has_name = |pid: &Pid| {
            std::fs::read_to_string(format!("/proc/{}/comm", pid.as_raw_nonzero()))
                .is_ok_and(|comm| comm.trim() == name)
        };
        self.pids("").into_iter().filter(has_name).collect()
    }

    /// Returns the machine's processes whose command line contains `text`.
    pub fn pids(&self, text: &str) -> Vec<Pid> {
        let machine_namespace = std::fs::read_link(self.namespace.path()).unwrap();
        let is_on_machine = |pid: &i32| {
            std::fs::read_link(format!("/proc/{pid}/ns/net"))
                .is_ok_and(|namespace| namespace == machine_namespace)
        };
        let command_line = |pid: &i32| {
            std::fs::read_to_string(format!("/proc/{pid}/cmdline"))
                .unwrap_or_default()
                .replace('\0', " ")
        };
        // The tests' own clients are skipped, because they restart at once.
        let is_wanted = |pid: &i32| {
            *pid as u32 != self.namespace.0.id()
                && command_line(pid).contains(text)
                && !command_line(pid).contains(" -h 10.77.")
        };
        let all_pids = std::fs::read_dir("/proc")
            .unwrap()
            .flatten()
            .filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        all_pids.filter(is_on_machine).filter(is_wanted).filter_map(Pid::from_raw).collect()
    }

    /// Kills all processes of the machine.
    pub fn cut_power(&mut self) {
        until("its processes have ended", || {
            let pids = self.pids("");
            for pid in &pids {
                let _ = kill_process(*pid, Signal::KILL);
            }
            pids.is_empty()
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

/// The original network of the thread, and the namespace that it has entered. Dropping the value
/// returns the thread to its original network.
struct NetworkGuard {
    original: File,
    namespace: Namespace,
}

impl Drop for NetworkGuard {
    fn drop(&mut self) {
        let _ = move_into_link_name_space(self.original.as_fd(), Some(LinkNameSpaceType::Network));
    }
}

/// Moves the test's thread into an isolated network until the result is dropped.
pub fn own_network() -> Option<impl Sized> {
    let entered = NetworkGuard {
        original: File::open("/proc/thread-self/ns/net").unwrap(),
        namespace: Namespace::new(None)?,
    };
    move_into_link_name_space(
        File::open(entered.namespace.path()).unwrap().as_fd(),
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
    /// The flags of the agents.
    flags: Vec<String>,
    entered: NetworkGuard,
}

impl Fleet {
    /// Starts the three hosts. `flags` are passed to `up` and to the agents.
    pub fn start(flags: &[&str]) -> Option<Fleet> {
        Fleet::start_with(flags, &[])
    }

    /// Returns the paths of the network namespaces of `a`, `b` and `c`.
    pub fn namespaces(&self) -> [String; 3] {
        [&self.entered.namespace, &self.b.namespace, &self.c.namespace].map(Namespace::path)
    }

    /// Starts the three hosts, and passes `up_flags` only to `up`.
    pub fn start_with(flags: &[&str], up_flags: &[&str]) -> Option<Fleet> {
        Fleet::start_program(binary(), flags, up_flags, None)
    }

    /// Adds a host in `eu`, at `10.77.0.n`. Drop it before the fleet.
    pub fn add(&self, name: &'static str, n: u8) -> Machine {
        joined_machine(&self.m, &self.entered.namespace, (name, n, "eu"), &self.flags, None)
    }

    /// Adds a machine at `10.77.0.n` that has not joined. Drop it before the fleet.
    pub fn add_empty(&self, name: &'static str, n: u8) -> Machine {
        self.add_empty_on(name, n, None)
    }

    /// Does the same with the data directory below `disk`, if given.
    pub fn add_empty_on(&self, name: &'static str, n: u8, disk: Option<&Path>) -> Machine {
        empty_machine(&self.m, &self.entered.namespace, (name, n), &self.flags, disk)
    }

    /// Starts the three hosts with `program`. The data directory of `b` is below `disk`, if given.
    pub fn start_program(
        program: &str,
        flags: &[&str],
        up_flags: &[&str],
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
        assert!(first.ip(&format!("address add {FIRST_HOST}/24 dev br0")));
        assert!(first.ip("link set br0 up"));
        let entered = NetworkGuard {
            original: File::open("/proc/thread-self/ns/net").unwrap(),
            namespace: first,
        };
        move_into_link_name_space(
            File::open(entered.namespace.path()).unwrap().as_fd(),
            Some(LinkNameSpaceType::Network),
        )
        .unwrap();
        let m = Mainstay::start_through(
            &["nsenter", &entered.namespace.mount_flag(), "setsid"],
            program,
            &[&["--host-address", FIRST_HOST], flags, up_flags].concat(),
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
            .map(|place| joined_machine(&m, &entered.namespace, place, &flags, disk.as_deref()));
        let hosts = [
            (&entered.namespace, m.data()),
            (&b.namespace, b.data.clone()),
            (&c.namespace, c.data.clone()),
        ];
        for (namespace, own_data) in &hosts {
            hosts
                .iter()
                .filter(|(_, data)| data != own_data)
                .for_each(|(_, data)| namespace.hide(data));
        }
        Some(Fleet { b, c, m, flags, entered })
    }
}

fn joined_machine(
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
    let address = format!("10.77.0.{n}");
    assert!(namespace.ip(&format!("address add {address}/24 dev eth0")));
    assert!(namespace.ip("link set eth0 up"));
    let data = disk.filter(|_| name != "c").unwrap_or(&m.dir).join(name);
    Machine {
        name,
        address,
        data,
        program: m.program.clone(),
        flags: flags.into(),
        namespace,
        agent: None,
    }
}

pub fn token(m: &Mainstay, region: &str) -> String {
    m.cli(&["host", "token", "--region", region])["token"].as_str().unwrap().into()
}

/// Returns `name@host` for each node, with a star after the primary.
pub fn placement(m: &Mainstay, cluster: &str) -> String {
    let describe = |node: &Value| {
        format!(
            "{}@{}{}",
            node["name"].as_str().unwrap(),
            node["host"].as_str().unwrap(),
            if node["role"] == "primary" { "*" } else { "" }
        )
    };
    m.nodes(cluster).iter().map(describe).collect::<Vec<_>>().join(" ")
}
