//! Implements `Backups` for PostgreSQL. Making a backup is delegated to `capture`; this file
//! restores one into a data directory, checks it in a restore test, and lists the manual steps.
//!
//! `prepare_restore` makes the directory startable and verifies every file against the manifest.
//! The isolated instance then recovers to the end of the backup, on a new timeline. `check_restore`
//! inspects the recovered server and gives it this cluster's names and passwords. `finish_restore`
//! verifies all page checksums and removes the recovery files and settings.

use crate::{
    Postgres,
    access::ADMIN,
    amcheck::amcheck,
    capture::{MANIFEST, PIECES, primary_checkpoint, source::capture},
    collations,
    connect::{Session, connect_admin, ident, sql, try_connect_admin},
    edition::{self, Edition},
    migration,
    probe::ServerStatus,
    renaming,
    restore_checks::{check_databases_open, check_recovery_point, reports_damage},
    restore_checksums::CheckedRestore,
    restored_files::{RereadFiles, finish, prepare, require_libraries},
    roles,
    survey::DatabaseSurvey,
    tools::LONG_TIMEOUT,
    unlogged,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    clones::LiveClones,
    delta::{DeltaMethod, ReplicasFromBackups},
    engine::{AccountManager, Backups, IncrementalBackups, Node, RestoreHooks, TargetCluster},
    gate::CaptureGate,
    progress::Progress,
    storage::{BaseBackup, SnapshotSource},
    wait::Wait,
};
use mainstay_model::{
    Error, ErrorCode,
    backup::{BackupMetadata, Check, NAMES_CHECK},
    node::WalPosition,
};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio_postgres::error::SqlState;

/// Runs a command as `postgres`. Root has `runuser` on every Linux, but not always `sudo`.
const AS_POSTGRES: &str = "runuser -u postgres --";

#[async_trait]
impl Backups for Postgres {
    fn check_restore_target(
        &self,
        metadata: &BackupMetadata,
        target: &TargetCluster<'_>,
    ) -> Result<Vec<String>> {
        require_free_names(metadata, target)?;
        let warning = renaming::former_user(metadata, target.user)
            .and_then(|old| renaming::warning(old, target.user, &metadata.name_uses));
        Ok(Vec::from_iter(warning))
    }

    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        capture(node, None, None, progress).await
    }

    async fn shorten_replica_backup(&self, primary: &Node) -> Result<Option<WalPosition>> {
        primary_checkpoint::write_if_much_wal(primary).await
    }

    async fn check_compatible(&self, node: &Node, metadata: &BackupMetadata) -> Result<()> {
        require_libraries(node, metadata).await
    }

    fn delta_method(&self) -> Option<DeltaMethod> {
        Some(DeltaMethod::Compare)
    }

    fn has_buffered_writes(&self, node: &Node) -> bool {
        !node.plan.settings.contains_key("debug_io_direct")
    }

    fn replicas_from_backups(&self) -> Option<&dyn ReplicasFromBackups> {
        Some(self)
    }

    fn live_clones(&self) -> Option<&dyn LiveClones> {
        Some(self)
    }

    fn begin_restore(&self, node: &Node) -> Option<Arc<dyn RestoreHooks>> {
        Some(Arc::new(CheckedRestore::new(node)))
    }

    async fn prepare_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        prepare(node, metadata, RereadFiles::All).await
    }

    async fn check_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        let session = wait_for_recovery(node).await?;
        let status = ServerStatus::read(&session).await.map_err(sql("reading the timeline"))?;
        unlogged::repair_sequences(node, &session).await?;
        let mut checks = vec![check_system_id(&status, metadata)];
        checks.extend(rename_user_and_database(&session, node, metadata).await?);
        self.ensure(node).await?;
        migration::live::drop_restored_subscriptions(node).await?;
        roles::ensure_manageable(node).await?;
        checks.extend(crate::extensions::restored::check(node, metadata).await?);
        checks.extend(collations::check_restored(node).await?);
        if let Some(edition) = edition::for_node(node) {
            checks.extend(edition.check_works(node).await?);
        }
        checks.push(check_databases_open(node, &session).await?);
        let survey = DatabaseSurvey::take(node, &session).await?;
        if !metadata.exact.is_empty() {
            checks.push(check_table_counts(&survey, node, metadata));
        }
        session.batch_execute("CHECKPOINT").await.map_err(sql("writing a checkpoint"))?;
        Ok(checks)
    }

    async fn run_test_checks(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        let mut checks: Vec<Check> =
            check_recovery_point(node, metadata).await?.into_iter().collect();
        // An index that was built with other collation versions is not damaged, but would fail
        // amcheck.
        let reindexed = match collations::describe_changes(node).await?.is_empty() {
            true => Ok(0),
            false => {
                collations::reindex(node, collations::ReindexScope::Changed, &Progress::default())
                    .await
            }
        };
        checks.push(match reindexed {
            Ok(_) => amcheck(node).await?,
            Err(e) if e.is_transient() => return Err(e),
            Err(e) => Check::skipped(
                "amcheck",
                format!("not checked, as this host sorts text by other rules: {}", e.message),
            ),
        });
        Ok(checks)
    }

    fn is_damage_report(&self, line: &str) -> bool {
        reports_damage(line)
    }

    async fn finish_restore(&self, node: &Node) -> Result<()> {
        finish(node, RereadFiles::All).await
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        // Both trees of a backup, `data` and `late`, end up in the data directory.
        let inside =
            captured.strip_prefix("data").or_else(|_| captured.strip_prefix("late")).ok()?;
        (inside != Path::new("")).then(|| inside.to_owned())
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        let major = version.split('.').next().unwrap_or(version);
        let bin = format!("/usr/lib/postgresql/{major}/bin");
        let load = self.0.map_or_else(String::new, Edition::arguments);
        vec![
            "cp -a DIR/late/. DIR/data/".into(),
            "touch DIR/data/recovery.signal".into(),
            "chown -R postgres: DIR/data".into(),
            "chmod 0700 DIR/data".into(),
            "# postgres must be able to enter DIR and every folder above it.".into(),
            "chmod 0711 DIR".into(),
            format!(
                "# {bin} is the directory of Debian's package. For another PostgreSQL {major}, such as one in the folder engines \
                 of Mainstay's data directory, use the directory of its programs."
            ),
            format!("{AS_POSTGRES} {bin}/pg_verifybackup DIR/data"),
            "# The user postgres can connect without a password, over a socket that only postgres and root can open.".into(),
            "sed -i 's/^local .*/local all all trust/' DIR/data/pg_hba.conf".into(),
            "# Without hot_standby=off, recovery requires limits as high as those of the source.".into(),
            format!(
                "{AS_POSTGRES} {bin}/postgres -D DIR/data -c hot_standby=off -c restore_command=/bin/false{load} \
                 -c unix_socket_directories=/tmp -c unix_socket_permissions=0700"
            ),
            format!(
                "# Accounts keep their old passwords. In another terminal, \\du lists them and \\password NAME sets a new one: \
                 {AS_POSTGRES} {bin}/psql -h /tmp -U {ADMIN} postgres"
            ),
        ]
    }
}

