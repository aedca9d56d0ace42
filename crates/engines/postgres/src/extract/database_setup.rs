//! Gives the copy of a database the locale and settings of its original, and removes what would run
//! jobs or contact other servers. `original` and `copy` are sessions of the administrator in these
//! databases.

use super::{catalogue, execute_atomically, schema_comment, staging::comment_statement};
use crate::{
    cells::Cells,
    connect::{Session, ident, sql},
    parameters::custom,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Error, ErrorCode, error::sanitize};

/// Selects the options of `CREATE DATABASE` that give the encoding and locale of this database. The
/// columns are read through JSON, as their names depend on the version.
const LOCALE: &str = "
SELECT concat_ws(
    ' ',
    format('ENCODING %L LC_COLLATE %L LC_CTYPE %L', pg_encoding_to_char(encoding), datcollate, datctype),
    CASE datlocprovider
        WHEN 'i' THEN format('LOCALE_PROVIDER icu ICU_LOCALE %L', coalesce(j ->> 'datlocale', j ->> 'daticulocale'))
        WHEN 'b' THEN format('LOCALE_PROVIDER builtin BUILTIN_LOCALE %L', j ->> 'datlocale')
        ELSE 'LOCALE_PROVIDER libc'
    END,
    'ICU_RULES ' || quote_literal(j ->> 'daticurules')
)
FROM pg_database d, to_jsonb(d) j
WHERE datname = current_database()";

/// Selects each setting of this database, with the role that it is for, or NULL for all roles. An
/// extension that needs a library sets that itself when it is created.
const SETTINGS: &str = "
SELECT r.rolname::text, split_part(setting, '=', 1), setting
FROM pg_db_role_setting s
JOIN pg_database d ON d.oid = s.setdatabase
LEFT JOIN pg_roles r ON r.oid = s.setrole,
    unnest(s.setconfig) setting
WHERE d.datname = current_database() AND setting !~ '^(mainstay[.]|session_preload_libraries=)'";

/// Stores the setting `$3`, whose name is `$2`, for the role `$1`, and selects a row, if the server
/// knows both. `ALTER DATABASE` would quote a list such as `search_path` as one name.
const STORE_SETTING: &str = "
WITH wanted AS (
    SELECT d.oid AS database, coalesce(r.oid, 0) AS role
    FROM pg_database d LEFT JOIN pg_roles r ON r.rolname = $1::text
    WHERE d.datname = current_database()
        AND ($1::text IS NULL OR r.oid IS NOT NULL)
        AND ($2::text LIKE '%.%' OR current_setting($2::text, true) IS NOT NULL)
),
updated AS (
    UPDATE pg_db_role_setting SET setconfig = setconfig || $3::text
    WHERE (setdatabase, setrole) IN (TABLE wanted)
    RETURNING 1
),
inserted AS (
    INSERT INTO pg_db_role_setting
    SELECT database, role, ARRAY[$3::text] FROM wanted WHERE NOT EXISTS (TABLE updated)
)
SELECT 1 FROM wanted";

/// Selects the statements that drop what runs jobs or contacts other servers. Publications of all
/// tables are among them, as only a superuser can create those.
const CONNECTIONS: &str = "
SELECT format('DROP EXTENSION %I CASCADE', extname) FROM pg_extension WHERE extname = 'pg_cron'
UNION ALL
SELECT format('DROP SERVER %I CASCADE', srvname) FROM pg_foreign_server
UNION ALL
SELECT format('DROP PUBLICATION %I', pubname)
FROM pg_publication
WHERE puballtables OR oid IN (SELECT pnpubid FROM pg_publication_namespace)";

