//! Backs up with `BACKUP` into a directory beside the data, and restores with `RESTORE` into an
//! empty server. Each table is consistent, but the tables are not consistent with each other.

use super::{
    ClickHouse,
    api::{query_rows, query_rows_with_timeout, quoted},
    mutations,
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
    checksummed_source::{self, CHECKSUMS_FILE},
    chown_to_node_user, remove_dir, require_backup_not_newer,
    staged::{SERVER_STALL_TIMEOUT, StagingDirectory, new_backup_metadata, run_while_dir_grows},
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

const BACKUP_DIR: &str = "backup";
/// With a table's quoted name after it, the key of that table's row count in a backup's metadata.
const ROWS_PREFIX: &str = "rows.";
/// A key in a backup's `names`. The row counts of a backup without it include deleted rows.
const EXCLUDES_DELETED_ROWS_KEY: &str = "rows_without_deleted";

/// Lists the users' tables, without the inner tables of materialized views. [`list_tables`] names
/// the seven columns, and reads them by position.
const TABLES_QUERY: &str = "SELECT t.database, t.name, t.engine = 'MergeTree' AND position(t.engine_full, 'TTL') = 0, p.rows, p.parts, \
    t.engine LIKE '%MergeTree', extract(t.create_table_query, '^CREATE TABLE (.*?) [(]') FROM system.tables AS t LEFT JOIN (SELECT \
    database, table, sum(rows) AS rows, sum(cityHash64(name)) AS parts FROM system.parts WHERE active GROUP BY database, table) AS p \
    ON p.database = t.database AND p.table = t.name \
    WHERE lower(t.database) NOT IN ('system', 'information_schema') AND NOT t.is_temporary AND NOT startsWith(t.name, '.')";
const VIEWS_QUERY: &str =
    "SELECT create_table_query FROM system.tables WHERE engine = 'MaterializedView'";

#[derive(PartialEq)]
struct Table {
    /// The row count, including deleted rows that no merge has dropped yet. It is `None` if merges,
    /// views or a TTL change the table's rows without a client's write.
    stored_rows: Option<u64>,
    /// A hash of the names of the active parts, which changes with every write.
    parts_hash: String,
    /// Whether the table is of the `MergeTree` family. Only those get a `CHECK TABLE`.
    has_checksums: bool,
}

/// Returns the users' tables by their quoted names.
async fn list_tables(node: &Node) -> Result<BTreeMap<String, Table>> {
    // A refreshable view writes as soon as it is restored, and other views may pass those rows on.
    let views = query_rows(node, "listing views", VIEWS_QUERY).await?.concat();
    let has_refreshable_view = views.iter().any(|view| view.contains(" REFRESH "));
    let parse_row = |row: Vec<String>| {
        let [database, name, has_stable_rows, rows, parts_hash, has_checksums, sql_name] =
            <[String; 7]>::try_from(row).ok()?;
        let is_refreshed = has_refreshable_view
            && views.iter().any(|view| view.contains(&format!(" TO {sql_name} ")));
        let stored_rows = rows.parse().ok().filter(|_| has_stable_rows == "1" && !is_refreshed);
        let table = Table { stored_rows, parts_hash, has_checksums: has_checksums == "1" };
        Some((format!("{}.{}", quoted('`', &database), quoted('`', &name)), table))
    };
    let tables: Option<_> =
        query_rows(node, "counting rows", TABLES_QUERY).await?.into_iter().map(parse_row).collect();
    tables.ok_or_else(|| {
        Error::failed(
            ErrorCode::EngineRefused,
            format!("{} did not list its tables as expected", node.plan.name),
        )
    })
}

async fn count_rows(node: &Node, table: &str) -> Result<u64> {
    let count = query_rows(node, "counting rows", &format!("SELECT count() FROM {table}"))
        .await?
        .concat()
        .concat();
    count.parse().map_err(|_| {
        Error::failed(
            ErrorCode::EngineRefused,
            format!("{} did not count the rows of {}", node.plan.name, sanitize(table)),
        )
    })
}

/// Compares the restored tables with the backup's metadata. Every table in `estimates` must exist.
/// Its rows are compared only if it has a count in `exact`, and they cannot change by themselves.
async fn compare_rows(node: &Node, metadata: &BackupMetadata) -> Result<Check> {
    let restored = list_tables(node).await?;
    let mut compared = 0;
    let mut differences = vec![];
    for key in metadata.estimates.keys() {
        let name = key.trim_start_matches(ROWS_PREFIX);
        let Some(table) = restored.get(name) else {
            differences.push(format!("{} is missing", sanitize(name)));
            continue;
        };
        let (Some(stored), Some(expected)) = (table.stored_rows, metadata.exact.get(key)) else {
            continue;
        };
        let actual = if metadata.names.contains_key(EXCLUDES_DELETED_ROWS_KEY) {
            count_rows(node, name).await?
        } else {
            stored
        };
        compared += 1;
        if actual != *expected {
            differences.push(format!(
                "{} has {}, but had {expected}",
                sanitize(name),
                pluralize(actual, "row")
            ));
        }
    }
    Ok(match differences.is_empty() {
        true => Check::new(
            "row_counts",
            true,
            format!("{} restored; rows compared in {compared}", pluralize(restored.len(), "table")),
        ),
        false => Check::new("row_counts", false, differences.join("; ")),
    })
}

/// Runs a `BACKUP` or `RESTORE` with `ASYNC`, and waits for it as long as the directory
/// `output_dir` keeps growing. `settings` are further settings, each with a leading comma.
async fn run_in_background(
    node: &Node,
    statement: &str,
    settings: &str,
    output_dir: &Path,
    progress: &Progress,
) -> Result<()> {
    const ACTION: &str = "copying its data";
    let id = hex::encode(rand::random::<[u8; 8]>());
    query_rows(node, ACTION, &format!("{statement} SETTINGS id = '{id}'{settings} ASYNC")).await?;
    let completion = async {
        loop {
            let row = query_rows(
                node,
                ACTION,
                &format!("SELECT status, error FROM system.backups WHERE id = '{id}'"),
            )
            .await?
            .concat();
            match row.first().map(String::as_str) {
                Some("BACKUP_CREATED" | "RESTORED") => return Ok(()),
                Some("CREATING_BACKUP" | "RESTORING") => {
                    tokio::time::sleep(Duration::from_millis(100)).await
                }
                Some(_) => {
                    return Err(Error::failed(
                        ErrorCode::EngineRefused,
                        row.join(": ").chars().take(600).collect::<String>(),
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
    run_while_dir_grows(completion, output_dir, progress).await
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
        mutations::wait_for_running(node, progress).await?;
        let staging = StagingDirectory::new(node).await?;
        let mut metadata = new_backup_metadata(node);
        let tables_before = list_tables(node).await?;
        let destination = quoted('\'', &arg(&staging.0.join(BACKUP_DIR)));
        run_in_background(
            node,
            &format!("BACKUP ALL EXCEPT DATABASES system, information_schema, INFORMATION_SCHEMA TO File({destination})"),
            "",
            &staging.0,
            progress,
        )
        .await?;
        let unfinished = mutations::unfinished_tables(&staging.0.join(BACKUP_DIR)).await?;
        metadata.contents =
            unfinished.map(|tables| format!("tables, and unfinished mutations of {tables}"));
        let mut row_counts = BTreeMap::new();
        for (name, table) in &tables_before {
            // The count fails if the table was dropped in the meantime.
            if table.stored_rows.is_some()
                && let Ok(rows) = count_rows(node, name).await
            {
                row_counts.insert(name, rows);
            }
        }
        for (name, table) in list_tables(node)
            .await?
            .into_iter()
            .filter(|(name, _)| tables_before.contains_key(name))
        {
            let rows = row_counts.get(&name).copied();
            // The rows were counted after the backup, so the count is exact only if nothing was
            // written to the table since before the backup.
            let is_unchanged = tables_before[&name] == table;
            if is_unchanged && let Some(rows) = rows {
                metadata.exact.insert(format!("{ROWS_PREFIX}{name}"), rows);
            }
            metadata.estimates.insert(format!("{ROWS_PREFIX}{name}"), rows.unwrap_or(0));
        }
        metadata.names.insert(EXCLUDES_DELETED_ROWS_KEY.into(), "true".into());
        staging.source(metadata)
    }

    async fn prepare_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        require_backup_not_newer(node, metadata)?;
        let checksum_check = checksummed_source::verify(&node.paths.data).await?;
        self.bootstrap(node).await?;
        chown_to_node_user(node, &node.paths.data).await.map(|()| vec![checksum_check])
    }

    /// Loads the backup into the empty server, as `RESTORE` needs a running one, compares the row
    /// counts, and reports unfinished mutations.
    async fn check_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        let data = &node.paths.data;
        let progress = Progress::default();
        let restore =
            format!("RESTORE ALL FROM File({})", quoted('\'', &arg(&data.join(BACKUP_DIR))));
        run_in_background(node, &restore, ", allow_different_database_def = 1", data, &progress)
            .await?;
        let mut checks = vec![compare_rows(node, metadata).await?];
        let unfinished = mutations::unfinished_tables(&data.join(BACKUP_DIR)).await?;
        checks.extend(unfinished.as_deref().map(mutations::failed_check));
        Ok(checks)
    }

    async fn run_test_checks(&self, node: &Node, _metadata: &BackupMetadata) -> Result<Vec<Check>> {
        let mut tables = list_tables(node).await?;
        tables.retain(|_, table| table.has_checksums);
        for name in tables.keys() {
            let check = format!("CHECK TABLE {name} SETTINGS check_query_single_value_result = 1");
            if query_rows_with_timeout(node, "checking a table", &check, 24 * SERVER_STALL_TIMEOUT)
                .await?
                .concat()
                != ["1"]
            {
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
            format!("CHECK TABLE read {}", pluralize(tables.len(), "table")),
        )])
    }

    fn is_damage_report(&self, line: &str) -> bool {
        ["CHECKSUM_DOESNT_MATCH", "CORRUPTED_DATA", "Detaching broken part"]
            .iter()
            .any(|phrase| line.contains(phrase))
    }

    async fn finish_restore(&self, node: &Node) -> Result<()> {
        remove_dir(&node.paths.data.join(BACKUP_DIR)).await
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        Some(captured.into())
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        vec![
            "# DIR is the folder to which the backup was restored".into(),
            format!("env -C DIR sha256sum --check --quiet {CHECKSUMS_FILE}"),
            "chown -R clickhouse: DIR".into(),
            format!(
                "# Start an empty ClickHouse {version} or later with <backups><allowed_path>DIR</allowed_path></backups>."
            ),
            format!("clickhouse-client --query \"RESTORE ALL FROM File('DIR/{BACKUP_DIR}')\""),
        ]
    }
}
