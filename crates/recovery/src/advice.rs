//! Tells the user of `recover` what a key opens, and which other key is needed.

use mainstay_drivers::storage::DiscoveredRepository;
use mainstay_model::{Secret, control_plane_key};

const CONTROL_PLANE_KIT: &str = "the recovery kit, which an administrator has saved with `mainstay backup control-plane --save-kit`";

const EARLIER_BACKUPS: &str =
    "Backups of earlier versions of Mainstay need the recovery key of the project default";

/// Whether there are backups of Mainstay itself that only another kit opens.
fn needs_other_kit(repositories: &[DiscoveredRepository]) -> bool {
    repositories
        .iter()
        .any(|r| !r.opens && !r.unchecked && control_plane_key::is_repository(&r.cluster))
}

/// What to do if these repositories have no backup of Mainstay itself that the key opens.
pub fn for_missing_backup(repositories: &[DiscoveredRepository], key: &Secret) -> String {
    if needs_other_kit(repositories) || !control_plane_key::is_key(key) {
        return for_control_plane(key);
    }
    format!(
        "if Mainstay still runs, make one with `mainstay backup control-plane --now`. {EARLIER_BACKUPS}"
    )
}

/// What to do if the key does not open Mainstay's own backups.
pub fn for_control_plane(key: &Secret) -> String {
    if control_plane_key::is_key(key) {
        return format!(
            "the key of this kit may have been replaced since, or belong to another installation: use the newest kit. {EARLIER_BACKUPS}"
        );
    }
    format!(
        "Mainstay's own backups need {CONTROL_PLANE_KIT}. This is the key of a project: it recovers that project's clusters, one at a time, with \
         --cluster NAME"
    )
}

/// What to do if somebody wants a cluster with the control-plane key.
pub const FOR_CLUSTERS: &str = "the recovery kit does not restore single clusters: use --all, which brings back Mainstay and all \
                                clusters, or use the recovery key of a cluster's project";

/// Returns a warning if a project's key has opened a backup of Mainstay itself. Only the key
/// decides whether there is a warning, as anything in the storage may be forged. `repositories`
/// only changes the wording.
pub fn warning(repositories: &[DiscoveredRepository], key: &Secret) -> Option<String> {
    if control_plane_key::is_key(key) {
        return None;
    }
    let newer = if needs_other_kit(repositories) {
        "The storage also has backups of a newer version. They need"
    } else {
        "Backups of newer versions need"
    };
    Some(format!(
        "a project's key opens only backups that an earlier version of Mainstay made of itself, and everybody who has that key could have \
         forged them. {newer} {CONTROL_PLANE_KIT}; use that kit if you have it"
    ))
}
