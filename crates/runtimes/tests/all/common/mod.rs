//! A test's directory and processes, cleaned up even if the test fails. Only pids from the records,
//! or registered by the test, are killed.

use mainstay_drivers::runtime::*;
use mainstay_testkit::saw;
use rustix::process::{Pid, Signal as Sig, kill_process, kill_process_group};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

pub struct TestDir {
    dir: tempfile::TempDir,
    pids: Vec<i32>,
}

impl TestDir {
    pub fn new() -> Self {
        let test_dir = TestDir { dir: tempfile::tempdir().expect("a directory"), pids: vec![] };
        // Engines of other users must get through to what is theirs in it.
        std::fs::set_permissions(
            test_dir.path(),
            std::os::unix::fs::PermissionsExt::from_mode(0o711),
        )
        .expect("mode");
        test_dir
    }
    pub fn path(&self) -> &Path {
        self.dir.path()
    }
    pub fn state(&self) -> PathBuf {
        self.path().join("state")
    }
    pub fn log(&self) -> String {
        saw(std::fs::read_to_string(self.path().join("out.log")).unwrap_or_default())
    }
    /// A process that no record names but that must not survive the test.
    pub fn kill_on_drop(&mut self, pid: i32) -> i32 {
        self.pids.push(pid);
        pid
    }
    pub fn spec(&self, program: &str, args: &[&str]) -> InstanceSpec {
        InstanceSpec {
            program: program.into(),
            args: args.iter().map(|a| (*a).into()).collect(),
            env: BTreeMap::from([("COLOUR".into(), "blue".into())]),
            working_dir: self.path().into(),
            user: None,
            log_file: self.path().join("out.log"),
            stop_signal: Signal::Term,
            grace: Duration::from_secs(30),
            restarts: 0,
            offline: false,
            background: false,
            lock_files: vec![],
            slow_log_file: None,
            sandbox: None,
        }
    }
    /// What the record of an instance says now.
    pub fn record(&self, id: &str) -> serde_json::Value {
        let text = std::fs::read(self.state().join(format!("{id}.json"))).expect("a record");
        saw(serde_json::from_slice(&text).expect("JSON"))
    }
    pub fn forge(&self, id: &str, change: impl FnOnce(&mut serde_json::Value)) {
        let mut record = self.record(id);
        change(&mut record);
        std::fs::write(self.state().join(format!("{id}.json")), record.to_string()).expect("write");
    }
}

impl Drop for TestDir {
    fn drop(&mut self) {
        let records = std::fs::read_dir(self.state()).into_iter().flatten().flatten();
        for record in records.filter_map(|e| {
            serde_json::from_slice::<serde_json::Value>(&std::fs::read(e.path()).ok()?).ok()
        }) {
            let pid = record["main"]["pid"].as_i64();
            let ticks = record["main"]["start_ticks"].as_u64();
            if let Some(pid) =
                pid.filter(|pid| ticks.is_some() && start_ticks(*pid as i32) == ticks)
            {
                kill_process_group(Pid::from_raw(pid as i32).expect("pid"), Sig::KILL).ok();
            }
        }
        for pid in &self.pids {
            kill_process(Pid::from_raw(*pid).expect("pid"), Sig::KILL).ok();
        }
    }
}

pub fn id(name: &str) -> InstanceId {
    InstanceId(name.into())
}

/// The state letter of a process, `None` when there is none.
pub fn state(pid: i32) -> Option<char> {
    fields(pid)?.first()?.chars().next()
}

pub fn start_ticks(pid: i32) -> Option<u64> {
    fields(pid)?.get(19)?.parse().ok()
}

pub fn session(pid: i32) -> Option<i32> {
    fields(pid)?.get(3)?.parse().ok()
}

pub fn parent(pid: i32) -> Option<i32> {
    fields(pid)?.get(1)?.parse().ok()
}

fn fields(pid: i32) -> Option<Vec<String>> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    Some(stat.rsplit_once(')')?.1.split_whitespace().map(str::to_owned).collect())
}

pub fn lives(pid: i32) -> bool {
    !has_ended(pid) && !is_exiting(pid)
}

/// Whether the process has finished exiting. Until then, a runtime that is opened takes it for
/// running.
pub fn has_ended(pid: i32) -> bool {
    matches!(saw(state(pid)), None | Some('Z' | 'X'))
}

/// The kernel's flag `PF_EXITING`: the process runs none of its own code any more, and its
/// environment may be gone.
fn is_exiting(pid: i32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let flags = stat
        .rsplit_once(") ")
        .and_then(|(_, fields)| fields.split(' ').nth(6)?.parse::<u32>().ok());
    flags.is_none_or(|flags| flags & 4 != 0)
}

pub fn children(pid: i32) -> Vec<i32> {
    let text =
        std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    saw(text.split_whitespace().filter_map(|p| p.parse().ok()).collect())
}

pub fn kill(pid: i32) {
    kill_process(Pid::from_raw(pid).expect("pid"), Sig::KILL).expect("kill");
}

pub fn exec(program: &str, args: &[&str]) -> ToolCommand {
    ToolCommand {
        program: program.into(),
        args: args.iter().map(|a| (*a).into()).collect(),
        env: BTreeMap::new(),
        working_dir: "/".into(),
        user: None,
        stdin: vec![],
        timeout: Duration::from_secs(10),
        background: false,
        sandbox: None,
        offline: false,
    }
}
