//! Checks the tables and indexes of every database with `amcheck`: their structure, and that the
//! indexes contain every row.
//!
//! `pg_amcheck` is not used, because it has the same exit status for corruption and for a check
//! that could not run. An expression index calls its owner's functions, which may need the owner's
//! search path, a setting or an unreachable server, so their errors do not indicate corruption. The
//! extension runs those functions as the owner.

use crate::{
    cells::Cells,
    connect::{Session, connect_admin, connect_admin_to, server_message, sql},
    error_classes::is_damage,
    names::Name,
    reader::Reader,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::backup::Check;

const CHECK_NAME: &str = "amcheck";
/// The maximum number of findings that a check reports.
const MAX_FINDINGS: usize = 4;

/// The connection limit -2 marks a database whose `DROP` was interrupted.
const DATABASES: &str = "SELECT textsend(datname::text) FROM pg_database WHERE datallowconn AND datconnlimit <> -2 ORDER BY 1";

/// Lists the tables, and then the B-tree indexes. `path` is the search path of the owner's
/// sessions, followed by the relation's own schema. The access methods 2 and 403 are heap and
/// B-tree. `substr(kept, 13)` removes `search_path=`, and the most specific setting wins.
const RELATIONS: &str = r#"
SELECT c.oid, textsend(n.nspname::text || '.' || c.relname::text) AS name, c.relkind = 'i' AS is_index, c.relam = 2 AS is_heap,
       textsend(concat_ws(', ', coalesce(nullif((
         SELECT substr(kept, 13) FROM pg_db_role_setting s, unnest(s.setconfig) kept
          WHERE kept LIKE 'search\_path=%' AND s.setrole IN (0, c.relowner)
            AND s.setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
          ORDER BY s.setrole <> 0 AND s.setdatabase <> 0 DESC, s.setrole <> 0 DESC, s.setdatabase <> 0 DESC LIMIT 1), ''),
         '"$user", public'), quote_ident(n.nspname))) AS path
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace LEFT JOIN pg_index i ON i.indexrelid = c.oid
 WHERE c.relpersistence <> 't'
   AND (c.relkind IN ('r', 'm', 't') AND (c.relam = 2 OR c.relispopulated)
        OR c.relkind = 'i' AND c.relam = 403 AND i.indisready AND i.indisvalid AND i.indislive)
 ORDER BY is_index, name"#;

/// Turns off the timeouts and the read-only mode that an owner may have set for a database or role.
const DISABLE_LIMITS: &str = "
SELECT set_config(name, CASE vartype WHEN 'bool' THEN 'off' ELSE '0' END, false)
FROM pg_settings
WHERE name IN (
    'default_transaction_read_only',
    'statement_timeout', 'lock_timeout', 'transaction_timeout', 'idle_session_timeout',
    'idle_in_transaction_session_timeout'
)";

#[derive(Default)]
struct AmcheckReport {
    intact: usize,
    damaged: Vec<String>,
    /// The relations that could not be checked, each with the reason.
    unchecked: Vec<String>,
}

/// Checks every database. It creates the extension anew in each, so `node` must be an
/// instance that is deleted afterwards.
pub(super) async fn amcheck(node: &Node) -> Result<Check> {
    const AVAILABLE: &str = "SELECT count(*) FROM pg_available_extensions WHERE name = 'amcheck'";
    let session = connect_admin(node).await?;
    let available: i64 =
        session.query_one_scalar(AVAILABLE, &[]).await.map_err(sql("looking for amcheck"))?;
    if available == 0 {
        return Ok(Check::skipped(
            CHECK_NAME,
            "amcheck is not installed; it is part of PostgreSQL's contrib modules",
        ));
    }
    let mut report = AmcheckReport::default();
    for row in session.query(DATABASES, &[]).await.map_err(sql("listing the databases"))? {
        let database = Name::new(row.cell(0)?);
        if let Some(session) = connect_admin_to(node, &database).await? {
            check_database(node, &session, &database, &mut report).await?;
        }
    }
    Ok(report.to_check())
}

/// Checks all tables and indexes of the session's database, and adds the results to `report`.
async fn check_database(
    node: &Node,
    session: &Session,
    database: &Name,
    report: &mut AmcheckReport,
) -> Result<()> {
    // An existing copy of the extension is dropped. Its schema may also have functions of the
    // database's owner with the same names, which must not run as the administrator.
    const INSTALL: &str =
        "DROP EXTENSION IF EXISTS amcheck CASCADE; CREATE EXTENSION amcheck WITH SCHEMA pg_catalog";
    let action = format!("preparing to check database {database}");
    session.batch_execute("SET ROLE NONE").await.map_err(sql(&action))?;
    session.query(DISABLE_LIMITS, &[]).await.map_err(sql(&action))?;
    session.batch_execute(INSTALL).await.map_err(sql(&action))?;
    const SET_SEARCH_PATH: &str = "SELECT pg_catalog.set_config('search_path', pg_catalog.convert_from($1, pg_catalog.getdatabaseencoding()), false)";
    let mut search_path: Vec<u8> = vec![];
    let mut non_heap_tables = vec![];
    for row in session
        .query(RELATIONS, &[])
        .await
        .map_err(sql(&format!("listing the tables of {database}")))?
    {
        let oid: u32 = row.cell("oid")?;
        let name: String = format!("{database}.{}", Name::new(row.cell("name")?));
        if row.cell("is_index")? {
            // The functions of an expression index may need their owner's search path.
            if search_path != row.cell::<&[u8]>("path")? {
                search_path = row.cell("path")?;
                session.query(SET_SEARCH_PATH, &[&search_path]).await.map_err(sql(&action))?;
            }
            check_index(session, oid, &name, report).await?;
        } else if row.cell("is_heap")? {
            check_heap(session, oid, &name, report).await?;
        } else {
            non_heap_tables.push((oid, name));
        }
    }
    if !non_heap_tables.is_empty() {
        let reader = Reader::open(node, database).await?;
        for (oid, name) in non_heap_tables {
            read_all_rows(&reader, oid, &name, report).await?;
        }
    }
    Ok(())
}

/// Checks the pages and rows of a heap table.
async fn check_heap(
    session: &Session,
    oid: u32,
    name: &str,
    report: &mut AmcheckReport,
) -> Result<()> {
    let query = format!(
        "SELECT blkno, msg FROM pg_catalog.verify_heapam($1::pg_catalog.oid::pg_catalog.regclass) LIMIT {MAX_FINDINGS}"
    );
    match session.query(&query, &[&oid]).await {
        Ok(rows) if rows.is_empty() => report.intact += 1,
        Ok(rows) => {
            for row in rows {
                report.damaged.push(format!(
                    "{name}, block {}: {}",
                    row.cell::<Option<i64>>(0)?.unwrap_or(-1),
                    row.cell::<&str>(1)?
                ));
            }
        }
        Err(e) => report.record_error(name, e, false)?,
    }
    Ok(())
}

/// Reads all rows of a table with another access method, such as a columnar one, which `amcheck`
/// does not support.
async fn read_all_rows(
    reader: &Reader,
    oid: u32,
    name: &str,
    report: &mut AmcheckReport,
) -> Result<()> {
    const READ: &str = "
        SELECT pg_catalog.query_to_xml(
            pg_catalog.format(
                'SELECT pg_catalog.count(t.*) FROM ONLY %s t',
                $1::pg_catalog.oid::pg_catalog.regclass
            ),
            false, false, ''
        ) IS NULL";
    match reader.session.query(READ, &[&oid]).await {
        Ok(_) => report.intact += 1,
        Err(e) => report.record_error(name, e, false)?,
    }
    Ok(())
}

/// Checks that the index has every row. That calls the index's functions; if they fail, only the
/// structure of the index is checked.
async fn check_index(
    session: &Session,
    oid: u32,
    name: &str,
    report: &mut AmcheckReport,
) -> Result<()> {
    const CHECK: &str = "SELECT pg_catalog.bt_index_check($1::pg_catalog.oid::pg_catalog.regclass, $2::pg_catalog.bool)";
    // The second argument is `heapallindexed`.
    let Err(e) = session.query(CHECK, &[&oid, &true]).await else {
        report.intact += 1;
        return Ok(());
    };
    let damaged_before = report.damaged.len();
    report.record_error(name, e, true)?;
    if report.damaged.len() == damaged_before
        && let Err(e) = session.query(CHECK, &[&oid, &false]).await
    {
        report.record_error(name, e, false)?;
    }
    Ok(())
}

impl AmcheckReport {
    /// Records a failed check as damage or as unchecked. A lost connection is returned as an error,
    /// and the caller then searches the server's log. `calls_functions` says whether the check ran
    /// the owner's functions, whose errors are no sign of damage.
    fn record_error(
        &mut self,
        name: &str,
        e: tokio_postgres::Error,
        calls_functions: bool,
    ) -> Result<()> {
        let Some(db_error) = e.as_db_error() else {
            return Err(sql(&format!("checking {name}"))(e));
        };
        let finding = format!("{name}: {}", server_message(db_error));
        if is_damage(db_error.code().code(), db_error.message(), calls_functions) {
            self.damaged.push(finding)
        } else {
            self.unchecked.push(finding)
        }
        Ok(())
    }

    fn to_check(&self) -> Check {
        let summary = |findings: &[String]| {
            findings.iter().take(MAX_FINDINGS).cloned().collect::<Vec<_>>().join("; ")
        };
        match (self.damaged.as_slice(), self.unchecked.as_slice()) {
            ([], []) => Check::new(
                CHECK_NAME,
                true,
                format!(
                    "amcheck checked all {} tables and indexes of every database and found no damage",
                    self.intact
                ),
            ),
            ([], unchecked) => Check::skipped(
                CHECK_NAME,
                format!(
                    "amcheck checked {} tables and indexes and found no damage; not fully checked: {}",
                    self.intact,
                    summary(unchecked)
                ),
            ),
            (damaged, _) => {
                Check::new(CHECK_NAME, false, format!("amcheck found damage: {}", summary(damaged)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_could_not_be_evaluated_fails_nothing() {
        let unchecked = AmcheckReport {
            intact: 2,
            unchecked: vec!["a.b: function f(text) does not exist".into()],
            ..AmcheckReport::default()
        };
        assert!(!unchecked.to_check().failed());
        assert!(!unchecked.to_check().ok);
        assert!(unchecked.to_check().detail.contains("does not exist"));
        let damaged = AmcheckReport {
            damaged: vec!["a.c: item order invariant violated".into()],
            ..unchecked
        };
        assert!(damaged.to_check().failed());
        assert!(damaged.to_check().detail.ends_with("item order invariant violated"));
        assert!(AmcheckReport::default().to_check().ok);
    }
}
