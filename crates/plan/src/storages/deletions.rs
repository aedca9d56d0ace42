//! Describes the deletions found in a versioned bucket, each with the point in time from which its
//! objects can be recovered.

use mainstay_drivers::object_versions::ForeignDeletion;
use mainstay_model::{Time, backup::Check, text::pluralize};
use std::collections::BTreeSet;

pub const CHECK_NAME: &str = "deleted_backups";
/// After such a pause, a deletion is another incident.
const PAUSE_SECONDS: f64 = 3600.0;

#[derive(Debug, Clone, PartialEq)]
pub struct Incident {
    /// A time just before the first deletion.
    pub as_of: Time,
    pub detail: String,
}

/// Summarizes the deletions as one incident, which names the objects of one repository. `None` if
/// there are none.
fn incident(deletions: &[ForeignDeletion]) -> Option<Incident> {
    let started_at = deletions.iter().map(|deletion| deletion.at).min()?;
    let clusters: BTreeSet<&str> =
        deletions.iter().map(|deletion| deletion.cluster.as_str()).collect();
    let more = if clusters.len() > 1 {
        format!(" and {}", pluralize(clusters.len() - 1, "other"))
    } else {
        String::new()
    };
    let first = clusters.first()?;
    let objects: Vec<&str> = deletions
        .iter()
        .filter(|d| d.cluster.as_str() == *first)
        .map(|d| d.what.as_str())
        .collect();
    let detail = format!(
        "backups were deleted or overwritten at {started_at} in the repository {first} ({}){more}",
        objects.join(", ")
    );
    // Go back one millisecond, as servers give times in milliseconds at best.
    Some(Incident { as_of: Time(started_at.micros() - 1000), detail })
}

/// Groups the deletions into incidents, newest first. An old deletion, perhaps an intended one,
/// must not push back the time for a new one.
pub fn incidents(mut deletions: Vec<ForeignDeletion>) -> Vec<Incident> {
    deletions.sort_by_key(|deletion| deletion.at);
    deletions
        .chunk_by(|a, b| b.at.seconds_since(a.at) < PAUSE_SECONDS)
        .rev()
        .filter_map(incident)
        .collect()
}

/// Formats the `--as-of` option with an offset, because a time that ends with Z is rewritten for
/// people and loses its fraction.
pub fn format_as_of_flag(as_of: Time) -> String {
    format!("--as-of {}", as_of.format_for_flag())
}

/// The row for a storage's health check. It advises the time before the earliest deletion, because
/// an undelete only brings objects back and removes none.
pub fn deletion_check(storage: &str, deletions: &[ForeignDeletion]) -> Check {
    match incident(deletions) {
        None => {
            Check::new(CHECK_NAME, true, "no sign that somebody else deleted or overwrote backups")
        }
        Some(Incident { as_of, detail }) => {
            let advice = format!(
                "Replace the access key, and act before the old versions expire: mainstay storage undelete {storage}"
            );
            Check::new(
                CHECK_NAME,
                false,
                format!("{detail}. {advice} {}", format_as_of_flag(as_of)),
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{ClusterId, time_input};

    #[test]
    fn each_incident_has_a_time_just_before_it() {
        let at = |seconds| ForeignDeletion {
            cluster: ClusterId::new(),
            what: "the config was deleted".into(),
            at: Time(0).plus_seconds(seconds),
        };
        let found = incidents(vec![at(90_060), at(100), at(90_000)]);
        assert_eq!(
            found.iter().map(|incident| incident.as_of.micros()).collect::<Vec<_>>(),
            [89_999_999_000, 99_999_000]
        );
        assert!(found[0].detail.ends_with("(the config was deleted) and 1 other"), "{found:?}");
        let typed = format_as_of_flag(found[1].as_of).replace("--as-of ", "");
        assert_eq!(
            Time::from(time_input::parse(&typed, Time(0), None).unwrap().timestamp()),
            found[1].as_of
        );
    }
}
