//! `mainstay backup tests`

use crate::output::{Row, local_time, or_dash, seconds, variant_name};
use mainstay_api_types::DrillRun;
use mainstay_model::{assertion::CHECK_PREFIX, backup::Check, restore_test::RestoreTestOutcome};

/// Says how many of the user's assertions have passed.
fn passed_assertions(checks: &[Check]) -> String {
    let assertions: Vec<&Check> =
        checks.iter().filter(|check| check.name.starts_with(CHECK_PREFIX)).collect();
    if assertions.is_empty() {
        "-".into()
    } else {
        format!("{} of {}", assertions.iter().filter(|check| check.ok).count(), assertions.len())
    }
}

impl Row for DrillRun {
    const EMPTY_MESSAGE: &'static str =
        "no restore tests; run one with `mainstay backup test BACKUP`";
    const HEADER: &'static [&'static str] =
        &["time", "backup", "result", "duration", "engine version", "assertions", "reason"];
    fn cells(&self) -> Vec<String> {
        vec![
            local_time(self.at),
            self.backup.clone(),
            if self.result == RestoreTestOutcome::NotDone {
                "not checked".into()
            } else {
                variant_name(&self.result)
            },
            or_dash(self.seconds, seconds),
            self.engine_version.clone(),
            passed_assertions(&self.checks),
            self.reason.clone().unwrap_or_default(),
        ]
    }
}