#[async_trait]
impl IncrementalBackups for Postgres {
    fn manifest_paths(&self) -> &'static [&'static str] {
        &[MANIFEST, PIECES]
    }

    async fn capture_incremental(
        &self,
        node: &Node,
        base: Arc<BaseBackup>,
        gate: Option<Arc<dyn CaptureGate>>,
        progress: &Progress,
    ) -> Result<Box<dyn SnapshotSource>> {
        capture(node, Some(base), gate, progress).await
    }
}

/// Waits until the instance has replayed the backup's WAL and started its new timeline.
pub(super) async fn wait_for_recovery(node: &Node) -> Result<Session> {
    const IN_RECOVERY: &str = "SELECT pg_is_in_recovery()";
    let mut wait = Wait::new(LONG_TIMEOUT, Duration::from_millis(20));
    loop {
        match try_connect_admin(node).await {
            Ok(session) => {
                if !session
                    .query_one_scalar::<bool, _>(IN_RECOVERY, &[])
                    .await
                    .map_err(sql("reading the recovery state"))?
                {
                    return Ok(session);
                }
            }
            Err(e) if e.code() == Some(&SqlState::CANNOT_CONNECT_NOW) => {}
            // Any other failure ends the wait. One more attempt gives the usual error for it.
            Err(_) => return connect_admin(node).await,
        }
        if !wait.tick().await {
            return Err(Error::timed_out(format!(
                "recovery of the restored data of {} did not finish within {LONG_TIMEOUT:?}",
                node.plan.name
            )));
        }
    }
}

fn check_system_id(status: &ServerStatus, metadata: &BackupMetadata) -> Check {
    let timeline = status.timeline.map(|t| t.to_string()).unwrap_or_else(|| "unknown".into());
    let detail = format!(
        "system {}, now on timeline {timeline}; the backup is from system {}",
        status.system, metadata.history
    );
    Check::new("identity", status.system == metadata.history, detail)
}

/// Fails if the role or database name of the target cluster is taken in the backup. Backups of
/// earlier versions do not list roles.
///
/// The restore renames the source's own role and database, which `metadata.names` has, to those of
/// the target. Each database of the backup with a known table count has a key in `metadata.exact`.
pub(super) fn require_free_names(
    metadata: &BackupMetadata,
    target: &TargetCluster<'_>,
) -> Result<()> {
    let is_new = |kind: &str, new: &str| metadata.names.get(kind).is_some_and(|old| old != new);
    let has_database = |name: &str| metadata.exact.contains_key(&format!("tables.{name}"));
    if let Some(name) =
        target.database.filter(|name| is_new("database", name) && has_database(name))
    {
        return Err(name_taken_error("database", &metadata.names["database"], name));
    }
    match is_new("role", target.user) && metadata.roles.iter().any(|role| role == target.user) {
        true => Err(name_taken_error("role", &metadata.names["role"], target.user)),
        false => Ok(()),
    }
}

