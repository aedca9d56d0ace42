//! `BACKUP` into a directory beside the data, and `RESTORE` from there into an empty server. Each
//! table is consistent by itself.

use super::{
    ClickHouse,
    api::{quoted, rows, rows_within},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Backups, ManagedServer, Node},
    progress::Progress,
    storage::SnapshotSource,
};
use mainstay_engine_support::{
    arg,
    checksummed_source::{self, SUMS},
    give_to, not_newer, remove_dir,
    staged::{STILL, StagingDirectory, facts_now, while_it_grows},
};
use mainstay_model::{
    Error, ErrorCode,
    backup::{BackupMetadata, Check},
    error::sanitize,
    text::pluralize,
};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

const DIR: &str = "backup";
const ROWS: &str = "rows.";
/// In the names of the facts. Backups without it have deleted rows in their counts.
const WITHOUT_DELETED: &str = "rows_without_deleted";

/// The tables of customers, without those that views have made for themselves.
const TABLES: &str = "SELECT t.database, t.name, t.engine = 'MergeTree' AND position(t.engine_full, 'TTL') = 0, p.rows, p.parts, \
    t.engine LIKE '%MergeTree', extract(t.create_table_query, '^CREATE TABLE (.*?) [(]') FROM system.tables AS t LEFT JOIN (SELECT \
    database, table, sum(rows) AS rows, sum(cityHash64(name)) AS parts FROM system.parts WHERE active GROUP BY database, table) AS p \
    ON p.database = t.database AND p.table = t.name \
    WHERE lower(t.database) NOT IN ('system', 'information_schema') AND NOT t.is_temporary AND NOT startsWith(t.name, '.')";
const VIEWS: &str =
    "SELECT create_table_query FROM system.tables WHERE engine = 'MaterializedView'";

#[derive(PartialEq)]
struct Table {
    /// With deleted rows that no merge has dropped yet. `None` where merges, views or time change
    /// what a query finds.
    stored_rows: Option<u64>,
    /// Changes with every write.
    parts: String,
    has_checksums: bool,
}

/// By their quoted names.
async fn tables(node: &Node) -> Result<BTreeMap<String, Table>> {
    // A refreshable view writes as soon as it is restored, and other views may pass that on.
    let views = rows(node, "listing views", VIEWS).await?.concat();
    let any_refreshes = views.iter().any(|view| view.contains(" REFRESH "));
    let table = |row: Vec<String>| {
        let [database, name, is_steady, rows, parts, has_checksums, as_in_sql] =
            <[String; 7]>::try_from(row).ok()?;
        let is_refreshed =
            any_refreshes && views.iter().any(|view| view.contains(&format!(" TO {as_in_sql} ")));
        let stored_rows = rows.parse().ok().filter(|_| is_steady == "1" && !is_refreshed);
        let table = Table { stored_rows, parts, has_checksums: has_checksums == "1" };
        Some((format!("{}.{}", quoted('`', &database), quoted('`', &name)), table))
    };
    let all: Option<_> =
        rows(node, "counting rows", TABLES).await?.into_iter().map(table).collect();
    all.ok_or_else(|| {
        Error::failed(
            ErrorCode::EngineRefused,
            format!("{} did not list its tables as expected", node.plan.name),
        )
    })
}

async fn count_rows(node: &Node, table: &str) -> Result<u64> {
    let found = rows(node, "counting rows", &format!("SELECT count() FROM {table}"))
        .await?
        .concat()
        .concat();
    found.parse().map_err(|_| {
        Error::failed(
            ErrorCode::EngineRefused,
            format!("{} did not count the rows of {}", node.plan.name, sanitize(table)),
        )
    })
}

async fn compare_rows(node: &Node, facts: &BackupMetadata) -> Result<Check> {
    let now = tables(node).await?;
    let mut compared = 0;
    let mut differences = vec![];
    for key in facts.estimates.keys() {
        let name = key.trim_start_matches(ROWS);
        match (now.get(name).map(|table| table.stored_rows), facts.exact.get(key)) {
            (None, _) => differences.push(format!("{} is missing", sanitize(name))),
            (Some(Some(stored)), Some(had)) => {
                let has = if facts.names.contains_key(WITHOUT_DELETED) {
                    count_rows(node, name).await?
                } else {
                    stored
                };
                compared += 1;
                differences.extend(
                    (has != *had)
                        .then(|| format!("{} has {has} rows, but had {had}", sanitize(name))),
                );
            }
            _ => {}
        }
    }
    Ok(match differences.is_empty() {
        true => Check::new(
            "row_counts",
            true,
            format!("{} restored; rows compared in {compared}", pluralize(now.len(), "table")),
        ),
        false => Check::new("row_counts", false, differences.join("; ")),
    })
}

