//! Real engines, because they do what small tools do not: PostgreSQL puts every backend into a
//! session of its own, and both write their titles over their environment.

use crate::common::{self, TestDir, children, exec, has_ended, id, lives, session};
use mainstay_drivers::runtime::*;
use mainstay_runtimes::{Options, ProcessRuntime};
use mainstay_testkit::eventually;
use serde_json::json;
use std::{
    os::unix::{fs::MetadataExt, process::CommandExt},
    path::Path,
    process::{Command, Stdio},
    sync::Arc,
    time::Duration,
};

const POSTGRES: &str = "/usr/lib/postgresql/15/bin";

fn open(test_dir: &TestDir) -> Arc<ProcessRuntime> {
    ProcessRuntime::new(test_dir.state(), Options::default()).expect("a runtime")
}

/// Whether the engine is here and we can be its user; said when not.
fn have(program: &str, user: &str) -> bool {
    let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    if !Path::new(program).exists() {
        mainstay_testkit::missing(program);
        return false;
    }
    let have = rustix::process::geteuid().is_root() && users.contains(&format!("\n{user}:"));
    if !have {
        mainstay_testkit::skipped(&format!("{program}: needs root and the user {user}"));
    }
    have
}

fn lose_the_pid(test_dir: &TestDir, name: &str) {
    test_dir.forge(name, |r| {
        r["main"] = json!(null);
        r["phase"] = json!("starting");
    });
}

async fn postgres(runtime: &dyn Runtime, test_dir: &TestDir) -> InstanceSpec {
    let dir = test_dir.path().join("pg");
    runtime.put_dir(Some("postgres"), &dir, 0o700).await.expect("dir");
    let data = dir.join("data").display().to_string();
    let mut init = exec(
        &format!("{POSTGRES}/initdb"),
        &["-D", &data, "--no-sync", "--auth=trust", "--locale=C"],
    );
    (init.user, init.timeout) = (Some("postgres".into()), Duration::from_secs(120));
    let out = runtime.exec(init).await.expect("initdb");
    assert_eq!(out.status, 0, "{}", out.stderr);
    let sockets = dir.display().to_string();
    let args = [
        "-D",
        &data,
        "-k",
        &sockets,
        "-c",
        "listen_addresses=",
        "-c",
        "shared_buffers=16MB",
        "-c",
        "fsync=off",
    ];
    let mut spec = test_dir.spec(&format!("{POSTGRES}/postgres"), &args);
    (spec.user, spec.working_dir, spec.log_file) =
        (Some("postgres".into()), dir.clone(), dir.join("log"));
    spec.stop_signal = Signal::Int;
    spec
}

