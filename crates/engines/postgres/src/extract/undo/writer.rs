//! The session of a [`delegate`] that reads and writes live rows.
//!
//! A statement runs the code of its table's owner, such as the function of a check. So the delegate
//! has the rights of one owner at a time. Before it gets the next one's, all that such code can leave
//! in a session is discarded. At the commit, which fires deferred triggers, it has no rights.

use super::{
    super::{
        PARTITION_TREE,
        delegate::{self, IS_USABLE, Task},
        rows::{OVERRIDES, owner_session},
    },
    definition::{LOCK_TIMEOUT, admin_session},
    errors::{ACTION, row_error},
    statements::Statement,
};
use crate::{
    cells::Cells,
    connect::{Session, ident, sql},
    migration::checksum::SETTINGS,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, extract::OpenTransaction};
use mainstay_engine_support::undo::{Row, cannot_undo};
use mainstay_model::error::sanitize;

const DISCARD: &str = "SET ROLE NONE; CLOSE ALL; DISCARD TEMP; RESET ALL";
const WRITING: &str = "
    SET synchronous_commit = on; SET jit = off; SET array_nulls = on; SET xmloption = content;
    SET transform_null_equals = off";
/// Without other joins, the server looks up each key and does not read a table for each batch.
pub(super) const LOOKUPS: &str =
    "SET enable_hashjoin = off; SET enable_mergejoin = off; SET enable_material = off";
pub(super) const ANY_JOIN: &str =
    "SET enable_hashjoin = on; SET enable_mergejoin = on; SET enable_material = on";

/// Selects a table whose policies limit the role `$2`, if using the table `$1` can run users' code.
/// Compiled functions, of the language 13, count as that if they take a text, which may be a query.
const EXPOSED_TABLE: &str = r"
, code (nodes) AS (
    SELECT conbin::text FROM pg_constraint WHERE conrelid IN (TABLE tree) OR contypid <> 0
    UNION ALL SELECT concat(indexprs, indpred) FROM pg_index WHERE indrelid IN (TABLE tree)
    UNION ALL SELECT adbin::text FROM pg_attrdef WHERE adrelid IN (TABLE tree)
    UNION ALL SELECT stxexprs::text FROM pg_statistic_ext WHERE stxrelid IN (TABLE tree)
    UNION ALL SELECT partexprs::text FROM pg_partitioned_table
        WHERE partrelid IN (TABLE tree UNION SELECT relid::oid FROM pg_partition_ancestors($1::oid::regclass))
    UNION ALL SELECT typdefaultbin::text FROM pg_type WHERE typdefaultbin IS NOT NULL
    UNION ALL SELECT 'funcid ' || castfunc FROM pg_cast JOIN pg_proc p ON p.oid = castfunc WHERE prolang <> 13
)
SELECT min(c.oid::regclass::text)
FROM pg_class c
WHERE c.relrowsecurity
    AND NOT pg_has_role($2::oid, c.relowner, 'USAGE')
    AND has_schema_privilege($2, c.relnamespace, 'USAGE')
    AND (has_any_column_privilege($2, c.oid, 'SELECT, INSERT, UPDATE') OR has_table_privilege($2, c.oid, 'DELETE'))
    AND EXISTS (
        SELECT
        FROM code, regexp_matches(nodes, 'funcid (\d+)', 'g') f (id) JOIN pg_proc p ON p.oid = f.id[1]::oid
        WHERE p.oid >= 16384 AND (p.prolang <> 13 OR 'text'::regtype::oid = ANY (p.proargtypes))
            OR p.proname ~ '_to_xml|^ts_(stat|rewrite)$'
    )";

/// What the delegate needs for the rows of one table.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Rights {
    /// The quoted name of the owner, unless the delegate must not be a member of it.
    pub role: Option<String>,
    /// Whether policies hide rows from the owner.
    bypasses_policies: bool,
    /// The quoted name of the schema, in which functions often name objects without it.
    schema: Option<String>,
}

