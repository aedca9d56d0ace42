//! Applies binary logs to restored data, and selects the logs between a clone and the consistency
//! point of a group backup.

use super::create_select;
use crate::{
    binlog::{exec_mode::ModeSwitch, refusal},
    connect::{LONG_TIMEOUT, Session, admin_session},
    login_file::LoginFile,
    tools::{require_success, tool},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    files,
    runtime::{ToolCommand, ToolOutput, ToolStreams},
};
use mainstay_engine_support::arg;
use mainstay_model::{Error, ErrorCode};
use std::{
    fs::File,
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

/// The directory of the binary logs in a backup. No database's directory has this name, because the
/// server encodes `-` in file names.
pub(super) const BINLOG_DIR: &str = "binary-log";

const ACTION: &str = "reading the place of its binary log";

/// Returns the name and size of the current binary log.
async fn current_end(session: &mut Session) -> Result<(String, u64)> {
    let status = session.named_row(ACTION, "SHOW BINARY LOG STATUS").await?.unwrap_or_default();
    let position = || Some((status.get("File")?.clone(), status.get("Position")?.parse().ok()?));
    position().ok_or_else(|| {
        Error::failed(
            ErrorCode::NoPosition,
            "the server does not report the place of its binary log",
        )
    })
}

pub(super) async fn current_file(session: &mut Session) -> Result<String> {
    Ok(current_end(session).await?.0)
}

/// Returns the binary logs from `first` on. The last one comes with its current size, because it is
/// still growing.
pub(super) async fn files_since(
    session: &mut Session,
    first: &str,
) -> Result<Vec<(String, Option<u64>)>> {
    let (last, size) = current_end(session).await?;
    let names = session
        .rows(ACTION, "SHOW BINARY LOGS")
        .await?
        .into_iter()
        .filter_map(|row| row.into_iter().next()?);
    let mut files: Vec<_> =
        names.skip_while(|name| name != first).map(|name| (name, None)).collect();
    let last_index = files.iter().position(|(name, _)| *name == last);
    let Some(last_index) = last_index else {
        return Err(Error::failed(
            ErrorCode::LogRemoved,
            format!("the binary log {first} was removed before the backup could read it"),
        ));
    };
    files.truncate(last_index + 1);
    files[last_index].1 = Some(size);
    Ok(files)
}

/// Applies a backup's binary logs, if it has any, to the running isolated instance.
pub(super) async fn replay(node: &Node) -> Result<()> {
    apply(node, &sorted_files(&node.paths.data.join(BINLOG_DIR))?, None).await
}

/// Applies binary logs to the running isolated instance, the last one up to the offset `stop`. The
/// server skips the transactions that it already has.
pub(super) async fn apply(node: &Node, logs: &[PathBuf], stop: Option<u64>) -> Result<()> {
    if logs.is_empty() {
        return Ok(());
    }
    let login = LoginFile::for_admin(node).await?;
    let mut session = admin_session(node).await?.with_long_timeout();
    let switch = ModeSwitch::new(node, &mut session).await?;
    let mut reader_args = vec!["--no-defaults".to_string()];
    reader_args.extend(stop.map(|offset| format!("--stop-position={offset}")));
    reader_args.extend(logs.iter().map(|log| arg(log)));
    // The largest rows make the largest statements.
    let client_args =
        vec![login.argument(), "--binary-mode".into(), "--max-allowed-packet=1G".into()];
    // The SQL of `mysqlbinlog` reaches the client through two filters: `create_select` splits
    // `CREATE TABLE … SELECT`, and `ModeSwitch` works around a bug of multi-table deletes.
    let (filter_input, tool_output) = io::pipe()?;
    let (switch_input, filter_output) = io::pipe()?;
    let (client_input, switch_output) = io::pipe()?;
    let filtering =
        tokio::task::spawn_blocking(move || create_select::split(filter_input, filter_output));
    let input = Some(File::from(OwnedFd::from(client_input)));
    let output = Some(File::from(OwnedFd::from(tool_output)));
    let reading = run_tool(node, "mysqlbinlog", reader_args, ToolStreams { input: None, output });
    let writing = run_tool(node, "mysql", client_args, ToolStreams { input, output: None });
    let switching = switch.run(switch_input, switch_output);
    let (read, switched, written) = tokio::join!(reading, switching, writing);
    // The client's error comes first, because `mysqlbinlog` then only reports a broken pipe.
    let written = written?;
    if let Some(refusal) = written.stderr.lines().find_map(refusal::refusal) {
        return Err(refusal);
    }
    require_success("mysql", node, written)?;
    require_success("mysqlbinlog", node, read?)?;
    switched?;
    Ok(filtering.await.map_err(Error::internal)??)
}

/// Runs a tool with a long timeout, because both tools wait for the server, and one statement may
/// take long.
async fn run_tool(
    node: &Node,
    name: &str,
    args: Vec<String>,
    streams: ToolStreams,
) -> Result<ToolOutput> {
    node.runtime
        .exec_with_streams(
            ToolCommand { timeout: LONG_TIMEOUT, ..tool(node, name, args)? },
            streams,
        )
        .await
}

fn sorted_files(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = match files::read_dir(dir) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(vec![]),
        entries => entries?,
    };
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.sort();
    Ok(files)
}
