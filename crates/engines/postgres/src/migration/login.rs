//! Connection settings for the migration source and the cluster. PostgreSQL's tools get them as
//! environment variables, so that no password is in an argument. They connect to the source's
//! validated IP address, and verify the certificate against its host name.

use crate::{
    connect::{literal, sql},
    session_options,
    tools::{LONG_TIMEOUT, Tool},
};
use mainstay_drivers::{Result, engine::Node, migration::SourceDatabase, runtime::ToolOutput};
use mainstay_engine_support::{
    arg,
    migrating::{PREFLIGHT_TIMEOUT, SOURCE, sanitize_server_message, trusted_certificates},
    private_file, stderr_summary,
};
use mainstay_model::{Error, ErrorCode, migration::SourceTls};
use serde::de::DeserializeOwned;
use std::{fmt::Display, time::Duration};
use tokio_postgres::{Client, Config, NoTls};

/// Variables of a tool's environment.
pub(super) type Login = Vec<(&'static str, String)>;

/// What the target is called in errors.
pub(super) const CLUSTER: &str = "the cluster";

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
        ("PGAPPNAME", "mainstay migration".into()),
        // Those of the node are for its own version, and connection poolers refuse any.
        ("PGOPTIONS", String::new()),
    ];
    if source.tls == SourceTls::Verify {
        login.push(("PGSSLROOTCERT", trusted(node, source.ca.as_deref()).await?));
    }
    Ok(login)
}

async fn trusted(node: &Node, ca: Option<&str>) -> Result<String> {
    let Some(ca) = ca else {
        return Ok(trusted_certificates().into());
    };
    let file = node.paths.run.join("migration-ca.pem");
    node.put_files(vec![private_file(file.clone(), ca)]).await?;
    Ok(arg(&file))
}

/// The cluster's user in the cluster's database.
pub(super) fn target(node: &Node) -> Login {
    let user = &node.plan.accounts.user;
    vec![
        ("PGHOST", node.plan.address.to_string()),
        ("PGPORT", node.plan.port.to_string()),
        ("PGDATABASE", database(node).into()),
        ("PGUSER", user.user.clone()),
        ("PGPASSWORD", user.password.reveal().into()),
        ("PGSSLMODE", "disable".into()),
        ("PGCLIENTENCODING", "UTF8".into()),
        ("PGAPPNAME", "mainstay migration".into()),
    ]
}

pub(super) fn database(node: &Node) -> &str {
    let user = &node.plan.accounts.user;
    user.database.as_deref().unwrap_or(&user.user)
}

/// The same as [`target`] for statements that are sent from here.
pub(super) async fn target_client(node: &Node) -> Result<Client> {
    let user = &node.plan.accounts.user;
    let mut config = Config::new();
    config
        .host(node.plan.address.to_string())
        .port(node.plan.port)
        .user(&user.user)
        .password(user.password.reveal());
    config
        .dbname(database(node))
        .application_name("mainstay migration")
        .connect_timeout(Duration::from_secs(5));
    config.options(session_options::for_tools(&node.installed.version));
    let (client, connection) =
        config.connect(NoTls).await.map_err(sql("logging in to the cluster"))?;
    // How the connection ended is told to whoever waits for an answer on it.
    tokio::spawn(async move { drop(connection.await) });
    Ok(client)
}

/// A role may be read-only or limited in time by its own settings. Compiling a query of the
/// catalogue takes longer than running it.
pub(super) const FIRST: &str = "SET default_transaction_read_only = off;
SET default_transaction_isolation = 'read committed';
SET search_path = pg_catalog;
SET statement_timeout = 0;
SET standard_conforming_strings = on;
SET client_min_messages = warning;
DO $$ BEGIN PERFORM set_config(name, '0', false) FROM unnest('{lock_timeout, idle_in_transaction_session_timeout, idle_session_timeout,
    transaction_timeout, jit, quote_all_identifiers}'::text[]) name WHERE current_setting(name, true) IS NOT NULL; END $$;
";

/// Codes of errors are the same in every language.
pub(super) fn psql(login: Login, more: &[&str]) -> Tool<'static> {
    let args = ["-X", "-w", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-v", "VERBOSITY=verbose"];
    Tool {
        name: "psql",
        args: args.iter().chain(more).map(|arg| arg.to_string()).collect(),
        env: login,
        stdin: vec![],
        timeout: LONG_TIMEOUT,
    }
}

/// A statement that runs PL/pgSQL, whatever names it has in it.
pub(super) fn block(body: &str) -> String {
    format!("DO {};", literal(body))
}

/// Names are the source's own words. `psql` drops the rest of a line at a NUL, with the quote that
/// keeps it from obeying them.
pub(super) fn without_nul(statements: &str) -> Result<&str> {
    if statements.contains('\0') {
        Err(not_understood(SOURCE, "a name has a NUL"))
    } else {
        Ok(statements)
    }
}

/// What the statements return: one line a row.
pub(super) async fn ask(node: &Node, login: Login, whom: &str, statements: &str) -> Result<String> {
    let stdin = format!("{FIRST}{}\n", without_nul(statements)?).into_bytes();
    let out = Tool { stdin, ..psql(login, &["-f", "-"]) }.run(node).await?;
    if out.status == 0 {
        Ok(String::from_utf8_lossy(&out.stdout).trim().to_string())
    } else {
        Err(failure(out, whom))
    }
}

/// Runs a short query at a migration's source, for an engine that keeps its data in PostgreSQL.
/// Returns one line for each row.
pub async fn ask_source(node: &Node, from: &SourceDatabase, query: &str) -> Result<String> {
    let login = source(node, from).await?;
    tokio::time::timeout(PREFLIGHT_TIMEOUT, ask(node, login, SOURCE, query)).await.unwrap_or_else(
        |_| {
            let late = format!("{SOURCE} did not answer within {} s", PREFLIGHT_TIMEOUT.as_secs());
            Err(Error::unavailable(ErrorCode::SourceUnreachable, late))
        },
    )
}

/// The answer is JSON.
pub(super) async fn read<T: DeserializeOwned>(
    node: &Node,
    login: Login,
    whom: &str,
    question: &str,
) -> Result<T> {
    serde_json::from_str(&ask(node, login, whom, question).await?)
        .map_err(|e| not_understood(whom, e))
}

pub(super) fn not_understood(whom: &str, why: impl Display) -> Error {
    Error::failed(ErrorCode::SourceUnreadable, format!("the answer of {whom} is not understood"))
        .with_internal_detail(why)
}

/// Why `psql` has ended.
pub(super) fn failure(mut out: ToolOutput, whom: &str) -> Error {
    let is_told = |line: &&str| {
        !line.starts_with("LOCATION:") && !line.contains("PL/pgSQL function inline_code_block")
    };
    out.stderr = out.stderr.lines().filter(is_told).collect::<Vec<_>>().join("\n");
    let said = sanitize_server_message(&stderr_summary(&out));
    // What our own statements raise.
    if let Some((_, sentence)) = said.split_once("P0001: ") {
        return Error::failed(ErrorCode::SourceRefused, sentence);
    }
    match out.status {
        // No connection, or no longer.
        2 => Error::unavailable(
            ErrorCode::SourceUnreachable,
            format!("{whom} cannot be reached: {said}"),
        ),
        _ if out.stderr.contains("55P03") => {
            Error::unavailable(ErrorCode::SourceLocked, format!("{whom} is busy: {said}"))
        }
        _ => Error::failed(ErrorCode::SourceRefused, format!("{whom} refused a statement: {said}")),
    }
}
