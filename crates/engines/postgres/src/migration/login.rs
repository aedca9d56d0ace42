//! Connection settings for the migration source and the cluster. PostgreSQL's tools get them as
//! environment variables, so that no password is in an argument. They connect to the source's
//! validated IP address, and verify the certificate against its host name.
//!
//! This also runs queries on either server with `psql`, and converts its errors.

use crate::{
    access::port,
    connect::{literal, sql},
    session_options,
    tools::{LONG_TIMEOUT, Tool},
};
use aws_lc_rs::hmac;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    migration::SourceDatabase,
    runtime::ToolOutput,
};
use mainstay_engine_support::{
    arg,
    migrating::{PREFLIGHT_TIMEOUT, SOURCE, sanitize_server_message, trusted_certificates},
    private_file, stderr_summary,
};
use mainstay_model::{Error, ErrorCode, Secret, Sensitive, migration::SourceTls};
use serde::de::DeserializeOwned;
use std::{fmt::Display, time::Duration};
use tokio_postgres::{Client, Config, NoTls};

/// The environment variables with which a tool connects.
pub(super) type Login = Vec<(&'static str, String)>;

/// The name of the target in error messages.
pub(super) const CLUSTER: &str = "the cluster";

/// The name of the migration's sessions on both servers.
pub(super) const APPLICATION: &str = "mainstay migration";

/// The temporary role that logs in to the database of `--into`, as a member of the cluster's user.
pub(super) const LOADER: &str = "mainstay_migration";

/// The temporary role whose members may own objects in every schema while a dump is loaded.
pub(super) const OWNERS: &str = "mainstay_migration_owners";

/// Returns the login to the source. If the user gave a CA certificate, it also writes that to a
/// file for the tools.
pub(super) async fn source(node: &Node, source: &SourceDatabase) -> Result<Login> {
    let mode = match source.tls {
        SourceTls::Verify => "verify-full",
        SourceTls::Require => "require",
        SourceTls::Off => "disable",
    };
    let mut login = vec![
        ("PGHOST", source.host.clone()),
        ("PGHOSTADDR", source.address.to_string()),
        ("PGPORT", source.port.to_string()),
        ("PGDATABASE", source.database.clone()),
        ("PGUSER", source.user.clone()),
        ("PGPASSWORD", source.password.reveal().into()),
        ("PGSSLMODE", mode.into()),
        ("PGGSSENCMODE", "disable".into()),
        ("PGCLIENTENCODING", "UTF8".into()),
        ("PGCONNECT_TIMEOUT", "5".into()),
        ("PGAPPNAME", APPLICATION.into()),
        // The node's default options are for its own version, and connection poolers refuse any.
        ("PGOPTIONS", String::new()),
    ];
    if source.tls == SourceTls::Verify {
        login.push(("PGSSLROOTCERT", root_certificate_path(node, source.ca.as_deref()).await?));
    }
    Ok(login)
}

/// Returns the path of the certificates with which the source is verified.
async fn root_certificate_path(node: &Node, ca: Option<&str>) -> Result<String> {
    let Some(ca) = ca else {
        return Ok(trusted_certificates().into());
    };
    let file = node.paths.run.join("migration-ca.pem");
    node.put_files(vec![private_file(file.clone(), ca)]).await?;
    Ok(arg(&file))
}

/// Derives the password of [`LOADER`] from the administrator's, so that it need not be stored.
pub(super) fn loader_password(node: &Node) -> Secret {
    let key = hmac::Key::new(hmac::HMAC_SHA256, node.plan.accounts.admin.reveal().as_bytes());
    Secret::new(BASE64_STANDARD.encode(hmac::sign(&key, LOADER.as_bytes())))
}

/// Returns the role that logs in to the cluster's database, and its password.
pub(super) fn account(node: &Node) -> (&str, Secret) {
    let user = &node.plan.accounts.user;
    match node.migration.database {
        Some(_) => (LOADER, loader_password(node)),
        None => (user.user.as_str(), user.password.clone()),
    }
}

/// Returns the node's address, or the directory of its socket if it has only that.
fn host(node: &Node) -> String {
    match node.exposure {
        Exposure::Served => node.plan.address.to_string(),
        Exposure::Isolated => arg(&node.paths.sockets),
    }
}

/// Returns the login to the cluster's database, with the rights of the cluster's user.
pub(super) fn target(node: &Node) -> Login {
    let (user, password) = account(node);
    vec![
        ("PGHOST", host(node)),
        ("PGPORT", port(node).to_string()),
        ("PGDATABASE", database(node).into()),
        ("PGUSER", user.into()),
        ("PGPASSWORD", password.reveal().into()),
        ("PGSSLMODE", "disable".into()),
        ("PGCLIENTENCODING", "UTF8".into()),
        ("PGAPPNAME", APPLICATION.into()),
    ]
}

pub(super) fn database(node: &Node) -> &str {
    let user = &node.plan.accounts.user;
    user.database.as_deref().unwrap_or(&user.user)
}

/// Connects with the same login as [`target`], for statements that Mainstay sends itself.
pub(super) async fn target_client(node: &Node) -> Result<Client> {
    let (user, password) = account(node);
    let mut config = Config::new();
    config.host(host(node)).port(port(node)).user(user).password(password.reveal());
    config
        .dbname(database(node))
        .application_name(APPLICATION)
        .connect_timeout(Duration::from_secs(5));
    config.options(session_options::for_tools(&node.installed.version));
    let (client, connection) =
        config.connect(NoTls).await.map_err(sql("logging in to the cluster"))?;
    // The connection's result is dropped, as each pending query reports the error itself.
    tokio::spawn(async move { drop(connection.await) });
    Ok(client)
}

/// The first statements of each session. They override a role's own settings, which may make it
/// read-only or limit its time. JIT is off, as compiling a catalogue query takes longer than
/// running it.
pub(super) const SESSION_SETUP: &str = "SET default_transaction_read_only = off;
SET default_transaction_isolation = 'read committed';
SET search_path = pg_catalog;
SET statement_timeout = 0;
SET standard_conforming_strings = on;
SET client_min_messages = warning;
DO $$ BEGIN PERFORM set_config(name, '0', false) FROM unnest('{lock_timeout, idle_in_transaction_session_timeout, idle_session_timeout,
    transaction_timeout, jit, quote_all_identifiers}'::text[]) name WHERE current_setting(name, true) IS NOT NULL; END $$;
";

/// Builds a `psql` call. Its errors are verbose, so that they have the SQLSTATE, which is the same
/// in every language.
pub(super) fn psql(login: Login, extra_args: &[&str]) -> Tool<'static> {
    let args = ["-X", "-w", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-v", "VERBOSITY=verbose"];
    Tool {
        name: "psql",
        args: args.iter().chain(extra_args).map(|arg| arg.to_string()).collect(),
        env: login,
        stdin: vec![],
        timeout: LONG_TIMEOUT,
    }
}

/// Returns a `DO` statement with this PL/pgSQL body, which may contain any names.
pub(super) fn do_block(body: &str) -> String {
    format!("DO {};", literal(body))
}

/// Refuses statements with a NUL, which may come from a name at the source. `psql` drops the rest
/// of such a line, including the closing quote, and could then run a name as a command.
pub(super) fn require_no_nul(statements: &str) -> Result<&str> {
    if statements.contains('\0') {
        Err(unreadable_reply_error(SOURCE, "a name has a NUL"))
    } else {
        Ok(statements)
    }
}

/// Runs the statements with `psql`, and returns one line for each row.
pub(super) async fn query_text(
    node: &Node,
    login: Login,
    server_name: &str,
    statements: &str,
) -> Result<String> {
    let stdin = format!("{SESSION_SETUP}{}\n", require_no_nul(statements)?).into_bytes();
    let out = Tool { stdin, ..psql(login, &["-f", "-"]) }.run(node).await?;
    if out.status == 0 {
        Ok(String::from_utf8_lossy(&out.stdout).trim().to_string())
    } else {
        Err(psql_error(out, server_name))
    }
}

/// Runs a short query at a migration's source, for an engine that keeps its data in PostgreSQL.
/// Returns one line for each row.
pub async fn ask_source(node: &Node, from: &SourceDatabase, query: &str) -> Result<String> {
    let login = source(node, from).await?;
    tokio::time::timeout(PREFLIGHT_TIMEOUT, query_text(node, login, SOURCE, query))
        .await
        .unwrap_or_else(|_| {
            let message =
                format!("{SOURCE} did not answer within {} s", PREFLIGHT_TIMEOUT.as_secs());
            Err(Error::unavailable(ErrorCode::SourceUnreachable, message))
        })
}

/// Runs a query, and parses its result as JSON.
pub(super) async fn query_json<T: DeserializeOwned>(
    node: &Node,
    login: Login,
    server_name: &str,
    query: &str,
) -> Result<T> {
    serde_json::from_str(&query_text(node, login, server_name, query).await?)
        .map_err(|e| unreadable_reply_error(server_name, e))
}

pub(super) fn unreadable_reply_error(server_name: &str, reason: impl Display) -> Error {
    Error::failed(
        ErrorCode::SourceUnreadable,
        format!("the answer of {server_name} is not understood"),
    )
    .with_internal_detail(reason)
}

/// Converts the output of a failed `psql` into an error.
pub(super) fn psql_error(mut out: ToolOutput, server_name: &str) -> Error {
    let is_relevant = |line: &&str| {
        !line.starts_with("LOCATION:") && !line.contains("PL/pgSQL function inline_code_block")
    };
    out.stderr = out.stderr.lines().filter(is_relevant).collect::<Vec<_>>().join("\n");
    let detail = sanitize_server_message(&stderr_summary(&out));
    // Mainstay's own statements raise their errors with this SQLSTATE.
    if let Some((_, message)) = detail.split_once("P0001: ") {
        return Error::failed(ErrorCode::SourceRefused, message);
    }
    match out.status {
        // This status means that the connection failed or was lost.
        2 => Error::unavailable(
            ErrorCode::SourceUnreachable,
            format!("{server_name} cannot be reached: {detail}"),
        ),
        // This SQLSTATE is `lock_not_available`.
        _ if out.stderr.contains("55P03") => {
            Error::unavailable(ErrorCode::SourceLocked, format!("{server_name} is busy: {detail}"))
        }
        _ => Error::failed(
            ErrorCode::SourceRefused,
            format!("{server_name} refused a statement: {}", Sensitive(detail)),
        ),
    }
}
