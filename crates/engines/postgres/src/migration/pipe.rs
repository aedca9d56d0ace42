//! Pipes the output of a tool that reads the source into one that writes to the cluster.

use super::login::{self, Login};
use crate::tools::{LONG_TIMEOUT, Tool};
use mainstay_drivers::{
    Result,
    engine::Node,
    runtime::{ToolOutput, ToolStreams},
};
use mainstay_engine_support::{migrating::sanitize_server_message, stderr_summary};
use mainstay_model::{Error, ErrorCode, Sensitive};
use std::{fs::File, io, os::fd::OwnedFd};

/// The options that leave out what belongs to the source's server and not to the database. Columnar
/// tables become plain ones.
pub(super) const EXCLUDE_OPTIONS: [&str; 7] = [
    "--no-owner",
    "--no-privileges",
    "--no-publications",
    "--no-subscriptions",
    "--no-security-labels",
    "--no-tablespaces",
    "--no-table-access-method",
];

/// Builds a `pg_restore` that writes to the cluster's database with the rights of its user.
pub(crate) fn restore_tool(node: &Node, extra_args: &[&str]) -> Tool<'static> {
    let database = login::database(node);
    let args = [&["-w", "-d", database][..], &EXCLUDE_OPTIONS, extra_args]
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

/// Copies the rows that the arguments of `pg_dump` in `selection` select.
pub(super) async fn copy_rows(
    node: &Node,
    from: Login,
    selection: Vec<String>,
    into: Login,
) -> Result<()> {
    let args = ["-w", "-Fc", "-Z0", "--data-only"]
        .map(String::from)
        .into_iter()
        .chain(selection)
        .collect();
    let dump = Tool { name: "pg_dump", args, env: from, stdin: vec![], timeout: LONG_TIMEOUT };
    pipe(node, dump, Tool { env: into, ..restore_tool(node, &["--data-only", "--exit-on-error"]) })
        .await
}

/// Runs both tools, so that the rows pass between them without being written to the disk.
pub(crate) async fn pipe(node: &Node, reader: Tool<'_>, writer: Tool<'_>) -> Result<()> {
    let reader_name = reader.name;
    let writer_name = writer.name;
    let (input, output) = io::pipe()?;
    let input = File::from(OwnedFd::from(input));
    let output = File::from(OwnedFd::from(output));
    let reading = reader.run_with_streams(node, ToolStreams { input: None, output: Some(output) });
    let writing = writer.run_with_streams(node, ToolStreams { input: Some(input), output: None });
    let (read, written) = tokio::join!(reading, writing);
    let read = read?;
    let written = written?;
    // If the writer fails, the reader is killed by a signal (a negative status) or fails at its
    // next write, and its error adds nothing.
    let is_pipe_broken = read.status < 0 || stderr_summary(&read).contains("Broken pipe");
    if is_pipe_broken && written.status != 0 {
        return check_exit(writer_name, &written);
    }
    check_exit(reader_name, &read)?;
    check_exit(writer_name, &written)
}

pub(super) fn check_exit(name: &str, out: &ToolOutput) -> Result<()> {
    match out.status {
        0 => Ok(()),
        status => Err(Error::failed(
            ErrorCode::ToolFailed,
            format!("{name} failed (exit status {status}): {}", Sensitive(first_error(out))),
        )),
    }
}

/// Returns the first error of `pg_dump` or `pg_restore`, with its details and the start of its
/// statement. The end of their output has only the rest of that statement.
fn first_error(out: &ToolOutput) -> String {
    let Some((_, error)) = out.stderr.split_once(": error: ") else { return stderr_summary(out) };
    let (report, statement) = error.split_once("Command was: ").unwrap_or((error, ""));
    let lines = report.lines().map(str::trim).filter(|line| !line.is_empty() && *line != "^");
    // A string in the statement may be a password.
    let heading = statement.split(['\n', '\'']).next().filter(|heading| !heading.is_empty());
    let parts: Vec<&str> =
        lines.filter(|line| !line.starts_with("LINE ")).take(3).chain(heading).collect();
    sanitize_server_message(&parts.join("; "))
}
