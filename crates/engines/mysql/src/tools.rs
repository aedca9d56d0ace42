//! Finds and runs the command-line tools of MariaDB and MySQL on a node's host.

use crate::mysql::discover::plugin_dir;
use mainstay_drivers::{
    Result,
    engine::Node,
    runtime::{ToolCommand, ToolOutput},
};
use mainstay_engine_support::{arg, host_files, stderr_summary};
use mainstay_model::{Error, ErrorCode, Sensitive};
use std::{
    collections::BTreeMap,
    io::{self, PipeReader, PipeWriter},
    path::{Path, PathBuf},
    time::Duration,
};

/// How long a tool may make no progress. Its total time has no limit.
const STALL_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The last words of `mariadb-backup` after a success. Its exit status alone is not reliable.
const BACKUP_COMPLETED: &str = "completed OK!";

/// Returns the installation's base directory. The server is in its `sbin`, and the tools are in its
/// `bin`.
pub(super) fn base_dir(node: &Node) -> PathBuf {
    node.installed.bin_dir.parent().unwrap_or(Path::new("/usr")).to_owned()
}

/// Returns the command that runs a tool of the node's installation.
pub(super) fn tool(node: &Node, name: &str, args: Vec<String>) -> Result<ToolCommand> {
    let dirs = [
        base_dir(node).join("bin"),
        node.installed.bin_dir.clone(),
        base_dir(node).join("scripts"),
    ];
    let Some(program) =
        dirs.iter().map(|dir| dir.join(name)).find(|program| host_files::is_file(program))
    else {
        let message =
            format!("{name} is missing in {}; install the package that has it", dirs[0].display());
        return Err(Error::failed(ErrorCode::ToolMissing, message));
    };
    Ok(ToolCommand {
        env: environment(node),
        timeout: STALL_TIMEOUT,
        ..node.tool_command(program, args)
    })
}

/// Returns the environment of the server and its tools. Their messages are parsed, so they are in
/// English and UTC on every host.
pub(super) fn environment(node: &Node) -> BTreeMap<String, String> {
    let mut env = node.installed.env.clone();
    // The server starts programs of its own package to copy data to other nodes.
    let path = format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", arg(&base_dir(node).join("bin")));
    env.extend(
        [("LC_ALL", "C"), ("TZ", "UTC"), ("PATH", path.as_str())]
            .map(|(k, v)| (k.to_string(), v.to_string())),
    );
    // MySQL's tools would load the host's plugins, such as the one for `mysql_native_password`.
    env.extend(plugin_dir(&base_dir(node)).map(|dir| ("LIBMYSQL_PLUGIN_DIR".into(), arg(&dir))));
    // A sandbox may not allow /tmp.
    env.extend(node.isolation.sandbox.as_ref().map(|_| ("TMPDIR".into(), arg(&node.paths.run))));
    env
}

/// Turns a non-zero exit status into an error with the tool's last lines.
pub(super) fn require_success(name: &str, node: &Node, output: ToolOutput) -> Result<ToolOutput> {
    if output.status == 0 {
        return Ok(output);
    }
    // The backup tool works on files. Any other may quote a statement or a row.
    let last_lines = match name {
        "mariadb-backup" => stderr_summary(&output),
        _ => Sensitive(stderr_summary(&output)).to_string(),
    };
    Err(Error::failed(
        ErrorCode::ToolFailed,
        format!(
            "{name} for node {} failed (exit status {}): {last_lines}",
            node.plan.name, output.status
        ),
    ))
}

/// Checks the result of `mariadb-backup`, which must also print [`BACKUP_COMPLETED`].
pub(super) fn require_backup_completed(node: &Node, output: ToolOutput) -> Result<ToolOutput> {
    if output.status != 0 && output.stderr.contains("Try increasing the innodb_log_file_size") {
        let message = "more was written than the redo log holds before it could be copied; increase innodb_log_file_size, or try \
                        again when fewer changes are written";
        return Err(Error::failed(
            ErrorCode::RedoLogTooSmall,
            format!("node {}: {message}", node.plan.name),
        ));
    }
    let output = require_success("mariadb-backup", node, output)?;
    if output.stderr.trim_end().ends_with(BACKUP_COMPLETED) {
        return Ok(output);
    }
    let last_lines = stderr_summary(&output);
    Err(Error::failed(
        ErrorCode::ToolFailed,
        format!("mariadb-backup for node {} ended early: {last_lines}", node.plan.name),
    ))
}

/// Runs statements on a data directory whose server is stopped, without a network or privilege
/// checks. Each statement must be one line.
pub(super) async fn run_offline(node: &Node, data: &Path, statements: &[&str]) -> Result<()> {
    let datadir = format!("--datadir={}", arg(data));
    let basedir = format!("--basedir={}", arg(&base_dir(node)));
    // A starting server deletes all temporary tables in its `tmpdir`, even those of another server.
    let tmpdir = format!("--tmpdir={}", arg(&node.paths.run));
    let mut command = tool(
        node,
        "mariadbd",
        vec![
            "--no-defaults".into(),
            datadir,
            basedir,
            tmpdir,
            "--bootstrap".into(),
            "--skip-log-bin".into(),
        ],
    )?;
    command.stdin = statements
        .iter()
        .fold(String::new(), |script, statement| script + statement + ";\n")
        .into_bytes();
    require_success("mariadbd", node, node.runtime.exec(command).await?).map(drop)
}

/// Returns a pipe with a buffer of 1 MiB. With the usual 64 KiB, a tool and its reader take turns
/// instead of working in parallel.
pub(super) fn large_pipe() -> io::Result<(PipeReader, PipeWriter)> {
    let (reader, writer) = io::pipe()?;
    // If the kernel refuses, the pipe is only slower.
    let _ = rustix::pipe::fcntl_setpipe_size(&writer, 1 << 20);
    Ok((reader, writer))
}
