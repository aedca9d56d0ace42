//! Keeps a database working when a restore renames the cluster's user and database. The search
//! paths and settings that depend on the user's name are adapted. Code that reads or contains one
//! of the names cannot be, and is listed for the plan and the result.

use crate::{
    cells::Cells,
    collations::databases_and_templates,
    connect::{Session, connect_admin_to, literal, sql},
    names::Name,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{backup::BackupMetadata, error::sanitize};
use tokio_postgres::Row;

const DEFAULT_SEARCH_PATH: &str = "\"$user\", public";
/// The maximum number of objects that a warning names.
const MAX_NAMED: usize = 10;

/// Adds the schema `{old}` after `$user` in the search paths of the session's database: in those of
/// the logins that act as the user, and in the `SET` clauses of functions. `$user` stays for
/// `SET ROLE`, unless it would find a schema `{new}`. Functions that set the role `{old}` get the
/// role `{new}`. A second run changes nothing.
///
/// Each new path is first set in the session, because `FROM CURRENT` stores the list as it is
/// written. The administrator runs this, so the loop must not look up a name without its schema
/// while a user's path is set.
const ADAPT_DATABASE: &str = r#"
DECLARE
    here oid := (SELECT oid FROM pg_database WHERE datname = current_database());
    schemas name[] := ARRAY(SELECT nspname FROM pg_namespace WHERE nspname IN ({old}, {new}));
    pattern text := '(?<=^|[,\s])("\$user"|\$user)(, ' || regexp_replace(quote_ident({old}), '\W', '\\\&', 'g') || ')?(?=\s*(,|$))';
    replacement text := CASE WHEN {new} = ANY (schemas) THEN '' ELSE '"$user", ' END || quote_ident({old});
    statement text;
    path text;
BEGIN
    UPDATE pg_proc SET proconfig = array_replace(proconfig, 'role=' || {old}, 'role=' || {new})
     WHERE 'role=' || {old} = ANY (proconfig);
    IF schemas = '{}' THEN RETURN; END IF;
    FOR statement, path IN
        WITH stored AS (
            SELECT DISTINCT ON (r.oid, split_part(entry, '=', 1))
                   r.oid, split_part(entry, '=', 1) AS name, substr(entry, strpos(entry, '=') + 1) AS value
              FROM pg_roles r JOIN pg_db_role_setting s ON s.setrole IN (0, r.oid) AND s.setdatabase IN (0, here),
                   unnest(s.setconfig) entry
             ORDER BY r.oid, split_part(entry, '=', 1), s.setrole DESC, s.setdatabase DESC
        ), paths (target, value) AS (
            SELECT format('ROLE %I IN DATABASE %I', r.rolname, current_database()), coalesce(own.value, {default})
              FROM pg_roles r
              LEFT JOIN stored own ON (own.oid, own.name) = (r.oid, 'search_path')
              LEFT JOIN stored acts ON (acts.oid, acts.name) = (r.oid, 'role')
             WHERE {with_logins} AND NOT r.rolsuper AND coalesce(nullif(acts.value, 'none'), r.rolname) = {old}
            UNION ALL
            SELECT 'ROUTINE ' || p.oid::regprocedure::text, substr(entry, strpos(entry, '=') + 1)
              FROM pg_proc p JOIN pg_roles r ON r.oid = p.proowner, unnest(p.proconfig) entry
             WHERE starts_with(entry, 'search_path=') AND NOT r.rolsuper AND (NOT p.prosecdef OR r.rolname IN ({old}, {new}))
        )
        SELECT format('ALTER %s SET search_path FROM CURRENT', target), regexp_replace(value, pattern, replace(replacement, '\', '\\'))
          FROM paths WHERE value ~ pattern
    LOOP
        PERFORM pg_catalog.set_config('search_path', path, true);
        EXECUTE statement;
        PERFORM pg_catalog.set_config('search_path', 'pg_catalog', true);
    END LOOP;
END"#;

/// Describes the objects of users that read the name of the user `$1` or of the database, or that
/// contain one of the names `$2`. Expressions are searched in their stored form, because printing
/// one would wait for a lock on its table. In that form, a constant is a list of bytes, the
/// operations 9 to 11 are spellings of `current_user`, 12 is `session_user` and 13 is
/// `current_catalog`. The functions 745, 746 and 861 return the same three names. Objects that
/// users create have OIDs from 16384 on.
const NAME_USES: &str = r#"
WITH patterns AS MATERIALIZED (
    SELECT
        (SELECT oid FROM pg_roles WHERE rolname = $1::text) AS owner,
        EXISTS (SELECT FROM pg_namespace WHERE nspname = $1::text) AS has_schema,
        'SQLVALUEFUNCTION :op (9|10|11) |:funcid 745 ' AS reads_user,
        'SQLVALUEFUNCTION :op (12|13) |:funcid (746|861) |:constvalue \d+ \[ (-?\d+ 0 0 0 )?('
            || string_agg(bytes, '|') || ') (0 |\])' AS uses_name,
        '\m(current_user|current_role|session_user|current_database|current_catalog)\M|''('
            || string_agg(name, '|') || ')''|\mrole\s+"?' || $1::text || '\M' AS in_source
    FROM unnest($2::text[]) name,
        LATERAL (
            SELECT string_agg(ascii(letter)::text, ' ' ORDER BY place)
            FROM string_to_table(name, NULL) WITH ORDINALITY letters (letter, place)
        ) spelled (bytes)
), uses (rank, class, id, remark) AS (
    SELECT 1, p.tableoid, p.oid, ''
    FROM patterns, pg_policy p JOIN pg_class c ON c.oid = p.polrelid
    WHERE concat(polqual, polwithcheck) ~ uses_name
        OR concat(polqual, polwithcheck) ~ reads_user
            AND (c.relforcerowsecurity OR NOT pg_has_role(owner, c.relowner, 'USAGE'))
            AND EXISTS (SELECT FROM unnest(polroles) r WHERE r = 0 OR pg_has_role(owner, r, 'USAGE'))
    UNION ALL
    SELECT 2, n.tableoid, n.oid, ' (for clients that send their own search path with $user)'
    FROM pg_namespace n WHERE nspname = $1::text
    UNION ALL
    SELECT 3, c.tableoid, c.oid, ''
    FROM patterns, pg_rewrite w JOIN pg_class c ON c.oid = w.ev_class
    WHERE CASE WHEN w.oid >= 16384 THEN ev_action::text ~ (reads_user || '|' || uses_name) END
    UNION ALL
    SELECT 4, p.tableoid, p.oid, ''
    FROM patterns, pg_proc p JOIN pg_roles r ON r.oid = p.proowner AND NOT r.rolsuper
    WHERE p.oid >= 16384 AND (prosrc ~* in_source OR prosqlbody::text ~ (reads_user || '|' || uses_name))
    UNION ALL
    SELECT 5, p.tableoid, p.oid, ' (when another role calls it, as it sets no search path)'
    FROM patterns, pg_proc p
    WHERE has_schema AND prosecdef AND proowner = owner AND prosqlbody IS NULL
        AND NOT EXISTS (SELECT FROM unnest(proconfig) entry WHERE starts_with(entry, 'search_path='))
    UNION ALL
    SELECT 6, d.tableoid, d.oid, '' FROM patterns, pg_attrdef d WHERE adbin::text ~ (reads_user || '|' || uses_name)
    UNION ALL
    SELECT 7, k.tableoid, k.oid, '' FROM patterns, pg_constraint k WHERE conbin::text ~ (reads_user || '|' || uses_name)
)
SELECT textsend(described), remark
FROM uses, pg_describe_object(class, id, 0) described
WHERE described IS NOT NULL
    AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (class, id, 'e'))
    -- Policies, defaults and constraints belong to an extension through their table.
    AND NOT EXISTS (
        SELECT FROM pg_depend part
        JOIN pg_depend whole ON (whole.classid, whole.objid, whole.deptype) = (part.refclassid, part.refobjid, 'e')
        WHERE (part.classid, part.objid, part.deptype) = (class, id, 'a')
    )
ORDER BY rank, described"#;

/// Adapts all databases to the new name of the user. It must run while the user is still `old`.
pub(super) async fn adapt_databases(node: &Node, old: &str, new: &str) -> Result<()> {
    let default = node.plan.settings.get("search_path").map_or(DEFAULT_SEARCH_PATH, String::as_str);
    let statement = adapt_statement(old, new, Some(default));
    for database in databases_and_templates(node).await? {
        let Some(session) = connect_admin_to(node, &database).await? else { continue };
        let action = format!("adapting the search paths of database {database}");
        session.batch_execute(&statement).await.map_err(sql(&action))?;
    }
    Ok(())
}

/// Adapts only the functions in the database of the administrator's session, after the user `new`
/// has taken the place of `old`.
pub(super) async fn adapt_routines(admin: &Session, old: &str, new: &str) -> Result<()> {
    let statement = adapt_statement(old, new, None);
    admin.batch_execute(&statement).await.map_err(sql("adapting the search paths of functions"))
}

/// Fills in [`ADAPT_DATABASE`]. Logins are adapted only if the server's search path is given.
/// `old` may come from another server, so it is put in last.
fn adapt_statement(old: &str, new: &str, server_path: Option<&str>) -> String {
    let fill = |part: &str| {
        part.replace("{with_logins}", if server_path.is_some() { "true" } else { "false" })
            .replace("{new}", &literal(new))
            .replace("{default}", &literal(server_path.unwrap_or_default()))
    };
    let parts: Vec<String> = ADAPT_DATABASE.split("{old}").map(fill).collect();
    format!("DO {}", literal(&parts.join(&literal(old))))
}

/// Returns a statement that gives the session the search path which the role with the OID `role` has
/// for this database, or else the default one. The functions of that role expect this path.
pub(super) fn use_search_path_statement(role: &str, is_local: bool) -> String {
    format!(
        "SELECT set_config('search_path', coalesce((
             SELECT substr(entry, strpos(entry, '=') + 1)
               FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase, unnest(s.setconfig) entry
              WHERE d.datname = current_database() AND s.setrole = ({role}) AND starts_with(entry, 'search_path=')
         ), '{DEFAULT_SEARCH_PATH}'), {is_local})"
    )
}

