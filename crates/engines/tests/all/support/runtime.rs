//! A small runtime that runs real processes, and kills them when the test ends in any way.

use async_trait::async_trait;
use mainstay_drivers::{Error, Result, runtime::*};
use mainstay_model::Time;
use std::{
    collections::HashMap,
    os::unix::fs::{PermissionsExt, chown},
    path::Path,
    process::{Command, Stdio},
    sync::Mutex,
};
use tokio::{io::AsyncWriteExt, process::Child, sync::broadcast};

#[derive(Default)]
pub struct TestRuntime {
    running: Mutex<HashMap<InstanceId, (InstanceSpec, Child)>>,
    crashed: Mutex<HashMap<InstanceId, String>>,
}

impl Drop for TestRuntime {
    fn drop(&mut self) {
        for (_, child) in self.running.lock().unwrap().values() {
            signal_group(child, rustix::process::Signal::KILL);
        }
    }
}

fn signal_group(child: &Child, signal: rustix::process::Signal) {
    if let Some(pid) = child.id().and_then(|id| rustix::process::Pid::from_raw(id as i32)) {
        let _ = rustix::process::kill_process_group(pid, signal);
    }
}

/// Returns the UID and GID of an OS user. `None` unless the test runs as root and can switch users.
pub fn os_user_ids(user: &str) -> Option<(u32, u32)> {
    if !rustix::process::geteuid().is_root() {
        return None;
    }
    let passwd = std::fs::read_to_string("/etc/passwd").unwrap();
    let line = passwd.lines().find(|entry| entry.starts_with(&format!("{user}:")))?;
    let fields: Vec<_> = line.split(':').collect();
    Some((fields[2].parse().unwrap(), fields[3].parse().unwrap()))
}

/// Creates a directory with this mode, owned by `user` if the test runs as root.
pub fn create_dir_as(user: Option<&str>, path: &Path, mode: u32) -> std::io::Result<()> {
    std::fs::create_dir_all(path)?;
    std::fs::set_permissions(path, PermissionsExt::from_mode(mode))?;
    if let Some((uid, gid)) = user.and_then(os_user_ids) {
        chown(path, Some(uid), Some(gid))?;
    }
    Ok(())
}

fn base_command(program: &Path, args: &[String], user: Option<&str>) -> Command {
    use std::os::unix::process::CommandExt;
    let mut command = Command::new(program);
    command.args(args).env_clear().process_group(0);
    if let Some((uid, gid)) = user.and_then(os_user_ids) {
        command.uid(uid).gid(gid);
    }
    command
}

impl TestRuntime {
    /// Returns the PID of the instance's main process.
    pub fn pid(&self, id: &InstanceId) -> Option<i32> {
        self.running.lock().unwrap().get(id).and_then(|(_, child)| child.id()).map(|pid| pid as i32)
    }

    /// Kills the instance's processes, as in a crash.
    pub async fn kill(&self, id: &InstanceId) {
        let taken = self.running.lock().unwrap().remove(id);
        if let Some((_, mut child)) = taken {
            signal_group(&child, rustix::process::Signal::KILL);
            child.wait().await.unwrap();
            self.crashed.lock().unwrap().insert(id.clone(), "killed by signal 9".into());
        }
    }
}

