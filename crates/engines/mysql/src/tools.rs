//! MariaDB's own programs, run next to the data.

use mainstay_drivers::{
    Result,
    engine::Node,
    runtime::{ToolCommand, ToolOutput},
};
use mainstay_engine_support::{arg as text, host_files, last_words};
use mainstay_model::{Error, ErrorCode};
use std::{
    collections::BTreeMap,
    io::{self, PipeReader, PipeWriter},
    path::{Path, PathBuf},
    time::Duration,
};

/// How long a tool may do nothing. What moves is waited for, however long all of it takes.
const STILL: Duration = Duration::from_secs(30 * 60);

/// What `mariadb-backup` says last, and only where all went well. Its exit status alone does not
/// tell.
const COMPLETED: &str = "completed OK!";

/// The root below which an installation lies: the server is in its `sbin`, the tools are in its
/// `bin`.
pub(super) fn base_dir(node: &Node) -> PathBuf {
    node.installed.bin_dir.parent().unwrap_or(Path::new("/usr")).to_owned()
}

pub(super) fn tool(node: &Node, name: &str, args: Vec<String>) -> Result<ToolCommand> {
    let places = [
        base_dir(node).join("bin"),
        node.installed.bin_dir.clone(),
        base_dir(node).join("scripts"),
    ];
    let Some(program) =
        places.iter().map(|dir| dir.join(name)).find(|program| host_files::is_file(program))
    else {
        let sentence = format!(
            "{name} is missing in {}; install the package that has it",
            places[0].display()
        );
        return Err(Error::failed(ErrorCode::ToolMissing, sentence));
    };
    Ok(ToolCommand { env: environment(node), timeout: STILL, ..node.tool_command(program, args) })
}

/// Messages are read by people and code alike: English and UTC whatever the host speaks.
pub(super) fn environment(node: &Node) -> BTreeMap<String, String> {
    let mut env = node.installed.env.clone();
    // The server starts programs of its own package to copy data to other nodes.
    let path = format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", text(&base_dir(node).join("bin")));
    env.extend(
        [("LC_ALL", "C"), ("TZ", "UTC"), ("PATH", path.as_str())]
            .map(|(k, v)| (k.to_string(), v.to_string())),
    );
    // A sandbox may not allow /tmp.
    env.extend(node.isolation.sandbox.as_ref().map(|_| ("TMPDIR".into(), text(&node.paths.run))));
    env
}

/// Turns every end but 0 into an error with the tool's own last words.
pub(super) fn succeeded(name: &str, node: &Node, out: ToolOutput) -> Result<ToolOutput> {
    if out.status == 0 {
        return Ok(out);
    }
    let said = last_words(&out);
    Err(Error::failed(
        ErrorCode::ToolFailed,
        format!("{name} for node {} failed (exit status {}): {said}", node.plan.name, out.status),
    ))
}

/// The same for `mariadb-backup`, which has to say that it came to its end.
pub(super) fn completed(node: &Node, out: ToolOutput) -> Result<ToolOutput> {
    if out.status != 0 && out.stderr.contains("Try increasing the innodb_log_file_size") {
        let sentence = "more was written than the redo log holds before it could be copied; increase innodb_log_file_size, or try \
                        again when fewer changes are written";
        return Err(Error::failed(
            ErrorCode::RedoLogTooSmall,
            format!("node {}: {sentence}", node.plan.name),
        ));
    }
    let out = succeeded("mariadb-backup", node, out)?;
    if out.stderr.trim_end().ends_with(COMPLETED) {
        return Ok(out);
    }
    let said = last_words(&out);
    Err(Error::failed(
        ErrorCode::ToolFailed,
        format!("mariadb-backup for node {} ended early: {said}", node.plan.name),
    ))
}

/// Runs statements on a directory that nobody serves, without a network and without accounts. One
/// is one line.
pub(super) async fn run_offline(node: &Node, data: &Path, statements: &[&str]) -> Result<()> {
    let datadir = format!("--datadir={}", text(data));
    let base = format!("--basedir={}", text(&base_dir(node)));
    // A server that starts deletes all temporary tables that it finds, also those of another one.
    let own = format!("--tmpdir={}", text(&node.paths.run));
    let mut exec = tool(
        node,
        "mariadbd",
        vec![
            "--no-defaults".into(),
            datadir,
            base,
            own,
            "--bootstrap".into(),
            "--skip-log-bin".into(),
        ],
    )?;
    exec.stdin = statements.iter().fold(String::new(), |all, s| all + s + ";\n").into_bytes();
    succeeded("mariadbd", node, node.runtime.exec(exec).await?).map(drop)
}

/// With the usual 64 KiB, a tool and its reader take turns instead of working side by side.
pub(super) fn large_pipe() -> io::Result<(PipeReader, PipeWriter)> {
    let (reader, writer) = io::pipe()?;
    let _ = rustix::pipe::fcntl_setpipe_size(&writer, 1 << 20);
    Ok((reader, writer))
}
