//! The privileges of the cluster's user and of additional users.

use mainstay_engine_support::version_key;
use mainstay_model::db_user::{DbAccess, DbUser};

const READ_PRIVILEGES: &str = "SHOW, SELECT, dictGet";
/// The server runs a mutation with all privileges, and a client can turn off the check of its
/// subqueries (`validate_mutation_query`). So a user that is limited to databases may not mutate.
const MUTATION_PRIVILEGES: &str = "ALTER UPDATE, ALTER DELETE";
/// These privileges allow no access to files or other servers, and no user-defined functions, which
/// a backup would lack. A dictionary needs no privilege to read another server, so
/// `remote_url_allow_hosts` prevents that.
const OWNER_PRIVILEGES: &str = "INSERT, ALTER, CREATE DATABASE, CREATE TABLE, CREATE VIEW, CREATE DICTIONARY, \
    CREATE TEMPORARY TABLE, DROP, TRUNCATE, OPTIMIZE, SYSTEM RELOAD DICTIONARY, SYSTEM VIEWS";

/// Returns the `GRANT` statement of the cluster's user.
pub(super) fn cluster_user_grants(version: &str) -> Vec<String> {
    // Before 25.1, `SHOW` includes this privilege, and its unknown name would keep the server from
    // starting.
    let check = if version_key(version) < vec![25, 1] { "" } else { ", CHECK" };
    vec![format!("GRANT {READ_PRIVILEGES}, {OWNER_PRIVILEGES}{check} ON *.*")]
}

/// Returns the `GRANT` statements of an additional user, whose databases pass
/// [`is_grantable_database`].
pub(super) fn additional_user_grants(version: &str, user: &DbUser) -> Vec<String> {
    let privileges = match user.access {
        DbAccess::Owner if user.databases.is_empty() => return cluster_user_grants(version),
        DbAccess::ReadWrite if user.databases.is_empty() => {
            format!("{READ_PRIVILEGES}, INSERT, {MUTATION_PRIVILEGES}")
        }
        // An owner cannot be limited to databases. If a plan has such an owner anyway, the limit
        // applies.
        DbAccess::Owner | DbAccess::ReadWrite => format!("{READ_PRIVILEGES}, INSERT"),
        DbAccess::ReadOnly | DbAccess::Replication => READ_PRIVILEGES.into(),
    };
    if user.databases.is_empty() {
        return vec![format!("GRANT {privileges} ON *.*")];
    }
    user.databases.iter().map(|name| format!("GRANT {privileges} ON `{name}`.*")).collect()
}

/// Whether a user can be limited to a database of this name. The name goes into SQL inside the
/// server's configuration, which has substitutions of its own, so it must need no escaping.
pub(super) fn is_grantable_database(name: &str) -> bool {
    let is_system = ["system", "information_schema"].contains(&name.to_lowercase().as_str());
    !is_system && name.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '-'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::Time;

    #[test]
    fn only_an_owner_of_all_databases_creates_tables() {
        let owner = DbUser::new("web".into(), DbAccess::Owner, Time(0));
        assert!(additional_user_grants("25.1", &owner).concat().contains("CREATE TABLE"));
        let limited = DbUser { databases: vec!["a".into(), "b-c".into()], ..owner };
        assert_eq!(
            additional_user_grants("24.8", &limited),
            ["a", "b-c"].map(|name| format!("GRANT {READ_PRIVILEGES}, INSERT ON `{name}`.*"))
        );
    }

    #[test]
    fn only_a_writer_of_all_databases_runs_mutations() {
        let writer = DbUser::new("web".into(), DbAccess::ReadWrite, Time(0));
        assert!(additional_user_grants("25.1", &writer).concat().contains(MUTATION_PRIVILEGES));
        let limited = DbUser { databases: vec!["a".into()], ..writer };
        assert!(!additional_user_grants("25.1", &limited).concat().contains("ALTER"));
    }

    #[test]
    fn system_databases_and_names_that_need_escaping_are_refused() {
        assert!(is_grantable_database("Größe_2-b"));
        for name in ["system", "INFORMATION_SCHEMA", "a`b", "a<b", "a*", "${a}", "a.b"] {
            assert!(!is_grantable_database(name), "{name}");
        }
    }
}
