//! Checks the tables and indexes of every database with `amcheck`: their structure, and that the
//! indexes contain every row.
//!
//! `pg_amcheck` is not used, because it has the same exit status for corruption and for a check
//! that could not run. An expression index calls its owner's functions, which may need the owner's
//! search path, a setting or an unreachable server, so their errors do not indicate corruption. The
//! extension runs those functions as the owner.

use crate::{
    cells::Cells,
    connect::{Session, admin, admin_in, sql},
    error_classes::is_damage,
    names::Name,
    reader::Reader,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::backup::Check;

const NAME: &str = "amcheck";
/// Findings that are told.
const TOLD: usize = 4;

const DATABASES: &str = "SELECT textsend(datname::text) FROM pg_database WHERE datallowconn AND datconnlimit <> -2 ORDER BY 1";

/// Tables first. With the path that their owner's sessions have, and their own schema behind it.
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

/// What an owner keeps with a database or a role may not end or change what is looked at here.
const FREE: &str = "SELECT set_config(name, CASE vartype WHEN 'bool' THEN 'off' ELSE '0' END, false) FROM pg_settings
 WHERE name IN ('default_transaction_read_only', 'statement_timeout', 'lock_timeout', 'transaction_timeout', 'idle_session_timeout',
                'idle_in_transaction_session_timeout')";

#[derive(Default)]
struct AmcheckReport {
    whole: usize,
    damaged: Vec<String>,
    /// What could not be evaluated, and why.
    unknown: Vec<String>,
}

/// It puts the extension where it is missing: into what is thrown away.
pub(super) async fn amcheck(node: &Node) -> Result<Check> {
    const AVAILABLE: &str = "SELECT count(*) FROM pg_available_extensions WHERE name = 'amcheck'";
    let session = admin(node).await?;
    let available: i64 =
        session.query_one_scalar(AVAILABLE, &[]).await.map_err(sql("looking for amcheck"))?;
    if available == 0 {
        return Ok(Check::skipped(
            NAME,
            "amcheck is not installed; it is part of PostgreSQL's contrib modules",
        ));
    }
    let mut found = AmcheckReport::default();
    for row in session.query(DATABASES, &[]).await.map_err(sql("listing the databases"))? {
        let database = Name::new(row.cell(0)?);
        if let Some(session) = admin_in(node, &database).await? {
            look_through(node, &session, &database, &mut found).await?;
        }
    }
    Ok(found.told())
}

async fn look_through(
    node: &Node,
    session: &Session,
    database: &Name,
    found: &mut AmcheckReport,
) -> Result<()> {
    const SCHEMA: &str = "SELECT quote_ident(n.nspname) FROM pg_extension x JOIN pg_namespace n ON n.oid = x.extnamespace WHERE x.extname = 'amcheck'";
    let doing = format!("preparing to check database {database}");
    session.batch_execute("SET ROLE NONE").await.map_err(sql(&doing))?;
    session.query(FREE, &[]).await.map_err(sql(&doing))?;
    session
        .batch_execute("CREATE EXTENSION IF NOT EXISTS amcheck WITH SCHEMA pg_catalog")
        .await
        .map_err(sql(&doing))?;
    let schema: String = session.query_one_scalar(SCHEMA, &[]).await.map_err(sql(&doing))?;
    const FOLLOW: &str = "SELECT pg_catalog.set_config('search_path', pg_catalog.convert_from($1, pg_catalog.getdatabaseencoding()), false)";
    let mut path: Vec<u8> = vec![];
    let mut others = vec![];
    for row in session
        .query(RELATIONS, &[])
        .await
        .map_err(sql(&format!("listing the tables of {database}")))?
    {
        let oid: u32 = row.cell("oid")?;
        let name: String = format!("{database}.{}", Name::new(row.cell("name")?));
        if row.cell("is_index")? {
            if path != row.cell::<&[u8]>("path")? {
                path = row.cell("path")?;
                session.query(FOLLOW, &[&path]).await.map_err(sql(&doing))?;
            }
            index(session, &schema, oid, &name, found).await?;
        } else if row.cell("is_heap")? {
            table(session, &schema, oid, &name, found).await?;
        } else {
            others.push((oid, name));
        }
    }
    if !others.is_empty() {
        let reader = Reader::open(node, database).await?;
        for (oid, name) in others {
            other_table(&reader, oid, &name, found).await?;
        }
    }
    Ok(())
}

async fn table(
    session: &Session,
    schema: &str,
    oid: u32,
    name: &str,
    found: &mut AmcheckReport,
) -> Result<()> {
    let look = format!(
        "SELECT blkno, msg FROM {schema}.verify_heapam($1::pg_catalog.oid::pg_catalog.regclass) LIMIT {TOLD}"
    );
    match session.query(&look, &[&oid]).await {
        Ok(rows) if rows.is_empty() => found.whole += 1,
        Ok(rows) => {
            for row in rows {
                found.damaged.push(format!(
                    "{name}, block {}: {}",
                    row.cell::<Option<i64>>(0)?.unwrap_or(-1),
                    row.cell::<&str>(1)?
                ));
            }
        }
        Err(e) => found.refused(name, e, false)?,
    }
    Ok(())
}

/// A table that an extension stores in its own way, such as a columnar one. `amcheck` knows nothing
/// of it, so all of it is read.
async fn other_table(
    reader: &Reader,
    oid: u32,
    name: &str,
    found: &mut AmcheckReport,
) -> Result<()> {
    const READ: &str = "SELECT pg_catalog.query_to_xml(
        pg_catalog.format('SELECT pg_catalog.count(t.*) FROM ONLY %s t', $1::pg_catalog.oid::pg_catalog.regclass), false, false, '') IS NULL";
    match reader.session.query(READ, &[&oid]).await {
        Ok(_) => found.whole += 1,
        Err(e) => found.refused(name, e, false)?,
    }
    Ok(())
}

