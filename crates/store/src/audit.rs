//! The audit log: append-only and tamper-evident.
//!
//! Each row has a hash of the previous row's hash and its own text, and the head of the chain is
//! stored separately. So [`verify`] detects a row that was edited, deleted or inserted, and a
//! truncated log. The chain has no key: anyone who can write the whole database can recompute it.
//! The only protection against that is a hash stored elsewhere, which [`head`] provides.

use crate::{Page, Paging, doc, error::error, query::Query, select::Select};
use aws_lc_rs::digest::{Context, SHA256};
use mainstay_model::{
    AuditEntry, AuditResult, ClusterId, Error, ErrorCode, ProjectId, Result, Time, TokenId, UserId,
    audit::MAX_TEXT, sensitive,
};
use sqlx::{AnyConnection, Row, any::AnyRow};

const LIST: &str = "audit";
/// How many rows [`verify`] reads at once.
const BATCH: i64 = 1_000;
/// The fields of an entry's detail that name a part of its object, such as a database user.
const NAMING_FIELDS: [&str; 5] = ["database", "name", "node", "slot", "user"];
/// How many clusters that have had the same name a search follows, newest first. Each adds a
/// condition for the entries about its parts, and SQLite limits the depth of a condition.
const MAX_NAMESAKES: i64 = 200;

/// Selects entries by the object of the action.
#[derive(Debug, Clone)]
pub enum ObjectFilter {
    Id(String),
    /// The cluster, and what belongs to it: its backups, schedules and restores.
    Cluster(ClusterId),
    /// All objects that have or had this name, in upper or lower case, or this ID. The names are
    /// those in the log, so deleted objects are found too.
    Named(String),
}

/// The conditions of a list. A field that is `None` matches every row.
#[derive(Debug, Clone, Default)]
pub struct AuditFilter {
    pub project: Option<ProjectId>,
    /// A name such as `user:ada`, or the ID of a user or token.
    pub actor: Option<String>,
    pub action: Option<String>,
    pub object_kind: Option<String>,
    pub object: Option<ObjectFilter>,
    pub result: Option<AuditResult>,
    /// The client's IP address.
    pub from: Option<std::net::IpAddr>,
    /// The start of the period, inclusive.
    pub since: Option<Time>,
    /// The end of the period, exclusive.
    pub until: Option<Time>,
}

/// The end of the chain: how many rows there are, and a hash that stands for all of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    pub rows: u64,
    pub hash: String,
}

/// Appends `entry`, shortened by [`AuditEntry::truncated`]. Call it in the transaction that
/// performs the recorded action.
pub async fn append(conn: &mut AnyConnection, entry: &AuditEntry) -> Result<()> {
    let mut entry = entry.clone();
    let detail = entry.detail.to_string();
    // The log is exported and never changed, so data from users' tables must not get into it.
    if sensitive::is_marked(&detail) {
        let hidden = sensitive::hide_in_json(&detail);
        entry.detail = serde_json::from_str(&hidden).unwrap_or_default();
    }
    let entry = entry.truncated();
    let (last, previous) = read_head(conn).await?;
    let text = doc::write(&entry)?;
    let seq = last + 1;
    let hash = chain_hash(&previous, seq, &text);
    insert(conn, seq, &entry, &text, &hash).await?;
    // Compare and set: if two entries are ever appended at once, the second must not fork the
    // chain.
    let set = Query::new("UPDATE audit_head SET seq = $1, hash = $2 WHERE one = 1 AND seq = $3")
        .bind(seq)
        .bind(hash)
        .bind(last);
    match set.execute_counted(conn).await? {
        1 => Ok(()),
        _ => Err(Error::internal("two audit entries were appended at once")),
    }
}

async fn insert(
    conn: &mut AnyConnection,
    seq: i64,
    entry: &AuditEntry,
    text: &str,
    hash: &str,
) -> Result<()> {
    let sql = "INSERT INTO audit (seq, id, at, actor, action, project, object_kind, \
        object_id, result, doc, hash) \
        VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11)";
    Query::new(sql)
        .bind(seq)
        .bind(entry.id.as_str())
        .bind(entry.at.micros())
        .bind(column_text(&entry.actor))
        .bind(column_text(&entry.action))
        .bind(entry.project.as_ref().map(ProjectId::as_str))
        .bind(column_text(&entry.object_kind))
        .bind(entry.object_id.as_deref().map(column_text))
        .bind(entry.result.as_str())
        .bind(text)
        .bind(hash)
        .execute(conn)
        .await
}

