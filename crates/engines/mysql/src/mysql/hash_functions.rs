//! Finds the uses of `MD5()` and `SHA1()` before an upgrade. MySQL 9.6 moved them into a component,
//! whose functions accept only strings and cannot be part of a table's definition.

use crate::{
    connect::{Session, admin_session},
    name_list::format_first_names,
};
use mainstay_drivers::{Result, engine::Node, upgrade::minor_series};
use mainstay_model::{ActionKind, Error, ErrorCode, build::plain_version};

const FIRST_WITH_COMPONENT: (u64, u64) = (9, 6);

/// These queries return the schema and name of a table, for each expression in its definition.
const TABLE_EXPRESSIONS: [&str; 4] = [
    "SELECT TABLE_SCHEMA, TABLE_NAME, GENERATION_EXPRESSION FROM information_schema.COLUMNS",
    "SELECT TABLE_SCHEMA, TABLE_NAME, COLUMN_DEFAULT
     FROM information_schema.COLUMNS
     WHERE EXTRA LIKE '%DEFAULT_GENERATED%'",
    "SELECT TABLE_SCHEMA, TABLE_NAME, EXPRESSION FROM information_schema.STATISTICS",
    "SELECT t.TABLE_SCHEMA, t.TABLE_NAME, c.CHECK_CLAUSE
     FROM information_schema.CHECK_CONSTRAINTS c
     JOIN information_schema.TABLE_CONSTRAINTS t USING (CONSTRAINT_SCHEMA, CONSTRAINT_NAME)
     WHERE t.CONSTRAINT_TYPE = 'CHECK'",
];
/// These queries return the schema, name and text of each view and stored program.
const PROGRAMS: [&str; 4] = [
    "SELECT TABLE_SCHEMA, TABLE_NAME, VIEW_DEFINITION FROM information_schema.VIEWS",
    "SELECT TRIGGER_SCHEMA, TRIGGER_NAME, ACTION_STATEMENT FROM information_schema.TRIGGERS",
    "SELECT ROUTINE_SCHEMA, ROUTINE_NAME, ROUTINE_DEFINITION FROM information_schema.ROUTINES",
    "SELECT EVENT_SCHEMA, EVENT_NAME, EVENT_DEFINITION FROM information_schema.EVENTS",
];

/// Returns the warnings for an upgrade of `node` to the version of `to`. Fails if a table needs the
/// functions, because the new server cannot open such a table, and may crash at its start.
pub(crate) async fn check_upgrade(node: &Node, to: &Node) -> Result<Vec<String>> {
    let has_component = |node: &Node| minor_series(&node.installed.version) >= FIRST_WITH_COMPONENT;
    if has_component(node) || !has_component(to) {
        return Ok(vec![]);
    }
    let version = plain_version(&to.installed.version);
    let mut session = admin_session(node).await?.with_long_timeout();
    let tables = find_callers(&mut session, &TABLE_EXPRESSIONS).await?;
    if !tables.is_empty() {
        let back_up = ActionKind::BackUp.on(node.plan.cluster_name.as_str());
        let message = format!(
            "MySQL {version} cannot open a table with MD5() or SHA1() in a generated column, \
             default, index or check: {}; remove these expressions or use SHA2(), then run \
             {back_up} and repeat the upgrade",
            format_first_names(&tables)
        );
        return Err(Error::conflict(ErrorCode::WrongVersion, message).with_action(back_up));
    }
    let programs = find_callers(&mut session, &PROGRAMS).await?;
    let also = match programs.is_empty() {
        true => String::new(),
        false => format!(", and in {}", format_first_names(&programs)),
    };
    Ok(vec![format!(
        "in MySQL {version}, MD5() and SHA1() accept only strings; write MD5(CAST(id AS CHAR)) for \
         a number in your queries{also}"
    )])
}

/// Returns the sorted names of the objects whose text calls one of the functions.
async fn find_callers(session: &mut Session, queries: &[&str]) -> Result<Vec<String>> {
    let mut names = vec![];
    for query in queries {
        let callers = format!(
            "SELECT CONCAT(db, '.', name)
             FROM ({query}) AS objects (db, name, body)
             WHERE db NOT IN ('sys', 'mysql')
                 AND REGEXP_LIKE(
                     CONVERT(body USING utf8mb4), '(^|[^[:alnum:]_$.])(md5|sha1?) *[(]', 'i'
                 )"
        );
        let rows = session.rows("searching for MD5() and SHA1()", &callers).await?;
        names.extend(rows.into_iter().flatten().flatten());
    }
    names.sort();
    names.dedup();
    Ok(names)
}
