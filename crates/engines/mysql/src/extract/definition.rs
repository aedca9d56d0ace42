//! Reads exact table and trigger definitions. Servers print `?` for anything outside their
//! three-byte UTF-8, such as an emoji or a binary value: in `ENUM` and `SET` members, and MariaDB
//! also in defaults. These are read as bytes and patched into the printed definition.

use super::{catalog::scope_condition, qualified_name};
use crate::{
    connect::{Session, ident, literal},
    dialect::dialect,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Error, ErrorCode, error::sanitize};
use std::collections::BTreeMap;

const ACTION: &str = "reading the definitions";

/// The parts of a column's definition that the server may print wrongly, as hexadecimal literals.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ExactColumn {
    members: Option<String>,
    default: Option<String>,
}

/// The columns of a table that have such parts, by name.
pub(crate) type ExactColumns = BTreeMap<String, ExactColumn>;

/// Reads the exact members and defaults by table name, for a database or `only` one table of it.
/// `node` selects the dialect.
pub(crate) async fn read_exact_columns(
    session: &mut Session,
    node: &Node,
    database: &str,
    only: Option<&str>,
) -> Result<BTreeMap<String, ExactColumns>> {
    // MySQL prints such defaults in hexadecimal. So do newer versions of MariaDB, but their copy
    // may be compared with an older one.
    let has_doubtful_default = if dialect(node).prints_hexadecimal {
        "FALSE"
    } else {
        "(COLUMN_DEFAULT LIKE '''%?%''' OR COLUMN_DEFAULT LIKE 'x''%')"
    };
    let candidates = format!(
        "SELECT TABLE_NAME, COLUMN_NAME, COLUMN_TYPE, {has_doubtful_default}
         FROM information_schema.COLUMNS
         WHERE {}
             AND DATA_TYPE IN ('enum', 'set', 'char', 'varchar', 'binary', 'varbinary')
             AND (COLUMN_TYPE LIKE '%?%' OR {has_doubtful_default})
             AND CAST(TABLE_NAME AS BINARY) NOT IN (
                 SELECT TABLE_NAME FROM information_schema.VIEWS WHERE TABLE_SCHEMA = {}
             )",
        scope_condition("TABLE_SCHEMA", database, "TABLE_NAME", only),
        literal(database)
    );
    let mut tables: BTreeMap<String, ExactColumns> = BTreeMap::new();
    for row in session.rows(ACTION, &candidates).await? {
        let [Some(table), Some(column), Some(kind), has_doubtful_default] = row.as_slice() else {
            continue;
        };
        let mut exact = ExactColumn::default();
        let qualified_table = qualified_name(database, table);
        let name = ident(column);
        if kind.contains('?') {
            exact.members = Some(
                read_members(session, &qualified_table, &name, kind)
                    .await?
                    .ok_or_else(|| inexact_error(table, column))?,
            );
        }
        if has_doubtful_default.as_deref() == Some("1") {
            exact.default = Some(
                read_default(session, &qualified_table, &name)
                    .await?
                    .ok_or_else(|| inexact_error(table, column))?,
            );
        }
        tables.entry(table.clone()).or_default().insert(column.clone(), exact);
    }
    Ok(tables)
}

fn inexact_error(table: &str, column: &str) -> Error {
    let table = sanitize(table);
    let column = sanitize(column);
    let message = format!(
        "the members or the default of the column {column} of {table} cannot be copied exactly"
    );
    Error::failed(ErrorCode::DefinitionInexact, message)
        .with_hint("give the column a type and a default without emoji, binary values or '?'")
}

/// Fails if the members or the default of a column differ in the copy.
pub(crate) fn require_exact_columns(
    table: &str,
    original: &ExactColumns,
    copy: Option<&ExactColumns>,
) -> Result<()> {
    let differing =
        original.iter().find(|(name, exact)| copy.and_then(|copy| copy.get(*name)) != Some(*exact));
    differing.map_or(Ok(()), |(column, _)| Err(inexact_error(table, column)))
}