fn name_taken_error(kind: &str, old: &str, new: &str) -> Error {
    let message = format!(
        "the backup contains {kind} {old}, but also a {kind} named {new}, which is the name that this cluster needs; choose another \
         cluster name"
    );
    Error::conflict(ErrorCode::NameTaken, message)
}

/// Renames the backup's user and database to those of this cluster. Returns a check that lists the
/// objects which may behave differently for that, if there are any.
async fn rename_user_and_database(
    session: &Session,
    node: &Node,
    metadata: &BackupMetadata,
) -> Result<Option<Check>> {
    let user = &node.plan.accounts.user;
    let database = user.database.clone().unwrap_or_default();
    let mut warning = None;
    if let Some(old) = renaming::former_user(metadata, &user.user) {
        let uses = renaming::list_all_name_uses(node, metadata).await?;
        warning = renaming::warning(old, &user.user, &uses);
        renaming::adapt_databases(node, old, &user.user).await?;
        let adapt_logins = renaming::adapt_logins_statement(old, &user.user);
        session.batch_execute(&adapt_logins).await.map_err(sql("adapting the logins"))?;
    }
    rename_object(session, "role", metadata.names.get("role"), &user.user).await?;
    rename_object(session, "database", metadata.names.get("database"), &database).await?;
    Ok(warning.map(|warning| Check::new(NAMES_CHECK, true, warning)))
}

/// Renames a role or a database, for which `kind` is `"role"` or `"database"`. Does nothing if
/// either name is unknown or `old` does not exist, and fails if both names exist.
async fn rename_object(
    session: &Session,
    kind: &str,
    old: Option<&String>,
    new: &str,
) -> Result<()> {
    let Some(old) = old.filter(|old| *old != new && !new.is_empty()) else { return Ok(()) };
    let action = format!("renaming {kind} {old} to {new}");
    let query = match kind {
        "role" => "SELECT rolname::text FROM pg_roles WHERE rolname IN ($1, $2)",
        _ => "SELECT datname::text FROM pg_database WHERE datname IN ($1, $2)",
    };
    let existing: Vec<String> =
        session.query_scalar(query, &[&old, &new]).await.map_err(sql(&action))?;
    let exists = |name: &str| existing.iter().any(|known| known == name);
    if !exists(old) {
        return Ok(());
    }
    if exists(new) {
        return Err(name_taken_error(kind, old, new));
    }
    let statement =
        format!("ALTER {} {} RENAME TO {}", kind.to_uppercase(), ident(old), ident(new));
    session.batch_execute(&statement).await.map_err(sql(&action))
}

/// Compares the number of tables in each database with that in the backup. The cluster's own
/// database is looked up under its new name.
fn check_table_counts(survey: &DatabaseSurvey, node: &Node, metadata: &BackupMetadata) -> Check {
    let new = node.plan.accounts.user.database.as_deref().unwrap_or_default();
    let renamed = |key: &str| match (key.strip_prefix("tables."), metadata.names.get("database")) {
        (Some(database), Some(old)) if database == old => format!("tables.{new}"),
        _ => key.to_string(),
    };
    let describe_difference = |(key, wanted): (&String, &u64)| {
        let found = survey.tables.get(&renamed(key)).copied();
        (found != Some(*wanted)).then(|| {
            format!(
                "{key}: {wanted} in the backup, {} now",
                found.map_or("none".into(), |n| n.to_string())
            )
        })
    };
    let differences: Vec<_> = metadata.exact.iter().filter_map(describe_difference).collect();
    let tables: u64 = metadata
        .exact
        .iter()
        .filter(|(key, _)| key.starts_with("tables."))
        .map(|(_, tables)| tables)
        .sum();
    let detail = if differences.is_empty() {
        format!("{}, as in the backup", mainstay_model::text::pluralize(tables, "table"))
    } else {
        differences.join("; ")
    };
    Check::new("table_counts", differences.is_empty(), detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_is_taken_is_known_before() {
        let map = |all: &[(&str, &str)]| {
            all.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect()
        };
        let metadata = BackupMetadata {
            names: map(&[("role", "shop"), ("database", "shop")]),
            exact: [("tables.shop".into(), 1), ("tables.reports".into(), 1)].into(),
            roles: vec!["shop".into(), "ada".into()],
            ..BackupMetadata::default()
        };
        let check_name = |name: &str| {
            require_free_names(
                &metadata,
                &TargetCluster { user: name, database: Some(name), settings: &map(&[]) },
            )
            .map_err(|e| e.message)
        };
        assert!(check_name("shop").is_ok());
        assert!(check_name("copy").is_ok());
        assert!(check_name("reports").unwrap_err().contains("database named reports"));
        assert!(check_name("ada").unwrap_err().contains("role named ada"));
    }

    #[test]
    fn captured_paths_find_their_place() {
        let place = |p: &str| Postgres::PLAIN.restored_path(Path::new(p));
        assert_eq!(place("data/base/1/2"), Some("base/1/2".into()));
        assert_eq!(place("late/pg_wal/0"), Some("pg_wal/0".into()));
        for out in ["data", "late", "mainstay.json"] {
            assert_eq!(place(out), None);
        }
    }
}
