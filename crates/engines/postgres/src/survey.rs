//! Counts a running server's tables and estimates their rows, for comparison before a backup, after
//! it, and after a restore.

use crate::{
    cells::Cells,
    connect::{Session, admin_in, databases, sql},
    edition,
    names::Name,
    unlogged,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::backup::UnloggedTable;
use std::collections::BTreeMap;

/// Tables whose rows are recorded one by one, the largest of each database.
const TABLES_LISTED: usize = 200;

/// Rows as the planner expects them: as dense as they were when the table was last looked through,
/// in the file as it is now. That is as true right after a restore, a crash or on a replica, where
/// the server's own counters begin anew; where a table was never looked through, or is unlogged, it
/// is unknown (NULL). Sizes are asked of the file, not of the table, which may be locked for hours;
/// beyond its first gigabyte the last count of pages has to do.
const TABLES: &str = "
SELECT textsend(name) AS name, pages, CASE WHEN is_unlogged THEN NULL WHEN pages = 0 THEN 0 WHEN relpages > 0 AND reltuples >= 0 THEN (reltuples / relpages * pages)::bigint END AS rows
  FROM (SELECT n.nspname::text || '.' || c.relname::text AS name, c.reltuples::float8 AS reltuples, c.relpages, c.relpersistence = 'u' AS is_unlogged,
               CASE WHEN f.size < 1073741824 THEN f.size / current_setting('block_size')::bigint
                    ELSE greatest(c.relpages, 131072) END AS pages
          FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
          LEFT JOIN LATERAL pg_stat_file(pg_relation_filepath(c.oid), true) f ON true
         WHERE c.relkind IN ('r', 'm') AND c.relpersistence <> 't'
           AND n.nspname NOT IN ('pg_catalog', 'information_schema') AND n.nspname NOT LIKE 'pg\\_toast%') t
 ORDER BY pages DESC NULLS LAST, name";

#[derive(Debug, Default, Clone, PartialEq)]
pub(super) struct DatabaseSurvey {
    /// `tables.<database>`.
    pub tables: BTreeMap<String, u64>,
    /// `live_rows.<database>.<schema>.<table>` where that is known, and the number of `databases`:
    /// that one may grow by what a restore adds. Earlier versions wrote `rows.`, with 0 for what
    /// was unknown.
    pub rows: BTreeMap<String, u64>,
    pub unlogged: Vec<UnloggedTable>,
    /// Every role but PostgreSQL's own.
    pub roles: Vec<String>,
    /// The edition's extension and its version.
    pub extension: BTreeMap<String, String>,
}

impl DatabaseSurvey {
    pub async fn take(node: &Node, session: &Session) -> Result<DatabaseSurvey> {
        const ROLES: &str =
            "SELECT textsend(rolname::text) FROM pg_roles WHERE rolname !~ '^pg_' ORDER BY rolname";
        let roles = session.query(ROLES, &[]).await.map_err(sql("listing the roles"))?;
        let roles = roles
            .iter()
            .map(|row| Ok(Name::new(row.cell(0)?).to_string()))
            .collect::<Result<_>>()?;
        let mut survey = DatabaseSurvey { roles, ..DatabaseSurvey::default() };
        for (_, database) in databases(session).await? {
            survey.database(node, &database).await?;
        }
        survey.rows.insert("databases".into(), survey.tables.len() as u64);
        Ok(survey)
    }

    async fn database(&mut self, node: &Node, database: &Name) -> Result<()> {
        let Some(session) = admin_in(node, database).await? else { return Ok(()) };
        let tables = session
            .query(TABLES, &[])
            .await
            .map_err(sql(&format!("counting the tables of {database}")))?;
        self.tables.insert(format!("tables.{database}"), tables.len() as u64);
        for row in tables.iter().take(TABLES_LISTED) {
            let Some(rows) = row.cell::<Option<i64>>("rows")? else { continue };
            self.rows.insert(
                format!("live_rows.{database}.{}", Name::new(row.cell("name")?)),
                rows.unsigned_abs(),
            );
        }
        if let Some(edition) = edition::of(node) {
            self.extension.extend(
                edition
                    .version(&session)
                    .await?
                    .map(|version| (edition.extension.to_string(), version)),
            );
        }
        self.unlogged.extend(unlogged::of_database(node, &session, database).await?);
        Ok(())
    }

    /// Counts that both surveys agree on: those hold at every moment between them too, as far as
    /// counting can tell.
    pub fn unchanged(&self, later: &DatabaseSurvey) -> BTreeMap<String, u64> {
        self.tables
            .iter()
            .filter(|(key, count)| later.tables.get(*key) == Some(count))
            .map(|(k, c)| (k.clone(), *c))
            .collect()
    }
}