/// Reads the members of an `ENUM` or `SET` as hexadecimal literals, separated by commas. `kind` is
/// the printed type, such as `enum('a','?')`. The column of a recursive query has the type of its
/// first row, so each number that is put there becomes a member. `None` if that has not worked.
async fn read_members(
    session: &mut Session,
    table: &str,
    column: &str,
    kind: &str,
) -> Result<Option<String>> {
    let count =
        unquoted_offsets(kind.as_bytes()).filter(|at| kind.as_bytes()[*at] == b',').count() + 1;
    let number = if kind.starts_with("set") { "1 << n" } else { "n + 1" };
    let query = format!(
        "WITH RECURSIVE members (n, v) AS (
             SELECT 0, t.{column} FROM (SELECT 1) one LEFT JOIN {table} t ON FALSE
             UNION ALL
             SELECT n + 1, {number} FROM members WHERE n < {count}
         )
         SELECT HEX(v)
         FROM members
         WHERE n > 0
         ORDER BY n"
    );
    let found: Vec<String> =
        session.rows(ACTION, &query).await?.into_iter().flatten().filter_map(hex_literal).collect();
    // A server that converted the column to a string would return the number itself. So a first
    // value of `1`, which is `x'31'`, counts only if the type's first member is `'1'`.
    let are_members = found.len() == count && (found[0] != "x'31'" || kind.contains("('1'"));
    Ok(are_members.then(|| found.join(",")))
}

/// Reads a column's default. `DEFAULT()` needs a row, which the join provides for an empty table.
async fn read_default(session: &mut Session, table: &str, column: &str) -> Result<Option<String>> {
    let value = format!(
        "SELECT HEX(DEFAULT({column})) FROM (SELECT 1) one LEFT JOIN (SELECT {column} FROM {table} LIMIT 1) t ON TRUE"
    );
    Ok(session.rows(ACTION, &value).await?.into_iter().flatten().find_map(hex_literal))
}

fn hex_literal(digits: Option<String>) -> Option<String> {
    digits
        .filter(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()))
        .map(|digits| format!("x'{digits}'"))
}

/// Returns the offsets of the bytes outside of strings and quoted names. A doubled quote is read as
/// the end of one string and the start of another.
pub(super) fn unquoted_offsets(text: &[u8]) -> impl Iterator<Item = usize> {
    let mut quote = None;
    (0..text.len()).filter(move |at| {
        let was_outside = quote.is_none();
        match quote {
            Some(open) if open == text[*at] => quote = None,
            None if b"'`\"".contains(&text[*at]) => quote = Some(text[*at]),
            _ => {}
        }
        was_outside && quote.is_none()
    })
}

/// Returns a line of `SHOW CREATE TABLE` with the exact members and default of its column.
pub(crate) fn patch_column_line(line: &[u8], columns: &ExactColumns) -> Vec<u8> {
    let mut line = line.to_vec();
    let Some((_, exact)) =
        columns.iter().find(|(name, _)| line.starts_with(format!("  {} ", ident(name)).as_bytes()))
    else {
        return line;
    };
    let find = |line: &[u8], from: usize, part: &[u8]| {
        unquoted_offsets(line).find(|at| *at >= from && line[*at..].starts_with(part))
    };
    if let Some(members) = &exact.members
        && let Some((open, close)) =
            find(&line, 0, b"(").and_then(|open| Some((open, find(&line, open, b")")?)))
    {
        line.splice(open + 1..close, members.bytes());
    }
    if let Some(default) = &exact.default
        && let Some(start) = find(&line, 0, b" DEFAULT '").map(|at| at + " DEFAULT ".len())
    {
        // The empty pattern matches the first byte after the quoted default.
        let end = find(&line, start, b"").unwrap_or(line.len());
        line.splice(start..end, default.bytes());
    }
    line
}

/// Returns the exact `CREATE TABLE` statement of a table.
pub(super) async fn show_create_table(
    session: &mut Session,
    node: &Node,
    database: &str,
    table: &str,
) -> Result<String> {
    let columns = read_exact_columns(session, node, database, Some(table))
        .await?
        .into_values()
        .next()
        .unwrap_or_default();
    // MySQL would convert the texts in expressions from its three-byte UTF-8.
    session.run(ACTION, "SET SESSION character_set_results = binary").await?;
    let rows = session
        .rows(ACTION, &format!("SHOW CREATE TABLE {}", qualified_name(database, table)))
        .await?;
    session.run(ACTION, "SET SESSION character_set_results = utf8mb4").await?;
    let missing = || {
        Error::failed(
            ErrorCode::BackupUnreadable,
            format!("the definition of {} could not be read", sanitize(table)),
        )
    };
    let printed = rows.into_iter().flatten().nth(1).flatten().ok_or_else(missing)?;
    let lines: Vec<u8> = printed
        .split_inclusive('\n')
        .flat_map(|line| patch_column_line(line.as_bytes(), &columns))
        .collect();
    Ok(String::from_utf8_lossy(&lines).into_owned())
}