/// Converts a caller's text for a search column. PostgreSQL rejects NUL characters, and that must
/// not prevent an entry. The document keeps the original text.
fn column_text(text: &str) -> String {
    text.replace('\0', "\u{fffd}")
}

fn chain_hash(previous: &str, seq: i64, text: &str) -> String {
    let mut context = Context::new(&SHA256);
    context.update(previous.as_bytes());
    context.update(&seq.to_be_bytes());
    context.update(text.as_bytes());
    hex::encode(context.finish())
}

async fn read_head(conn: &mut AnyConnection) -> Result<(i64, String)> {
    let row =
        Query::new("SELECT seq, hash FROM audit_head WHERE one = 1").fetch_optional(conn).await?;
    let row =
        row.ok_or_else(|| Error::integrity("the end of the audit log's hash chain is missing"))?;
    Ok((row.try_get(0).map_err(error)?, row.try_get(1).map_err(error)?))
}

/// Returns the end of the chain, so that it can be stored where this database's owner cannot change
/// it.
pub async fn head(conn: &mut AnyConnection) -> Result<Head> {
    let (seq, hash) = read_head(conn).await?;
    Ok(Head { rows: seq.unsigned_abs(), hash })
}

/// Returns a page of entries, last appended first, even if the clock was set back.
pub async fn list(
    conn: &mut AnyConnection,
    filter: &AuditFilter,
    paging: &Paging,
) -> Result<Page<AuditEntry>> {
    let objects = object_conditions(conn, filter.object.as_ref()).await?;
    let select = Select::new("SELECT doc, seq FROM audit")
        .and_if("project = ?", filter.project.as_ref().map(ToString::to_string))?
        .and_any(filter.actor.iter().map(|actor| actor_condition(actor)).collect())?
        .and_if("action = ?", filter.action.as_deref().map(column_text))?
        .and_if("object_kind = ?", filter.object_kind.as_deref().map(column_text))?
        .and_any(objects)?
        .and_if("result = ?", filter.result.map(|r| r.as_str().to_string()))?
        // Only the document has the address. An IP address contains no wildcard of `LIKE`.
        .and_if("doc LIKE ?", filter.from.map(|ip| format!("%\"from\":\"{ip}\"%")))?
        .and_if("at >= ?", filter.since.map(Time::micros))?
        .and_if("at < ?", filter.until.map(Time::micros))?
        .and_if("seq < ?", paging.after::<i64>(LIST)?)?;
    let rows = select.rows(conn, " ORDER BY seq DESC", paging.rows()?).await?;
    let read = |row: &AnyRow| Ok((row.try_get::<i64, _>(1).map_err(error)?, doc::read(row)?));
    let items = rows.iter().map(read).collect::<Result<Vec<(i64, AuditEntry)>>>()?;
    let page = Page::from_rows(items, paging, LIST, |(seq, _)| *seq);
    Ok(Page { items: page.items.into_iter().map(|(_, entry)| entry).collect(), next: page.next })
}

