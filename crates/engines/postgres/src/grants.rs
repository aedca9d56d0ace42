//! The rights of users besides the cluster's own. Their roles cover [what is created
//! later](crate::privileges), and the access rules of each node limit a user to its databases.

use crate::{
    connect::{Session, connect_admin_to, ident, literal, sql},
    former_owner,
    login_role::ensure_role,
    names::Name,
    privileges::{PG_READ_ALL_DATA, READ_DATA_ROLE, READ_ONLY_MARKER_ROLE, create_roles_sql},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{
    db_user::{DbAccess, DbAccount, DbUser},
    error::sanitize,
};

const PG_WRITE_ALL_DATA: &str = "pg_write_all_data";

/// The setting that is turned on for the users with each access. A replication user gets
/// `lo_compat_privileges` because a complete dump reads all large objects, which no predefined role
/// allows.
const ACCESS_SETTINGS: [(DbAccess, &str); 2] = [
    (DbAccess::ReadOnly, "default_transaction_read_only"),
    (DbAccess::Replication, "lo_compat_privileges"),
];

/// Returns the lines of `pg_hba.conf` for the users. They precede the line that admits all other
/// roles. Names are quoted, so that none is read as a keyword, a group or a file.
pub(super) fn access_rules(node: &Node) -> String {
    let rules = |account: &DbAccount| {
        let user = &account.user;
        let name = account.logins().into_iter().map(ident).collect::<Vec<_>>().join(",");
        let databases = user.databases.iter().map(|name| ident(name)).collect::<Vec<_>>().join(",");
        match (user.disabled, databases.is_empty()) {
            (true, _) => format!("host all {name} all reject\n"),
            (false, false) => {
                format!("host {databases} {name} all scram-sha-256\nhost all {name} all reject\n")
            }
            // A user without a list of databases may use all of them.
            (false, true) => String::new(),
        }
    };
    node.plan.accounts.users.iter().map(rules).collect()
}

/// Whether the user owns all databases. It then acts as the cluster's user, so the objects that it
/// creates belong to that user.
fn owns_all_databases(user: &DbUser) -> bool {
    user.access == DbAccess::Owner && user.databases.is_empty()
}

/// Creates or updates the user's role, and revokes the rights of an earlier access.
/// [`crate::privileges::ensure`] then grants the rights inside the databases.
pub(super) async fn ensure(
    session: &Session,
    node: &Node,
    DbAccount { user, password, .. }: &DbAccount,
) -> Result<()> {
    let prefix = |is_allowed: bool| if is_allowed { "" } else { "NO" };
    // A replication user needs `BYPASSRLS`: it takes its snapshot with SELECT, which silently skips
    // the rows that a policy hides.
    let attributes = format!(
        "{0}LOGIN {1}REPLICATION {1}BYPASSRLS NOSUPERUSER NOCREATEDB NOCREATEROLE",
        prefix(!user.disabled),
        prefix(user.is_replication_user())
    );
    ensure_role(session, &user.name, &attributes, password).await?;
    former_owner::reassign_objects(session, node, user).await?;
    let owner = node.plan.accounts.user.user.as_str();
    let wanted: &[&str] = match user.access {
        _ if owns_all_databases(user) => &[owner],
        DbAccess::ReadOnly => &[READ_DATA_ROLE, READ_ONLY_MARKER_ROLE],
        DbAccess::Replication => &[PG_READ_ALL_DATA],
        DbAccess::ReadWrite | DbAccess::Owner => &[READ_DATA_ROLE, PG_WRITE_ALL_DATA],
    };
    let action = format!("granting the rights of user {}", sanitize(&user.name));
    let mut statements = vec![create_roles_sql()];
    statements.extend(revoke_statements(session, user, owner, wanted).await.map_err(sql(&action))?);
    let role = ident(&user.name);
    statements.extend(wanted.iter().map(|granted| format!("GRANT {} TO {role}", ident(granted))));
    if owns_all_databases(user) {
        statements.push(copy_search_paths_statement(owner, &user.name));
    }
    statements.push(match owns_all_databases(user) {
        true => format!("ALTER ROLE {role} SET role = {}", literal(owner)),
        false => format!("ALTER ROLE {role} RESET role"),
    });
    statements.extend(ACCESS_SETTINGS.iter().map(|(access, setting)| {
        match user.access == *access {
            true => format!("ALTER ROLE {role} SET {setting} = on"),
            false => format!("ALTER ROLE {role} RESET {setting}"),
        }
    }));
    if user.access == DbAccess::Owner && !owns_all_databases(user) {
        // This lets the cluster's user access the tables that this user creates.
        statements.push(format!("GRANT {role} TO {}", ident(owner)));
    }
    session.batch_execute(&statements.join("; ")).await.map_err(sql(&action))?;
    if user.access == DbAccess::Owner {
        for database in &user.databases {
            grant_create(node, user, database).await?;
        }
    }
    Ok(())
}

/// Returns the statement that gives a user, when it begins to act as the cluster's user `owner`, the
/// search paths that `owner` has for single databases. A restore or a migration sets those, so that
/// the schema with the former name of `owner` is found.
fn copy_search_paths_statement(owner: &str, user: &str) -> String {
    const COPY: &str = "
        DECLARE statement text; path text; BEGIN
            FOR statement, path IN
                SELECT format('ALTER ROLE %I IN DATABASE %I SET search_path FROM CURRENT', u.rolname, d.datname),
                       substr(entry, strpos(entry, '=') + 1)
                  FROM pg_roles u, pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase, unnest(s.setconfig) entry
                 WHERE u.rolname = {user} AND pg_get_userbyid(s.setrole) = {owner} AND starts_with(entry, 'search_path=')
                   AND NOT EXISTS (
                       SELECT FROM pg_db_role_setting own, unnest(own.setconfig) other
                        WHERE own.setrole = u.oid AND own.setdatabase IN (0, d.oid) AND other ~ '^(role|search_path)=')
            LOOP
                PERFORM pg_catalog.set_config('search_path', path, true);
                EXECUTE statement;
                PERFORM pg_catalog.set_config('search_path', 'pg_catalog', true);
            END LOOP;
        END";
    let block = COPY.replace("{owner}", &literal(owner)).replace("{user}", &literal(user));
    format!("DO {}", literal(&block))
}

/// Returns the statements that revoke the memberships that the user must not have.
///
/// Restored data may have a role of this name with other rights, of which the cluster's user is a
/// member. That membership is revoked for a replication user, through which the cluster's user
/// could read the catalogues, and for an owner of all databases, for which it would be circular.
/// A member of [`READ_DATA_ROLE`] keeps [`PG_READ_ALL_DATA`] until the former has its grants.
async fn revoke_statements(
    session: &Session,
    user: &DbUser,
    owner: &str,
    wanted: &[&str],
) -> std::result::Result<Vec<String>, tokio_postgres::Error> {
    // This revokes the roles `$3` from the user `$1`. If `$4` is true, it also revokes the user's
    // own role from the cluster's user `$2`.
    const UNWANTED: &str = "
        SELECT format(
            'REVOKE %I FROM %I GRANTED BY %I CASCADE',
            r.rolname, m.rolname,
            coalesce(g.rolname, current_user)
        )
        FROM pg_auth_members a
        JOIN pg_roles r ON r.oid = a.roleid
        JOIN pg_roles m ON m.oid = a.member
        LEFT JOIN pg_roles g ON g.oid = a.grantor
        WHERE m.rolname = $1 AND r.rolname = ANY($3) OR r.rolname = $1 AND m.rolname = $2 AND $4";
    // `owner` is the cluster's user.
    let mut unwanted = vec![owner, PG_WRITE_ALL_DATA, READ_DATA_ROLE, READ_ONLY_MARKER_ROLE];
    unwanted.extend(owns_all_databases(user).then_some(PG_READ_ALL_DATA));
    unwanted.retain(|role| !wanted.contains(role));
    let excludes_owner = owns_all_databases(user) || user.is_replication_user();
    session.query_scalar(UNWANTED, &[&user.name, &owner, &unwanted, &excludes_owner]).await
}

/// Gives the users that an earlier version of Mainstay created the rights that [`ensure`] grants
/// today. It revokes nothing.
pub(super) async fn update_earlier_users(session: &Session, node: &Node) -> Result<()> {
    // A replication user is outdated without `lo_compat_privileges`. Any other is outdated if it
    // still has `pg_read_all_data`, or has read access with neither write access nor the marker of
    // read-only users.
    const OUTDATED: &str = "
        SELECT r.rolname::text
        FROM pg_roles r,
            LATERAL (
                SELECT ARRAY(
                    SELECT pg_get_userbyid(roleid)::text FROM pg_auth_members WHERE member = r.oid
                )
            ) m (roles)
        WHERE r.rolname = ANY($1)
            AND NOT pg_is_in_recovery()
            AND CASE
                WHEN r.rolreplication
                    THEN NOT coalesce('lo_compat_privileges=on' = ANY (r.rolconfig), false)
                ELSE 'pg_read_all_data' = ANY (roles)
                OR 'mainstay_read_all_data' = ANY (roles)
                    AND NOT roles && '{pg_write_all_data, mainstay_read_only_users}'
            END";
    let action = "updating the rights of the users";
    let users = node.plan.accounts.users.iter().map(|account| &account.user);
    let names: Vec<&str> =
        users.filter(|user| !user.keeps_grants).map(|user| user.name.as_str()).collect();
    let outdated: Vec<String> =
        session.query_scalar(OUTDATED, &[&names]).await.map_err(sql(action))?;
    for DbAccount { user, .. } in
        node.plan.accounts.users.iter().filter(|account| outdated.contains(&account.user.name))
    {
        let role = ident(&user.name);
        let mut statements =
            vec!["SET LOCAL synchronous_commit = local".to_string(), create_roles_sql()];
        statements.extend(
            (!user.is_replication_user()).then(|| format!("GRANT {READ_DATA_ROLE} TO {role}")),
        );
        statements.extend(
            (user.access == DbAccess::ReadOnly)
                .then(|| format!("GRANT {READ_ONLY_MARKER_ROLE} TO {role}")),
        );
        let settings = ACCESS_SETTINGS.iter().filter(|(access, _)| user.access == *access);
        statements
            .extend(settings.map(|(_, setting)| format!("ALTER ROLE {role} SET {setting} = on")));
        session.batch_execute(&statements.join("; ")).await.map_err(sql(action))?;
    }
    Ok(())
}

/// Adds `BYPASSRLS` to a replication user that an earlier version of Mainstay created without it.
pub(super) async fn update_replication_rights(session: &Session, name: &str) -> Result<()> {
    const OUTDATED: &str = "SELECT count(*) FROM pg_roles WHERE rolname = $1 AND rolreplication AND NOT rolbypassrls AND NOT pg_is_in_recovery()";
    let action = format!("updating the rights of user {}", sanitize(name));
    let outdated: i64 = session.query_one_scalar(OUTDATED, &[&name]).await.map_err(sql(&action))?;
    if outdated == 0 {
        return Ok(());
    }
    session
        .batch_execute(&format!("ALTER ROLE {} BYPASSRLS", ident(name)))
        .await
        .map_err(sql(&action))
}

/// Grants `CREATE` on the database and its schemas. The superuser's schemas are left out, as the
/// scripts of extensions would find the user's objects there.
async fn grant_create(node: &Node, user: &DbUser, database: &str) -> Result<()> {
    let Some(session) = connect_admin_to(node, &Name::new(database.as_bytes())).await? else {
        return Ok(());
    };
    let block = format!(
        "DECLARE found regnamespace; BEGIN
           FOR found IN SELECT n.oid FROM pg_namespace n JOIN pg_roles r ON r.oid = n.nspowner
                         WHERE n.nspname = 'public' OR NOT r.rolsuper AND n.nspname !~ '^pg_' LOOP
             EXECUTE format('GRANT CREATE ON SCHEMA %s TO %I', found, {role});
           END LOOP;
           EXECUTE format('GRANT CREATE ON DATABASE %I TO %I', current_database(), {role});
         END",
        role = literal(&user.name)
    );
    let action = format!("granting rights in database {}", sanitize(database));
    session.batch_execute(&format!("DO {}", literal(&block))).await.map_err(sql(&action))
}
