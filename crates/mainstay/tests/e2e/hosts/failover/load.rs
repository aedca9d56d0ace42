//! A primary whose host is overloaded keeps its lease and its sessions. Each load lasts five minutes
//! in `make soak`.

use crate::support::{
    Credentials, decode_output,
    durability::{start_fleet, wait_for_candidates},
    fleet::{Fleet, placement},
};
use mainstay_testkit::{Disk, saw, until};
use rustix::{
    process::Pid,
    thread::{CpuSet, sched_setaffinity},
};
use std::{
    fs,
    io::Write,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

const CLUSTER: &str = "postgres";
/// A second cluster, whose processes the kernel kills.
const EATER: &str = "eater";
/// Sorts 3 GB in memory.
const HUNGRY_QUERY: &str = "set work_mem = '100GB'; select count(*) from (select repeat(md5(i::text), 32) from generate_series(1, 3000000) i order by 1) sorted";
const BUSY_QUERY: &str = "select count(md5(i::text)) from generate_series(1, 100000) i";

fn start(disk_of_b: Option<PathBuf>) -> Option<Fleet> {
    let fleet = start_fleet(&[], disk_of_b)?;
    create(&fleet, CLUSTER);
    Some(fleet)
}

fn create(Fleet { m, .. }: &Fleet, cluster: &str) {
    let options = "--engine postgres --replicas 2 --host b,c,a --set max_connections=250";
    m.cli(&Vec::from_iter(["cluster", "create", cluster].into_iter().chain(options.split(' '))));
    wait_for_candidates(m, cluster, 2);
}

/// Returns a directory on a disk, since the usual temporary directory may be in memory.
fn directory_on_disk() -> tempfile::TempDir {
    let disk = tempfile::tempdir_in("/var/tmp").unwrap();
    fs::set_permissions(disk.path(), PermissionsExt::from_mode(0o711)).unwrap();
    disk
}

/// Does the same as [`assert_survives`] for eight writers, while so many threads repeat `disturb`.
fn assert_writers_survive(fleet: &Fleet, threads: usize, disturb: impl Fn() + Sync) {
    fleet.m.psql(CLUSTER, "create table w (text text)");
    let is_done = AtomicBool::new(false);
    let repeat = || {
        while !is_done.load(Relaxed) {
            disturb();
        }
    };
    let survived = std::thread::scope(|scope| {
        (0..threads).for_each(|_| _ = scope.spawn(repeat));
        let check = || assert_survives(fleet, 8, "insert into w values (repeat('x', 500))");
        let survived = std::panic::catch_unwind(std::panic::AssertUnwindSafe(check));
        is_done.store(true, Relaxed);
        survived
    });
    assert!(survived.is_ok());
}

/// Runs the query in so many sessions, and asserts that Mainstay has noticed no failure meanwhile.
fn assert_survives(Fleet { m, .. }: &Fleet, sessions: u32, query: &str) {
    let script = m.dir.join("load.sql");
    fs::write(&script, query).unwrap();
    let Credentials { user, password, host, port, database } = m.credentials(CLUSTER);
    let seconds = if mainstay_testkit::soaks() { 300 } else { 45 };
    let options = format!("-n -c {sessions} -T {seconds} -h {host} -p {port} -U {user} {database}");
    let mut pgbench = Command::new("pgbench");
    pgbench.arg("-f").arg(script).args(options.split(' ')).env("PGPASSWORD", password);
    let output = decode_output(pgbench.output().unwrap());
    assert_eq!(output.code, 0, "{output:?}");
    println!("{}", output.out);
    for action in ["engineKilled", "connectionsClosed"] {
        let audit = m.cli(&["audit", "list", "--action", action]).to_string();
        assert!(!audit.contains(action), "{audit}");
    }
    let alerts = m.cli(&["alert", "list", "--state", "all"]);
    for alert in alerts.as_array().unwrap().iter().map(ToString::to_string) {
        println!("{alert}");
        assert!(!alert.contains("host_unreachable"), "{alert}");
        assert!(!alert.contains("node_down") || alert.contains(EATER), "{alert}");
    }
    assert!(placement(m, CLUSTER).contains("@b*"));
}

/// Moves all threads of the processes to one processor. Their later children stay there.
fn pin(pids: impl IntoIterator<Item = Pid>, processor: usize) {
    let mut only = CpuSet::new();
    only.set(processor);
    for pid in pids {
        let threads = fs::read_dir(format!("/proc/{}/task", pid.as_raw_nonzero()));
        for thread in threads.into_iter().flatten().flatten() {
            let id = thread.file_name().to_str().and_then(|id| Pid::from_raw(id.parse().ok()?));
            let _ = sched_setaffinity(id, &only);
        }
    }
}

#[test]
fn busy_sessions_on_processors_that_all_hosts_share() {
    let Some(fleet) = start(None) else { return };
    assert_survives(&fleet, 200, BUSY_QUERY);
}

#[test]
fn busy_sessions_on_the_only_processor_of_a_host() {
    let Some(fleet) = start(None) else { return };
    let on_a = fleet.m.processes().into_iter().filter_map(|(pid, _)| Pid::from_raw(pid));
    pin(on_a.chain(fleet.c.pids("")), 1);
    pin(fleet.b.pids(""), 0);
    assert_survives(&fleet, 200, BUSY_QUERY);
}

#[test]
fn a_host_keeps_its_disk_from_the_wal_buffer_while_the_first_host_is_away() {
    const MB: u64 = 1 << 20;
    let Some(disk) = Disk::mount("ext4", 1000) else { return };
    fs::set_permissions(disk.path().parent().unwrap(), PermissionsExt::from_mode(0o711)).unwrap();
    let Some(mut fleet) = start_fleet(&[], Some(disk.path())) else { return };
    let m = &mut fleet.m;
    let create = "cluster create shop --engine postgres --host b --pitr --set max_wal_size=96MB";
    m.cli(&Vec::from_iter(create.split(' ')));
    until("the window begins", || saw(m.cli(&["cluster", "pitr", "shop"]))["from"].is_string());
    let login = Credentials { host: "10.77.0.2".into(), ..m.credentials("shop") };
    assert_eq!(login.psql("create table t (v text)").code, 0);
    m.kill();
    // The writes have more WAL than the disk holds.
    for _ in 0..110 {
        let write =
            "insert into t select repeat('x', 1000) from generate_series(1, 9000); truncate t";
        let output = login.psql(write);
        assert!(output.code == 0 && disk.free() > 20 * MB, "{output:?}");
        std::thread::sleep(Duration::from_millis(600));
    }
    m.up();
    until("it is told", || saw(m.cli(&["alert", "list"]).to_string()).contains("space_reclaimed"));
}

#[test]
fn a_saturated_disk() {
    let disk = directory_on_disk();
    let Some(fleet) = start(Some(disk.path().into())) else { return };
    let block = vec![1; 64 << 20];
    assert_writers_survive(&fleet, 4, || {
        let mut file = tempfile::tempfile_in(disk.path()).unwrap();
        (0..4).for_each(|_| file.write_all(&block).unwrap());
        file.sync_all().unwrap();
    });
}

/// A memory group of cgroup v1 below the test's own, which stands for the memory of a host.
struct MemoryGroup(PathBuf);

impl MemoryGroup {
    fn new(bytes: u64) -> Option<MemoryGroup> {
        let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
        let (_, own) = groups.lines().find_map(|line| line.split_once(":memory:/"))?;
        let name = format!("mainstay-e2e-{}", std::process::id());
        let group = MemoryGroup(Path::new("/sys/fs/cgroup/memory").join(own).join(name));
        fs::create_dir(&group.0).ok()?;
        fs::write(group.0.join("memory.limit_in_bytes"), bytes.to_string()).unwrap();
        Some(group)
    }

    /// The processes that `start` starts stay in the group.
    fn contain(&self, start: impl FnOnce()) {
        fs::write(self.0.join("tasks"), "0").unwrap();
        start();
        fs::write(self.0.with_file_name("tasks"), "0").unwrap();
    }

    fn kills(&self) -> u64 {
        let state = fs::read_to_string(self.0.join("memory.oom_control")).unwrap();
        state.lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok()).unwrap()
    }
}

