//! Pipes statements into the engine's command-line client, line by line through a filter.

use super::advice::Refusal;
use crate::{
    connect::LONG_TIMEOUT,
    dialect::{Vendor, dialect},
    login_file::LoginFile,
    tools::tool,
};
use mainstay_drivers::{
    Result,
    engine::Node,
    progress::Progress,
    runtime::{ToolCommand, ToolOutput, ToolStreams},
};
use mainstay_engine_support::migrating::{sanitize_server_message, unreadable};
use mainstay_model::{Error, ErrorCode, Sensitive};
use std::{
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Read, Write},
    os::fd::OwnedFd,
};

/// No server accepts a longer statement.
pub(super) const MAX_STATEMENT_BYTES: u64 = 1 << 30;

/// Lets a session of MySQL create the foreign keys to keys that are not unique, which 8.0 allowed,
/// and alter the tables that they refer to. Replicas and replays always allow that.
pub(super) const ALLOW_OLD_FOREIGN_KEYS: &str = "restrict_fk_on_non_standard_key = OFF";

/// Rewrites SQL text on its way to the client.
pub(super) trait Filter: Send + 'static {
    /// Filters one line, which has its line end unless it is the last.
    fn line(&mut self, line: &[u8], output: &mut impl Write) -> io::Result<()>;

    /// The most bytes that [`Filter::line`] gets at once.
    fn max_line_bytes(&self) -> u64 {
        MAX_STATEMENT_BYTES
    }

    /// Writes what was held back after the last line.
    fn finish(&mut self, _output: &mut impl Write) -> io::Result<()> {
        Ok(())
    }

    /// Returns the file for the client's output, which includes the server's warnings. `None`
    /// discards the output.
    fn client_output(&mut self) -> Option<File> {
        None
    }

    /// Whether the statements are definitions as a server has printed them. Their comments then
    /// reach the server, and their `TIMESTAMP` columns get no implicit defaults.
    fn has_printed_definitions(&self) -> bool {
        false
    }

    /// Whether this is a trial load into a scratch server. The client then goes on after errors,
    /// which are passed to [`Filter::record_refusals`].
    fn is_trial(&self) -> bool {
        false
    }

    fn record_refusals(&mut self, _refusals: Vec<Refusal>) {}
}

/// Returns the client's options that depend on the server and on the filter.
fn client_options(node: &Node, filter: &impl Filter) -> Vec<String> {
    let is_mysql = dialect(node).vendor == Vendor::MySql;
    let mut options: Vec<String> = vec![];
    let mut settings: Vec<&str> = vec![];
    settings.extend(is_mysql.then_some(ALLOW_OLD_FOREIGN_KEYS));
    if filter.has_printed_definitions() {
        options.push("--comments".into());
        settings.push("explicit_defaults_for_timestamp = ON");
    }
    if !settings.is_empty() {
        options.push(format!("--init-command=SET SESSION {}", settings.join(", ")));
    }
    if filter.is_trial() {
        options.push("--force".into());
        options.extend((!is_mysql).then(|| "--loose-skip-print-query-on-error".to_string()));
    }
    options
}

/// Returns the offset of the first occurrence of `needle`.
pub(super) fn find_bytes(text: &[u8], needle: &str) -> Option<usize> {
    text.windows(needle.len()).position(|window| window == needle.as_bytes())
}

