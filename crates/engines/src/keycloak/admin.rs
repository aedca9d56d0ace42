//! The cluster's user is `admin` of the master realm. Its password is set directly in the database,
//! so that Mainstay needs no Keycloak account and can also access restored data. A marker
//! identifies the password that Mainstay set last, so a password that the owner sets in Keycloak
//! stays until the cluster gets a new one.

use super::database::postgres_node;
use aws_lc_rs::pbkdf2;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::derive_secret;
use mainstay_postgres::{as_owner, sql};
use serde_json::json;
use std::num::NonZeroU32;

pub(crate) const USER: &str = "admin";
const ACTION: &str = "setting the password of Keycloak's administrator";
/// Keycloak's default for PBKDF2 with SHA-512. At the first login, Keycloak hashes the password
/// again with the realm's own algorithm.
const PBKDF2_ROUNDS: NonZeroU32 = NonZeroU32::new(210_000).unwrap();

/// Whether the administrator has the cluster's password, according to the marker.
#[derive(PartialEq)]
pub(super) enum PasswordState {
    /// The server has never run, or has not yet upgraded an imported schema.
    NoSchema,
    /// Mainstay last set another password.
    Outdated,
    /// Mainstay has set the cluster's current password.
    Set,
}

/// Reads the marker, which is the comment of the table `credential`. The query returns no row
/// before the schema exists.
pub(super) const MARKER_QUERY: &str = "SELECT obj_description(oid, 'pg_class') FROM pg_class WHERE oid = to_regclass('public.credential')";

/// Returns the marker of the cluster's current password, which does not reveal the password.
pub(super) fn password_marker(node: &Node) -> String {
    hex::encode(derive_secret(
        node,
        &format!("password {}", node.plan.accounts.user.password.reveal()),
    ))
}

pub(crate) async fn password_state(node: &Node) -> Result<PasswordState> {
    let marker: Option<Option<String>> = as_owner(&postgres_node(node))
        .await?
        .query_opt_scalar(MARKER_QUERY, &[])
        .await
        .map_err(sql(ACTION))?;
    // There is no row without the table, and a NULL for a table without a marker. A migration
    // removes the marker, so that the password is set only after the server has upgraded the
    // imported schema.
    Ok(match marker {
        None | Some(None) => PasswordState::NoSchema,
        Some(Some(stored)) if stored == password_marker(node) => PasswordState::Set,
        Some(Some(_)) => PasswordState::Outdated,
    })
}

/// Sets the administrator's password. It also removes second factors and required actions, because
/// the owner has no other way to log in after losing a factor. The marker is updated in the same
/// transaction. A running server that has cached the user would not see the change.
pub(super) async fn set_password(node: &Node) -> Result<()> {
    let salt = rand::random::<[u8; 16]>();
    let mut hash = [0; 64];
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA512,
        PBKDF2_ROUNDS,
        &salt,
        node.plan.accounts.user.password.reveal().as_bytes(),
        &mut hash,
    );
    let secret = json!({ "value": STANDARD.encode(hash), "salt": STANDARD.encode(salt), "additionalParameters": {} });
    let method = json!({ "hashIterations": PBKDF2_ROUNDS, "algorithm": "pbkdf2-sha512", "additionalParameters": {} });
    let master_realm = "(SELECT id FROM realm WHERE name = 'master')";
    let now = jiff::Timestamp::now().as_millisecond();
    let marker = password_marker(node);
    let user_id = format!(
        "(SELECT id FROM user_entity WHERE realm_id = {master_realm} AND username = '{USER}')"
    );
    // The statements of one simple query run in one transaction.
    let statements = format!(
        "INSERT INTO user_entity (id, email_constraint, realm_id, username, created_timestamp)
           VALUES (gen_random_uuid(), gen_random_uuid(), {master_realm}, '{USER}', {now}) ON CONFLICT DO NOTHING;
         UPDATE user_entity SET enabled = true WHERE id = {user_id};
         INSERT INTO user_role_mapping (role_id, user_id)
           SELECT id, {user_id} FROM keycloak_role WHERE realm_id = {master_realm} AND name = 'admin' AND NOT client_role ON CONFLICT DO NOTHING;
         DELETE FROM user_attribute WHERE user_id = {user_id} AND name = 'is_temporary_admin';
         DELETE FROM user_required_action WHERE user_id = {user_id};
         DELETE FROM credential WHERE user_id = {user_id};
         INSERT INTO credential (id, type, user_id, created_date, secret_data, credential_data, priority)
           VALUES (gen_random_uuid(), 'password', {user_id}, {now}, '{secret}', '{method}', 10);
         COMMENT ON TABLE credential IS '{marker}'"
    );
    as_owner(&postgres_node(node)).await?.batch_execute(&statements).await.map_err(sql(ACTION))
}
