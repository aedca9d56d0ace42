//! Grants the cluster's user the privileges to monitor its server, and creates `pg_stat_statements`
//! for top queries.

use crate::{
    cells::Cells,
    connect::{Session, connect_admin, ident, literal, sql},
    roles::needs_admin_option,
};
use mainstay_drivers::{Result, engine::Node};

pub(super) const STAT_STATEMENTS: &str = "pg_stat_statements";
/// The server loads `pg_stat_statements` if this setting has another value than `none`.
pub(super) const TRACK_SETTING: &str = "pg_stat_statements.track";

/// Grants the missing privileges, and creates the extension if it is missing. Does nothing on a
/// replica.
pub(super) async fn ensure(session: &Session, node: &Node) -> Result<()> {
    const MISSING: &str = "
SELECT NOT has_parameter_privilege(oid, 'session_replication_role', 'SET'),
       current_setting('shared_preload_libraries') LIKE '%pg_stat_statements%'
           AND NOT EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_stat_statements')
  FROM pg_roles WHERE rolname = $1 AND NOT pg_is_in_recovery()";
    let name = &node.plan.accounts.user.user;
    let action = "setting up monitoring";
    let Some(missing) = session.query_opt(MISSING, &[name]).await.map_err(sql(action))? else {
        return Ok(());
    };
    let user = ident(name);
    let mut statements = vec![];
    // All grants are made in one transaction, so the query checks only one of them.
    let lacks_grants: bool = missing.cell(0)?;
    let lacks_extension: bool = missing.cell(1)?;
    if lacks_grants {
        statements.push(format!("GRANT pg_monitor, pg_signal_backend TO {user} WITH ADMIN OPTION"));
        statements.push(format!("GRANT SET ON PARAMETER session_replication_role TO {user}"));
        if needs_admin_option(node) {
            statements
                .push(format!("GRANT pg_write_all_data TO {user} WITH ADMIN TRUE, INHERIT FALSE"));
        }
    }
    if lacks_extension {
        statements.extend([
            format!("CREATE EXTENSION IF NOT EXISTS {STAT_STATEMENTS} SCHEMA public"),
            grant_reset_statement(node),
        ]);
    }
    if statements.is_empty() {
        return Ok(());
    }
    // The lock serializes this transaction with the maintenance of a new server, which may run at
    // the same time.
    let transaction = format!(
        "SET LOCAL synchronous_commit = local; SELECT pg_advisory_xact_lock(1); {}",
        statements.join("; ")
    );
    session.batch_execute(&transaction).await.map_err(sql(action))
}

/// Runs [`ensure`] in a new session of the administrator.
pub(super) async fn repair(node: &Node) -> Result<()> {
    ensure(&connect_admin(node).await?, node).await
}

/// Returns a statement that lets the cluster's user call `pg_stat_statements_reset`. Only functions
/// of a C library have a `probin`, so a user's SQL function of that name is left out.
pub(super) fn grant_reset_statement(node: &Node) -> String {
    let block = format!(
        "DECLARE found regprocedure; BEGIN
           FOR found IN SELECT oid FROM pg_proc WHERE proname = 'pg_stat_statements_reset' AND probin IS NOT NULL LOOP
             EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %I', found, {});
           END LOOP;
         END",
        literal(&node.plan.accounts.user.user)
    );
    format!("DO {}", literal(&block))
}
