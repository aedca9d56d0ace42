//! The steps that the plan of a restore lists.

use crate::ops::restores::group_barrier::{GATHER, MEET};
use mainstay_operations::Step;

/// The titles of the steps, except those named in `omitted`, and those that only the restore of a
/// group needs.
pub(super) fn step_titles(steps: &[Step], omitted: &[&str]) -> Vec<String> {
    let is_listed =
        |step: &&Step| !matches!(step.name, GATHER | MEET) && !omitted.contains(&step.name);
    steps.iter().filter(is_listed).map(|step| step.title.to_string()).collect()
}