/// Runs the client on `input` through `filter`, and returns the filter. In binary mode the client
/// obeys none of its own commands, such as those that start programs or read files.
pub(super) async fn feed_client<F: Filter>(
    node: &Node,
    login: &LoginFile,
    input: impl Read + Send + 'static,
    mut filter: F,
    progress: &Progress,
) -> Result<F> {
    let flags = [
        "--binary-mode",
        "--local-infile=0",
        "--skip-reconnect",
        "--max-allowed-packet=1G",
        "--default-character-set=utf8mb4",
    ];
    let client_output = filter.client_output();
    let warnings = client_output.as_ref().map(|_| "--show-warnings".into());
    let args = std::iter::once(login.argument())
        .chain(flags.map(String::from))
        .chain(warnings)
        .chain(client_options(node, &filter))
        .collect();
    let client = ToolCommand { timeout: LONG_TIMEOUT, ..tool(node, dialect(node).client, args)? };
    let (client_input, filter_output) = io::pipe()?;
    let progress = progress.clone();
    let filtering = tokio::task::spawn_blocking(move || {
        run_filter(input, &mut filter, filter_output, &progress).map(|()| filter)
    });
    // The results of a dump's `SELECT` statements are not needed, and may be of any size.
    #[allow(clippy::disallowed_methods, reason = "a device")]
    let output = Some(client_output.map_or_else(|| File::create("/dev/null"), Ok)?);
    let streams = ToolStreams { input: Some(File::from(OwnedFd::from(client_input))), output };
    let loaded = node.runtime.exec_with_streams(client, streams).await?;
    let refusals: Vec<Refusal> = loaded.stderr.lines().filter_map(Refusal::parse).collect();
    // A broken pipe only means that the client has exited, so its own error is reported then.
    match filtering.await.map_err(Error::internal)? {
        Err(e) if e.kind() != io::ErrorKind::BrokenPipe => Err(unreadable(e)),
        Ok(mut filter) if loaded.status == 0 || filter.is_trial() && !refusals.is_empty() => {
            filter.record_refusals(refusals);
            Ok(filter)
        }
        _ => Err(Error::failed(
            ErrorCode::EngineRefused,
            format!("the cluster refused a statement: {}", Sensitive(last_error(&loaded))),
        )),
    }
}

/// Runs the client on the output of a tool that reads from the source.
pub(super) async fn feed_client_from_tool<F: Filter>(
    node: &Node,
    tool: ToolCommand,
    login: &LoginFile,
    filter: F,
    progress: &Progress,
) -> Result<F> {
    let (input, output) = io::pipe()?;
    let reading = node.runtime.exec_with_streams(
        tool,
        ToolStreams { input: None, output: Some(File::from(OwnedFd::from(output))) },
    );
    let (read, fed) = tokio::join!(reading, feed_client(node, login, input, filter, progress));
    let read = read?;
    // If the client exits, the tool only fails with a broken pipe, so the client's error is
    // reported.
    let has_no_reader =
        read.status < 0 || read.stderr.contains("errno 32") || read.stderr.contains("Broken pipe");
    if read.status == 0 || has_no_reader && fed.is_err() {
        return fed;
    }
    Err(Error::unavailable(
        ErrorCode::SourceUnreachable,
        format!("reading from the source failed: {}", Sensitive(last_error(&read))),
    ))
}

/// Passes each line of `input` through the filter, and counts its bytes as progress.
fn run_filter(
    input: impl Read,
    filter: &mut impl Filter,
    output: impl Write,
    progress: &Progress,
) -> io::Result<()> {
    let mut input = BufReader::with_capacity(1 << 16, input);
    let mut output = BufWriter::with_capacity(1 << 16, output);
    let mut line = vec![];
    while input.by_ref().take(filter.max_line_bytes()).read_until(b'\n', &mut line)? > 0 {
        filter.line(&line, &mut output)?;
        progress.add(line.len() as u64);
        line.clear();
    }
    filter.finish(&mut output)?;
    output.flush()
}

/// Returns a tool's last error line. Some clients print the statement, with its data, before the
/// error.
fn last_error(output: &ToolOutput) -> String {
    let mut lines = output.stderr.lines().rev().filter(|line| !line.trim().is_empty());
    sanitize_server_message(
        lines
            .clone()
            .find(|line| line.starts_with("ERROR"))
            .or_else(|| lines.next())
            .unwrap_or("no output"),
    )
}
