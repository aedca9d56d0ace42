//! What `mainstay recover` shows of the repositories in a storage.

use mainstay_api_types::FoundRepositoryView;
use mainstay_cli::{
    exit::{Exit, Outcome},
    output::{self, note},
};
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