impl Drop for MemoryGroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

/// Mainstay shares 1 GiB with the databases of its host, and has no reserve. PostgreSQL ends all
/// sessions of a server when one is killed, so the sessions that must last are those of a neighbour.
#[test]
fn a_query_that_eats_the_memory_of_a_host() {
    let Some(memory) = MemoryGroup::new(1 << 30) else {
        return mainstay_testkit::skipped("a host with little memory needs root and cgroup v1");
    };
    let disk = directory_on_disk();
    let Some(mut fleet) = start_fleet(&[], Some(disk.path().into())) else { return };
    let Fleet { m, b, .. } = &mut fleet;
    b.cut_power();
    memory.contain(|| {
        // The kernel takes only those pages of a program that the group has brought into memory.
        let copy = disk.path().join("mainstay");
        assert!(Command::new("cp").arg(&b.program).arg(&copy).status().unwrap().success());
        fs::File::open(&copy).unwrap().sync_all().unwrap();
        b.program = copy.display().to_string();
        b.start(m);
    });
    create(&fleet, CLUSTER);
    create(&fleet, EATER);
    let own_processes = || ["agent run", "gateway", "bin/etcd"].map(|text| fleet.b.pids(text));
    let before = own_processes();
    let login = fleet.m.credentials(EATER);
    assert_writers_survive(&fleet, 1, || {
        login.psql(HUNGRY_QUERY);
        std::thread::sleep(Duration::from_secs(2));
    });
    println!("The kernel has killed {} processes.", memory.kills());
    assert!(memory.kills() > 0, "the memory has not run out");
    assert_eq!(own_processes(), before);
    assert!(placement(&fleet.m, EATER).contains("@b*"));
}
