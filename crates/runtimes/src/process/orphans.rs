//! Finds processes that still run although the directory they were started for was deleted or
//! replaced.
//!
//! Their records are gone with the directory. What remains is in `/proc`: the runtime's mark says
//! that a process was started by Mainstay, and its working directory says for which data directory.
//! Both are required, as such a process may be killed.

use super::{
    family::Family,
    files::is_same,
    mark::ProcessMark,
    procs,
    record::{ProcessId, Records},
    tracked_process::TrackedProcess,
};
use mainstay_drivers::runtime::InstanceId;
use mainstay_model::Result;
use procfs::process::Stat;
use rustix::process::Signal;
use std::{fs, path::Path, time::Duration};

/// How long a process may take to exit by itself. It is short because its files are gone.
const GRACE: Duration = Duration::from_secs(3);
const KILL_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone)]
pub struct Orphan {
    pub id: InstanceId,
    pub pid: i32,
    pub program: String,
    family: Family,
}

/// Finds the orphans of a data directory. A process that has a record in `state_dir` is not an
/// orphan.
pub fn orphans(data_dir: &Path, state_dir: &Path) -> Vec<Orphan> {
    let records = Records::new(state_dir.into());
    let is_recorded = |(_, id, mark): &(Stat, InstanceId, ProcessMark)| {
        records.load(id).ok().flatten().is_some_and(|r| r.mark() == *mark)
    };
    let marked = procs::all().into_iter().filter(procs::is_alive).filter_map(|stat| {
        let (id, mark) = ProcessMark::carried_by(stat.pid)?;
        Some((stat, id, mark))
    });
    let orphaned: Vec<_> = marked
        .filter(|(stat, _, _)| has_lost_directory(stat.pid, data_dir))
        .filter(|process| !is_recorded(process))
        .collect();
    let is_child = |stat: &Stat, mark: &ProcessMark| {
        orphaned.iter().any(|(parent, _, same)| parent.pid == stat.ppid && same == mark)
    };
    // Only main processes are reported. Their children end with them.
    let roots = orphaned.iter().filter(|(stat, _, mark)| !is_child(stat, mark));
    let orphan = |(stat, id, mark): &(Stat, InstanceId, ProcessMark)| Orphan {
        id: id.clone(),
        pid: stat.pid,
        program: stat.comm.clone(),
        family: Family { mark: mark.clone(), main: Some(ProcessId::from_stat(stat)) },
    };
    roots.map(orphan).collect()
}

impl Orphan {
    /// Stops the process and its children.
    pub async fn end(&self) -> Result<()> {
        if let Some(process) =
            self.family.main.as_ref().map(TrackedProcess::new).transpose()?.flatten()
        {
            process.signal(Signal::INT)?;
            let _ = tokio::time::timeout(GRACE, process.wait_for_exit()).await;
        }
        self.family.end(KILL_TIMEOUT).await
    }
}

/// Whether the working directory of a process was in `data_dir`, and is not there any more.
/// Processes in containers have paths of their own.
fn has_lost_directory(pid: i32, data_dir: &Path) -> bool {
    let cwd = format!("/proc/{pid}/cwd");
    let Ok(path) = fs::read_link(&cwd) else { return false };
    let text = path.to_string_lossy();
    let former_path = text.strip_suffix(" (deleted)").unwrap_or(&text);
    Path::new(former_path).starts_with(data_dir)
        && is_same(Path::new(&format!("/proc/{pid}/root")), Path::new("/"))
        && !is_same(&path, Path::new(&cwd))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::{Options, ProcessRuntime};
    use mainstay_drivers::runtime::{InstanceSpec, Runtime, Signal};
    use std::{collections::BTreeMap, path::PathBuf, process::Command};

    fn sleeper(dir: &Path) -> InstanceSpec {
        InstanceSpec {
            program: PathBuf::from("/bin/sleep"),
            args: vec!["600".into()],
            env: BTreeMap::new(),
            working_dir: dir.into(),
            user: None,
            log_file: dir.join("log"),
            stop_signal: Signal::Term,
            grace: Duration::from_secs(1),
            restarts: 0,
            offline: false,
            background: false,
            lock_files: vec![],
            slow_log_file: None,
            sandbox: None,
        }
    }

    #[tokio::test]
    #[allow(clippy::disallowed_methods, reason = "a process that no runtime has started")]
    async fn only_what_was_started_in_a_lost_directory_is_ended() {
        let base = tempfile::tempdir().unwrap();
        let base = base.path().canonicalize().unwrap();
        let data = base.join("data");
        let other = base.join("data (deleted)");
        let state = data.join("state");
        let other_state = other.join("state");
        let mut runtimes = vec![];
        for (dir, state) in [(&data, &state), (&other, &other_state)] {
            fs::create_dir_all(state).unwrap();
            let runtime = ProcessRuntime::new(state.clone(), Options::default()).unwrap();
            runtime.ensure_running(&InstanceId("nd_a".into()), &sleeper(dir)).await.unwrap();
            runtimes.push(runtime);
        }
        let mut shell = Command::new("/bin/sleep").arg("600").current_dir(&data).spawn().unwrap();
        let pid = runtimes[0].inspect(&InstanceId("nd_a".into())).await.unwrap().pid.unwrap();
        assert!(orphans(&data, &state).is_empty(), "its directory is there");

        fs::remove_dir_all(&data).unwrap();
        fs::create_dir_all(&data).unwrap();
        let found = orphans(&data, &state);
        assert_eq!(
            found.iter().map(|o| (o.pid, o.program.as_str())).collect::<Vec<_>>(),
            [(pid, "sleep")]
        );
        assert!(orphans(&base.join("dat"), &state).is_empty());
        drop(runtimes.remove(0));
        found[0].end().await.unwrap();
        assert!(orphans(&data, &state).is_empty());
        assert!(shell.try_wait().unwrap().is_none());
        shell.kill().unwrap();
        shell.wait().unwrap();
        runtimes[0].remove(&InstanceId("nd_a".into())).await.unwrap();
    }
}
