//! An application's own parameters, such as `app.tenant`. The server cannot tell them from those of
//! a library that is not loaded yet, so it lets only a superuser store one for a database, role or
//! function. The cluster's user gets that right for each name that belongs to no library.

use crate::{
    cells::Cells,
    connect::{Session, connect_admin, connect_admin_to, ident, list_databases, literal, sql},
    edition::library_path,
};
use mainstay_drivers::{
    Result,
    engine::{Node, NodePlan},
};
use mainstay_engine_support::host_files;
use mainstay_model::{
    engine::{Parameter, ParameterKind},
    error::sanitize,
};

const ACTION: &str = "allowing the application's own parameters";

/// The prefixes of libraries that may be installed now or later, and of Mainstay and RDS. Every
/// prefix that begins with `pg_` is reserved too.
const RESERVED_PREFIXES: &str = "anon auth_delay auto_explain basebackup_to_shell basic_archive \
    citus columnar cron dblink diskann duckdb hnsw hypopg isn ivfflat mainstay orafce paradedb \
    passwordcheck pgaudit pglogical pgroonga pgsodium pgtle pljava pllua plperl plperlu plpgsql \
    plpgsql_check plpython plpython3u plr plrust pltcl pltclu plv8 postgis postgres_fdw rds \
    sepgsql timescaledb timescaledb_experimental timescaledb_telemetry vector vectors";

const MAX_IDENTIFIER_BYTES: usize = 63;

