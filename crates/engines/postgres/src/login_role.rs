//! Roles that log in with a password.

use crate::connect::{Session, ident, literal, sql};
use mainstay_drivers::Result;
use mainstay_model::Secret;
use postgres_protocol::password::scram_sha_256;

/// What a role may have been given that keeps it out for all its new password.
const UNLIMITED: &str = "CONNECTION LIMIT -1 VALID UNTIL 'infinity'";

pub(super) async fn ensure_role(session: &Session, name: &str, rights: &str, password: &Secret) -> Result<()> {
    let known: i64 =
        session.query_one_scalar("SELECT count(*) FROM pg_roles WHERE rolname = $1", &[&name]).await.map_err(sql("looking for a role"))?;
    let verb = if known == 0 { "CREATE" } else { "ALTER" };
    let statement = role_statement(verb, name, rights, password).await?;
    session.batch_execute(&statement).await.map_err(sql(&format!("setting up role {name}")))
}

pub(super) async fn role_statement(verb: &str, name: &str, rights: &str, password: &Secret) -> Result<String> {
    let verifier = verifier(password).await?;
    Ok(format!("{verb} ROLE {} WITH {rights} {UNLIMITED} PASSWORD {}", ident(name), literal(&verifier)))
}

/// Thousands of rounds of hashing are kept off the threads that serve others.
async fn verifier(password: &Secret) -> Result<String> {
    let password = password.clone();
    tokio::task::spawn_blocking(move || scram_sha_256(password.reveal().as_bytes())).await.map_err(mainstay_model::Error::internal)
}
