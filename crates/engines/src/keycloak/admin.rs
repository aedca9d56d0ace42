//! The cluster's user is `admin` of the master realm. Its password is set directly in the database,
//! so that Mainstay needs no Keycloak account and can also access restored data. A marker
//! identifies the password that Mainstay set last, so a password that the owner sets in Keycloak
//! stays until the cluster gets a new one.

use super::database::database;
use aws_lc_rs::pbkdf2;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::derived;
use mainstay_postgres::{as_owner, sql};
use serde_json::json;
use std::num::NonZeroU32;

pub(crate) const USER: &str = "admin";
const ACTION: &str = "setting the password of Keycloak's administrator";
/// Keycloak's own number for this algorithm. It hashes the password in its usual way at the first
/// login.
const ROUNDS: NonZeroU32 = NonZeroU32::new(210_000).unwrap();

#[derive(PartialEq)]
pub(super) enum Password {
    /// The server has never run.
    NoSchema,
    Other,
    Set,
}

/// Reads the marker. It has no row before the schema exists.
pub(super) const MARK: &str = "SELECT obj_description(oid, 'pg_class') FROM pg_class WHERE oid = to_regclass('public.credential')";

pub(super) fn mark(node: &Node) -> String {
    hex::encode(derived(node, &format!("password {}", node.plan.accounts.user.password.reveal())))
}

pub(crate) async fn password(node: &Node) -> Result<Password> {
    let found: Option<Option<String>> =
        as_owner(&database(node)).await?.query_opt_scalar(MARK, &[]).await.map_err(sql(ACTION))?;
    Ok(match found {
        None | Some(None) => Password::NoSchema,
        Some(Some(set)) if set == mark(node) => Password::Set,
        Some(Some(_)) => Password::Other,
    })
}

/// Also removes second factors and required actions, as the owner has no other way in after losing
/// a factor. A server that has looked the user up before would go on with what it
/// remembers.
pub(super) async fn set_password(node: &Node) -> Result<()> {
    let salt = rand::random::<[u8; 16]>();
    let mut hash = [0; 64];
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA512,
        ROUNDS,
        &salt,
        node.plan.accounts.user.password.reveal().as_bytes(),
        &mut hash,
    );
    let secret = json!({ "value": STANDARD.encode(hash), "salt": STANDARD.encode(salt), "additionalParameters": {} });
    let how = json!({ "hashIterations": ROUNDS, "algorithm": "pbkdf2-sha512", "additionalParameters": {} });
    let master = "(SELECT id FROM realm WHERE name = 'master')";
    let now = jiff::Timestamp::now().as_millisecond();
    let mark = mark(node);
    let user =
        format!("(SELECT id FROM user_entity WHERE realm_id = {master} AND username = '{USER}')");
    // One request is one transaction.
    let statements = format!(
        "INSERT INTO user_entity (id, email_constraint, realm_id, username, created_timestamp)
           VALUES (gen_random_uuid(), gen_random_uuid(), {master}, '{USER}', {now}) ON CONFLICT DO NOTHING;
         UPDATE user_entity SET enabled = true WHERE id = {user};
         INSERT INTO user_role_mapping (role_id, user_id)
           SELECT id, {user} FROM keycloak_role WHERE realm_id = {master} AND name = 'admin' AND NOT client_role ON CONFLICT DO NOTHING;
         DELETE FROM user_attribute WHERE user_id = {user} AND name = 'is_temporary_admin';
         DELETE FROM user_required_action WHERE user_id = {user};
         DELETE FROM credential WHERE user_id = {user};
         INSERT INTO credential (id, type, user_id, created_date, secret_data, credential_data, priority)
           VALUES (gen_random_uuid(), 'password', {user}, {now}, '{secret}', '{how}', 10);
         COMMENT ON TABLE credential IS '{mark}'"
    );
    as_owner(&database(node)).await?.batch_execute(&statements).await.map_err(sql(ACTION))
}
