//! Grants the cluster's user the privileges to monitor its server, and creates `pg_stat_statements`
//! for top queries.

use crate::{
    cells::Cells,
    connect::{Session, admin, ident, literal, sql},
    roles::needs_admin_option,
};
use mainstay_drivers::{Result, engine::Node};

pub(super) const STATEMENTS: &str = "pg_stat_statements";
/// With another value than `none`, the server loads the library.
pub(super) const TRACK: &str = "pg_stat_statements.track";

/// On a primary. Writes only what is missing.
pub(super) async fn ensure(session: &Session, node: &Node) -> Result<()> {
    const MISSING: &str = "
SELECT NOT has_parameter_privilege(oid, 'session_replication_role', 'SET'),
       current_setting('shared_preload_libraries') LIKE '%pg_stat_statements%'
           AND NOT EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_stat_statements')
  FROM pg_roles WHERE rolname = $1 AND NOT pg_is_in_recovery()";
    let name = &node.plan.accounts.user.user;
    let doing = "setting up monitoring";
    let Some(missing) = session.query_opt(MISSING, &[name]).await.map_err(sql(doing))? else {
        return Ok(());
    };
    let user = ident(name);
    let mut statements = vec![];
    if missing.cell(0)? {
        statements.push(format!("GRANT pg_monitor, pg_signal_backend TO {user} WITH ADMIN OPTION"));
        statements.push(format!("GRANT SET ON PARAMETER session_replication_role TO {user}"));
        if needs_admin_option(node) {
            statements
                .push(format!("GRANT pg_write_all_data TO {user} WITH ADMIN TRUE, INHERIT FALSE"));
        }
    }
    if missing.cell(1)? {
        statements.extend([
            format!("CREATE EXTENSION IF NOT EXISTS {STATEMENTS} SCHEMA public"),
            allow_reset(node),
        ]);
    }
    if statements.is_empty() {
        return Ok(());
    }
    // One transaction, and one at a time: the upkeep of a new server may come at the same moment.
    let all = format!(
        "SET LOCAL synchronous_commit = local; SELECT pg_advisory_xact_lock(1); {}",
        statements.join("; ")
    );
    session.batch_execute(&all).await.map_err(sql(doing))
}

pub(super) async fn repair(node: &Node) -> Result<()> {
    ensure(&admin(node).await?, node).await
}

/// A statement for a database that has the extension.
pub(super) fn allow_reset(node: &Node) -> String {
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
