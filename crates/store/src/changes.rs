//! The change feed, for readers that show the current state of objects.
//!
//! On each write to a watched table, a trigger gives the object's row in `changes` the next
//! sequence number, in the same transaction. So no writer can forget to record a change, and a
//! reader fetches only the rows after the last number that it saw. An object that changed a hundred
//! times in between is read once.
//!
//! SQLite and PostgreSQL have different trigger syntax, so the triggers are not in a migration.
//! Whenever a store is opened, they are created from [`WATCHED`].
//!
//! The last sequence number is in the table `change_head`, whose only row has the key `one = 1`.

use crate::{StoreKind, error::error, query::Query};
use mainstay_model::Result;
use sqlx::{AnyConnection, AssertSqlSafe, Row};

/// Reports that the row of an object, or of one of its parts, was written or deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeNote {
    pub seq: i64,
    /// The kind of object, such as `cluster` or `backup`.
    pub noun: String,
    pub id: String,
    pub project: String,
}

/// A table with triggers, and the columns that identify the object of each row. If a row has no
/// project, the project is looked up by the cluster's ID.
struct WatchedTable {
    table: &'static str,
    noun: &'static str,
    id: &'static str,
    project: Project,
}

/// Where a trigger finds the project of a row: in a column of it, or through its cluster.
#[derive(Clone, Copy)]
enum Project {
    Column(&'static str),
    OfCluster,
}

const fn watched(
    table: &'static str,
    noun: &'static str,
    id: &'static str,
    project: Project,
) -> WatchedTable {
    WatchedTable { table, noun, id, project }
}

/// A table is listed twice if its rows change two objects, such as a backup and its cluster.
const WATCHED: &[WatchedTable] = &[
    watched("clusters", "cluster", "id", Project::Column("project")),
    watched("nodes", "cluster", "cluster", Project::OfCluster),
    watched("backups", "backup", "id", Project::Column("project")),
    watched("backups", "cluster", "cluster", Project::Column("project")),
    watched("drills", "cluster", "cluster", Project::OfCluster),
    watched("retention_notes", "cluster", "cluster", Project::OfCluster),
    watched("schedules", "schedule", "id", Project::Column("project")),
    watched("restores", "restore", "id", Project::Column("project")),
    watched("storages", "storage", "id", Project::Column("project")),
    watched("backup_groups", "group", "id", Project::Column("project")),
    watched("group_backups", "group", "group_id", Project::Column("project")),
    watched("alerts", "alert", "id", Project::Column("project")),
    watched("alerts", "cluster", "cluster", Project::Column("project")),
    watched("notifiers", "notifier", "id", Project::Column("project")),
    watched("members", "member", "user_id", Project::Column("project")),
];

/// Creates the missing triggers. SQLite stores the text of each trigger, so unchanged ones are
/// skipped there.
pub(crate) async fn watch(conn: &mut AnyConnection, kind: StoreKind) -> Result<()> {
    let statements = match kind {
        StoreKind::Sqlite => {
            let existing: Vec<String> =
                Query::new("SELECT sql FROM sqlite_master WHERE type = 'trigger'")
                    .fetch_texts(conn)
                    .await?;
            let missing = WATCHED
                .iter()
                .flat_map(sqlite_triggers)
                .filter(|(_, trigger)| !existing.contains(trigger));
            missing
                .map(|(name, trigger)| format!("DROP TRIGGER IF EXISTS {name}; {trigger};"))
                .collect::<Vec<_>>()
        }
        StoreKind::Postgres => std::iter::once(POSTGRES_FUNCTION.to_string())
            .chain(WATCHED.iter().flat_map(postgres_triggers))
            .collect(),
    };
    for sql in statements {
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut *conn).await.map_err(error)?;
    }
    Ok(())
}

/// Each statement that fires a trigger, with the name of the row that the trigger reads.
const TRIGGER_EVENTS: [(&str, &str); 3] = [("insert", "NEW"), ("update", "NEW"), ("delete", "OLD")];