/// Drops the jobs and foreign servers in the isolated instance, and returns a note that names them.
/// `server` is a session in another database of that instance, where the note is kept for a
/// repeated call.
pub(super) async fn disconnect(
    server: &Session,
    original: &Session,
    stage: &str,
) -> Result<Option<String>> {
    const ACTION: &str = "removing jobs and foreign servers from the copy";
    let drops: Vec<String> = original.query_scalar(CONNECTIONS, &[]).await.map_err(sql(ACTION))?;
    if drops.is_empty() {
        return schema_comment(server, stage).await;
    }
    let before = catalogue::describe_database(original).await?;
    original.batch_execute(&format!("BEGIN; {}", drops.join("; "))).await.map_err(sql(ACTION))?;
    let after = catalogue::describe_database(original).await?;
    let note = format!(
        "so that the copy runs no jobs and contacts no other servers, it was made without {}",
        catalogue::missing_notes(&before, &after, "").join(", ")
    );
    let store =
        [format!("CREATE SCHEMA IF NOT EXISTS {}", ident(stage)), comment_statement(stage, &note)];
    execute_atomically(server, ACTION, &store).await?;
    original.batch_execute("COMMIT").await.map_err(sql(ACTION))?;
    Ok(Some(note))
}

/// Creates the empty database `stage`, to which only the cluster's user can connect. It also lets
/// that user set the application's own parameters, as loading a function may do that.
pub(super) async fn create(
    original: &Session,
    cluster: &Session,
    target: &Node,
    stage: &str,
) -> Result<()> {
    const ACTION: &str = "creating the database";
    let parameters = format!(
        "SELECT name FROM ({SETTINGS}) s (role, name, setting)
         UNION
         SELECT split_part(unnest(proconfig), '=', 1) FROM pg_proc"
    );
    let names: Vec<String> = original.query_scalar(&parameters, &[]).await.map_err(sql(ACTION))?;
    custom::allow(target, &names).await?;
    let locale: String = original.query_one_scalar(LOCALE, &[]).await.map_err(sql(ACTION))?;
    let database = ident(stage);
    let owner = ident(&target.plan.accounts.user.user);
    let create = format!(
        "CREATE DATABASE {database} OWNER {owner} TEMPLATE template0 ALLOW_CONNECTIONS false {locale}"
    );
    cluster.batch_execute(&create).await.map_err(|e| match e.as_db_error() {
        Some(db) => Error::failed(
            ErrorCode::DoesNotFit,
            format!("{} did not accept the copy: {}", target.plan.name, db.message()),
        ),
        None => sql(ACTION)(e),
    })?;
    let open = [
        format!("REVOKE ALL ON DATABASE {database} FROM PUBLIC"),
        format!("ALTER DATABASE {database} ALLOW_CONNECTIONS true"),
    ];
    execute_atomically(cluster, ACTION, &open).await
}

/// Copies the connection limit, and the settings for the database and for roles in it. Returns a
/// note for each setting that was left out.
pub(super) async fn copy_settings(
    original: &Session,
    copy: &Session,
    stage: &str,
) -> Result<Vec<String>> {
    const ACTION: &str = "copying the settings of the database";
    const LIMIT: &str = "SELECT datconnlimit FROM pg_database WHERE datname = current_database()";
    let limit: i32 = original.query_one_scalar(LIMIT, &[]).await.map_err(sql(ACTION))?;
    let set_limit = format!("ALTER DATABASE {} CONNECTION LIMIT {limit}", ident(stage));
    copy.batch_execute(&set_limit).await.map_err(sql(ACTION))?;
    let mut left_out = vec![];
    for row in original.query(SETTINGS, &[]).await.map_err(sql(ACTION))? {
        let role: Option<&str> = row.cell(0)?;
        let name: &str = row.cell(1)?;
        let setting: &str = row.cell(2)?;
        let stored =
            copy.execute(STORE_SETTING, &[&role, &name, &setting]).await.map_err(sql(ACTION))?;
        if stored == 0 {
            let of_role = role.map(|role| format!(" of {}", sanitize(role))).unwrap_or_default();
            left_out.push(format!("the setting {}{of_role}", sanitize(name)));
        }
    }
    Ok(left_out)
}