/// A trigger without its definer and its table.
#[derive(Clone)]
pub(super) struct Trigger {
    pub name: String,
    /// The `SET` statement for the SQL mode and collation with which the trigger was created.
    pub settings: String,
    /// The timing and event, such as `BEFORE INSERT`.
    timing: String,
    pub body: String,
}

impl Trigger {
    /// Returns the `CREATE TRIGGER` statement. Both names must be quoted.
    pub fn create(&self, name: &str, table: &str) -> String {
        format!("CREATE TRIGGER {name} {} ON {table} FOR EACH ROW{}", self.timing, self.body)
    }
}

/// How many characters of a trigger's name its staging name keeps.
pub(super) const STEM_CHARS: usize = 50;

/// Returns the name for a copied trigger or foreign key whose own name is in use, as both are unique
/// in a database. So the name is shortened, and gets the last six characters of `stage` as a suffix.
pub(super) fn staging_trigger_name(name: &str, stage: &str) -> String {
    format!(
        "{}_{}",
        name.chars().take(STEM_CHARS).collect::<String>(),
        &stage[stage.len().saturating_sub(6)..]
    )
}

/// Gives a table's triggers their original names, once the table that had those names is dropped.
/// Each trigger exists under at least one name all the time, and writers wait while it has two.
pub(super) async fn rename_triggers(
    session: &mut Session,
    database: &str,
    table: &str,
    stage: &str,
) -> Result<()> {
    let suffix = staging_trigger_name("", stage);
    // A name of full length may have been shortened, so its original is unknown and it stays.
    let original_name = |trigger: &Trigger| {
        trigger
            .name
            .strip_suffix(&suffix)
            .filter(|original| original.chars().count() < STEM_CHARS)
            .map(String::from)
    };
    let triggers = read_triggers(session, database, table).await?;
    let names_query = format!(
        "SELECT TRIGGER_NAME FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = {}",
        literal(database)
    );
    let in_use: Vec<String> =
        session.rows(ACTION, &names_query).await?.into_iter().flatten().flatten().collect();
    let mut statements = vec![];
    for (trigger, original) in
        triggers.iter().filter_map(|trigger| Some((trigger, original_name(trigger)?)))
    {
        if !in_use.contains(&original) {
            let next = Trigger {
                body: format!(" FOLLOWS {}{}", ident(&trigger.name), trigger.body),
                ..trigger.clone()
            };
            statements.extend([
                trigger.settings.clone(),
                next.create(&qualified_name(database, &original), &qualified_name(database, table)),
            ]);
        } else if triggers.iter().all(|other| other.name != original) {
            // A trigger of another table has the original name, so the staging name stays.
            continue;
        }
        statements.push(format!("DROP TRIGGER {}", qualified_name(database, &trigger.name)));
    }
    if statements.is_empty() {
        return Ok(());
    }
    let lock = [
        format!("USE {}", ident(database)),
        format!("LOCK TABLES {} WRITE", qualified_name(database, table)),
    ];
    session
        .run_all(
            "renaming the triggers",
            &[&lock[..], &statements, &["UNLOCK TABLES".into()]].concat(),
        )
        .await
}

/// Whether the code has the name of the database before a dot.
pub(super) fn mentions_database(code: &str, database: &str) -> bool {
    let is_name_part = |c: char| c.is_alphanumeric() || "_$.@".contains(c);
    let plain = code
        .match_indices(&format!("{database}."))
        .any(|(at, _)| !code[..at].ends_with(is_name_part));
    // In a trigger, `old` and `new` are its rows.
    code.contains(&format!("{}.", ident(database))) || plain && !["old", "new"].contains(&database)
}

/// Reads a table's triggers in the order in which they run. It uses `SHOW CREATE TRIGGER`, because
/// `information_schema` has their code without escapes and emoji.
pub(super) async fn read_triggers(
    session: &mut Session,
    database: &str,
    table: &str,
) -> Result<Vec<Trigger>> {
    let scope = scope_condition("EVENT_OBJECT_SCHEMA", database, "EVENT_OBJECT_TABLE", Some(table));
    let names =
        session.rows(ACTION, &format!("SELECT TRIGGER_NAME FROM information_schema.TRIGGERS WHERE {scope} ORDER BY ACTION_ORDER")).await?;
    let mut triggers = vec![];
    for name in names.into_iter().flatten().flatten() {
        let row = session
            .rows(ACTION, &format!("SHOW CREATE TRIGGER {}", qualified_name(database, &name)))
            .await?
            .concat();
        let unreadable = || {
            Error::failed(
                ErrorCode::BackupUnreadable,
                format!("the definition of the trigger {} could not be read", sanitize(&name)),
            )
        };
        let [_, Some(mode), Some(statement), _, Some(collation), ..] = row.as_slice() else {
            return Err(unreadable());
        };
        let (when, body) = split_trigger_statement(statement).ok_or_else(unreadable)?;
        let settings = format!(
            "SET SESSION sql_mode = {}, collation_connection = {}",
            literal(mode),
            literal(collation)
        );
        triggers.push(Trigger { name, settings, timing: when.into(), body: body.into() });
    }
    Ok(triggers)
}