/// Returns the statement that lets the logins which act as the user `old` act as `new`.
pub(super) fn adapt_logins_statement(old: &str, new: &str) -> String {
    let old = literal(&format!("role={old}"));
    let new = literal(&format!("role={new}"));
    format!(
        "UPDATE pg_db_role_setting SET setconfig = array_replace(setconfig, {old}, {new}) WHERE {old} = ANY (setconfig)"
    )
}

/// Describes the objects of the session's database that depend on the name of the cluster's user or
/// of its database.
pub(super) async fn list_name_uses(
    session: &Session,
    database: &Name,
    user: &str,
    own_database: &str,
) -> Result<Vec<String>> {
    let names = vec![user, own_database];
    let action = format!("looking for uses of the name {user} in database {database}");
    let rows = session.query(NAME_USES, &[&user, &names]).await.map_err(sql(&action))?;
    let place = match database.as_str() == Some(own_database) {
        true => String::new(),
        false => format!(" in database {}", sanitize(&database.to_string())),
    };
    let describe = |row: &Row| {
        let object = sanitize(&Name::new(row.cell(0)?).to_string());
        let remark: &str = row.cell(1)?;
        Ok(format!("{object}{place}{remark}"))
    };
    rows.iter().map(describe).collect()
}

/// Does the same as [`list_name_uses`] for all databases, with the names of the backup's cluster.
pub(super) async fn list_all_name_uses(
    node: &Node,
    metadata: &BackupMetadata,
) -> Result<Vec<String>> {
    let Some(user) = metadata.names.get("role") else { return Ok(vec![]) };
    let own_database = metadata.names.get("database").unwrap_or(user);
    let mut uses = vec![];
    for database in databases_and_templates(node).await? {
        let Some(session) = connect_admin_to(node, &database).await? else { continue };
        uses.extend(list_name_uses(&session, &database, user, own_database).await?);
    }
    Ok(shorten(&uses))
}

/// Keeps the first objects, and counts the rest.
pub(super) fn shorten(uses: &[String]) -> Vec<String> {
    let rest = (uses.len() > MAX_NAMED).then(|| format!("and {} more", uses.len() - MAX_NAMED));
    uses.iter().take(MAX_NAMED).cloned().chain(rest).collect()
}

/// Returns the name of the backup's user, if a restore changes it to `new`.
pub(super) fn former_user<'a>(metadata: &'a BackupMetadata, new: &str) -> Option<&'a str> {
    metadata.names.get("role").map(String::as_str).filter(|old| *old != new)
}

/// Returns the warning about `uses`, if there are any.
pub(super) fn warning(old: &str, new: &str, uses: &[String]) -> Option<String> {
    (!uses.is_empty()).then(|| {
        format!(
            "the user {old} and its database are renamed for {new}, and rows and code keep the old \
             names, so these may behave differently: {}",
            uses.join("; ")
        )
    })
}
