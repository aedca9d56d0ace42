//! Limits by cgroup v2, where the machine has it.

use crate::common::{TestDir, id};
use mainstay_drivers::runtime::*;
use mainstay_testkit::{eventually, saw};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_instance_is_held_to_its_limits() {
    let test_dir = TestDir::new();
    let id = id(&format!("limited-{}", std::process::id()));
    let runtime = (mainstay_runtimes::all()[0].open)(test_dir.state()).unwrap();
    let limits = ResourceLimits { cpus: 1, memory_bytes: 32 << 20 };
    let group = format!("/sys/fs/cgroup/mainstay/{id}");
    let running =
        runtime.ensure_running(&id, &test_dir.spec("/usr/bin/sleep", &["1000"])).await.unwrap();
    if let Err(e) = runtime.set_limits(&id, limits).await {
        runtime.remove(&id).await.unwrap();
        assert_eq!(e.code, "no_cgroups");
        return mainstay_testkit::skipped(&format!("limits of plans: {e}"));
    }
    let read = |file: &str| std::fs::read_to_string(format!("{group}/{file}")).unwrap();
    assert_eq!(
        [read("cgroup.procs"), read("cpu.max")],
        [format!("{}\n", running.pid.unwrap()), "100000 100000\n".into()]
    );

    // It fills a buffer of twice the limit.
    runtime.stop(&id, StopMode::Kill).await.unwrap();
    // As after a reboot.
    std::fs::remove_dir(&group).unwrap();
    drop(runtime);
    let runtime = (mainstay_runtimes::all()[0].open)(test_dir.state()).unwrap();
    // Memory that a process has before it is moved into its group is not counted.
    let fill = "until grep -q /mainstay/limited- /proc/$$/cgroup; do sleep 0.1; done; exec dd if=/dev/zero of=/dev/null bs=64M";
    runtime.ensure_running(&id, &test_dir.spec("/bin/sh", &["-c", fill])).await.unwrap();
    eventually("it is killed at its memory limit", async || {
        !saw(read("memory.events")).contains("oom_kill 0")
    })
    .await;
    assert_eq!(read("memory.swap.max"), "0\n");
    let names_limit = |instance: InstanceStatus| {
        instance.crash.is_some_and(|crash| crash.detail.contains("memory limit of 32MB"))
    };
    eventually("the crash names the limit", async || {
        names_limit(saw(runtime.inspect(&id).await.unwrap()))
    })
    .await;
    runtime.stop(&id, StopMode::Kill).await.unwrap();
    let kills = runtime.check_limits(&id).await.unwrap().kills;
    assert_eq!(kills[0].limit_bytes, Some(32 << 20));
    drop(runtime);
    let runtime = (mainstay_runtimes::all()[0].open)(test_dir.state()).unwrap();
    assert_eq!(runtime.check_limits(&id).await.unwrap().kills, kills);
    runtime.remove(&id).await.unwrap();
    assert!(!std::path::Path::new(&group).exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn databases_without_limits_leave_memory_to_mainstay() {
    let test_dir = TestDir::new();
    let runtime = (mainstay_runtimes::all()[0].open)(test_dir.state()).unwrap();
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let group_of = async |name: &str, user: Option<&str>| {
        let mut spec = test_dir.spec("/usr/bin/sleep", &["1000"]);
        spec.user = user.map(String::from);
        spec.working_dir = "/".into();
        let pid = runtime.ensure_running(&id(name), &spec).await.unwrap().pid.unwrap();
        let group = read(&format!("/proc/{pid}/cgroup"));
        runtime.remove(&id(name)).await.unwrap();
        group
    };
    let has_support = read("/sys/fs/cgroup/cgroup.controllers").contains("memory")
        && std::fs::create_dir_all("/sys/fs/cgroup/mainstay").is_ok();
    if !has_support {
        return mainstay_testkit::skipped("the shared group needs root and cgroup v2");
    }
    assert_eq!(group_of("gateway", None).await, read("/proc/self/cgroup"));
    assert_eq!(group_of("database", Some("nobody")).await, "0::/mainstay/shared\n");
    let limit: u64 = read("/sys/fs/cgroup/mainstay/memory.max").trim().parse().unwrap();
    let total = runtime.host_resources(&test_dir.state()).await.unwrap().memory_bytes;
    assert!(limit > total / 2 && limit <= total - (192 << 20), "{limit} of {total}");
}
