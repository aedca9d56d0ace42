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

pub(crate) async fn run(s: &Session, a: Connect) -> Outcome {
    if s.is_dry_run() {
        return Err(Failure::usage("--dry-run cannot be used with a console"));
    }
    if s.format() == Format::Yaml {
        return Err(Failure::usage("--output must be table or json for a console"));
    }
    let found = cluster::get(s, &a.name).await?;
    let primary =
        || found.nodes.iter().find(|n| n.role == NodeRole::Primary).map(|n| n.name.clone());
    let none = || {
        Failure::new(
            Exit::Conflict,
            format!("cluster {} has no primary at the moment; choose a node with --node", a.name),
        )
    };
    let node = a.node.clone().or_else(primary).ok_or_else(none)?;
    let is_typed = s.format() == Format::Table
        && std::io::stdin().is_terminal()
        && std::io::stdout().is_terminal();
    let mode = if is_typed {
        (!s.common.yes).then_some(("confirm", "true"))
    } else {
        Some(("full", "true"))
    };
    let query = Vec::from_iter(
        mode.into_iter().chain(a.database.as_deref().map(|name| ("database", name))),
    );
    let mut terminal =
        s.client.terminal(&routes::open_terminal(&a.name, &node).with_query(&query)).await?;
    let ConsoleOutput::Opened(opened) = terminal.next().await?.ok_or_else(cut)? else {
        return Err(cut().into());
    };
    let interrupts = signal(SignalKind::interrupt()).map_err(Error::from)?;
    if is_typed {
        by_hand(terminal, &opened, interrupts).await
    } else {
        script(terminal, s.format(), interrupts).await
    }
}

fn cut() -> Error {
    Error::unavailable(
        ErrorCode::ServerUnreachable,
        "the server closed the console before it was ready",
    )
}

fn line(text: String) -> ConsoleInput {
    ConsoleInput::Line { text }
}

/// How it ended, as an exit code. Leaving is no failure, and neither is being sent away for the
/// night.
fn over(ended: &ConsoleEnded) -> Outcome {
    let exit = match ended.code {
        ErrorCode::Closed => return Ok(Exit::Done),
        ErrorCode::NotAllowed => Exit::NotAllowed,
        ErrorCode::ServerStops => Exit::Unreachable,
        _ => Exit::Failed,
    };
    Err(Failure::new(exit, ended.reason.clone()))
}

// ---- a person ----

fn greeting(o: &ConsoleOpened) -> String {
    let place = o.database.as_ref().map(|d| format!(", database {d}")).unwrap_or_default();
    let role = if o.writable { "read-write" } else { "read-only replica" };
    format!(
        "{} {} on node {} ({role}), user {}{place}. Type help for instructions; press Ctrl-D to leave.",
        o.engine, o.version, o.node, o.user
    )
}

async fn by_hand(
    mut terminal: Terminal,
    opened: &ConsoleOpened,
    mut interrupts: Signal,
) -> Outcome {
    note(greeting(opened));
    let mut keyboard = Keyboard::open()?;
    let mut paper = ConsoleRenderer::default();
    let mut types = false;
    loop {
        tokio::select! {
            said = terminal.next() => match said {
                Ok(Some(ConsoleOutput::Prompt(prompt))) => {
                    if !types {
                        keyboard.ask(prompt.text);
                    }
                    types = true;
                }
                Ok(Some(ConsoleOutput::Ended(ended))) => {
                    keyboard.leave(types);
                    return over(&ended);
                }
                Ok(Some(said)) => output::write_raw(paper.of(&said))?,
                Ok(None) => {
                    keyboard.leave(types);
                    return Ok(Exit::Done);
                }
                Err(e) => {
                    keyboard.leave(types);
                    return Err(e.into());
                }
            },
            typed = keyboard.typed(), if types => {
                types = false;
                match typed {
                    KeyboardInput::Line(text) => terminal.tell(&line(text)).await?,
                    KeyboardInput::Interrupted => terminal.tell(&ConsoleInput::Cancel).await?,
                    KeyboardInput::Ended => {
                        keyboard.leave(false);
                        return Ok(Exit::Done);
                    }
                }
            }
            _ = interrupts.recv(), if !types => terminal.tell(&ConsoleInput::Cancel).await?,
        }
    }
}

// ---- a script ----

/// What one line, or the end of the input, came to.
enum LineOutcome {
    Prompt(ConsolePrompt),
    Failed(ConsoleError),
    Ended(ConsoleEnded),
}

