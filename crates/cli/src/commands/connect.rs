//! `mainstay cluster connect`: the console of an engine, on a terminal or for a script.

use super::{
    cluster,
    console::{
        keyboard::{Keyboard, KeyboardInput},
        renderer::ConsoleRenderer,
        statement::Statement,
    },
};
use crate::{
    args::cluster::Connect,
    exit::{Exit, Failure, Outcome},
    input::Lines,
    output::{self, Format, note},
    session::Session,
};
use mainstay_api_types::{
    ConsoleEnded, ConsoleError, ConsoleInput, ConsoleOpened, ConsoleOutput, ConsolePrompt, routes,
};
use mainstay_client::Terminal;
use mainstay_model::{Error, ErrorCode, ErrorKind, node::NodeRole};
use std::io::IsTerminal;
use tokio::{
    io::BufReader,
    signal::unix::{Signal, SignalKind, signal},
};

pub(crate) async fn run(session: &Session, args: Connect) -> Outcome<()> {
    if session.is_dry_run() {
        return Err(Failure::usage("--dry-run cannot be used with a console"));
    }
    if session.format() == Format::Yaml {
        return Err(Failure::usage("--output must be table or json for a console"));
    }
    let cluster = cluster::get(session, &args.name).await?;
    let primary = || {
        cluster
            .nodes
            .iter()
            .find(|node| node.role == NodeRole::Primary)
            .map(|node| node.name.clone())
    };
    let no_primary = || {
        Failure::new(
            Exit::Conflict,
            format!(
                "cluster {} has no primary at the moment; choose a node with --node",
                args.name
            ),
        )
    };
    let node = args.node.clone().or_else(primary).ok_or_else(no_primary)?;
    let is_interactive = session.format() == Format::Table
        && std::io::stdin().is_terminal()
        && std::io::stdout().is_terminal();
    // A user confirms statements that delete a table or more, unless `--yes` is given. A script
    // gets its results in full.
    let mode = if is_interactive {
        (!session.common.yes).then_some(("confirm", "true"))
    } else {
        Some(("full", "true"))
    };
    let request = routes::open_terminal(&args.name, &node)
        .with_query(mode.as_slice())
        .with_optional_query(&[("database", args.database.as_deref())]);
    let mut terminal = session.client.terminal(&request).await?;
    let ConsoleOutput::Opened(opened) = terminal.next().await?.ok_or_else(closed_early)? else {
        return Err(closed_early().into());
    };
    let interrupts = signal(SignalKind::interrupt()).map_err(Error::from)?;
    if is_interactive {
        run_interactive(terminal, &opened, interrupts).await
    } else {
        run_script(terminal, session.format(), interrupts).await
    }
}

fn closed_early() -> Error {
    Error::unavailable(
        ErrorCode::ServerUnreachable,
        "the server closed the console before it was ready",
    )
}

fn line(text: String) -> ConsoleInput {
    ConsoleInput::Line { text }
}

/// Converts the end of a console to an exit code. A normal close is not a failure.
fn exit_for(ended: &ConsoleEnded) -> Outcome<()> {
    let exit = match ended.code {
        ErrorCode::Closed => return Ok(()),
        ErrorCode::NotAllowed => Exit::NotAllowed,
        ErrorCode::ServerStops => Exit::Unreachable,
        _ => Exit::Failed,
    };
    Err(Failure::new(exit, ended.reason.clone()))
}

// ---- interactive ----

fn greeting(opened: &ConsoleOpened) -> String {
    let database =
        opened.database.as_ref().map(|name| format!(", database {name}")).unwrap_or_default();
    let role = if opened.writable { "read-write" } else { "read-only replica" };
    format!(
        "{} {} on node {} ({role}), user {}{database}. Type help for instructions; press Ctrl-D to leave.",
        opened.engine, opened.version, opened.node, opened.user
    )
}

/// Runs a console for a user at a terminal: prints the server's output, and sends what is typed.
async fn run_interactive(
    mut terminal: Terminal,
    opened: &ConsoleOpened,
    mut interrupts: Signal,
) -> Outcome<()> {
    note(greeting(opened));
    let mut keyboard = Keyboard::open()?;
    let mut renderer = ConsoleRenderer::default();
    // Whether the line editor waits for input. It then receives Ctrl-C itself.
    let mut is_typing = false;
    loop {
        tokio::select! {
            event = terminal.next() => match event {
                Ok(Some(ConsoleOutput::Prompt(prompt))) => {
                    if !is_typing {
                        keyboard.prompt(prompt.text);
                    }
                    is_typing = true;
                }
                Ok(Some(ConsoleOutput::Ended(ended))) => {
                    keyboard.restore_terminal(is_typing);
                    return exit_for(&ended);
                }
                Ok(Some(event)) => output::write_raw(renderer.render(&event))?,
                Ok(None) => {
                    keyboard.restore_terminal(is_typing);
                    return Ok(());
                }
                Err(e) => {
                    keyboard.restore_terminal(is_typing);
                    return Err(e.into());
                }
            },
            input = keyboard.next_input(), if is_typing => {
                is_typing = false;
                match input {
                    KeyboardInput::Line(text) => terminal.tell(&line(text)).await?,
                    KeyboardInput::Interrupted => terminal.tell(&ConsoleInput::Cancel).await?,
                    KeyboardInput::Ended => {
                        keyboard.restore_terminal(false);
                        return Ok(());
                    }
                }
            }
            _ = interrupts.recv(), if !is_typing => terminal.tell(&ConsoleInput::Cancel).await?,
        }
    }
}

