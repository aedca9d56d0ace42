//! What `mainstay recover` shows of the repositories in a storage.

use crate::{
    exit::{Exit, Outcome},
    output::{self, Row, bytes, clean, local, note, or_dash, yes_no},
};
use mainstay_api_types::FoundRepositoryView;
use mainstay_model::{Secret, control_plane_key};
use mainstay_recovery::advice;

pub(super) fn listed(
    found: &[FoundRepositoryView],
    key: &Secret,
    format: output::Format,
) -> Outcome {
    let mut rows = found.to_vec();
    for row in rows
        .iter_mut()
        .filter(|row| !row.opens && row.holds == "nothing" && format == output::Format::Table)
    {
        row.holds = match (row.unchecked, control_plane_key::is_key(key)) {
            (true, _) => "unknown",
            (false, true) => "locked until Mainstay is recovered",
            (false, false) => "locked",
        }
        .into();
    }
    output::show(&rows, format)?;
    let closed = found.iter().filter(|f| !f.opens && !f.unchecked).count();
    if closed > 0 && !(control_plane_key::is_key(key) && found.iter().any(|f| f.opens)) {
        note(format!("this key does not open {closed} of {} repositories", found.len()));
    }
    let unchecked = found.iter().filter(|f| f.unchecked).count();
    if unchecked > 0 {
        note(format!(
            "warning: {unchecked} of {} repositories could not be checked, so their backups are not listed",
            found.len()
        ));
    }
    let own = |opens: bool| {
        found.iter().any(|f| f.holds == "control_plane" && f.opens == opens && !f.unchecked)
    };
    if control_plane_key::is_key(key) && own(true) {
        note(
            "next: to recover Mainstay and all its clusters, repeat this command with --all --data-dir DIR",
        );
    } else if own(false) {
        note(advice::for_control_plane(key));
    }
    if let Some(name) = found.iter().find(|f| f.holds == "cluster").and_then(|f| f.cluster.as_ref())
    {
        let or_all = if own(true) { " or --control-plane" } else { "" };
        note(format!("next: repeat this command with --cluster {name}{or_all}"));
    }
    Ok(Exit::Done)
}

fn key_fits(found: &FoundRepositoryView) -> String {
    match found.error.as_deref() {
        Some(why) if found.unchecked => format!("unknown: {}", clean(why)),
        Some(why) if found.opens => clean(why),
        _ => yes_no(found.opens),
    }
}

impl Row for FoundRepositoryView {
    const NONE: &'static str = "no backups found";
    const HEADER: &'static [&'static str] =
        &["content", "cluster", "engine", "backups", "newest", "size", "key fits", "id", "storage"];
    fn cells(&self) -> Vec<String> {
        let good: Vec<_> = self.backups.iter().filter(|b| b.error.is_none()).collect();
        let engine = self
            .engine
            .as_deref()
            .map(|e| format!("{e} {}", self.engine_version.as_deref().unwrap_or_default()));
        let unchecked = self.backups.iter().filter(|b| b.unchecked).count();
        let bad = self.backups.iter().filter(|b| b.error.is_some() && !b.unchecked).count();
        let doubtful = good.iter().filter(|b| b.doubt.is_some()).count();
        let less = [(bad, "unusable"), (unchecked, "not checked"), (doubtful, "suspicious")]
            .into_iter()
            .filter(|(n, _)| *n > 0);
        let count =
            less.fold(good.len().to_string(), |text, (n, word)| format!("{text}, {n} {word}"));
        vec![
            self.holds.replace('_', " "),
            clean(self.cluster.as_deref().unwrap_or("-")),
            clean(engine.as_deref().unwrap_or("-")),
            if self.opens && !self.unchecked { count } else { "unknown".into() },
            or_dash(good.first().map(|b| b.created_at), local),
            or_dash(good.first().map(|b| b.data_bytes), bytes),
            key_fits(self),
            self.cluster_id.clone(),
            clean(self.storage.as_deref().unwrap_or("-")),
        ]
    }
}