async fn script(mut terminal: Terminal, format: Format, mut interrupts: Signal) -> Outcome {
    let mut lines = Lines::new(BufReader::new(tokio::io::stdin()));
    let is_shown = std::io::stdout().is_terminal();
    let mut out = ConsolePrinter {
        format,
        is_shown,
        paper: ConsoleRenderer::default(),
        statement: Statement::default(),
    };
    let mut at = match out.until_prompt(&mut terminal, &mut interrupts).await? {
        LineOutcome::Prompt(prompt) => prompt,
        LineOutcome::Failed(e) => return Err(failed(&e)),
        LineOutcome::Ended(ended) => return over(&ended),
    };
    let unread = |e: Error| Failure::usage(format!("standard input: {}", e.message));
    loop {
        let next = tokio::select! {
            next = lines.next() => next.map_err(unread)?,
            _ = interrupts.recv() => return Err(Failure::new(Exit::Interrupted, "interrupted")),
        };
        let text = match next {
            Some(text) => text,
            // What has no semicolon at its end is meant all the same.
            None if at.more => ";".into(),
            None => return Ok(Exit::Done),
        };
        let was_end = text == ";" && at.more;
        terminal.tell(&line(text)).await?;
        match out.until_prompt(&mut terminal, &mut interrupts).await? {
            LineOutcome::Prompt(prompt) if was_end && prompt.more => {
                return Err(Failure::usage(
                    "the last statement is incomplete: a quote, comment or parenthesis is not closed",
                ));
            }
            LineOutcome::Prompt(prompt) => at = prompt,
            LineOutcome::Failed(e) => return Err(failed(&e)),
            LineOutcome::Ended(ended) => return over(&ended),
        }
    }
}

fn failed(e: &ConsoleError) -> Failure {
    let exit = if e.code.as_deref() == Some("refused") {
        Exit::of(&Error::new(ErrorKind::Conflict, ErrorCode::Refused, ""))
    } else {
        Exit::Failed
    };
    Failure::new(exit, String::new())
}

struct ConsolePrinter {
    format: Format,
    /// Whether standard output is a terminal.
    is_shown: bool,
    paper: ConsoleRenderer,
    statement: Statement,
}

impl ConsolePrinter {
    async fn until_prompt(
        &mut self,
        terminal: &mut Terminal,
        interrupts: &mut Signal,
    ) -> Outcome<LineOutcome> {
        let mut error = None;
        loop {
            let said = tokio::select! {
                said = terminal.next() => said?,
                _ = interrupts.recv() => {
                    terminal.tell(&ConsoleInput::Cancel).await?;
                    continue;
                }
            };
            match said {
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
                Some(said) => {
                    if let Some(e) = failure(&said) {
                        error.get_or_insert(e);
                    }
                    let (out, beside) = self.printed(said);
                    if !beside.is_empty() {
                        note(beside.trim_end());
                    }
                    output::write_raw(out)?;
                }
            }
        }
    }

    /// What belongs on standard output and what on standard error, so that the file of an export
    /// has nothing else in it.
    fn printed(&mut self, said: ConsoleOutput) -> (Vec<u8>, String) {
        if self.format != Format::Table {
            let beside =
                if failure(&said).is_some() { self.paper.of(&said) } else { String::new() };
            return (
                self.statement
                    .hear(said)
                    .map(|whole| format!("{whole}\n").into())
                    .unwrap_or_default(),
                beside,
            );
        }
        match said {
            ConsoleOutput::Data { bytes } if !self.is_shown => (bytes, String::new()),
            ConsoleOutput::Error(_) | ConsoleOutput::Notice { .. } => {
                (vec![], self.paper.of(&said))
            }
            ConsoleOutput::Done(mut done) => {
                let cut = done.cut.take().unwrap_or_default();
                let is_export = done.tag.as_deref().is_some_and(|tag| tag.starts_with("COPY "));
                let end = self.paper.of(&ConsoleOutput::Done(done));
                if is_export { (vec![], end + &cut) } else { (end.into(), cut) }
            }
            said => (self.paper.of(&said).into(), String::new()),
        }
    }
}

/// An incomplete result is a failure too: a script would take it for the whole.
fn failure(said: &ConsoleOutput) -> Option<ConsoleError> {
    match said {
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

    fn out(format: Format, is_shown: bool) -> ConsolePrinter {
        ConsolePrinter {
            format,
            is_shown,
            paper: ConsoleRenderer::default(),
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
        let mut file = out(Format::Table, false);
        assert_eq!(file.printed(done("INSERT 0 1", None)), ("INSERT 0 1\n".into(), String::new()));
        assert_eq!(file.printed(copied()), (row.into(), String::new()));
        assert_eq!(file.printed(ConsoleOutput::notice("careful")), (vec![], "careful\n".into()));
        assert_eq!(file.printed(done("COPY 1", None)), (vec![], "COPY 1\n".into()));
        assert_eq!(
            out(Format::Table, true).printed(copied()).0,
            "1\t\u{fffd}\u{fffd}\n".as_bytes(),
            "a terminal is not steered"
        );
    }

    #[test]
    fn an_incomplete_result_is_a_failure() {
        for format in [Format::Table, Format::Json] {
            let mut out = out(format, false);
            out.printed(ConsoleOutput::Columns {
                columns: vec![ConsoleColumn { name: "a".into(), r#type: None, numeric: true }],
            });
            let end = done("SELECT 1", Some("truncated: a row is too large"));
            assert_eq!(failure(&end).unwrap().message, "truncated: a row is too large");
            let (_, beside) = out.printed(end);
            assert!(beside.contains("truncated"), "{beside}");
        }
        assert!(failure(&done("SELECT 1", None)).is_none());
    }
}