// ---- from standard input ----

/// The server's response to one line of input.
enum LineOutcome {
    Prompt(ConsolePrompt),
    Failed(ConsoleError),
    Ended(ConsoleEnded),
}

/// Sends standard input line by line, and stops at the first error. The `more` of a prompt says
/// that the current statement is not complete yet.
async fn run_script(mut terminal: Terminal, format: Format, mut interrupts: Signal) -> Outcome<()> {
    let mut lines = Lines::new(BufReader::new(tokio::io::stdin()));
    let is_terminal = std::io::stdout().is_terminal();
    let mut printer = ConsolePrinter {
        format,
        is_terminal,
        renderer: ConsoleRenderer::default(),
        statement: Statement::default(),
    };
    let mut last_prompt = match printer.print_until_prompt(&mut terminal, &mut interrupts).await? {
        LineOutcome::Prompt(prompt) => prompt,
        LineOutcome::Failed(e) => return Err(statement_failure(&e)),
        LineOutcome::Ended(ended) => return exit_for(&ended),
    };
    let unreadable = |e: Error| Failure::usage(format!("standard input: {}", e.message));
    loop {
        let next = tokio::select! {
            next = lines.next() => next.map_err(unreadable)?,
            _ = interrupts.recv() => return Err(Failure::new(Exit::Interrupted, "interrupted")),
        };
        let is_final_semicolon = next.is_none();
        let text = match next {
            Some(text) => text,
            // The last statement is run even if it has no semicolon.
            None if last_prompt.more => ";".into(),
            None => return Ok(()),
        };
        terminal.tell(&line(text)).await?;
        match printer.print_until_prompt(&mut terminal, &mut interrupts).await? {
            LineOutcome::Prompt(prompt) if is_final_semicolon && prompt.more => {
                return Err(Failure::usage(
                    "the last statement is incomplete: a quote, comment or parenthesis is not closed",
                ));
            }
            LineOutcome::Prompt(prompt) => last_prompt = prompt,
            LineOutcome::Failed(e) => return Err(statement_failure(&e)),
            LineOutcome::Ended(ended) => return exit_for(&ended),
        }
    }
}

/// Converts a statement's error to an exit code. The message is empty, because the error was
/// already printed.
fn statement_failure(e: &ConsoleError) -> Failure {
    let exit = if e.code.as_deref() == Some("refused") {
        Exit::from_error(&Error::new(ErrorKind::Conflict, ErrorCode::Refused, ""))
    } else {
        Exit::Failed
    };
    Failure::new(exit, String::new())
}

/// Prints the console's output for a script, as text or as one line of JSON for each statement.
struct ConsolePrinter {
    format: Format,
    /// Whether standard output is a terminal.
    is_terminal: bool,
    renderer: ConsoleRenderer,
    statement: Statement,
}

impl ConsolePrinter {
    /// Prints all output up to the next prompt. If the output had errors, the first one is returned
    /// in place of the prompt. Ctrl-C cancels the running statement.
    async fn print_until_prompt(
        &mut self,
        terminal: &mut Terminal,
        interrupts: &mut Signal,
    ) -> Outcome<LineOutcome> {
        let mut error = None;
        loop {
            let event = tokio::select! {
                event = terminal.next() => event?,
                _ = interrupts.recv() => {
                    terminal.tell(&ConsoleInput::Cancel).await?;
                    continue;
                }
            };
            match event {
                Some(ConsoleOutput::Prompt(prompt)) => {
                    return Ok(error.map_or(LineOutcome::Prompt(prompt), LineOutcome::Failed));
                }
                Some(ConsoleOutput::Ended(ended)) => return Ok(LineOutcome::Ended(ended)),
                None => {
                    return Err(Error::unavailable(
                        ErrorCode::ServerUnreachable,
                        "the server closed the console without a reason",
                    )
                    .into());
                }
                Some(event) => {
                    if let Some(e) = error_in(&event) {
                        error.get_or_insert(e);
                    }
                    let (stdout, stderr) = self.split_output(event);
                    if !stderr.is_empty() {
                        note(stderr.trim_end());
                    }
                    output::write_raw(stdout)?;
                }
            }
        }
    }

