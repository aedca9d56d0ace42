//! Runs a tool to completion. The tool is killed if its caller stops waiting: a leftover
//! `pg_basebackup` would keep writing into a directory that the next attempt uses. Tools left by a
//! killed agent are found by a label that their processes inherit (see `mark`), and killed at the
//! next start.

use super::{
    error_context::{ErrorContext, blocking},
    family::Family,
    mark::ProcessMark,
    owner, procs,
    record::ProcessId,
    spawn::{self, Launch},
    stall::{WorkKind, wait_for_stall},
    tracked_process::{Exit, TrackedProcess},
};
use mainstay_drivers::{
    runtime::{ToolCommand, ToolOutput, ToolStreams},
    wait::Wait,
};
use mainstay_model::{Error, ErrorCode, ErrorKind, Result};
use process_wrap::std::ChildWrapper;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use std::{
    io,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    process::{ChildStderr, ChildStdin, ChildStdout},
};

const MAX_STDOUT_BYTES: usize = 64 << 20;
const STDERR_TAIL_BYTES: usize = 64 << 10;
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the tool and returns its output, whatever its exit code. `exec.timeout` limits the time
/// without progress, not the total time. `files` replace the pipes for input and output.
pub(crate) async fn run(
    state_dir: PathBuf,
    mut exec: ToolCommand,
    files: ToolStreams,
) -> Result<ToolOutput> {
    let name = exec.program.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let timeout = exec.timeout;
    let stdin = std::mem::take(&mut exec.stdin);
    let input = files
        .input
        .map_or_else(|| if stdin.is_empty() { Stdio::null() } else { Stdio::piped() }, Stdio::from);
    let output = files.output.map_or_else(Stdio::piped, Stdio::from);
    let mut tool = blocking(move || Tool::start(&state_dir, &exec, input, output)).await?;
    let process = TrackedProcess::new(&tool.main)?
        .ok_or_else(|| Error::internal("a child that was not waited for is gone"))?;
    let family = tool.family();
    let ended = tokio::select! {
        ended = communicate(&mut tool, &process, stdin, &name) => ended,
        stalled = wait_for_stall(&family, timeout, WorkKind::Any) => {
            let message = format!("{name} made no progress for {timeout:?} and was killed");
            stalled.and(Err(Error::timed_out(message)))
        }
    };
    match ended {
        Ok((stdout, stderr)) => {
            tool.reaped = true;
            let status = exit_code(process.reap(), &name)?;
            Ok(ToolOutput { status, stdout, stderr })
        }
        Err(e) => tool.end(&process).await.and(Err(e)),
    }
}

/// Returns the exit code, or the negated number of the signal that ended the tool.
fn exit_code(exit: Exit, name: &str) -> Result<i32> {
    match exit {
        Exit::Code(code) => Ok(code),
        Exit::Signal { number, .. } => Ok(-number),
        Exit::Unknown => Err(Error::failed(
            ErrorCode::NoExitCode,
            format!("the exit code of {name} is unknown; try again"),
        )),
    }
}

/// A running tool. Until it is reaped, its pid is not reused, so its group can be killed by number.
struct Tool {
    main: ProcessId,
    mark: ProcessMark,
    child: Box<dyn ChildWrapper>,
    reaped: bool,
}

impl Tool {
    fn start(state_dir: &Path, exec: &ToolCommand, stdin: Stdio, stdout: Stdio) -> Result<Tool> {
        let owner = owner::resolve(exec.user.as_deref())?;
        let mark = ProcessMark::tool(state_dir);
        let child = spawn::spawn(Launch {
            program: &exec.program,
            args: &exec.args,
            env: &exec.env,
            working_dir: &exec.working_dir,
            owner: owner.as_ref(),
            mark: &mark,
            stdin,
            stdout,
            stderr: Stdio::piped(),
            offline: exec.offline,
            sandbox: exec.sandbox.as_ref(),
        })?;
        let pid = child.id().cast_signed();
        if exec.background {
            procs::prefer_for_oom_kill(pid);
        }
        let stat = procs::stat(pid)
            .ok_or_else(|| Error::internal("a child that was not waited for has no stat"))?;
        Ok(Tool { main: ProcessId::from_stat(&stat), mark, child, reaped: false })
    }

    fn family(&self) -> Family {
        Family { mark: self.mark.clone(), main: Some(self.main.clone()) }
    }

    fn kill_group(&self) {
        if let Some(pid) = Pid::from_raw(self.main.pid) {
            let _ = kill_process_group(pid, Signal::KILL); // The group may be empty already.
        }
    }

