//! Reads the sequences, routines, views and events that come with a whole database.
//!
//! These cannot have staging names, because other objects name them. So a [`Record`] table gets the
//! `DROP` statement of each one before it is created, which lets a failed copy be undone. A last
//! row shows that all objects were tried.

use super::{ACTION, definition::unquoted_offsets, qualified_name, rows::backup_read_error};
use crate::connect::{
    NamedRow, Session, error_message, ident, literal, server_error, to_named_row,
};
use mainstay_drivers::Result;
use mainstay_model::error::sanitize;

pub(super) const SEQUENCE: &str = "SEQUENCE";
pub(super) const EVENT: &str = "EVENT";

/// The queries for the kind and name of each object, in the order in which they are created.
const LISTINGS: [&str; 4] = [
    "SELECT TABLE_TYPE, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE = 'SEQUENCE' AND TABLE_SCHEMA =",
    "SELECT ROUTINE_TYPE, ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA =",
    "SELECT 'VIEW', TABLE_NAME FROM information_schema.VIEWS WHERE TABLE_SCHEMA =",
    "SELECT 'EVENT', EVENT_NAME FROM information_schema.EVENTS WHERE EVENT_SCHEMA =",
];

/// The last statement of a complete record. It does nothing, so it can run with the `DROP`s.
const END_OF_RECORD: &str = "DO 0";

pub(super) struct Object {
    /// The keyword for it in statements, such as `VIEW`.
    pub kind: String,
    pub name: String,
    /// The `SET` statement for the SQL mode, time zone and collation with which it was created.
    pub settings: String,
    /// The statement that creates it in the current database, for the current user.
    pub create: String,
    /// Its definer in the backup, as `user@host`. A sequence has none.
    pub definer: Option<String>,
}

impl Object {
    /// Parses the result of `SHOW CREATE`.
    fn parse(kind: &str, name: &str, shown: &NamedRow) -> Option<Object> {
        let (_, statement) = shown.iter().find(|(column, _)| column.starts_with("Create "))?;
        let (create, definer) = without_definer(statement);
        let assignment =
            |variable: &str| Some(format!(", {variable} = {}", literal(shown.get(variable)?)));
        let variables = ["sql_mode", "time_zone", "collation_connection"];
        let assignments: String = variables.into_iter().filter_map(assignment).collect();
        let settings = format!("SET SESSION sql_mode = ''{assignments}");
        Some(Object { kind: kind.into(), name: name.into(), settings, create, definer })
    }

    /// Names it for messages: `view seen`.
    pub fn label(&self) -> String {
        label(&self.kind, &self.name)
    }

    /// Disables an event, and returns whether it was enabled.
    pub fn disable(&mut self) -> bool {
        let Some(body) = find_unquoted(&self.create, 0, " DO ") else { return false };
        let enable = find_unquoted(&self.create[..=body], 0, " ENABLE ");
        enable.map(|at| self.create.replace_range(at..at + " ENABLE".len(), " DISABLE")).is_some()
    }
}

fn label(kind: &str, name: &str) -> String {
    format!("{} {}", kind.to_lowercase(), sanitize(name))
}

fn find_unquoted(text: &str, from: usize, part: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    unquoted_offsets(bytes).find(|at| *at >= from && bytes[*at..].starts_with(part.as_bytes()))
}

/// Takes the `DEFINER` clause out of a printed statement, and returns both.
fn without_definer(statement: &str) -> (String, Option<String>) {
    const CLAUSE: &str = " DEFINER=";
    let span = find_unquoted(statement, 0, CLAUSE)
        .and_then(|start| Some((start, find_unquoted(statement, start + 1, " ")?)));
    let Some((start, end)) = span else { return (statement.into(), None) };
    let definer = statement[start + CLAUSE.len()..end].replace(['`', '"'], "");
    (format!("{}{}", &statement[..start], &statement[end..]), Some(definer))
}

/// Returns the code with its uses of the sequences of the database `from` moved to those of `to`.
pub(super) fn move_sequences(code: &str, from: &str, to: &str) -> String {
    ["nextval", "lastval", "setval"].iter().fold(code.into(), |code: String, function| {
        code.replace(&format!("{function}({}.", ident(from)), &format!("{function}({}.", ident(to)))
    })
}