    /// Splits an output into its parts for standard output and standard error, so that the file of
    /// an export contains only data.
    fn split_output(&mut self, event: ConsoleOutput) -> (Vec<u8>, String) {
        if self.format != Format::Table {
            let stderr = if error_in(&event).is_some() {
                self.renderer.render(&event)
            } else {
                String::new()
            };
            return (
                self.statement
                    .push(event)
                    .map(|json| output::clean_json(&format!("{json}\n")).into())
                    .unwrap_or_default(),
                stderr,
            );
        }
        match event {
            ConsoleOutput::Data { bytes } if !self.is_terminal => (bytes, String::new()),
            ConsoleOutput::Error(_) | ConsoleOutput::Notice { .. } => {
                (vec![], self.renderer.render(&event))
            }
            ConsoleOutput::Done(mut done) => {
                // `cut` says why the result is incomplete. It always goes to standard error.
                let cut = done.cut.take().unwrap_or_default();
                let is_export = done.tag.as_deref().is_some_and(|tag| tag.starts_with("COPY "));
                let end = self.renderer.render(&ConsoleOutput::Done(done));
                if is_export { (vec![], end + &cut) } else { (end.into(), cut) }
            }
            event => (self.renderer.render(&event).into(), String::new()),
        }
    }
}

/// Returns the error in an output. A truncated result is an error too, as a script would take it
/// for the whole.
fn error_in(event: &ConsoleOutput) -> Option<ConsoleError> {
    match event {
        ConsoleOutput::Error(e) => Some(e.clone()),
        ConsoleOutput::Done(done) => {
            done.cut.clone().map(|message| ConsoleError { message, ..ConsoleError::default() })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_api_types::{ConsoleColumn, ConsoleDone};

    fn printer_for(format: Format, is_terminal: bool) -> ConsolePrinter {
        ConsolePrinter {
            format,
            is_terminal,
            renderer: ConsoleRenderer::default(),
            statement: Statement::default(),
        }
    }

    fn done(tag: &str, cut: Option<&str>) -> ConsoleOutput {
        ConsoleOutput::Done(ConsoleDone {
            tag: Some(tag.into()),
            cut: cut.map(Into::into),
            ..ConsoleDone::default()
        })
    }

    #[test]
    fn an_export_has_its_bytes_and_nothing_else() {
        let row = b"1\t\xff\x1b\n";
        let copied = || ConsoleOutput::Data { bytes: row.into() };
        let mut file = printer_for(Format::Table, false);
        assert_eq!(
            file.split_output(done("INSERT 0 1", None)),
            ("INSERT 0 1\n".into(), String::new())
        );
        assert_eq!(file.split_output(copied()), (row.into(), String::new()));
        assert_eq!(
            file.split_output(ConsoleOutput::notice("careful")),
            (vec![], "careful\n".into())
        );
        assert_eq!(file.split_output(done("COPY 1", None)), (vec![], "COPY 1\n".into()));
        assert_eq!(
            printer_for(Format::Table, true).split_output(copied()).0,
            "1\t\u{fffd}\u{fffd}\n".as_bytes(),
            "a terminal is not steered"
        );
    }

    #[test]
    fn a_value_in_json_does_not_control_the_terminal() {
        let value = "a\u{9b}2J\u{202e}b";
        let mut printer = printer_for(Format::Json, true);
        printer.split_output(ConsoleOutput::Text { text: value.into() });
        let (stdout, _) = printer.split_output(done("SELECT 1", None));
        assert!(stdout.is_ascii() && stdout.ends_with(b"\n"), "{stdout:?}");
        let parsed: serde_json::Value = serde_json::from_slice(&stdout).unwrap();
        assert_eq!(parsed["text"][0], value);
    }

    #[test]
    fn an_incomplete_result_is_a_failure() {
        for format in [Format::Table, Format::Json] {
            let mut printer = printer_for(format, false);
            printer.split_output(ConsoleOutput::Columns {
                columns: vec![ConsoleColumn { name: "a".into(), r#type: None, numeric: true }],
            });
            let end = done("SELECT 1", Some("truncated: a row is too large"));
            assert_eq!(error_in(&end).unwrap().message, "truncated: a row is too large");
            let (_, stderr) = printer.split_output(end);
            assert!(stderr.contains("truncated"), "{stderr}");
        }
        assert!(error_in(&done("SELECT 1", None)).is_none());
    }
}
