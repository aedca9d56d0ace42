//! Formats the plan that `--dry-run` prints.

use crate::output::Show;
use mainstay_api_types::Plan;

/// The numbers that the plan's warnings already state in a sentence.
const IN_WARNINGS: [&str; 2] = ["primaries_without_room", "stop_seconds"];
/// The numbers that come from statistics or from an earlier run.
const ESTIMATES: [&str; 4] = ["rows", "seconds", "bytes_to_copy", "keys_to_move"];

impl Show for Plan {
    fn to_text(&self) -> String {
        let mut lines = self.summary.clone();
        let numbers = self.numbers.iter().filter(|(name, value)| !is_in_warnings(name, **value));
        lines.extend(numbers.map(|(name, value)| {
            format!("{}: {}", name.replace('_', " "), format_number(name, *value))
        }));
        lines.extend(self.warnings.iter().map(|warning| format!("warning: {warning}")));
        if !self.steps.is_empty() {
            lines.push("Steps:".into());
        }
        for (i, step) in self.steps.iter().enumerate() {
            let mark = if step.point_of_no_return { "   <- point of no return" } else { "" };
            lines.push(format!("{:>3}. {}{mark}", i + 1, step.title));
        }
        crate::output::clean(&crate::output::in_local_time(&lines.join("\n")))
    }
}

fn is_in_warnings(name: &str, value: Option<u64>) -> bool {
    // Only the warning has the unit of a loss, which some engines count in transactions.
    let is_loss = name == "bytes_lost" && value.is_some_and(|amount| amount > 0);
    is_loss || IN_WARNINGS.contains(&name)
}

/// Formats a number of the plan with its unit, and marks an estimate.
fn format_number(name: &str, value: Option<u64>) -> String {
    let about = if ESTIMATES.contains(&name) { "about " } else { "" };
    match value {
        None => "unknown".into(),
        Some(n) if name.starts_with("bytes") => format!("{about}{}", crate::output::bytes(n)),
        Some(n) => format!("{about}{n}"),
    }
}

#[cfg(test)]
mod tests {
    use super::format_number;

    #[test]
    fn an_estimate_is_not_shown_as_a_count() {
        assert_eq!(format_number("rows", Some(200_000)), "about 200000");
        assert_eq!(format_number("bytes_to_copy", Some(1536)), "about 1.5 KiB");
        assert_eq!(format_number("rows", None), "unknown");
        assert_eq!(format_number("backups_left", Some(2)), "2");
    }
}
