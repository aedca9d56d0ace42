//! Checks and errors for the names of users and databases.

use mainstay_drivers::Result;
use mainstay_model::{
    Error, ErrorCode,
    db_user::{Database, DbUser},
    error::sanitize,
};

/// The error for a name that the server or Mainstay reserves.
pub fn reserved(name: &str) -> Error {
    Error::invalid(
        "name",
        format!(
            "the name \"{}\" is reserved for the server or for Mainstay; choose another name",
            sanitize(name)
        ),
    )
}

/// Whether the name is reserved for Mainstay's own accounts and temporary databases, in any engine.
pub fn is_mainstay_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name.strip_prefix("mainstay")
        .is_some_and(|rest| rest.is_empty() || rest.starts_with(['_', '-']))
}

/// The error for a name above `limit`, which includes its unit, such as "63 bytes".
pub fn too_long(name: &str, limit: &str) -> Error {
    Error::invalid(
        "name",
        format!("the name \"{}\" is too long; it can have at most {limit}", sanitize(name)),
    )
}

/// The error for a name that belongs to a user that Mainstay does not manage.
pub fn unmanaged_user_exists(name: &str) -> Error {
    let message = format!(
        "the server has a user \"{}\" that Mainstay does not manage; drop it or choose another name",
        sanitize(name)
    );
    Error::conflict(ErrorCode::UserTaken, message).with_field("name")
}

/// Like [`validate_scope`], but checks only the databases that a change adds. One that the user had
/// before may have been deleted since.
pub fn validate_changed_scope(
    before: &DbUser,
    after: &DbUser,
    databases: &[Database],
) -> Result<()> {
    let mut added = after.clone();
    added.databases.retain(|name| !before.databases.contains(name));
    validate_scope(&added, databases)
}

/// Checks that the user is limited only to databases that exist, and to no keys. This suits engines
/// with databases and without keys.
pub fn validate_scope(user: &DbUser, databases: &[Database]) -> Result<()> {
    if !user.keys.is_empty() {
        return Err(Error::invalid(
            "keys",
            "this engine has no keys; limit the user to databases instead",
        ));
    }
    let Some(missing) =
        user.databases.iter().find(|name| databases.iter().all(|database| database.name != **name))
    else {
        return Ok(());
    };
    let names: Vec<String> = databases.iter().map(|database| sanitize(&database.name)).collect();
    Err(Error::invalid(
        "databases",
        format!(
            "the cluster has no database \"{}\"; it has {}",
            sanitize(missing),
            names.join(", ")
        ),
    ))
}