/// Whether the name is one of an application: identifiers that are joined by dots, of which the
/// first belongs to no known library. Case does not matter.
pub(crate) fn is_custom(name: &str) -> bool {
    let is_identifier = |part: &str| {
        part.len() <= MAX_IDENTIFIER_BYTES
            && part.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    let name = name.to_ascii_lowercase();
    let Some((prefix, _)) = name.split_once('.') else { return false };
    name.split('.').all(is_identifier)
        && !prefix.starts_with("pg_")
        && !RESERVED_PREFIXES.split(' ').any(|reserved| reserved == prefix)
}

/// Describes the parameter with this name, if it is one of an application.
pub(crate) fn parameter(name: &str) -> Option<Parameter> {
    is_custom(name).then(|| Parameter {
        name: name.to_ascii_lowercase(),
        kind: ParameterKind::Text { is_line: true, form: None },
        default: String::new(),
        needs_restart: false,
        description: "A parameter of the application; every login can read it".into(),
        advanced: false,
        creation_only: false,
        custom: true,
    })
}

/// Returns the application's parameters among the settings, for the configuration file.
pub(crate) fn config_text(plan: &NodePlan, quote: fn(&str) -> String) -> String {
    let chosen = plan.settings.iter().filter(|(name, _)| is_custom(name));
    chosen.fold(String::new(), |text, (name, value)| format!("{text}{name} = {}\n", quote(value)))
}

/// Lets the cluster's user store and reset those of `names` that are an application's, and pass
/// that right on. Ignores the others, and does nothing on a replica.
pub(crate) async fn allow(node: &Node, names: &[String]) -> Result<()> {
    // Selects the names in `$1` that the role `$2` cannot grant yet, except those with the prefix
    // of a loaded library.
    const MISSING: &str = "
SELECT DISTINCT n
  FROM unnest($1::text[]) n, pg_roles r
 WHERE r.rolname = $2 AND NOT pg_is_in_recovery()
   AND NOT has_parameter_privilege(r.oid, n, 'SET WITH GRANT OPTION')
   AND NOT EXISTS (SELECT FROM pg_settings s WHERE starts_with(s.name, split_part(n, '.', 1) || '.'))";
    let has_library = |name: &str| {
        let prefix = name.split('.').next().unwrap_or_default();
        host_files::exists(library_path(&node.installed.bin_dir, prefix))
    };
    let names = names.iter().map(|name| name.to_ascii_lowercase());
    let names: Vec<String> = names.filter(|name| is_custom(name) && !has_library(name)).collect();
    if names.is_empty() {
        return Ok(());
    }
    let user = &node.plan.accounts.user.user;
    let session = connect_admin(node).await?;
    let mut quoted = vec![];
    for row in session.query(MISSING, &[&names, user]).await.map_err(sql(ACTION))? {
        let name: String = row.cell(0)?;
        quoted.push(name.split('.').map(ident).collect::<Vec<_>>().join("."));
    }
    if quoted.is_empty() {
        return Ok(());
    }
    // The lock keeps the periodic maintenance, which calls `allow_stored`, from making the same
    // grant at the same time.
    let grant = format!(
        "SET LOCAL synchronous_commit = local; SELECT pg_advisory_xact_lock(1); \
         GRANT SET ON PARAMETER {} TO {} WITH GRANT OPTION",
        quoted.join(", "),
        ident(user)
    );
    session.batch_execute(&grant).await.map_err(sql(ACTION))
}

/// Allows the application's parameters among the cluster's settings.
pub(crate) async fn allow_chosen(node: &Node) -> Result<()> {
    allow(node, &node.plan.settings.keys().cloned().collect::<Vec<_>>()).await
}

/// Allows the application's parameters among the cluster's settings, and those that are stored for
/// a database, role or function, however they got there.
pub(crate) async fn allow_stored(node: &Node) -> Result<()> {
    let session = connect_admin(node).await?;
    let mut names = stored_names(&session, "pg_db_role_setting", "setconfig").await?;
    names.extend(node.plan.settings.keys().cloned());
    allow(node, &names).await?;
    for (_, database) in list_databases(&session).await? {
        let Some(session) = connect_admin_to(node, &database).await? else { continue };
        allow(node, &stored_names(&session, "pg_proc", "proconfig").await?).await?;
    }
    Ok(())
}

/// Lists the names with a dot in a catalog's column of settings.
async fn stored_names(session: &Session, catalog: &str, column: &str) -> Result<Vec<String>> {
    let query = format!(
        "SELECT DISTINCT split_part(s, '=', 1) FROM {catalog}, unnest({column}) s WHERE s ~ {}",
        literal("^[A-Za-z0-9_]+[.][A-Za-z0-9_.]+=")
    );
    let rows = session.query(&query, &[]).await.map_err(sql(ACTION))?;
    rows.iter().map(|row| row.cell(0)).collect()
}

/// Returns a warning if the plan changes a parameter of the application that a database or role has
/// a value of its own for, since that value wins.
pub(crate) async fn override_warning(node: &Node) -> Result<Option<String>> {
    // Selects an `ALTER … RESET` for each stored value of the parameter `$1`, unless `$2` is
    // already the parameter's value.
    const RESETS: &str = "
SELECT concat_ws(' ',
           CASE WHEN setrole <> 0 THEN 'ALTER ROLE ' || setrole::regrole || CASE WHEN setdatabase <> 0 THEN ' IN' ELSE '' END
                WHEN setdatabase <> 0 THEN 'ALTER' ELSE 'ALTER ROLE ALL' END,
           'DATABASE ' || quote_ident(datname), 'RESET', $1::text)
  FROM pg_db_role_setting LEFT JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) s
 WHERE lower(split_part(s, '=', 1)) = $1 AND current_setting($1, true) IS DISTINCT FROM $2::text";
    let chosen: Vec<_> = node.plan.settings.iter().filter(|(name, _)| is_custom(name)).collect();
    if chosen.is_empty() {
        return Ok(None);
    }
    let session = connect_admin(node).await?;
    let mut resets = vec![];
    for (name, value) in chosen {
        let rows = session.query(RESETS, &[name, value]).await;
        for row in rows.map_err(sql("reading the settings of databases and roles"))? {
            let reset: String = row.cell(0)?;
            resets.push(sanitize(&reset));
        }
    }
    Ok((!resets.is_empty()).then(|| {
        format!(
            "a value that is stored for a database or role wins over the cluster's; to remove it, run: {}",
            resets.join("; ")
        )
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_no_library_are_custom() {
        for name in ["app.tenant", "App.Settings.jwt_secret", "pgrst.db_schemas", "_a.user"] {
            assert!(is_custom(name), "{name}");
        }
        let others = ["work_mem", "PLPerl.on_init", "cron.host", "pg_new.x", "mainstay.privileges"];
        for name in others.into_iter().chain(["app.", ".x", "app.1", "app.x = 1\nport", "é.x"]) {
            assert!(!is_custom(name), "{name}");
        }
    }
}
