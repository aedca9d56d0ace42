//! The settings of single sign-on, and the accounts that are linked to the identity provider.

use crate::{Sealer, doc, kv, query::Query, secrets};
use mainstay_model::{
    Error, Result, Secret, UserId,
    sso::{LinkedAccount, SsoSettings},
};
use sqlx::AnyConnection;

/// The name of the settings in the table `kv`. In the table `secrets`, it is the owner of the
/// client secret and of the result of the last test.
const SSO: &str = "sso";
const CLIENT_SECRET: &str = "client secret";
const TEST: &str = "test";
const REFRESH_TOKEN: &str = "refresh token";

pub async fn settings(conn: &mut AnyConnection) -> Result<Option<SsoSettings>> {
    let Some(text) = kv::get(conn, SSO).await? else { return Ok(None) };
    let damaged = |e| {
        Error::integrity(format!(
            "the settings of single sign-on in Mainstay's database are not readable: {e}"
        ))
    };
    serde_json::from_str(&text).map(Some).map_err(damaged)
}

pub async fn put_settings(conn: &mut AnyConnection, settings: &SsoSettings) -> Result<()> {
    let text = doc::write(settings)?;
    kv::put(conn, SSO, &text).await
}

/// Deletes the settings, the client secret and the result of the last test.
pub async fn delete_settings(conn: &mut AnyConnection) -> Result<()> {
    secrets::delete_owner(conn, SSO).await?;
    kv::delete(conn, SSO).await
}

pub async fn client_secret(conn: &mut AnyConnection, sealer: &Sealer) -> Result<Secret> {
    let secret = secrets::get(conn, sealer, SSO, CLIENT_SECRET).await?;
    secret.ok_or_else(|| {
        Error::integrity(
            "the client secret of single sign-on is missing; set it with `mainstay sso set`",
        )
    })
}

pub async fn put_client_secret(
    conn: &mut AnyConnection,
    sealer: &Sealer,
    secret: &Secret,
) -> Result<()> {
    secrets::put(conn, sealer, SSO, CLIENT_SECRET, secret).await
}

/// Returns the result of the last test of the settings. It is stored as a secret, because it holds
/// the identity provider's claims about a person.
pub async fn last_test(conn: &mut AnyConnection, sealer: &Sealer) -> Result<Option<Secret>> {
    secrets::get(conn, sealer, SSO, TEST).await
}

/// Replaces the result of the last test.
pub async fn put_test(conn: &mut AnyConnection, sealer: &Sealer, test: &Secret) -> Result<()> {
    secrets::put(conn, sealer, SSO, TEST, test).await
}

/// Adds or updates the user's account. Its issuer never changes, and its refresh token stays.
pub async fn put_account(conn: &mut AnyConnection, account: &LinkedAccount) -> Result<()> {
    let sql = "INSERT INTO sso_accounts (user_id, issuer, subject, doc) VALUES ($1, $2, $3, $4) \
               ON CONFLICT (user_id) DO UPDATE SET subject = excluded.subject, doc = excluded.doc";
    let put = Query::new(sql)
        .bind(account.user.as_str())
        .bind(account.issuer.as_str())
        .bind(account.subject.as_str());
    put.bind(doc::write(account)?).execute(conn).await
}

pub async fn account(conn: &mut AnyConnection, user: &UserId) -> Result<Option<LinkedAccount>> {
    let select = Query::new("SELECT doc FROM sso_accounts WHERE user_id = $1").bind(user.as_str());
    select.fetch_optional(conn).await?.as_ref().map(doc::read).transpose()
}

pub async fn account_of_subject(
    conn: &mut AnyConnection,
    issuer: &str,
    subject: &str,
) -> Result<Option<LinkedAccount>> {
    let select = Query::new("SELECT doc FROM sso_accounts WHERE issuer = $1 AND subject = $2")
        .bind(issuer)
        .bind(subject);
    select.fetch_optional(conn).await?.as_ref().map(doc::read).transpose()
}

/// Returns all linked accounts, oldest user first.
pub async fn accounts(conn: &mut AnyConnection) -> Result<Vec<LinkedAccount>> {
    doc::read_all(
        &Query::new("SELECT doc FROM sso_accounts ORDER BY user_id").fetch_all(conn).await?,
    )
}

/// Deletes the user's linked account, and returns whether there was one.
pub async fn delete_account(conn: &mut AnyConnection, user: &UserId) -> Result<bool> {
    let delete = Query::new("DELETE FROM sso_accounts WHERE user_id = $1").bind(user.as_str());
    delete.execute_counted(conn).await.map(|deleted_rows| deleted_rows > 0)
}

pub async fn refresh_token(
    conn: &mut AnyConnection,
    sealer: &Sealer,
    user: &UserId,
) -> Result<Option<Secret>> {
    let sql =
        "SELECT refresh_token FROM sso_accounts WHERE user_id = $1 AND refresh_token IS NOT NULL";
    let sealed: Option<String> =
        Query::new(sql).bind(user.as_str()).fetch_optional_text(conn).await?;
    let Some(sealed) = sealed else { return Ok(None) };
    let plain = sealer.open(user.as_str(), REFRESH_TOKEN, &sealed)?;
    Ok(Some(Secret::new(String::from_utf8_lossy(&plain))))
}

pub async fn put_refresh_token(
    conn: &mut AnyConnection,
    sealer: &Sealer,
    user: &UserId,
    token: &Secret,
) -> Result<()> {
    let sealed = sealer.seal(user.as_str(), REFRESH_TOKEN, token.reveal().as_bytes())?;
    let update = Query::new("UPDATE sso_accounts SET refresh_token = $2 WHERE user_id = $1")
        .bind(user.as_str())
        .bind(sealed);
    update.execute(conn).await
}

pub async fn delete_refresh_token(conn: &mut AnyConnection, user: &UserId) -> Result<()> {
    let update = Query::new("UPDATE sso_accounts SET refresh_token = NULL WHERE user_id = $1")
        .bind(user.as_str());
    update.execute(conn).await
}

impl doc::Document for LinkedAccount {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