/// Returns the name and the statement of each trigger of the table.
fn sqlite_triggers(watched_table: &WatchedTable) -> [(String, String); 3] {
    let trigger = |(verb, row): (&str, &str)| {
        let WatchedTable { table, noun, id, .. } = watched_table;
        let project = match watched_table.project {
            Project::Column(column) => format!("{row}.{column}"),
            Project::OfCluster => format!("(SELECT project FROM clusters WHERE id = {row}.{id})"),
        };
        let name = format!("changes_{table}_{noun}_{verb}");
        let trigger = format!(
            "CREATE TRIGGER {name} AFTER {verb} ON {table}
             WHEN {row}.{id} IS NOT NULL AND {project} IS NOT NULL
             BEGIN
                 UPDATE change_head SET seq = seq + 1 WHERE one = 1;
                 INSERT INTO changes (noun, id, project, seq)
                 SELECT '{noun}', {row}.{id}, {project}, seq FROM change_head WHERE one = 1
                 ON CONFLICT (noun, id, project) DO UPDATE SET seq = excluded.seq;
             END"
        );
        (name, trigger)
    };
    TRIGGER_EVENTS.map(trigger)
}

/// The trigger function. Its arguments are the object's noun, the column of its ID, and the column
/// of its project, which may be empty.
const POSTGRES_FUNCTION: &str =
    "CREATE OR REPLACE FUNCTION note_change() RETURNS trigger LANGUAGE plpgsql AS $$
    DECLARE
        written jsonb := to_jsonb(CASE WHEN TG_OP = 'DELETE' THEN OLD ELSE NEW END);
        object text := written ->> TG_ARGV[1];
        place text := written ->> TG_ARGV[2];
        number bigint;
    BEGIN
        IF TG_ARGV[2] = '' THEN
            SELECT project INTO place FROM clusters WHERE id = object;
        END IF;
        IF object IS NULL OR place IS NULL THEN
            RETURN NULL;
        END IF;
        UPDATE change_head SET seq = seq + 1 WHERE one = 1 RETURNING seq INTO number;
        INSERT INTO changes (noun, id, project, seq) VALUES (TG_ARGV[0], object, place, number)
            ON CONFLICT (noun, id, project) DO UPDATE SET seq = excluded.seq;
        RETURN NULL;
    END $$";

fn postgres_triggers(watched_table: &WatchedTable) -> Vec<String> {
    let WatchedTable { table, noun, id, .. } = watched_table;
    let project = match watched_table.project {
        Project::Column(column) => column,
        Project::OfCluster => "",
    };
    let name = format!("changes_{table}_{noun}");
    vec![
        format!("DROP TRIGGER IF EXISTS {name} ON {table}"),
        format!(
            "CREATE TRIGGER {name} AFTER INSERT OR UPDATE OR DELETE ON {table}
             FOR EACH ROW EXECUTE FUNCTION note_change('{noun}', '{id}', '{project}')"
        ),
    ]
}

/// The number of the last change.
pub async fn head(conn: &mut AnyConnection) -> Result<i64> {
    Query::new("SELECT seq FROM change_head WHERE one = 1").fetch_number(conn).await
}

/// Returns the changes after `seq`, oldest first. Each object appears once.
pub async fn since(conn: &mut AnyConnection, seq: i64, limit: i64) -> Result<Vec<ChangeNote>> {
    let sql = "SELECT seq, noun, id, project FROM changes WHERE seq > $1 ORDER BY seq LIMIT $2";
    let rows = Query::new(sql).bind(seq).bind(limit).fetch_all(conn).await?;
    let text = |row: &sqlx::any::AnyRow, i: usize| row.try_get::<String, _>(i).map_err(error);
    rows.iter()
        .map(|row| {
            Ok(ChangeNote {
                seq: row.try_get(0).map_err(error)?,
                noun: text(row, 1)?,
                id: text(row, 2)?,
                project: text(row, 3)?,
            })
        })
        .collect()
}

/// Deletes the entries with a sequence number below `before`. Only this removes the entries of
/// deleted objects.
pub async fn forget(conn: &mut AnyConnection, before: i64) -> Result<()> {
    Query::new("DELETE FROM changes WHERE seq < $1").bind(before).execute(conn).await
}
