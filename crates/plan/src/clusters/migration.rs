//! Decides whether and how a migration may start.

use mainstay_model::{
    Error, ErrorCode, Result,
    migration::{MigrationCheck, MigrationCheckResult, MigrationMethod, describe_blockers},
};
use sha2::{Digest, Sha256};

/// The check of the tools that read from the source.
const TOOLS_CHECK: &str = "tools";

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
