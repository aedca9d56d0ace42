//! A temporary login that writes restored data into the cluster with the rights of its owners.
//!
//! Writing rows runs users' code, such as the function of a check constraint, so the administrator
//! must not do it. The cluster's user has no rights on the tables of other roles, and their
//! passwords are unknown. The delegate is a member of these roles, but never of a superuser or of a
//! role that may replicate.

use crate::{
    connect::{Session, connect_admin_by_name, ident, literal, sql},
    login_role::role_statement,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Secret, credentials::Credentials};

const ACTION: &str = "creating a login for the restore";

/// The condition on a row of `pg_roles` that the delegate may be a member of that role.
pub(super) const IS_USABLE: &str =
    "NOT rolsuper AND NOT rolreplication AND rolname !~ '^(pg_|mainstay_.*_login$)'";

/// Selects the owners of the database and of the objects in it.
const ALL_OWNERS: &str = "
SELECT DISTINCT pg_get_userbyid(s.refobjid)::text
FROM pg_shdepend s JOIN pg_database d ON d.datname = current_database()
WHERE s.deptype = 'o' AND (s.dbid = d.oid OR (s.classid, s.objid) = (d.tableoid, d.oid))";

/// What the delegate is for.
pub(super) enum Task<'a> {
    /// It creates or attaches a table, with the rights of the cluster's user, of all owners in the
    /// database, and of these roles.
    Tables { roles: &'a [String] },
    /// It writes rows, and gets the rights for each table later. Its sessions fire no ordinary
    /// triggers, and so check no foreign keys.
    Rows,
}

/// Returns the delegate's name. `stage` is the unique name of this restore's temporary objects, and
/// begins with `mainstay_`. So [`IS_USABLE`] leaves out the delegates of other restores.
pub(super) fn role_name(stage: &str) -> String {
    format!("{stage}_login")
}

/// Creates the delegate, in place of an earlier one. Returns `target` with the delegate as the
/// cluster's user, so that sessions and tools log in with it.
pub(super) async fn create(
    target: &Node,
    database: &str,
    stage: &str,
    task: Task<'_>,
) -> Result<Node> {
    create_with(&connect_admin_by_name(target, database).await?, target, database, stage, task)
        .await
}

/// The same as [`create`], with a session of the administrator in that database.
pub(super) async fn create_with(
    admin: &Session,
    target: &Node,
    database: &str,
    stage: &str,
    task: Task<'_>,
) -> Result<Node> {
    drop_role(admin, stage).await?;
    let name = role_name(stage);
    let role = ident(&name);
    let password = Secret::new(format!("{:032x}", rand::random::<u128>()));
    let mut statements = vec![role_statement("CREATE", &name, "LOGIN", &password).await?];
    let mut privileges = vec!["CONNECT"];
    match task {
        Task::Tables { roles } => {
            let mut owners: Vec<String> =
                admin.query_scalar(ALL_OWNERS, &[]).await.map_err(sql(ACTION))?;
            owners.push(target.plan.accounts.user.user.clone());
            owners.extend_from_slice(roles);
            let query = format!(
                "SELECT quote_ident(rolname) FROM pg_roles WHERE rolname::text = ANY ($1::text[]) AND {IS_USABLE}"
            );
            let usable: Vec<String> =
                admin.query_scalar(&query, &[&owners]).await.map_err(sql(ACTION))?;
            statements.extend(usable.iter().map(|owner| format!("GRANT {owner} TO {role}")));
            privileges.push("CREATE");
        }
        Task::Rows => {
            statements.push(format!("ALTER ROLE {role} SET session_replication_role = replica"));
        }
    }
    admin.batch_execute(&statements.join(";\n")).await.map_err(sql(ACTION))?;
    for privilege in privileges {
        const HAS: &str =
            "SELECT has_database_privilege($1::text::name, current_database(), $2::text)";
        let has: bool =
            admin.query_one_scalar(HAS, &[&name, &privilege]).await.map_err(sql(ACTION))?;
        if !has {
            let grant = format!("GRANT {privilege} ON DATABASE {} TO {role}", ident(database));
            admin.batch_execute(&grant).await.map_err(sql(ACTION))?;
        }
    }
    let mut node = target.clone();
    node.plan.accounts.user = Credentials { user: name, password, database: Some(database.into()) };
    Ok(node)
}

/// Ends the delegate's sessions, and drops it with all that it still owns. Idempotent.
pub(super) async fn remove(target: &Node, database: &str, stage: &str) -> Result<()> {
    drop_role(&connect_admin_by_name(target, database).await?, stage).await
}

async fn drop_role(admin: &Session, stage: &str) -> Result<()> {
    let name = role_name(stage);
    let block = format!(
        "BEGIN
             IF to_regrole({text}) IS NOT NULL THEN
                 PERFORM pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = {text};
                 DROP OWNED BY {role} CASCADE;
                 DROP ROLE {role};
             END IF;
         END",
        text = literal(&name),
        role = ident(&name)
    );
    admin
        .batch_execute(&format!("DO {}", literal(&block)))
        .await
        .map_err(sql("removing the login of the restore"))
}
