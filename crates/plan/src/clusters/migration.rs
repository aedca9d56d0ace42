//! Decides whether and how a migration may start.

use mainstay_model::{
    Error, ErrorCode, Result,
    migration::{
        MigrationCheck, MigrationCheckResult, MigrationMethod, MigrationProfile, describe_blockers,
    },
};
use sha2::{Digest, Sha256};

/// The check of the tools that read from the source.
const TOOLS_CHECK: &str = "tools";
/// The check of the uploaded file.
const DUMP_CHECK: &str = "dump";

/// Fails if the engine does not support an option that the user has chosen.
pub fn require_supported(
    profile: &MigrationProfile,
    with_roles: bool,
    database: Option<&str>,
) -> Result<()> {
    if with_roles && !profile.supports_roles {
        return Err(Error::invalid("with_roles", "this engine cannot bring roles along"));
    }
    if database.is_some() && !profile.supports_databases {
        let message = "this engine cannot migrate into a further database; use a new cluster";
        return Err(Error::invalid("into", message));
    }
    Ok(())
}

/// Says what a migration into a further database means for the cluster's other clients.
pub fn other_databases_check(keeps_serving: bool) -> MigrationCheck {
    const NAME: &str = "other databases";
    match keeps_serving {
        true => MigrationCheck::warning(
            NAME,
            "they stay open, but backups and changes of the cluster wait until the migration has \
             ended, and so does a failover on a single host",
            "do not leave the migration unfinished for long",
        ),
        false => MigrationCheck::warning(
            NAME,
            "the whole cluster refuses clients until the migration has ended",
            "choose a time at which the applications of its other databases can stop",
        ),
    }
}

/// Whether the source's definitions (its schema) can be loaded into a scratch server as a trial.
/// A failed check prevents that only if it is about the tools or the dump, or if the source could
/// not be read (`is_reached`). So the user learns of all obstacles at once.
pub fn can_try_definitions(checks: &[MigrationCheck], is_reached: bool) -> bool {
    let mut stops = checks.iter().filter(|check| check.result >= MigrationCheckResult::Stop);
    !stops.any(|check| !is_reached || [TOOLS_CHECK, DUMP_CHECK].contains(&check.name.as_str()))
}

/// Lowers a failed check of the tools to a warning if the user trusts the source, as that check
/// guards against a malicious source.
pub fn apply_source_trust(
    mut checks: Vec<MigrationCheck>,
    trusts_source: bool,
) -> Vec<MigrationCheck> {
    for check in checks.iter_mut().filter(|c| {
        trusts_source && c.name == TOOLS_CHECK && c.result == MigrationCheckResult::Stop
    }) {
        check.result = MigrationCheckResult::Warning.into();
    }
    checks
}

/// Chooses how the source is copied. If the user's choice is not possible, a failed check is added.
pub fn choose_method(
    chosen: Option<MigrationMethod>,
    supports_live: bool,
    checks: &mut Vec<MigrationCheck>,
) -> MigrationMethod {
    match chosen {
        Some(MigrationMethod::Live) if !supports_live => {
            checks.push(MigrationCheck::stop(
                "method",
                "a live migration is not possible",
                "choose once, or see the check of live replication if the engine has one",
            ));
            MigrationMethod::Live
        }
        Some(method) => method,
        None if supports_live => MigrationMethod::Live,
        None => MigrationMethod::Once,
    }
}

pub fn require_no_blockers(checks: &[MigrationCheck]) -> Result<()> {
    describe_blockers(checks).map_or(Ok(()), |why| {
        Err(Error::conflict(
            ErrorCode::MigrationNotPossible,
            format!("the migration cannot start: {why}"),
        ))
    })
}

/// Hashes what a user confirms. `basis` identifies the target, the source and the method. Of the
/// checks, only names and results count, as their texts have numbers that change all the time.
pub fn hash(basis: &[&str], checks: &[MigrationCheck]) -> String {
    let mut hasher = Sha256::new();
    let results = checks.iter().map(|c| format!("{}/{:?}", c.name, c.result));
    for part in basis.iter().map(ToString::to_string).chain(results) {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part.as_bytes());
    }
    hex::encode(hasher.finalize())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trust_replaces_safe_tools_and_nothing_else() {
        let old = MigrationCheck::stop(TOOLS_CHECK, "they are old", "update them");
        assert!(require_no_blockers(&apply_source_trust(vec![old.clone()], false)).is_err());
        assert!(require_no_blockers(&apply_source_trust(vec![old.clone()], true)).is_ok());
        let full = MigrationCheck::stop("disk", "it is full", "free some space");
        assert!(
            require_no_blockers(&apply_source_trust(vec![old, full], true))
                .is_err_and(|e| e.message.contains("it is full") && !e.message.contains("old"))
        );
    }

    #[test]
    fn unsafe_tools_never_read_a_source_for_a_trial() {
        let stop = |name| [MigrationCheck::stop(name, "", "")];
        assert!(!can_try_definitions(&stop(TOOLS_CHECK), true));
        assert!(!can_try_definitions(&stop("login"), false));
        assert!(can_try_definitions(&stop("extensions"), true));
        assert!(can_try_definitions(&[], false));
    }

    #[test]
    fn a_source_is_followed_where_it_can_be() {
        use MigrationMethod::{Live, Once};
        for (chosen, is_live, found, stops) in [
            (None, true, Live, 0),
            (None, false, Once, 0),
            (Some(Once), true, Once, 0),
            (Some(Live), true, Live, 0),
            (Some(Live), false, Live, 1),
        ] {
            let mut checks = vec![];
            assert_eq!((choose_method(chosen, is_live, &mut checks), checks.len()), (found, stops));
        }
    }

    #[test]
    fn a_confirmation_is_for_what_was_shown() {
        let check = |detail: &str| vec![MigrationCheck::ok("disk", detail)];
        assert_eq!(
            hash(&["a", "b"], &check("5 GB are free")),
            hash(&["a", "b"], &check("4 GB are free"))
        );
        assert_ne!(hash(&["a", "b"], &check("")), hash(&["ab"], &check("")));
        assert_ne!(hash(&["a"], &check("")), hash(&["a"], &[MigrationCheck::stop("disk", "", "")]));
    }
}
