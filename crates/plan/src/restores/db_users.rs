//! Determines which database users exist in the data of an earlier point in time.

use mainstay_model::{Time, db_user::DbUser, error::sanitize};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DeletedDbUser {
    pub user: DbUser,
    pub at: Time,
}

/// What is known of the users of the cluster that the data is from.
#[derive(Debug, Clone, Default)]
pub struct Origin {
    pub users: Vec<DbUser>,
    pub deleted: Vec<DeletedDbUser>,
}

/// Returns the users that the data of the time `at` contains. `recorded` are the users of its
/// backup. A user that the origin has deleted since is disabled. Without an `origin`, the recorded
/// users are returned as they are.
pub fn users_at(origin: Option<&Origin>, recorded: &[DbUser], at: Time) -> Vec<DbUser> {
    let Some(origin) = origin else { return recorded.to_vec() };
    let was_recorded = |user: &DbUser| recorded.iter().any(|known| known.name == user.name);
    let mut users: Vec<DbUser> = origin
        .users
        .iter()
        .filter(|user| user.created_at <= at || was_recorded(user))
        .cloned()
        .collect();
    let deleted = origin
        .deleted
        .iter()
        .rev()
        .filter(|deleted| deleted.user.created_at <= at && at < deleted.at)
        .map(|deleted| &deleted.user);
    for user in deleted.chain(recorded) {
        if users.iter().all(|known| known.name != user.name) {
            users.push(DbUser { disabled: true, ..user.clone() });
        }
    }
    users
}

/// The warning about users that come with restored data, and that the cluster does not have.
pub fn returning_users_warning(cluster: &str, users: &[DbUser]) -> Option<String> {
    let names = users.iter().map(|user| sanitize(&user.name)).collect::<Vec<_>>().join(", ");
    (!users.is_empty()).then(|| format!("database users that {cluster} does not have now come back with the data, disabled: {names}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::db_user::DbAccess;

    fn user(name: &str, created: i64) -> DbUser {
        DbUser::new(name.into(), DbAccess::ReadOnly, Time(created))
    }

    #[test]
    fn data_has_the_users_of_its_moment_and_deleted_ones_are_disabled() {
        let deleted = |name, created, at| DeletedDbUser { user: user(name, created), at: Time(at) };
        let origin = Origin {
            users: vec![user("stays", 1), user("later", 9)],
            deleted: vec![deleted("early", 1, 3), deleted("left", 4, 7)],
        };
        let found = |origin, recorded: &[DbUser], at| -> Vec<_> {
            users_at(origin, recorded, Time(at))
                .into_iter()
                .map(|user| format!("{}{}", user.name, if user.disabled { "-" } else { "" }))
                .collect()
        };
        assert_eq!(found(Some(&origin), &[], 2), ["stays", "early-"]);
        assert_eq!(
            found(Some(&origin), &[user("left", 4), user("forgotten", 1)], 5),
            ["stays", "left-", "forgotten-"]
        );
        assert_eq!(found(Some(&origin), &[], 9), ["stays", "later"]);
        assert_eq!(found(None, &[user("left", 4)], 5), ["left"]);
    }
}