impl Rights {
    /// Fails if the owner's code could use them to get past the policies of other owners' tables.
    pub async fn read(admin: &Session, table: u32) -> Result<Rights> {
        let query = format!(
            "SELECT
                 CASE WHEN {IS_USABLE} THEN quote_ident(rolname) END,
                 c.relrowsecurity AND c.relforcerowsecurity,
                 c.relnamespace::regnamespace::text,
                 r.oid, rolbypassrls, c.oid::regclass::text
             FROM pg_class c
             JOIN pg_database d ON d.datname = current_database()
             JOIN pg_roles r ON r.oid = coalesce(nullif(c.relowner, 'pg_database_owner'::regrole::oid), d.datdba)
             WHERE c.oid = $1"
        );
        let row = admin.query_one(&query, &[&table]).await.map_err(sql(ACTION))?;
        let role: Option<String> = row.cell(0)?;
        let bypasses_policies = role.is_some() && row.cell::<bool>(1)?;
        if bypasses_policies && !row.cell::<bool>(4)? {
            let query = format!("WITH tree AS ({PARTITION_TREE}) {EXPOSED_TABLE}");
            let owner: u32 = row.cell(3)?;
            let exposed: Option<String> =
                admin.query_one_scalar(&query, &[&table, &owner]).await.map_err(sql(ACTION))?;
            if let Some(exposed) = exposed {
                return Err(cannot_undo(format!(
                    "table {} forces row-level security and may run functions of users, which would also bypass the policies of {}",
                    sanitize(row.cell(5)?),
                    sanitize(&exposed)
                )));
            }
        }
        Ok(Rights { role, bypasses_policies, schema: row.cell(2)? })
    }
}

pub(super) struct Writer {
    pub admin: Session,
    session: Session,
    /// The quoted name of the delegate.
    login: String,
    rights: Rights,
    /// Whether the session has the settings for these rights.
    is_prepared: bool,
    pub is_in_transaction: bool,
}

impl Writer {
    pub async fn log_in(target: &Node, database: &str, stage: &str) -> Result<Writer> {
        let admin = admin_session(target, database).await?;
        let login = delegate::create_with(&admin, target, database, stage, Task::Rows).await?;
        Ok(Writer {
            admin,
            session: owner_session(login, database).await?,
            login: ident(&delegate::role_name(stage)),
            rights: Rights::default(),
            is_prepared: false,
            is_in_transaction: false,
        })
    }

    /// Exchanges the delegate's rights for these. The session learns of that when it next names a
    /// table, as [`OVERRIDES`] does.
    pub async fn assume(&mut self, rights: &Rights) -> Result<()> {
        if self.is_prepared && self.rights == *rights {
            return Ok(());
        }
        let login = &self.login;
        let mut changes = vec![];
        if self.rights.role != rights.role {
            changes
                .extend(self.rights.role.iter().map(|role| format!("REVOKE {role} FROM {login}")));
            changes.extend(rights.role.iter().map(|role| format!("GRANT {role} TO {login}")));
        }
        if self.rights.bypasses_policies != rights.bypasses_policies {
            let attribute = if rights.bypasses_policies { "BYPASSRLS" } else { "NOBYPASSRLS" };
            changes.push(format!("ALTER ROLE {login} {attribute}"));
        }
        if !changes.is_empty() {
            let changes = format!("SET LOCAL synchronous_commit = off; {}", changes.join("; "));
            self.admin.batch_execute(&changes).await.map_err(sql(ACTION))?;
        }
        self.rights = rights.clone();
        let schema = rights.schema.as_deref().unwrap_or("pg_catalog");
        self.execute(&format!(
            "{DISCARD}; {SETTINGS} {OVERRIDES}; {WRITING}; {LOCK_TIMEOUT}; {LOOKUPS};
             SET search_path = pg_catalog, public, {schema}"
        ))
        .await?;
        self.is_prepared = true;
        Ok(())
    }

    pub async fn begin(&mut self) -> Result<()> {
        if std::mem::replace(&mut self.is_in_transaction, true) {
            self.execute("ROLLBACK").await?;
            self.is_prepared = false;
        }
        self.execute("BEGIN ISOLATION LEVEL READ COMMITTED, READ WRITE").await
    }

    pub async fn execute(&self, statements: &str) -> Result<()> {
        self.session.batch_execute(statements).await.map_err(row_error("the cluster"))
    }

    /// Runs a statement with the values of these rows. The outer error is none of the server's.
    pub async fn run(
        &self,
        statement: &Statement,
        rows: &[&[&Row]],
    ) -> Result<std::result::Result<Vec<tokio_postgres::Row>, tokio_postgres::Error>> {
        statement.run(&self.session, rows).await
    }
}

#[async_trait]
impl OpenTransaction for Writer {
    async fn commit(mut self: Box<Self>) -> Result<()> {
        self.assume(&Rights::default()).await?;
        self.session.batch_execute("COMMIT").await.map_err(sql("committing the rows"))
    }
}