/// Lists the kind and name of each of these objects in a database.
pub(super) async fn list(session: &mut Session, database: &str) -> Result<Vec<[String; 2]>> {
    let mut objects = vec![];
    for listing in LISTINGS {
        let query = format!("{listing} {} ORDER BY 1, 2", literal(database));
        for row in session.rows(ACTION, &query).await? {
            let row = Vec::from_iter(row.into_iter().flatten());
            objects.extend(<[String; 2]>::try_from(row));
        }
    }
    Ok(objects)
}

/// Reads the objects of a database, which becomes the session's current one. A message for each
/// that the server cannot print is added to `left_out`.
pub(super) async fn read(
    session: &mut Session,
    database: &str,
    left_out: &mut Vec<String>,
) -> Result<Vec<Object>> {
    // A view of the current database is printed without the name of that database.
    session.run(ACTION, &format!("USE {}", ident(database))).await?;
    let mut objects = vec![];
    for [kind, name] in list(session, database).await? {
        let shown = match session.try_rows(&format!("SHOW CREATE {kind} {}", ident(&name))).await {
            Ok(rows) => rows.first().map(to_named_row).unwrap_or_default(),
            Err(e) if server_error(&e).is_some() => {
                left_out.push(format!("{}: {}", label(&kind, &name), error_message(&e)));
                continue;
            }
            Err(e) => return Err(backup_read_error(e)),
        };
        match Object::parse(&kind, &name, &shown) {
            Some(object) => objects.push(object),
            None => left_out.push(format!("{}: it could not be read", label(&kind, &name))),
        }
    }
    Ok(objects)
}

/// The table that records the objects of one copy.
pub(super) struct Record<'a> {
    pub database: &'a str,
    pub stage: &'a str,
}

impl Record<'_> {
    fn name(&self) -> String {
        format!("{}_objects", self.stage)
    }

    fn table(&self) -> String {
        qualified_name(self.database, &self.name())
    }

    /// Creates the record, with the objects that are about to be created.
    pub async fn begin(&self, session: &mut Session, objects: &[Object]) -> Result<()> {
        let columns = "n int AUTO_INCREMENT PRIMARY KEY, statement text NOT NULL";
        let create = format!("CREATE TABLE {} ({columns}) CHARACTER SET utf8mb4", self.table());
        session.run(ACTION, &create).await?;
        for object in objects {
            let name = qualified_name(self.database, &object.name);
            self.add(session, &format!("DROP {} IF EXISTS {name}", object.kind)).await?;
        }
        Ok(())
    }

    pub async fn end(&self, session: &mut Session) -> Result<()> {
        self.add(session, END_OF_RECORD).await
    }

    async fn add(&self, session: &mut Session, statement: &str) -> Result<()> {
        let insert =
            format!("INSERT INTO {} (statement) VALUES ({})", self.table(), literal(statement));
        session.run(ACTION, &insert).await
    }

    /// Returns the recorded statements, the last one first, or `None` if the copy has no record.
    async fn read(&self, session: &mut Session) -> Result<Option<Vec<String>>> {
        let exists = format!(
            "SELECT COUNT(*) FROM information_schema.TABLES WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {}",
            literal(self.database),
            literal(&self.name())
        );
        if session.scalar(ACTION, &exists).await? == "0" {
            return Ok(None);
        }
        let query = format!("SELECT statement FROM {} ORDER BY n DESC", self.table());
        Ok(Some(session.rows(ACTION, &query).await?.into_iter().flatten().flatten().collect()))
    }

    /// Whether the copy has ended before all of its objects were tried.
    pub async fn is_unfinished(&self, session: &mut Session) -> Result<bool> {
        let statements = self.read(session).await?;
        Ok(statements.is_some_and(|all| all.first().is_none_or(|last| last != END_OF_RECORD)))
    }

    /// Drops the recorded objects.
    pub async fn drop_objects(&self, session: &mut Session) -> Result<()> {
        let statements = self.read(session).await?.unwrap_or_default();
        session.run_all("deleting what the copy has left", &statements).await
    }
}
