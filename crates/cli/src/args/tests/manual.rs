//! The argument parser accepts every command that the manual shows or a message advises.

use crate::args::Args;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use std::{ffi::OsString, process::Command};

#[derive(serde::Deserialize)]
struct Example {
    place: String,
    arguments: Vec<String>,
    /// Whether the example has all its values. The prose also names commands without them.
    is_whole: bool,
}

#[allow(
    clippy::disallowed_methods,
    reason = "the test parses what the script of the area `manual` finds"
)]
fn examples() -> Vec<Example> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/manual/examples.py");
    let output = Command::new("python3").arg(script).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn is_only_incomplete(error: &clap::Error) -> bool {
    match error.kind() {
        ErrorKind::InvalidValue => {
            matches!(error.get(ContextKind::InvalidValue), Some(ContextValue::String(value)) if value.is_empty())
        }
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => true,
        _ => false,
    }
}

fn refusal(example: &Example) -> Option<String> {
    let line = std::iter::once("mainstay").chain(example.arguments.iter().map(String::as_str));
    let error = Args::read(line.map(OsString::from).collect(), "1.0.0").err()?;
    let is_accepted = !error.use_stderr() || (!example.is_whole && is_only_incomplete(&error));
    (!is_accepted)
        .then(|| format!("{}: mainstay {}\n{error}", example.place, example.arguments.join(" ")))
}

#[test]
fn every_example_is_accepted() {
    let examples = examples();
    assert!(
        examples.iter().filter(|example| example.is_whole).count() > 250,
        "the script misses examples"
    );
    let refusals: Vec<String> = examples.iter().filter_map(refusal).collect();
    assert!(refusals.is_empty(), "{}", refusals.join("\n"));
}

#[test]
fn every_advised_command_is_accepted() {
    let example = |action: mainstay_model::Action| Example {
        place: format!("{:?}", action.kind),
        arguments: action.command.split(' ').skip(1).map(String::from).collect(),
        is_whole: false,
    };
    let examples: Vec<Example> =
        mainstay_model::action::samples().into_iter().map(example).collect();
    let refusals: Vec<String> = examples.iter().filter_map(refusal).collect();
    assert!(refusals.is_empty(), "{}", refusals.join("\n"));
}

#[test]
fn a_wrong_example_is_refused() {
    let is_refused = |line: &str, is_whole: bool| {
        let arguments = line.split(' ').map(String::from).collect();
        refusal(&Example { place: String::new(), arguments, is_whole }).is_some()
    };
    for incomplete in ["cluster", "cluster show", "up --log-spool"] {
        assert!(is_refused(incomplete, true), "{incomplete}");
        assert!(!is_refused(incomplete, false), "{incomplete}");
    }
    for wrong in [
        "cluster grow",
        "cluster show --everything",
        "cluster pooling shop sometimes",
        "up --log-spool much",
    ] {
        assert!(is_refused(wrong, true), "{wrong}");
        assert!(is_refused(wrong, false), "{wrong}");
    }
}
