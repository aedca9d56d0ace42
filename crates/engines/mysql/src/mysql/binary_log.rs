//! Applies binary logs to restored data, and selects the logs between a clone and the consistency
//! point of a group backup.

use super::create_select;
use crate::{
    binlog::replay::has_memory_tables,
    connect::{LONG, Session, admin},
    login_file::LoginFile,
    tools::{succeeded, tool},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    files,
    runtime::{ToolCommand, ToolOutput, ToolStreams},
};
use mainstay_engine_support::arg as text;
use mainstay_model::{Error, ErrorCode};
use std::{
    fs::File,
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

/// The directory of the binary logs in a backup. No database's directory has this name, because the
/// server encodes `-` in file names.
pub(super) const DIRECTORY: &str = "binary-log";

const DOING: &str = "reading the place of its binary log";

/// Returns the name and size of the current binary log.
async fn end(session: &mut Session) -> Result<(String, u64)> {
    let status = session.named(DOING, "SHOW BINARY LOG STATUS").await?.unwrap_or_default();
    let place = || Some((status.get("File")?.clone(), status.get("Position")?.parse().ok()?));
    place().ok_or_else(|| {
        Error::failed(
            ErrorCode::NoPosition,
            "the server does not report the place of its binary log",
        )
    })
}

pub(super) async fn current(session: &mut Session) -> Result<String> {
    Ok(end(session).await?.0)
}

/// Returns the binary logs from `first` on. The last one comes with its current size, because it is
/// still growing.
pub(super) async fn since(
    session: &mut Session,
    first: &str,
) -> Result<Vec<(String, Option<u64>)>> {
    let (last, size) = end(session).await?;
    let names = session
        .rows(DOING, "SHOW BINARY LOGS")
        .await?
        .into_iter()
        .filter_map(|row| row.into_iter().next()?);
    let mut files: Vec<_> =
        names.skip_while(|name| name != first).map(|name| (name, None)).collect();
    let end = files.iter().position(|(name, _)| *name == last);
    let Some(end) = end else {
        return Err(Error::failed(
            ErrorCode::LogRemoved,
            format!("the binary log {first} was removed before the backup could read it"),
        ));
    };
    files.truncate(end + 1);
    files[end].1 = Some(size);
    Ok(files)
}

/// Applies a backup's binary logs, if it has any, to the running isolated instance.
pub(super) async fn replay(node: &Node) -> Result<()> {
    apply(node, &files(&node.paths.data.join(DIRECTORY))?, None).await
}

/// Applies binary logs to the running isolated instance, the last one up to the offset `stop`. The
/// server skips the transactions that it already has.
pub(super) async fn apply(node: &Node, logs: &[PathBuf], stop: Option<u64>) -> Result<()> {
    if logs.is_empty() {
        return Ok(());
    }
    let login = LoginFile::for_admin(node).await?;
    let mut read = vec!["--no-defaults".to_string()];
    if has_memory_tables(&mut admin(node).await?.patient()).await? {
        read.push("--idempotent".into());
    }
    read.extend(stop.map(|place| format!("--stop-position={place}")));
    read.extend(logs.iter().map(|log| text(log)));
    // The largest rows make the largest statements.
    let write = vec![login.argument(), "--binary-mode".into(), "--max-allowed-packet=1G".into()];
    let (filter_input, tool_output) = io::pipe()?;
    let (client_input, filter_output) = io::pipe()?;
    let filtering =
        tokio::task::spawn_blocking(move || create_select::split(filter_input, filter_output));
    let input = Some(File::from(OwnedFd::from(client_input)));
    let output = Some(File::from(OwnedFd::from(tool_output)));
    let reading = run(node, "mysqlbinlog", read, ToolStreams { input: None, output });
    let writing = run(node, "mysql", write, ToolStreams { input, output: None });
    let (read, written) = tokio::join!(reading, writing);
    // The client's error comes first, because `mysqlbinlog` then only reports a broken pipe.
    succeeded("mysql", node, written?)?;
    succeeded("mysqlbinlog", node, read?)?;
    Ok(filtering.await.map_err(Error::internal)??)
}

/// Runs a tool with a long timeout, because both tools wait for the server, and one statement may
/// take long.
async fn run(node: &Node, name: &str, args: Vec<String>, files: ToolStreams) -> Result<ToolOutput> {
    node.runtime
        .exec_with_streams(ToolCommand { timeout: LONG, ..tool(node, name, args)? }, files)
        .await
}

fn files(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = match files::read_dir(dir) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(vec![]),
        entries => entries?,
    };
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.sort();
    Ok(files)
}
