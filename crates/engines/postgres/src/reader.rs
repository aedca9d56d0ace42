//! A login for reading users' tables in an isolated instance.
//!
//! Planning a query runs functions of the table's owner: those in indexes, statistics and partition
//! keys. So the administrator must not read such a table, and `SET ROLE` does not help, because a
//! function can undo it.

use crate::{
    connect::{Session, connect_admin_to, log_in_on_socket, sql},
    login_role::role_statement,
    names::Name,
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
};
use mainstay_model::{Error, Secret};

const ACTION: &str = "creating a user that reads the backup";

/// Serializes the readers of a database, as two sessions cannot update its row in `pg_database` at
/// the same time. The lock ends with the session.
const LOCK: &str = "SELECT pg_advisory_lock(hashtext('mainstay reader'))";
const CONNECTION_LIMIT: &str =
    "SELECT datconnlimit FROM pg_database WHERE datname = current_database()";

/// A new role that can read every row and do nothing else, with a session of that role.
pub(super) struct Reader {
    pub role: String,
    pub session: Session,
}

impl Reader {
    /// Creates the role and logs in. The database's owner may have restricted logins, so `CONNECT`
    /// is granted and the connection limit is lifted (-1) for the time of this login.
    pub async fn open(node: &Node, database: &Name) -> Result<Reader> {
        if node.exposure != Exposure::Isolated {
            return Err(Error::internal("a reader is only for instances that are thrown away"));
        }
        let admin = connect_admin_to(node, database)
            .await?
            .ok_or_else(|| Error::not_found("database", &database.to_string()))?;
        let role = format!("mainstay_reader_{:016x}", rand::random::<u64>());
        let password = Secret::new(format!("{:032x}", rand::random::<u128>()));
        let create =
            role_statement("CREATE", &role, "LOGIN BYPASSRLS IN ROLE pg_read_all_data", &password)
                .await?;
        admin.batch_execute(&format!("{LOCK}; {create}")).await.map_err(sql(ACTION))?;
        let limit: i32 =
            admin.query_one_scalar(CONNECTION_LIMIT, &[]).await.map_err(sql(ACTION))?;
        change_access(&admin, &format!("GRANT CONNECT ON DATABASE %I TO {role}"), -1).await?;
        let session = log_in_on_socket(node, database, &role, &password).await;
        // If the database is copied again, this privilege would be copied as one of its own.
        change_access(&admin, &format!("REVOKE CONNECT ON DATABASE %I FROM {role}"), limit).await?;
        Ok(Reader { role, session: session? })
    }
}

/// Runs a `GRANT` or `REVOKE`, and sets the database's connection limit. The server replaces `%I`
/// with the name of the database, which need not be valid text.
async fn change_access(admin: &Session, privilege: &str, connection_limit: i32) -> Result<()> {
    let statements =
        format!("{privilege}; ALTER DATABASE %1$I CONNECTION LIMIT {connection_limit}");
    admin
        .batch_execute(&format!(
            "DO $$ BEGIN EXECUTE format('{statements}', current_database()); END $$"
        ))
        .await
        .map_err(sql(ACTION))
}