async fn ready(runtime: &dyn Runtime, test_dir: &TestDir) {
    let sockets = test_dir.path().join("pg").display().to_string();
    for _ in 0..200 {
        let asked = exec(&format!("{POSTGRES}/pg_isready"), &["-q", "-h", &sockets]);
        if runtime.exec(asked).await.expect("pg_isready").status == 0 {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("PostgreSQL did not become ready");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgresql_is_held_with_all_its_backends() {
    if !have(&format!("{POSTGRES}/postgres"), "postgres") {
        return;
    }
    let mut test_dir = TestDir::new();
    let runtime = open(&test_dir);
    let spec = postgres(&*runtime, &test_dir).await;
    let pid = runtime.ensure_running(&id("pg"), &spec).await.expect("start").pid.expect("pid");
    ready(&*runtime, &test_dir).await;
    let backends =
        eventually("the backends", async || Some(children(pid)).filter(|c| c.len() >= 4)).await;
    backends.iter().for_each(|b| assert_ne!(session(*b), Some(pid), "backends leave the session"));
    let usage = runtime.usage(&id("pg")).await.expect("usage");
    assert!(usage.memory_bytes > 8 << 20, "{usage:?}");
    assert!(usage.memory_bytes < 400 << 20, "{usage:?}");
    assert!(usage.open_files.is_some_and(|n| n > 20), "{usage:?}");
    runtime.reload(&id("pg")).await.expect("reload");
    eventually("the reload", async || {
        std::fs::read_to_string(&spec.log_file).ok().filter(|l| l.contains("received SIGHUP"))
    })
    .await;

    // The pid was lost: it is found by its mark and not mistaken for one of its backends.
    drop(runtime);
    lose_the_pid(&test_dir, "pg");
    let runtime = open(&test_dir);
    assert_eq!(runtime.list().await.expect("list")[0].pid, Some(pid));

    // The main process is shot while nobody looks and leaves its backends, stopped, behind: nothing
    // but the mark leads to them.
    let backends = children(pid);
    drop(runtime);
    for backend in &backends {
        test_dir.kill_on_drop(*backend);
        let backend = rustix::process::Pid::from_raw(*backend).expect("pid");
        rustix::process::kill_process(backend, rustix::process::Signal::STOP).expect("stop");
    }
    common::kill(pid);
    eventually("its end", async || has_ended(pid)).await;
    assert!(backends.iter().all(|b| lives(*b)));
    let runtime = open(&test_dir);
    let state = runtime.list().await.expect("list").remove(0).state;
    assert!(matches!(state, InstanceState::Crashed { .. }), "{state:?}");
    let again = runtime.ensure_running(&id("pg"), &spec).await.expect("start").pid.expect("pid");
    assert!(backends.iter().all(|b| !lives(*b)), "two incarnations never touch the same data");
    ready(&*runtime, &test_dir).await;

    let backends = children(again);
    runtime.stop(&id("pg"), StopMode::Graceful).await.expect("stop");
    assert!(!lives(again));
    assert!(backends.iter().all(|b| !lives(*b)));
    let log = runtime.logs(&id("pg"), 1).await.expect("logs");
    assert!(log[0].contains("database system is shut down"), "{log:?}");
    let pid = runtime.ensure_running(&id("pg"), &spec).await.expect("start").pid.expect("pid");
    ready(&*runtime, &test_dir).await;
    let backends = children(pid);
    runtime.stop(&id("pg"), StopMode::Kill).await.expect("kill");
    assert!(!lives(pid));
    assert!(backends.iter().all(|b| !lives(*b)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[allow(clippy::disallowed_methods, reason = "processes that no runtime has started")]
async fn postgresql_starts_over_stale_lock_files_but_never_twice() {
    if !have(&format!("{POSTGRES}/postgres"), "postgres") {
        return;
    }
    let mut test_dir = TestDir::new();
    let runtime = open(&test_dir);
    let mut spec = postgres(&*runtime, &test_dir).await;
    spec.lock_files = vec![
        spec.working_dir.join("data/postmaster.pid"),
        spec.working_dir.join(".s.PGSQL.5432.lock"),
    ];
    spec.restarts = 0;
    let owner = std::fs::metadata(&spec.working_dir).expect("its directory");
    let by_hand = |program: &Path, args: &[String]| {
        let mut command = Command::new(program);
        command
            .args(args)
            .current_dir("/")
            .uid(owner.uid())
            .gid(owner.gid())
            .stderr(Stdio::null())
            .spawn()
            .expect("start")
    };

    // A server that was started by hand keeps its lock.
    let mut first = by_hand(&spec.program, &spec.args);
    let pid = first.id().cast_signed();
    test_dir.kill_on_drop(pid);
    ready(&*runtime, &test_dir).await;
    let second = runtime.ensure_running(&id("pg"), &spec).await.expect("start").pid;
    eventually("the refusal", async || {
        std::fs::read_to_string(&spec.log_file).ok().filter(|l| l.contains("already exists"))
    })
    .await;
    eventually("its end", async || !second.is_some_and(lives)).await;
    let locks: Vec<String> =
        spec.lock_files.iter().map(|file| std::fs::read_to_string(file).expect("a lock")).collect();
    assert!(lives(pid), "{locks:?}");
    assert!(locks.iter().all(|lock| lock.starts_with(&format!("{pid}\n"))), "{locks:?}");

    // It is killed, and its parent does not reap it.
    let backends = children(pid);
    first.kill().expect("kill");
    eventually("its end", async || has_ended(pid) && backends.iter().all(|b| has_ended(*b))).await;
    runtime.ensure_running(&id("pg"), &spec).await.expect("start");
    ready(&*runtime, &test_dir).await;
    first.wait().expect("reap");

    // After a power cut, another process of the same user has the pid.
    runtime.stop(&id("pg"), StopMode::Kill).await.expect("kill");
    let mut other = by_hand(Path::new("/bin/sleep"), &["600".into()]);
    test_dir.kill_on_drop(other.id().cast_signed());
    for (file, lock) in spec.lock_files.iter().zip(&locks) {
        std::fs::write(file, lock.replacen(&pid.to_string(), &other.id().to_string(), 1))
            .expect("a lock");
    }
    runtime.ensure_running(&id("pg"), &spec).await.expect("start");
    ready(&*runtime, &test_dir).await;
    assert!(other.try_wait().expect("its state").is_none(), "the other process is left alone");
    runtime.stop(&id("pg"), StopMode::Graceful).await.expect("stop");
    other.kill().and_then(|()| other.wait()).expect("its end");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_is_found_though_it_overwrites_its_environment() {
    let program = "/usr/bin/redis-server";
    if !have(program, "redis") {
        return;
    }
    let test_dir = TestDir::new();
    let runtime = open(&test_dir);
    let dir = test_dir.path().join("redis");
    runtime.put_dir(Some("redis"), &dir, 0o700).await.expect("dir");
    let socket = dir.join("s");
    let mut spec = test_dir.spec(
        program,
        &["--port", "0", "--unixsocket", socket.to_str().expect("path"), "--save", ""],
    );
    (spec.user, spec.working_dir, spec.log_file) =
        (Some("redis".into()), dir.clone(), dir.join("log"));
    let pid = runtime.ensure_running(&id("rd"), &spec).await.expect("start").pid.expect("pid");
    eventually("the socket", async || socket.exists()).await;
    let is_marked = || {
        std::fs::read(format!("/proc/{pid}/environ"))
            .expect("environ")
            .windows(8)
            .any(|w| w == b"MAINSTAY")
    };
    eventually("that Redis overwrites its environment", async || !is_marked()).await;
    drop(runtime);
    lose_the_pid(&test_dir, "rd");
    let runtime = open(&test_dir);
    assert_eq!(runtime.list().await.expect("list")[0].pid, Some(pid));
    runtime.stop(&id("rd"), StopMode::Graceful).await.expect("stop");
    assert!(!lives(pid));
    assert!(!socket.exists(), "a graceful stop lets it clean up");
}
