//! Loads an uploaded dump into the cluster, and checks the result.

use super::{
    account_copy,
    account_plan::AccountPlan,
    advice::{Origin, with_advice},
    binlog_position::MIGRATION_NAME,
    dump::{DumpFilter, Upload},
    live::run_unlogged,
    login, pipe,
    rights::database_pattern,
    server,
    target::{self, Target},
};
use crate::{
    connect::{Session, admin_session, ident, literal},
    dialect::dialect,
    extract::cluster_session,
    login_file::LoginFile,
};
use mainstay_drivers::{Result, engine::Node, migration::MigratedData, progress::Progress};
use mainstay_engine_support::{
    dump_file::{DumpFile, Encoding},
    migrating::{cancellable, sanitize_server_message},
};
use mainstay_model::{
    ActionKind, Error, Secret, Sensitive, error::sanitize, migration::MigrationCheck,
};
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufRead, BufReader, Read},
    os::fd::OwnedFd,
    path::Path,
};

const ACTION: &str = "looking at what arrived";

/// The codes of the warnings that the server stored another value than the dump has.
const CHANGED_VALUE_WARNINGS: [u16; 8] = [1048, 1263, 1264, DATA_TRUNCATED, 1266, 1299, 1366, 1406];
/// The warning about a value that was cut. The empty value of an `ENUM` gets it too, although that
/// is stored as it was dumped.
const DATA_TRUNCATED: u16 = 1265;
/// The warning about a conversion, which is mostly that of a condition or a generated column.
const WRONG_VALUE: u16 = 1292;
/// The most columns whose warnings are told apart. No dump has this many truncated `ENUM` columns.
const MAX_WARNED_COLUMNS: usize = 10_000;

/// The start of MySQL's warning about a foreign key to a key that is not unique.
const OLD_FOREIGN_KEY_WARNING: &str = "Warning (Code 6124)";

/// The result of a load.
pub(super) struct Loaded {
    /// One sentence for each thing that was left out or changed.
    pub notes: Vec<String>,
    /// The warnings about accounts, and the statements that a scratch server refused in a trial.
    pub checks: Vec<MigrationCheck>,
}

/// Empties the target, and loads the dump with no more rights than the cluster's user has.
pub(super) async fn load(target: Target<'_>, dump: &Path, progress: &Progress) -> Result<Loaded> {
    let node = target.server;
    let path = dump.to_owned();
    let file = tokio::task::spawn_blocking(move || DumpFile::open(&path, "--result-file"))
        .await
        .map_err(Error::internal)??;
    target::prepare(node).await?;
    let client = loader_login(node).await?;
    let (printed, client_output) = io::pipe()?;
    let warnings = tokio::task::spawn_blocking(move || read_warnings(printed));
    let upload = Upload {
        database: node.plan.accounts.user.database.clone().unwrap_or_default(),
        is_only_database: node.migration.database.is_some(),
        only_innodb: target.only_innodb(),
        was_utf16: file.encoding == Encoding::Utf16,
        client_output: Some(File::from(OwnedFd::from(client_output))),
    };
    let filter = target.set_up(DumpFilter::for_upload(dialect(node).vendor, upload));
    let loading = pipe::feed_client(node, &client, file.content, filter, progress);
    let mut filter = cancellable(progress, "loading the dump", loading)
        .await
        .map_err(|e| with_advice(e, Origin::Dump))?;
    let mut notes = std::mem::take(&mut filter.notes);
    let warnings = warnings.await.map_err(Error::internal)??;
    let mut session = admin_session(node).await?.with_long_timeout();
    notes.extend(require_unchanged_values(node, &mut session, &warnings).await?);
    let has_lower_case_names = server::has_lower_case_names(&mut session).await?;
    if let Some(names) = filter.inventory.case_conflict.as_ref().filter(|_| has_lower_case_names) {
        let message = format!("the dump has {names}, which are one name in this cluster");
        return Err(Error::invalid("file", message)
            .with_hint("rename one of them, or use a cluster without lower_case_table_names"));
    }
    let databases = filter.databases(has_lower_case_names);
    let definitions = Vec::from_iter(filter.inventory.definitions.values().cloned());
    let existing = account_copy::existing_accounts(target.cluster).await?;
    let accounts = &filter.inventory.accounts;
    let mut plan = AccountPlan::new(target.cluster, &existing, accounts, databases, &definitions);
    if target.cluster.migration.with_roles {
        plan.warn_of_unused_accounts(accounts);
    }
    let obstacles =
        filter.obstacles.iter().map(|found| found.to_check(target.cluster, Origin::Dump));
    let mut checks: Vec<MigrationCheck> = obstacles.collect();
    if checks.is_empty() {
        notes.extend(check_loaded_databases(node, &mut session).await?);
        if target.only_innodb() {
            require_only_innodb(node, &mut session).await?;
        }
        checks = account_copy::apply(target, &plan, Origin::Dump).await?;
    }
    checks.extend(filter.account_warnings());
    checks.extend(plan.warnings);
    if warnings.has_old_foreign_keys {
        checks.extend(old_foreign_keys_warning(target.cluster).await?);
    }
    if node.migration.database.is_some() {
        target::drop_loader(&mut session).await?;
    }
    target::release(node).await?;
    Ok(Loaded { notes, checks })
}

