//! Counts a running server's tables and estimates their rows, for comparison before a backup, after
//! it, and after a restore.

use crate::{
    cells::Cells,
    connect::{Session, cluster_database, connect_admin_to, list_databases, sql},
    edition,
    names::Name,
    renaming, unlogged,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::backup::UnloggedTable;
use std::collections::BTreeMap;

/// The number of tables in each database whose rows are recorded. The largest ones are chosen.
pub(crate) const TABLES_LISTED: usize = 200;

/// Lists the tables with their estimated rows: the rows per page at the last `ANALYZE` or `VACUUM`,
/// times the current pages. Unlike the server's counters, this also works after a restore, after a
/// crash and on a replica. The estimate is NULL for a table that is unlogged or was never analyzed.
///
/// The size is that of the file, as the table may be locked for hours. For a table above 1 GB,
/// `relpages` is used, but at least the 131072 pages of 1 GB.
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
    /// The number of tables, under the key `tables.<database>`.
    pub tables: BTreeMap<String, u64>,
    /// The backup's `estimates`: the known rows under the key
    /// `live_rows.<database>.<schema>.<table>`, and the number of `databases`, which is no exact
    /// count because a restore may raise it. Earlier versions used the prefix `rows.`, with 0 for
    /// an unknown number.
    pub rows: BTreeMap<String, u64>,
    pub unlogged: Vec<UnloggedTable>,
    /// The objects that depend on the names of the cluster's user and database.
    pub name_uses: Vec<String>,
    /// All roles except the predefined ones.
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
        for (_, database) in list_databases(session).await? {
            survey.add_database(node, &database).await?;
        }
        survey.rows.insert("databases".into(), survey.tables.len() as u64);
        Ok(survey)
    }

    async fn add_database(&mut self, node: &Node, database: &Name) -> Result<()> {
        let Some(session) = connect_admin_to(node, database).await? else { return Ok(()) };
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
        if let Some(edition) = edition::for_node(node) {
            self.extension.extend(
                edition
                    .version(&session)
                    .await?
                    .map(|version| (edition.extension.to_string(), version)),
            );
        }
        self.unlogged.extend(unlogged::list_in_database(node, &session, database).await?);
        let user = &node.plan.accounts.user.user;
        match renaming::list_name_uses(&session, database, user, cluster_database(node)).await {
            Ok(uses) => self.name_uses.extend(uses),
            // This is no reason to fail a backup, as a restore that renames looks again.
            Err(e) => tracing::warn!(node = %node.plan.name, "{e}"),
        }
        Ok(())
    }

    /// Returns the table counts that are equal in both surveys, and so presumably at every moment
    /// between them.
    pub fn unchanged_counts(&self, later: &DatabaseSurvey) -> BTreeMap<String, u64> {
        self.tables
            .iter()
            .filter(|(key, count)| later.tables.get(*key) == Some(count))
            .map(|(key, count)| (key.clone(), *count))
            .collect()
    }
}
