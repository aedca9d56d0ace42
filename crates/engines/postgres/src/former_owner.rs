//! Reassigns a user's objects and revokes its `CREATE` privileges in the databases that it no
//! longer owns.

use crate::{
    cells::Cells,
    connect::{Session, connect_admin_to, literal, sql},
    names::Name,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{
    db_user::{DbAccess, DbUser},
    error::sanitize,
};

/// Lists the databases that the user `$1` has owned, except those in `$3`, which it still owns.
/// Mainstay gives an owner `CREATE` on the database, and makes the cluster's user `$2` a member of
/// its role. A user with only one of these got it through SQL, and keeps it.
/// The connection limit -2 marks a database whose `DROP` was interrupted.
const FORMERLY_OWNED_DATABASES: &str = "
SELECT textsend(d.datname::text)
FROM pg_database d, pg_roles r
WHERE r.rolname = $1
    AND d.datname <> ALL ($3)
    AND d.datallowconn
    AND d.datconnlimit <> -2
    AND pg_has_role($2, r.oid, 'USAGE')
    AND EXISTS (
        SELECT FROM aclexplode(d.datacl) a WHERE a.grantee = r.oid AND a.privilege_type = 'CREATE'
    )";

/// Reassigns the objects, as the owner of a table can always alter and drop it. `SECURITY DEFINER`
/// functions keep their owner, or their author would get the rights of the cluster's user.
const REASSIGN_OBJECTS: &str = "
DECLARE
    former oid := (SELECT oid FROM pg_roles WHERE rolname = {former});
    definers oid[] := ARRAY(SELECT oid FROM pg_proc WHERE proowner = former AND prosecdef);
    found oid;
BEGIN
    SET LOCAL lock_timeout = '5s';
    EXECUTE format('REASSIGN OWNED BY %s TO %I', former::regrole, {owner});
    FOREACH found IN ARRAY definers LOOP
        EXECUTE format('ALTER ROUTINE %s OWNER TO %s', found::regprocedure, former::regrole);
    END LOOP;
    FOR found IN SELECT n.oid FROM pg_namespace n, aclexplode(n.nspacl) a WHERE a.grantee = former AND a.privilege_type = 'CREATE' LOOP
        EXECUTE format('REVOKE CREATE ON SCHEMA %s FROM %s CASCADE', found::regnamespace, former::regrole);
    END LOOP;
    EXECUTE format('REVOKE CREATE ON DATABASE %I FROM %s CASCADE', current_database(), former::regrole);
END";

/// Gives the user's objects to the cluster's user, in each database that the user no longer owns.
pub(super) async fn reassign_objects(session: &Session, node: &Node, user: &DbUser) -> Result<()> {
    let owner = node.plan.accounts.user.user.as_str();
    let owned: Vec<&str> = match user.access {
        DbAccess::Owner => user.databases.iter().map(String::as_str).collect(),
        _ => vec![],
    };
    let action =
        format!("taking back the rights that user {} had as an owner", sanitize(&user.name));
    let block = REASSIGN_OBJECTS
        .replace("{owner}", &literal(owner))
        .replace("{former}", &literal(&user.name));
    for row in session
        .query(FORMERLY_OWNED_DATABASES, &[&user.name, &owner, &owned])
        .await
        .map_err(sql(&action))?
    {
        let database = Name::new(row.cell(0)?);
        let Some(database_session) = connect_admin_to(node, &database).await? else { continue };
        database_session
            .batch_execute(&format!("DO {}", literal(&block)))
            .await
            .map_err(sql(&format!("{action} of database {database}")))?;
    }
    Ok(())
}