/// Runs a `BACKUP` or a `RESTORE` in the server's background, as long as something is written below
/// `writes`.
async fn run(
    node: &Node,
    statement: &str,
    settings: &str,
    writes: &Path,
    progress: &Progress,
) -> Result<()> {
    const ACTION: &str = "copying its data";
    let id = hex::encode(rand::random::<[u8; 8]>());
    rows(node, ACTION, &format!("{statement} SETTINGS id = '{id}'{settings} ASYNC")).await?;
    let until_ended = async {
        loop {
            let found = rows(
                node,
                ACTION,
                &format!("SELECT status, error FROM system.backups WHERE id = '{id}'"),
            )
            .await?
            .concat();
            match found.first().map(String::as_str) {
                Some("BACKUP_CREATED" | "RESTORED") => return Ok(()),
                Some("CREATING_BACKUP" | "RESTORING") => {
                    tokio::time::sleep(Duration::from_millis(100)).await
                }
                Some(_) => {
                    return Err(Error::failed(
                        ErrorCode::EngineRefused,
                        found.join(": ").chars().take(600).collect::<String>(),
                    ));
                }
                None => {
                    return Err(Error::unavailable(
                        ErrorCode::EngineRestarted,
                        format!("{} was restarted while {ACTION}", node.plan.name),
                    ));
                }
            }
        }
    };
    while_it_grows(until_ended, writes, progress).await
}

#[async_trait]
impl Backups for ClickHouse {
    fn caveat(&self) -> Option<&'static str> {
        Some(
            "Tables of the MergeTree and Log families are backed up with their rows. Others, such as Join and Memory, come back empty. \
             Detached partitions and tables are left out. Refreshable views refresh when they are restored.",
        )
    }

    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        let staged = StagingDirectory::new(node).await?;
        let mut facts = facts_now(node);
        let before = tables(node).await?;
        let to = quoted('\'', &arg(&staged.0.join(DIR)));
        run(
            node,
            &format!("BACKUP ALL EXCEPT DATABASES system, information_schema, INFORMATION_SCHEMA TO File({to})"),
            "",
            &staged.0,
            progress,
        )
        .await?;
        let mut counted = BTreeMap::new();
        for (name, table) in &before {
            // It may have been dropped since.
            if table.stored_rows.is_some()
                && let Ok(rows) = count_rows(node, name).await
            {
                counted.insert(name, rows);
            }
        }
        for (name, table) in
            tables(node).await?.into_iter().filter(|(name, _)| before.contains_key(name))
        {
            let rows = counted.get(&name).copied();
            facts.exact.extend(
                rows.filter(|_| before[&name] == table).map(|rows| (format!("{ROWS}{name}"), rows)),
            );
            facts.estimates.insert(format!("{ROWS}{name}"), rows.unwrap_or(0));
        }
        facts.names.insert(WITHOUT_DELETED.into(), "true".into());
        staged.source(facts)
    }

    async fn prepare_restore(&self, node: &Node, facts: &BackupMetadata) -> Result<Vec<Check>> {
        not_newer(node, facts)?;
        let checked = checksummed_source::verify(&node.paths.data).await?;
        self.bootstrap(node).await?;
        give_to(node, &node.paths.data).await.map(|()| vec![checked])
    }

    async fn check_restore(&self, node: &Node, facts: &BackupMetadata) -> Result<Vec<Check>> {
        let data = &node.paths.data;
        let progress = Progress::default();
        let restore = format!("RESTORE ALL FROM File({})", quoted('\'', &arg(&data.join(DIR))));
        run(node, &restore, ", allow_different_database_def = 1", data, &progress).await?;
        Ok(vec![compare_rows(node, facts).await?])
    }

    async fn run_test_checks(&self, node: &Node, _facts: &BackupMetadata) -> Result<Vec<Check>> {
        let mut all = tables(node).await?;
        all.retain(|_, table| table.has_checksums);
        for name in all.keys() {
            let check = format!("CHECK TABLE {name} SETTINGS check_query_single_value_result = 1");
            if rows_within(node, "checking a table", &check, 24 * STILL).await?.concat() != ["1"] {
                return Ok(vec![Check::new(
                    "check_table",
                    false,
                    format!("CHECK TABLE found damage in {}", sanitize(name)),
                )]);
            }
        }
        Ok(vec![Check::new(
            "check_table",
            true,
            format!("CHECK TABLE read {}", pluralize(all.len(), "table")),
        )])
    }

    fn is_damage_report(&self, line: &str) -> bool {
        ["CHECKSUM_DOESNT_MATCH", "CORRUPTED_DATA", "Detaching broken part"]
            .iter()
            .any(|words| line.contains(words))
    }

    async fn finish_restore(&self, node: &Node) -> Result<()> {
        remove_dir(&node.paths.data.join(DIR)).await
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        Some(captured.into())
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        vec![
            "# DIR is the folder to which the backup was restored".into(),
            format!("env -C DIR sha256sum --check --quiet {SUMS}"),
            "chown -R clickhouse: DIR".into(),
            format!(
                "# Start an empty ClickHouse {version} or later with <backups><allowed_path>DIR</allowed_path></backups>."
            ),
            format!("clickhouse-client --query \"RESTORE ALL FROM File('DIR/{DIR}')\""),
        ]
    }
}
