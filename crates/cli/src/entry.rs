//! The entry points of the command line: parsing the arguments, running a command against a
//! server, and reporting the outcome.

use crate::{
    advice,
    args::{Args, Command, Common, cluster, node},
    commands,
    exit::{Exit, Failure, Outcome, to_exit},
    flags,
    output::{self, note},
    project_hint,
    session::Session,
};
use futures::future::LocalBoxFuture;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// Parses the arguments of this process. If they ask for help or are wrong, it prints that and
/// returns the exit code.
pub fn parse_args(version: &'static str) -> Result<Args, Exit> {
    Args::read(std::env::args_os().collect(), version).map_err(|e| print_usage(&e))
}

/// Prints help to standard output. A mistake goes to standard error, without the control characters
/// that it may quote.
fn print_usage(e: &clap::Error) -> Exit {
    let text = e.render().to_string();
    if e.use_stderr() {
        note(text.trim_end());
        return Exit::Usage;
    }
    let _ = output::write(&text);
    Exit::Done
}

/// Prints the error of a command that has failed, and returns the exit code.
pub fn report(outcome: Outcome) -> Exit {
    match outcome {
        Ok(exit) => exit,
        Err(failure) => {
            let message = match &failure.field {
                Some(field) => {
                    flags::describe_refused_field(std::env::args_os(), field, &failure.message)
                }
                None => failure.message,
            };
            if !message.is_empty() {
                note(format!("error: {}", message.replace('\n', " ")));
            }
            failure.exit
        }
    }
}

/// Runs a command that talks to a server, until it ends, `--timeout` passes or Ctrl-C is pressed.
pub fn run(common: Common, command: Command) -> LocalBoxFuture<'static, Outcome> {
    Box::pin(run_until_stopped(common, command))
}

async fn run_until_stopped(common: Common, command: Command) -> Outcome {
    if let Some(project) = &common.project {
        advice::set_project(project);
    }
    let timeout = common.timeout;
    let session = Session::open(common)?;
    // A console handles Ctrl-C itself, and cancels the running statement.
    let is_console =
        matches!(&command, Command::Cluster(cluster::Cluster { verb: cluster::Verb::Connect(_) }));
    let follows_log = matches!(
        &command,
        Command::Node(node::Node { verb: node::Verb::Logs(logs) }) if logs.follow
    );
    tokio::select! {
        outcome = run_with_project_hint(&session, command) => outcome,
        () = wait_for_signal(), if follows_log => Ok(Exit::Done),
        () = wait_for_signal(), if !is_console && !follows_log => Err(interrupted(&session)),
        () = wait_for_timeout(timeout) => Err(timed_out(&session)),
    }
}

/// Runs the command. If something is not found, the error names the project that was searched.
async fn run_with_project_hint(session: &Session, command: Command) -> Outcome {
    let searches_project = project_hint::searches_project(&command);
    let mut outcome = Box::pin(commands::run(session, command)).await;
    if let Err(failure) = &mut outcome
        && failure.exit == Exit::NotFound
        && searches_project
        && let Some(used) = project_hint::used_project(session).await
    {
        failure.message.push_str(&used.hint);
    }
    to_exit(outcome)
}

fn interrupted(session: &Session) -> Failure {
    let message = match session.started_operation() {
        Some(id) => format!("interrupted; {}", operation_continues(&id)),
        None => "interrupted; no operation was started".into(),
    };
    Failure::new(Exit::Interrupted, message)
}

fn timed_out(session: &Session) -> Failure {
    let message = match session.started_operation() {
        Some(id) => format!("timed out; {}", operation_continues(&id)),
        None => "timed out before the server answered".into(),
    };
    Failure::new(Exit::TimedOut, message)
}

fn operation_continues(id: &str) -> String {
    format!(
        "operation {id} continues; to follow it: mainstay operation watch {id}; to cancel it: mainstay operation cancel {id}"
    )
}

async fn wait_for_timeout(timeout: Option<Duration>) {
    match timeout {
        Some(time) => tokio::time::sleep(time).await,
        None => std::future::pending().await,
    }
}

/// Waits for SIGINT or SIGTERM. If their handlers cannot be installed, it never returns.
async fn wait_for_signal() {
    match (signal(SignalKind::interrupt()), signal(SignalKind::terminate())) {
        (Ok(mut int), Ok(mut term)) => {
            tokio::select! { _ = int.recv() => {}, _ = term.recv() => {} }
        }
        _ => std::future::pending().await,
    }
}
