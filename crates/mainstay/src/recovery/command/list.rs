//! Lists the repositories that `mainstay recover` has found in the storages.

use mainstay_api_types::FoundRepositoryView;
use mainstay_cli::{
    exit::{Exit, Outcome},
    output::{self, note},
};
use mainstay_drivers::storage::RepositoryContent::{self, Cluster, ControlPlane, Nothing};
use mainstay_model::{Secret, control_plane_key};
use mainstay_recovery::advice;

/// Shows the repositories, and suggests the next command.
pub(super) fn show_repositories(
    repositories: &[FoundRepositoryView],
    key: &Secret,
    format: output::Format,
) -> Outcome {
    let mut rows = repositories.to_vec();
    // The table says why a repository shows no content. Other formats keep the API's value.
    if format == output::Format::Table {
        for row in rows.iter_mut().filter(|row| !row.opens && holds(row, Nothing)) {
            row.holds = why_content_is_hidden(row, key).into();
        }
    }
    output::show(&rows, format)?;
    let locked =
        repositories.iter().filter(|repository| !repository.opens && !repository.unchecked).count();
    // The control-plane key opens only Mainstay's own backups, so locked clusters are expected.
    let is_working_control_plane_key =
        control_plane_key::is_key(key) && repositories.iter().any(|repository| repository.opens);
    if locked > 0 && !is_working_control_plane_key {
        note(format!("this key does not open {locked} of {} repositories", repositories.len()));
    }
    let unchecked = repositories.iter().filter(|repository| repository.unchecked).count();
    if unchecked > 0 {
        note(format!(
            "warning: {unchecked} of {} repositories could not be checked, so their backups are not listed",
            repositories.len()
        ));
    }
    let has_control_plane = |opens: bool| {
        repositories.iter().any(|repository| {
            holds(repository, ControlPlane) && repository.opens == opens && !repository.unchecked
        })
    };
    if control_plane_key::is_key(key) && has_control_plane(true) {
        note(
            "next: to recover Mainstay and all its clusters, repeat this command with --all --data-dir DIR",
        );
    } else if has_control_plane(false) {
        note(advice::for_control_plane(key));
    }
    if let Some(name) = repositories
        .iter()
        .find(|repository| holds(repository, Cluster))
        .and_then(|repository| repository.cluster.as_ref())
    {
        let or_all = if has_control_plane(true) { " or --control-plane" } else { "" };
        note(format!("next: repeat this command with --cluster {name}{or_all}"));
    }
    Ok(Exit::Done)
}

/// Whether the repository has this content, which the API names in text.
pub(super) fn holds(repository: &FoundRepositoryView, content: RepositoryContent) -> bool {
    serde_json::to_value(content).is_ok_and(|name| name == repository.holds)
}

fn why_content_is_hidden(repository: &FoundRepositoryView, key: &Secret) -> &'static str {
    if repository.unchecked {
        "unknown"
    } else if control_plane_key::is_key(key) {
        "locked until Mainstay is recovered"
    } else {
        "locked"
    }
}