/// Where the rows cannot be compared, for that needs the index's own functions, its structure is
/// looked at.
async fn index(
    session: &Session,
    schema: &str,
    oid: u32,
    name: &str,
    found: &mut AmcheckReport,
) -> Result<()> {
    let look = format!(
        "SELECT {schema}.bt_index_check($1::pg_catalog.oid::pg_catalog.regclass, $2::pg_catalog.bool)"
    );
    let Err(e) = session.query(&look, &[&oid, &true]).await else {
        found.whole += 1;
        return Ok(());
    };
    let known = found.damaged.len();
    found.refused(name, e, true)?;
    if found.damaged.len() == known
        && let Err(e) = session.query(&look, &[&oid, &false]).await
    {
        found.refused(name, e, false)?;
    }
    Ok(())
}

impl AmcheckReport {
    /// The end of the connection is an error, and whoever asked looks into the server's log.
    fn refused(
        &mut self,
        name: &str,
        e: tokio_postgres::Error,
        calls_functions: bool,
    ) -> Result<()> {
        let Some(said) = e.as_db_error() else { return Err(sql(&format!("checking {name}"))(e)) };
        let told = format!("{name}: {}", said.message());
        if is_damage(said.code().code(), said.message(), calls_functions) {
            self.damaged.push(told)
        } else {
            self.unknown.push(told)
        }
        Ok(())
    }

    fn told(&self) -> Check {
        let first = |all: &[String]| all.iter().take(TOLD).cloned().collect::<Vec<_>>().join("; ");
        match (self.damaged.as_slice(), self.unknown.as_slice()) {
            ([], []) => Check::new(
                NAME,
                true,
                format!(
                    "amcheck checked all {} tables and indexes of every database and found no damage",
                    self.whole
                ),
            ),
            ([], unknown) => Check::skipped(
                NAME,
                format!(
                    "amcheck checked {} tables and indexes and found no damage; not fully checked: {}",
                    self.whole,
                    first(unknown)
                ),
            ),
            (damaged, _) => {
                Check::new(NAME, false, format!("amcheck found damage: {}", first(damaged)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_could_not_be_evaluated_fails_nothing() {
        let unknown = AmcheckReport {
            whole: 2,
            unknown: vec!["a.b: function f(text) does not exist".into()],
            ..AmcheckReport::default()
        };
        assert!(!unknown.told().failed());
        assert!(!unknown.told().ok);
        assert!(unknown.told().detail.contains("does not exist"));
        let damaged =
            AmcheckReport { damaged: vec!["a.c: item order invariant violated".into()], ..unknown };
        assert!(damaged.told().failed());
        assert!(damaged.told().detail.ends_with("item order invariant violated"));
        assert!(AmcheckReport::default().told().ok);
    }
}