/// A condition with one `?`, and its value.
type Condition = (&'static str, String);

fn actor_condition(actor: &str) -> Condition {
    if UserId::parse(actor).is_some() || TokenId::parse(actor).is_some() {
        field_condition("actor_id", actor)
    } else {
        ("actor = ?", column_text(actor))
    }
}

/// Returns the conditions of which an entry about the object meets at least one.
async fn object_conditions(
    conn: &mut AnyConnection,
    object: Option<&ObjectFilter>,
) -> Result<Vec<Condition>> {
    let name = match object {
        None => return Ok(vec![]),
        Some(ObjectFilter::Id(id)) => return Ok(vec![("object_id = ?", column_text(id))]),
        Some(ObjectFilter::Cluster(id)) => {
            let parts = field_condition("cluster", id.as_str());
            return Ok(vec![("object_id = ?", id.to_string()), parts]);
        }
        Some(ObjectFilter::Named(name)) => name,
    };
    let pattern = field_pattern("object_name", name);
    // Entries about a part of a cluster name the cluster by its ID. So first find the IDs of the
    // clusters that have had this name.
    let sql = "SELECT DISTINCT object_id FROM audit WHERE object_kind = 'cluster' \
        AND object_id IS NOT NULL AND lower(doc) LIKE lower($1) ESCAPE '!' \
        ORDER BY object_id DESC LIMIT $2";
    let select = Query::new(sql).bind(pattern.as_str()).bind(MAX_NAMESAKES);
    let clusters = select.fetch_texts(conn).await?;
    let ever_named =
        "object_id IN (SELECT object_id FROM audit WHERE lower(doc) LIKE lower(?) ESCAPE '!')";
    let mut conditions = vec![
        ("object_id = ?", column_text(name)),
        (ever_named, pattern.clone()),
        (NAME_CONDITION, pattern),
    ];
    conditions.extend(NAMING_FIELDS.map(|field| (NAME_CONDITION, field_pattern(field, name))));
    conditions.extend(clusters.iter().map(|id| field_condition("cluster", id)));
    Ok(conditions)
}

const NAME_CONDITION: &str = "lower(doc) LIKE lower(?) ESCAPE '!'";

/// Matches the documents in which the field has this ID. No column has these fields.
fn field_condition(field: &str, id: &str) -> Condition {
    ("doc LIKE ? ESCAPE '!'", field_pattern(field, id))
}

/// Returns the pattern of `LIKE` for a field with this text, in which `!` is the escape character.
fn field_pattern(field: &str, text: &str) -> String {
    let text: String = text.chars().take(MAX_TEXT).collect();
    let json = format!("\"{field}\":{}", serde_json::Value::String(text));
    format!("%{}%", json.replace('!', "!!").replace('%', "!%").replace('_', "!_"))
}

/// Verifies the whole chain and returns the number of rows. An integrity error names the first row
/// that was changed.
pub async fn verify(conn: &mut AnyConnection) -> Result<u64> {
    let (end, end_hash) = read_head(conn).await?;
    let mut seq = 0;
    let mut hash = String::new();
    loop {
        // Rows that were appended after the head was read are left to the next call.
        let sql = "SELECT doc, seq, hash, id, at, actor, action, project, object_kind, \
            object_id, result FROM audit \
            WHERE seq > $1 AND seq <= $2 ORDER BY seq LIMIT $3";
        let rows = Query::new(sql).bind(seq).bind(end).bind(BATCH).fetch_all(conn).await?;
        for row in &rows {
            hash = verify_row(row, seq + 1, &hash)?;
            seq += 1;
        }
        if rows.is_empty() {
            break;
        }
    }
    let rows_before_start =
        Query::new("SELECT count(*) FROM audit WHERE seq < 1").fetch_number(conn).await?;
    if seq != end || hash != end_hash || rows_before_start != 0 {
        return Err(broken_chain_error(
            seq + 1,
            "is missing, or the end of the hash chain was changed",
        ));
    }
    Ok(seq.unsigned_abs())
}

/// Checks one row against its position in the chain, and returns its hash.
fn verify_row(row: &AnyRow, expected: i64, previous: &str) -> Result<String> {
    let text: &str = row.try_get(0).map_err(error)?;
    let seq: i64 = row.try_get(1).map_err(error)?;
    let hash: &str = row.try_get(2).map_err(error)?;
    if seq != expected {
        return Err(broken_chain_error(expected, "is missing"));
    }
    if chain_hash(previous, seq, text) != hash {
        return Err(broken_chain_error(seq, "was changed after it was written"));
    }
    let entry: AuditEntry =
        doc::read(row).map_err(|_| broken_chain_error(seq, "is not readable"))?;
    if columns(row)? != columns_of(&entry) {
        return Err(broken_chain_error(seq, "was changed in its search fields"));
    }
    Ok(hash.into())
}

/// The search columns of a row: its time, and its text columns.
type Columns = (i64, [Option<String>; 7]);

fn columns(row: &AnyRow) -> Result<Columns> {
    let text = |name: &str| row.try_get::<Option<String>, _>(name).map_err(error);
    let texts = [
        text("id")?,
        text("actor")?,
        text("action")?,
        text("project")?,
        text("object_kind")?,
        text("object_id")?,
        text("result")?,
    ];
    Ok((row.try_get("at").map_err(error)?, texts))
}

fn columns_of(entry: &AuditEntry) -> Columns {
    let texts = [
        Some(entry.id.to_string()),
        Some(column_text(&entry.actor)),
        Some(column_text(&entry.action)),
        entry.project.as_ref().map(ToString::to_string),
        Some(column_text(&entry.object_kind)),
        entry.object_id.as_deref().map(column_text),
        Some(entry.result.as_str().to_string()),
    ];
    (entry.at.micros(), texts)
}

fn broken_chain_error(seq: i64, how: &str) -> Error {
    Error::integrity(format!("entry {seq} of the audit log {how}"))
        .with_code(ErrorCode::AuditBroken)
}

impl doc::Document for AuditEntry {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
