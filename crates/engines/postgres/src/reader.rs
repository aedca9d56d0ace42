//! A login for reading users' tables in an isolated instance.
//!
//! Planning a query runs functions of the table's owner: those in indexes, statistics and partition
//! keys. So the administrator must not read such a table, and `SET ROLE` does not help, because a
//! function can undo it.

use crate::{
    connect::{Session, admin_in, log_in_on_socket, sql},
    login_role::role_statement,
    names::Name,
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
};
use mainstay_model::{Error, Secret};

const DOING: &str = "creating a user that reads the backup";

/// Two sessions cannot change a database's row in the catalog at the same time. The lock ends with
/// the session.
const ONE_AT_A_TIME: &str = "SELECT pg_advisory_lock(hashtext('mainstay reader'))";
const CONNECTION_LIMIT: &str =
    "SELECT datconnlimit FROM pg_database WHERE datname = current_database()";

/// A new role that can read every row and do nothing else, and a session of it.
pub(super) struct Reader {
    pub role: String,
    pub session: Session,
}

impl Reader {
    pub async fn open(node: &Node, database: &Name) -> Result<Reader> {
        if node.exposure != Exposure::Isolated {
            return Err(Error::internal("a reader is only for instances that are thrown away"));
        }
        let admin = admin_in(node, database)
            .await?
            .ok_or_else(|| Error::not_found("database", &database.to_string()))?;
        let role = format!("mainstay_reader_{:016x}", rand::random::<u64>());
        let password = Secret::new(format!("{:032x}", rand::random::<u128>()));
        let create =
            role_statement("CREATE", &role, "LOGIN BYPASSRLS IN ROLE pg_read_all_data", &password)
                .await?;
        admin.batch_execute(&format!("{ONE_AT_A_TIME}; {create}")).await.map_err(sql(DOING))?;
        let limit: i32 = admin.query_one_scalar(CONNECTION_LIMIT, &[]).await.map_err(sql(DOING))?;
        change_access(&admin, &format!("GRANT CONNECT ON DATABASE %I TO {role}"), -1).await?;
        let session = log_in_on_socket(node, database, &role, &password).await;
        // A repeated copy of the database would take the privilege for one of its own.
        change_access(&admin, &format!("REVOKE CONNECT ON DATABASE %I FROM {role}"), limit).await?;
        Ok(Reader { role, session: session? })
    }
}

/// The server puts the database's name in place of `%I`, as that name need not be valid text.
async fn change_access(admin: &Session, privilege: &str, connection_limit: i32) -> Result<()> {
    let statements =
        format!("{privilege}; ALTER DATABASE %1$I CONNECTION LIMIT {connection_limit}");
    admin
        .batch_execute(&format!(
            "DO $$ BEGIN EXECUTE format('{statements}', current_database()); END $$"
        ))
        .await
        .map_err(sql(DOING))
}
