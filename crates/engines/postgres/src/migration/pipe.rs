//! Passes what a tool reads from the source to one that writes to the cluster.

use super::login::{self, Login};
use crate::tools::{LONG_TIMEOUT, Tool};
use mainstay_drivers::{
    Result,
    engine::Node,
    runtime::{ToolOutput, ToolStreams},
};
use mainstay_engine_support::stderr_summary;
use mainstay_model::{Error, ErrorCode};
use std::{fs::File, io, os::fd::OwnedFd};

/// What belongs to the source's server and not to the database. Columnar tables become plain ones.
pub(super) const LEFT_OUT: [&str; 7] = [
    "--no-owner",
    "--no-privileges",
    "--no-publications",
    "--no-subscriptions",
    "--no-security-labels",
    "--no-tablespaces",
    "--no-table-access-method",
];

pub(crate) fn restore(node: &Node, more: &[&str]) -> Tool<'static> {
    let database = login::database(node);
    let args = [&["-w", "--exit-on-error", "-d", database][..], &LEFT_OUT, more]
        .concat()
        .into_iter()
        .map(String::from)
        .collect();
    Tool {
        name: "pg_restore",
        args,
        env: login::target(node),
        stdin: vec![],
        timeout: LONG_TIMEOUT,
    }
}

/// `which` are arguments of `pg_dump`.
pub(super) async fn copy_rows(
    node: &Node,
    from: Login,
    which: Vec<String>,
    into: Login,
) -> Result<()> {
    let args =
        ["-w", "-Fc", "-Z0", "--data-only"].map(String::from).into_iter().chain(which).collect();
    let dump = Tool { name: "pg_dump", args, env: from, stdin: vec![], timeout: LONG_TIMEOUT };
    pipe(node, dump, Tool { env: into, ..restore(node, &["--data-only"]) }).await
}

/// The rows pass from one tool to the other and never lie on the disk in between.
pub(crate) async fn pipe(node: &Node, reader: Tool<'_>, writer: Tool<'_>) -> Result<()> {
    let first = reader.name;
    let second = writer.name;
    let (input, output) = io::pipe()?;
    let input = File::from(OwnedFd::from(input));
    let output = File::from(OwnedFd::from(output));
    let reading = reader.run_with_streams(node, ToolStreams { input: None, output: Some(output) });
    let writing = writer.run_with_streams(node, ToolStreams { input: Some(input), output: None });
    let (read, written) = tokio::join!(reading, writing);
    let read = read?;
    let written = written?;
    // Where the second gives up, the first fails at its next write and has nothing more to say.
    let has_no_reader = read.status < 0 || stderr_summary(&read).contains("Broken pipe");
    if has_no_reader && written.status != 0 {
        return ended(second, &written);
    }
    ended(first, &read)?;
    ended(second, &written)
}

pub(super) fn ended(name: &str, out: &ToolOutput) -> Result<()> {
    match out.status {
        0 => Ok(()),
        status => Err(Error::failed(
            ErrorCode::ToolFailed,
            format!("{name} failed (exit status {status}): {}", stderr_summary(out)),
        )),
    }
}
