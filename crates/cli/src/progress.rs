//! Shows the progress of an operation on standard error: a bar on a terminal, otherwise one line
//! for each step.

use crate::output::{clean, note};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use mainstay_api_types::Operation;
use mainstay_model::open_enum::OpenEnum;
use std::{io::IsTerminal, time::Duration};

/// The display of one operation's progress. `Lines` keeps the lines that were printed, so that none
/// is repeated.
pub enum Progress {
    Bar(ProgressBar),
    Lines { printed: Vec<String>, was_active: bool },
}

impl Default for Progress {
    fn default() -> Self {
        if std::io::stderr().is_terminal() {
            Progress::Bar(bar("{spinner} {bar:24} {percent:>3}%  {wide_msg} {elapsed}", 100))
        } else {
            Progress::Lines { printed: vec![], was_active: false }
        }
    }
}

impl Progress {
    pub fn show(&mut self, operation: &Operation) {
        match self {
            Progress::Bar(bar) => {
                bar.set_position(u64::from(operation.percent));
                bar.set_message(clean(&bar_message(operation)));
            }
            // An operation that had ended before it was first shown has no progress to report.
            Progress::Lines { was_active: false, .. } if operation.finished_at.is_some() => {}
            Progress::Lines { printed, was_active } => {
                *was_active = true;
                for line in begun_step_lines(operation).chain(step_line(operation)) {
                    if !printed.contains(&line) {
                        note(&line);
                        printed.push(line);
                    }
                }
            }
        }
    }

    /// Prints a message without disturbing the bar.
    pub(crate) fn note(&self, text: &str) {
        match self {
            Progress::Bar(bar) => bar.suspend(|| note(text)),
            Progress::Lines { .. } => note(text),
        }
    }
}

/// Returns a progress bar for bytes, or `None` if standard error is not a terminal.
pub(crate) fn byte_bar(total: Option<u64>) -> Option<ProgressBar> {
    if !std::io::stderr().is_terminal() {
        return None;
    }
    Some(match total {
        Some(total) => bar("{bar:32} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left", total),
        None => bar("{spinner} {bytes}, {bytes_per_sec}", 0),
    })
}

fn bar(template: &str, len: u64) -> ProgressBar {
    let style =
        ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = ProgressBar::new(len).with_style(style).with_finish(ProgressFinish::AndClear);
    bar.enable_steady_tick(Duration::from_millis(120));
    bar
}

fn bar_message(operation: &Operation) -> String {
    if operation.sentence.is_empty() || operation.status.known().is_none() {
        step_line(operation).unwrap_or_default()
    } else {
        operation.sentence.clone()
    }
}

/// Formats the current step, such as "3/9 start the engine".
fn step_line(operation: &Operation) -> Option<String> {
    if let OpenEnum::Unknown(status) = operation.status {
        return Some(format!(
            "the operation has the status {status}, which this version does not know"
        ));
    }
    let name = operation.step.as_deref()?;
    let index = operation.steps.iter().position(|step| step.name == name)?;
    let undoing = if operation.status == mainstay_api_types::OperationStatus::Unwinding {
        " (undoing)"
    } else {
        ""
    };
    Some(format!("{}{undoing}", numbered_title(operation, index)))
}

/// Formats all steps that have begun. A quick step may begin and end between two events, and its
/// number would be missing otherwise.
fn begun_step_lines(operation: &Operation) -> impl Iterator<Item = String> {
    let begun = operation.steps.iter().enumerate().filter(|(_, step)| step.started_at.is_some());
    begun.map(|(index, _)| numbered_title(operation, index))
}

fn numbered_title(operation: &Operation, index: usize) -> String {
    format!("{}/{} {}", index + 1, operation.steps.len(), operation.steps[index].title)
}