    /// Kills the tool and its descendants, and waits until they are gone.
    async fn end(&mut self, process: &TrackedProcess) -> Result<()> {
        self.kill_group();
        let ended = self.family().end(KILL_TIMEOUT).await;
        if ended.is_ok() {
            process.wait_for_exit().await;
            process.reap();
            self.reaped = true;
        }
        ended
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        if self.reaped {
            return;
        }
        self.kill_group();
        let family = self.family();
        let pid = Pid::from_raw(self.main.pid);
        let clean_up = async move {
            let _ = family.end(KILL_TIMEOUT).await; // The next start kills what is left.
            let _ = pid
                .map(|pid| waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOHANG));
        };
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(clean_up);
        }
    }
}

/// Writes the tool's input and reads its output until it exits. Its process group is then killed,
/// so that a leftover child cannot keep the pipes open.
async fn communicate(
    tool: &mut Tool,
    process: &TrackedProcess,
    input: Vec<u8>,
    name: &str,
) -> Result<(Vec<u8>, String)> {
    let stdin = tool
        .child
        .stdin()
        .take()
        .map(ChildStdin::from_std)
        .transpose()
        .with_context(|| format!("could not send data to {name}"))?;
    let stdout = tool
        .child
        .stdout()
        .take()
        .map(ChildStdout::from_std)
        .transpose()
        .with_context(|| format!("could not read from {name}"))?;
    let stderr = tool
        .child
        .stderr()
        .take()
        .map(ChildStderr::from_std)
        .transpose()
        .with_context(|| format!("could not read from {name}"))?;
    let tool = &*tool;
    let exited = async {
        process.wait_for_exit().await;
        tool.kill_group();
        Ok(())
    };
    let (_, _, stdout, stderr) = tokio::try_join!(
        exited,
        write_stdin(stdin, &input, name),
        read_stdout(stdout, name),
        read_stderr_tail(stderr, name)
    )?;
    Ok((stdout, stderr))
}

/// Writes the input. It is not an error if the tool exits without reading all of it.
async fn write_stdin(stdin: Option<ChildStdin>, input: &[u8], name: &str) -> Result<()> {
    let Some(mut stdin) = stdin else { return Ok(()) };
    match stdin.write_all(input).await {
        Err(e) if e.kind() != io::ErrorKind::BrokenPipe => {
            Err(e).with_context(|| format!("could not send data to {name}"))
        }
        _ => Ok(()),
    }
}

async fn read_stdout(pipe: Option<impl AsyncRead + Unpin>, name: &str) -> Result<Vec<u8>> {
    let Some(pipe) = pipe else { return Ok(vec![]) };
    let mut bytes = Vec::new();
    pipe.take(MAX_STDOUT_BYTES as u64 + 1)
        .read_to_end(&mut bytes)
        .await
        .with_context(|| format!("could not read from {name}"))?;
    if bytes.len() > MAX_STDOUT_BYTES {
        let message = format!(
            "{name} wrote more than {} MiB of unexpected output and was killed",
            MAX_STDOUT_BYTES >> 20
        );
        return Err(Error::new(ErrorKind::TooLarge, ErrorCode::TooMuchOutput, message));
    }
    Ok(bytes)
}

async fn read_stderr_tail(pipe: Option<impl AsyncRead + Unpin>, name: &str) -> Result<String> {
    let Some(mut pipe) = pipe else { return Ok(String::new()) };
    let mut tail = Vec::new();
    let mut block = vec![0; 16 << 10];
    loop {
        let read =
            pipe.read(&mut block).await.with_context(|| format!("could not read from {name}"))?;
        if read == 0 {
            break;
        }
        tail.extend_from_slice(&block[..read]);
        if tail.len() > 2 * STDERR_TAIL_BYTES {
            tail.drain(..tail.len() - STDERR_TAIL_BYTES);
        }
    }
    let start = tail.len().saturating_sub(STDERR_TAIL_BYTES);
    Ok(String::from_utf8_lossy(&tail[start..]).into_owned())
}

/// Kills the tools that an earlier run of Mainstay left running.
pub(crate) fn kill_leftovers(state_dir: &Path) {
    let family = Family { mark: ProcessMark::tools(state_dir), main: None };
    let mut wait = Wait::new(Duration::from_secs(2), Duration::from_millis(20));
    loop {
        let members = family.members();
        if members.is_empty() {
            return;
        }
        members.iter().for_each(super::tracked_process::kill);
        if !wait.tick_blocking() {
            break;
        }
    }
    tracing::warn!("tools of an earlier run are still running after being killed");
}