/// Splits a `CREATE TRIGGER` into its timing and event, and its body after `FOR EACH ROW`.
fn split_trigger_statement(statement: &str) -> Option<(&str, &str)> {
    let bytes = statement.as_bytes();
    let is_name_part = |at: usize| {
        bytes
            .get(at)
            .is_some_and(|b| b.is_ascii_alphanumeric() || b"_$.".contains(b) || !b.is_ascii())
    };
    let is_word = |at: usize, word: &str| {
        let is_spelled = bytes
            .get(at..at + word.len())
            .is_some_and(|candidate| candidate.eq_ignore_ascii_case(word.as_bytes()));
        is_spelled && !is_name_part(at.wrapping_sub(1)) && !is_name_part(at + word.len())
    };
    let find = |from: usize, word: &str| {
        unquoted_offsets(bytes).find(|at| *at >= from && is_word(*at, word))
    };
    let event =
        ["INSERT", "UPDATE", "DELETE"].into_iter().filter_map(|word| find(0, word)).min()?;
    let timing = unquoted_offsets(&bytes[..event])
        .filter(|at| is_word(*at, "BEFORE") || is_word(*at, "AFTER"))
        .last()?;
    let on = find(event, "ON")?;
    let row = find(find(on, "EACH")?, "ROW")?;
    Some((statement[timing..on].trim_end_matches(' '), &statement[row + "ROW".len()..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    fn columns() -> ExactColumns {
        ExactColumns::from([(
            "a(`".into(),
            ExactColumn { members: Some("x'01',x'02'".into()), default: Some("x'02'".into()) },
        )])
    }

    #[test]
    fn a_trigger_gets_another_name_of_a_length_that_is_allowed() {
        assert_eq!(staging_trigger_name("copied", "mainstay_nd_0123456789"), "copied_456789");
        assert_eq!(
            staging_trigger_name(&"ä".repeat(64), "mainstay_nd_0123456789").chars().count(),
            57
        );
    }

    #[test]
    fn a_database_is_named_only_by_its_whole_name() {
        for (code, is_named) in [
            ("INTO live.a", true),
            ("nextval(`live`.`s`)", true),
            ("INTO alive.a", false),
            ("SET live = 1", false),
        ] {
            assert_eq!(mentions_database(code, "live"), is_named, "{code}");
        }
    }

    #[test]
    fn only_members_and_the_default_are_replaced() {
        let line = "  `a(``` enum('?)',' DEFAULT ''') NOT NULL DEFAULT '?''' COMMENT '?',\n";
        let wanted = "  `a(``` enum(x'01',x'02') NOT NULL DEFAULT x'02' COMMENT '?',\n";
        assert_eq!(
            String::from_utf8(patch_column_line(line.as_bytes(), &columns())).unwrap(),
            wanted
        );
        assert_eq!(patch_column_line(b"  `b` enum('?')", &columns()), b"  `b` enum('?')");
    }

    #[test]
    fn a_trigger_keeps_its_code() {
        let statement = "CREATE DEFINER=`on`@`%` trigger after after update of a on `each row` for each\nrow SET @a = 'it\\'s'";
        assert_eq!(
            split_trigger_statement(statement),
            Some(("after update of a", " SET @a = 'it\\'s'"))
        );
    }

    #[test]
    fn any_text_is_taken_apart_or_left_alone() {
        let parts = [
            "  `a(``` ",
            "(",
            ")",
            "'",
            "`",
            " DEFAULT '",
            " AFTER ",
            "INSERT",
            " ON ",
            "EACH ",
            "ROW",
            "é",
        ];
        let mut random = StdRng::seed_from_u64(mainstay_testkit::next_seed());
        for _ in 0..20_000 {
            let text: String = (0..random.random_range(0..12))
                .map(|_| parts[random.random_range(0..parts.len())])
                .collect();
            assert!(
                String::from_utf8(patch_column_line(text.as_bytes(), &columns())).is_ok(),
                "{text}"
            );
            assert!(
                split_trigger_statement(&text)
                    .is_none_or(|(when, body)| text.contains(when) && text.ends_with(body)),
                "{text}"
            );
        }
    }
}