#[async_trait]
impl Runtime for TestRuntime {
    fn name(&self) -> &'static str {
        "test"
    }

    async fn ensure_running(&self, id: &InstanceId, spec: &InstanceSpec) -> Result<InstanceStatus> {
        if self.inspect(id).await?.state != InstanceState::Running {
            std::fs::create_dir_all(spec.log_file.parent().unwrap())?;
            let log = std::fs::File::options().create(true).append(true).open(&spec.log_file)?;
            let mut command = base_command(&spec.program, &spec.args, spec.user.as_deref());
            command
                .envs(&spec.env)
                .current_dir(&spec.working_dir)
                .stdin(Stdio::null())
                .stdout(log.try_clone()?)
                .stderr(log);
            let child = tokio::process::Command::from(command).spawn()?;
            self.crashed.lock().unwrap().remove(id);
            self.running.lock().unwrap().insert(id.clone(), (spec.clone(), child));
        }
        self.inspect(id).await
    }

    async fn stop(&self, id: &InstanceId, mode: StopMode) -> Result<()> {
        let taken = self.running.lock().unwrap().remove(id);
        let Some((spec, mut child)) = taken else { return Ok(()) };
        let signal = match (mode, spec.stop_signal) {
            (StopMode::Graceful, Signal::Int) => rustix::process::Signal::INT,
            (StopMode::Graceful, Signal::Term) => rustix::process::Signal::TERM,
            _ => rustix::process::Signal::KILL,
        };
        let pid = rustix::process::Pid::from_raw(child.id().unwrap() as i32).unwrap();
        let _ = rustix::process::kill_process(pid, signal);
        if tokio::time::timeout(spec.grace, child.wait()).await.is_err() {
            signal_group(&child, rustix::process::Signal::KILL);
            child.wait().await?;
        }
        Ok(())
    }

    async fn reload(&self, id: &InstanceId) -> Result<()> {
        if let Some(pid) = self.pid(id).and_then(rustix::process::Pid::from_raw) {
            rustix::process::kill_process(pid, rustix::process::Signal::HUP)
                .map_err(std::io::Error::from)?;
        }
        Ok(())
    }

    async fn remove(&self, id: &InstanceId) -> Result<()> {
        self.stop(id, StopMode::Graceful).await
    }

    async fn inspect(&self, id: &InstanceId) -> Result<InstanceStatus> {
        let mut running = self.running.lock().unwrap();
        let ended = running.get_mut(id).and_then(|(_, child)| child.try_wait().unwrap());
        if let Some(status) = ended {
            running.remove(id);
            self.crashed.lock().unwrap().insert(id.clone(), status.to_string());
        }
        let pid = running.get(id).and_then(|(_, child)| child.id()).map(|pid| pid as i32);
        let state = match (pid, self.crashed.lock().unwrap().get(id)) {
            (Some(_), _) => InstanceState::Running,
            (None, Some(detail)) => InstanceState::Crashed { detail: detail.clone() },
            (None, None) => InstanceState::Stopped,
        };
        Ok(InstanceStatus {
            id: id.clone(),
            state,
            pid,
            started_at: Some(Time::default()),
            restarted: 0,
            crashes: 0,
            is_offline: false,
            is_sandboxed: false,
            crash: None,
        })
    }

    async fn list(&self) -> Result<Vec<InstanceStatus>> {
        Ok(vec![])
    }

    fn subscribe(&self) -> broadcast::Receiver<InstanceEvent> {
        broadcast::channel(1).1
    }

    async fn exec(&self, exec: ToolCommand) -> Result<ToolOutput> {
        self.exec_with_streams(exec, ToolStreams::default()).await
    }

    async fn exec_with_streams(&self, exec: ToolCommand, files: ToolStreams) -> Result<ToolOutput> {
        let mut command = base_command(&exec.program, &exec.args, exec.user.as_deref());
        command.envs(&exec.env).current_dir(&exec.working_dir).stderr(Stdio::piped());
        command
            .stdin(files.input.map_or_else(Stdio::piped, Stdio::from))
            .stdout(files.output.map_or_else(Stdio::piped, Stdio::from));
        let mut command = tokio::process::Command::from(command);
        let mut child = command.kill_on_drop(true).spawn()?;
        // The command would keep the files of its streams open.
        drop(command);
        if let Some(mut stdin) = child.stdin.take() {
            let _ = stdin.write_all(&exec.stdin).await;
        }
        let output = tokio::time::timeout(exec.timeout, child.wait_with_output())
            .await
            .map_err(|_| Error::timed_out("tool"))??;
        Ok(ToolOutput {
            status: output.status.code().unwrap_or(-9),
            stdout: output.stdout,
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        })
    }

    async fn put_files(&self, user: Option<&str>, files: Vec<FileSpec>) -> Result<()> {
        for file in files {
            let tmp = file.path.with_file_name(format!(
                ".{}.tmp",
                file.path.file_name().unwrap().to_string_lossy()
            ));
            std::fs::write(&tmp, &file.content)?;
            std::fs::set_permissions(&tmp, PermissionsExt::from_mode(file.mode))?;
            if let Some((uid, gid)) = user.and_then(os_user_ids) {
                chown(&tmp, Some(uid), Some(gid))?;
            }
            std::fs::rename(&tmp, &file.path)?;
        }
        Ok(())
    }

    async fn put_dir(&self, user: Option<&str>, path: &Path, mode: u32) -> Result<()> {
        Ok(create_dir_as(user, path, mode)?)
    }

    async fn logs(&self, _id: &InstanceId, _lines: usize) -> Result<Vec<String>> {
        Ok(vec![])
    }

    async fn usage(&self, _id: &InstanceId) -> Result<ResourceUsage> {
        Ok(ResourceUsage::default())
    }

    /// Reports enough memory and disk for all tests.
    async fn host_resources(&self, _data_dir: &Path) -> Result<HostResources> {
        Ok(HostResources {
            cpus: 2,
            memory_bytes: 4 << 30,
            disk_total_bytes: 200 << 30,
            disk_free_bytes: 100 << 30,
            boot_id: String::new(),
            is_root: false,
            memory_used_bytes: None,
            cpu_time: None,
        })
    }
}