/// Returns the option file of the account that loads a dump. With `--into`, it creates an account
/// that can change only that database. Otherwise the account is the cluster's user.
async fn loader_login(node: &Node) -> Result<LoginFile> {
    let Some(database) = &node.migration.database else {
        return login::cluster_user_login(node).await;
    };
    let password = Secret::new(hex::encode(rand::random::<[u8; 16]>()));
    let account = format!("{MIGRATION_NAME}@localhost");
    // The server applies only the most specific grant that matches a database. So the grant on
    // `mysql.*` keeps the one on all databases from letting the dump read the server's accounts.
    let statements = [
        format!("CREATE USER {account} IDENTIFIED BY {}", literal(password.reveal())),
        format!("GRANT REFERENCES ON mysql.* TO {account}"),
        format!("GRANT SELECT, SHOW VIEW, REFERENCES ON `%`.* TO {account}"),
        format!("GRANT ALL ON {}.* TO {account}", database_pattern(database)),
    ];
    run_unlogged(&mut admin_session(node).await?, &statements).await?;
    LoginFile::for_user(node, MIGRATION_NAME, &password, Some(database)).await
}

/// What the server has warned of during a load. Dumps turn strict mode off, so it refuses no value.
#[derive(Default)]
struct Warnings {
    /// The first warning that a value was changed, other than [`DATA_TRUNCATED`].
    changed: Option<String>,
    /// The first [`DATA_TRUNCATED`] of each column, by the column's name in lower case.
    truncated: BTreeMap<String, String>,
    /// The first [`WRONG_VALUE`].
    converted: Option<String>,
    /// Whether a foreign key refers to a key that is not unique.
    has_old_foreign_keys: bool,
}

/// Reads the warnings in the client's output, such as
/// `Warning (Code 1265): Data truncated for column 'c' at row 1`.
fn read_warnings(printed: impl Read) -> io::Result<Warnings> {
    let mut printed = BufReader::new(printed);
    let mut line = vec![];
    let mut warnings = Warnings::default();
    // The result of a `SELECT` in the dump may have lines of any length.
    while printed.by_ref().take(4096).read_until(b'\n', &mut line)? > 0 {
        let text = String::from_utf8_lossy(&line);
        if let Some((number, message)) =
            text.strip_prefix("Warning (Code ").and_then(|rest| rest.split_once("): "))
            && let Ok(number) = number.parse::<u16>()
        {
            let shown = || Sensitive(sanitize_server_message(message)).to_string();
            if number == DATA_TRUNCATED && warnings.truncated.len() < MAX_WARNED_COLUMNS {
                let column = message.split_once('\'').and_then(|(_, rest)| rest.rsplit_once('\''));
                let column = column.map_or("", |(name, _)| name).to_lowercase();
                warnings.truncated.entry(column).or_insert_with(shown);
            } else if CHANGED_VALUE_WARNINGS.contains(&number) {
                warnings.changed.get_or_insert_with(shown);
            } else if number == WRONG_VALUE {
                warnings.converted.get_or_insert_with(shown);
            }
        }
        warnings.has_old_foreign_keys |= text.starts_with(OLD_FOREIGN_KEY_WARNING);
        line.clear();
    }
    Ok(warnings)
}

/// Fails if the server has stored other values than the dump has. Returns a note for warnings that
/// a faithful load gives too.
async fn require_unchanged_values(
    node: &Node,
    session: &mut Session,
    warnings: &Warnings,
) -> Result<Option<String>> {
    let mut truncated = warnings.truncated.clone();
    if !truncated.is_empty() {
        let enums = format!(
            "SELECT COLUMN_NAME FROM information_schema.COLUMNS WHERE DATA_TYPE = 'enum' AND TABLE_SCHEMA {}",
            target::condition(node)
        );
        for name in session.rows(ACTION, &enums).await?.into_iter().flatten().flatten() {
            truncated.remove(&name.to_lowercase());
        }
    }
    if let Some(warning) = warnings.changed.as_ref().or(truncated.values().next()) {
        let message = format!("the server would store other values than the dump has: {warning}");
        let hint = "correct that value or the type of its column in the dump, or migrate from the running server";
        return Err(Error::invalid("file", message).with_hint(hint));
    }
    let first = warnings.truncated.values().next().or(warnings.converted.as_ref());
    Ok(first.map(|warning| {
        format!("the server warned of an empty ENUM value or a conversion, so check this value: {warning}")
    }))
}

