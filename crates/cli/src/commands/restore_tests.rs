//! `mainstay backup tests`

use crate::{
    exit::{Exit, Outcome},
    output::{Row, local, or_dash, seconds, word},
    session::Session,
};
use mainstay_api_types::{DrillRun, routes};
use mainstay_model::{assertion::CHECK_PREFIX, backup::Check, restore_test::RestoreTestOutcome};

pub(crate) async fn list(s: &Session, name: &str) -> Outcome {
    s.show(&s.list(routes::list_drills(name)).await?)?;
    Ok(Exit::Done)
}

/// How many of the user's assertions held.
fn held(checks: &[Check]) -> String {
    let asked: Vec<&Check> = checks.iter().filter(|c| c.name.starts_with(CHECK_PREFIX)).collect();
    if asked.is_empty() {
        "-".into()
    } else {
        format!("{} of {}", asked.iter().filter(|c| c.ok).count(), asked.len())
    }
}

impl Row for DrillRun {
    const NONE: &'static str = "no restore tests; run one with `mainstay backup test BACKUP`";
    const HEADER: &'static [&'static str] =
        &["time", "backup", "result", "duration", "engine version", "assertions", "reason"];
    fn cells(&self) -> Vec<String> {
        vec![
            local(self.at),
            self.backup.clone(),
            if self.result == RestoreTestOutcome::NotDone {
                "not checked".into()
            } else {
                word(&self.result)
            },
            or_dash(self.seconds, seconds),
            self.engine_version.clone(),
            held(&self.checks),
            self.reason.clone().unwrap_or_default(),
        ]
    }
}