/// Returns a warning unless the cluster lets clients work with foreign keys to keys that are not
/// unique.
async fn old_foreign_keys_warning(node: &Node) -> Result<Option<MigrationCheck>> {
    let query = "SELECT @@GLOBAL.restrict_fk_on_non_standard_key";
    let is_restricted = admin_session(node).await?.scalar(ACTION, query).await? == "1";
    let finding = "foreign keys to keys that are not unique are kept, but ALTER TABLE fails on the tables that they refer to while restrict_fk_on_non_standard_key is on";
    let settings = ActionKind::ChangeSettings.on(&node.plan.cluster_name);
    let fix =
        format!("run: {}", settings.with_args("--set restrict_fk_on_non_standard_key=off").command);
    Ok(is_restricted.then(|| MigrationCheck::warning("foreign keys", finding, &fix)))
}

/// Returns a note if data arrived in other databases than the cluster's. Fails if nothing arrived.
async fn check_loaded_databases(node: &Node, session: &mut Session) -> Result<Option<String>> {
    let default_database = node.plan.accounts.user.database.as_deref().unwrap_or_default();
    let is_target = target::condition(node);
    let used = format!(
        "SELECT TABLE_SCHEMA FROM information_schema.TABLES WHERE TABLE_SCHEMA {is_target} \
         UNION SELECT ROUTINE_SCHEMA FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA {is_target} ORDER BY 1"
    );
    let used: Vec<String> =
        session.rows(ACTION, &used).await?.into_iter().flatten().flatten().collect();
    if used.is_empty() {
        return Err(Error::invalid(
            "file",
            "the dump creates no table, view or routine; check that it is of the right database",
        ));
    }
    let others: Vec<String> = used
        .iter()
        .filter(|name| !name.eq_ignore_ascii_case(default_database))
        .map(|name| sanitize(name))
        .collect();
    Ok((!others.is_empty()).then(|| {
        format!(
            "databases keep the names that the dump gives them: connect to {}",
            sanitize_server_message(&others.join(", "))
        )
    }))
}

/// Fails if a loaded table keeps its rows on disk with another storage engine than InnoDB.
async fn require_only_innodb(node: &Node, session: &mut Session) -> Result<()> {
    let is_target = target::condition(node);
    let other = format!(
        "SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME, ' (', ENGINE, ')') FROM information_schema.TABLES WHERE TABLE_SCHEMA {is_target} \
         AND TABLE_TYPE = 'BASE TABLE' AND ENGINE NOT IN ('InnoDB', 'MEMORY', 'BLACKHOLE', 'FEDERATED') LIMIT 1"
    );
    let table = session.scalar(ACTION, &other).await?;
    if table.is_empty() {
        return Ok(());
    }
    let message =
        format!("this cluster imports tables as InnoDB, and cannot convert {}", sanitize(&table));
    Err(Error::invalid("file", message)
        .with_hint("give that table ENGINE=InnoDB in the dump, or make a view of a MERGE table"))
}

/// Counts the tables and rows. It logs in as the cluster's user, who could replace a listed table
/// with a view that runs code with the reader's rights.
pub(super) async fn count_data(node: &Node) -> Result<MigratedData> {
    let mut session = cluster_session(node).await?;
    let is_target = target::condition(node);
    let tables_query = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME, ENGINE IN ('MRG_MyISAM', 'FEDERATED') FROM information_schema.TABLES \
         WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED') AND TABLE_SCHEMA {is_target}"
    );
    let tables = session.rows(ACTION, &tables_query).await?;
    let mut rows = 0;
    for table in &tables {
        // Tables of those two engines have no rows of their own.
        let [Some(database), Some(name), has_no_own_rows] = table.as_slice() else { continue };
        if has_no_own_rows.as_deref() != Some("1") {
            let counted = session
                .scalar(
                    "counting rows",
                    &format!("SELECT COUNT(*) FROM {}.{}", ident(database), ident(name)),
                )
                .await?;
            rows += counted.parse::<u64>().map_err(Error::internal)?;
        }
    }
    Ok(MigratedData { tables: tables.len() as u64, rows: Some(rows), ..MigratedData::default() })
}
