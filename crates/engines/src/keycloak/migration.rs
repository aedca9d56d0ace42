//! Imports another Keycloak from its PostgreSQL database, or from a dump of it. PostgreSQL's
//! migration copies and compares the data while the server is stopped. Then the data is adapted to
//! the cluster, and the server must start on it before the migration succeeds.
//!
//! There is no live migration: the server would have to start while applications wait.

use super::{
    Keycloak,
    database::{OWNER, POSTGRES, postgres_node},
    import_checks::{self, Inspection, TARGET_CHECK},
    import_state::ImportState,
    server,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{AllowSourceWrites, MigratedData, MigrationPreflight, Migrator, SourceDatabase},
    progress::Progress,
};
use mainstay_engine_support::migrating::preflight_with_checks;
use mainstay_model::{
    Error, ErrorCode,
    migration::{MigrationCheck, MigrationCheckResult, describe_blockers},
};
use std::path::Path;

/// The checks of PostgreSQL that matter only for a live migration.
const LIVE_CHECKS: [&str; 4] =
    ["live replication", "not replicated", "primary keys", "long transactions"];

/// The checks of PostgreSQL whose advice needs a database that users can log in to and configure.
const OWN_DATABASE_CHECKS: [&str; 3] = ["roles", "settings", "locale"];

#[async_trait]
impl Migrator for Keycloak {
    async fn check(
        &self,
        node: &Node,
        source: Option<&SourceDatabase>,
    ) -> Result<MigrationPreflight> {
        if source.is_some_and(|source| source.user.is_empty() || source.database.is_empty()) {
            return Ok(preflight_with_checks(vec![MigrationCheck::stop(
                "login",
                "the user or the database of the source is missing",
                "name Keycloak's database, as in postgresql://keycloak@db.example.com/keycloak",
            )]));
        }
        let mut preflight = POSTGRES.check(&postgres_node(node), source).await?;
        preflight.checks.retain(|c| {
            c.name != TARGET_CHECK
                && !OWN_DATABASE_CHECKS.contains(&c.name.as_str())
                && !LIVE_CHECKS.contains(&c.name.as_str())
        });
        // The source's tables can be read only if PostgreSQL's checks have passed. The `tools`
        // check does not count: a user may override it, and it says nothing about the source.
        let is_readable = preflight
            .checks
            .iter()
            .all(|c| c.result != MigrationCheckResult::Stop || c.name == "tools");
        preflight.checks.insert(0, import_checks::check_target_unused(node).await?);
        if source.is_some() && is_readable {
            preflight.checks.extend(import_checks::inspect_database(node, source).await?.checks);
            preflight.checks.push(MigrationCheck::warning(
                "logins",
                "logins at the old Keycloak fail as soon as its database is read-only",
                "stop the old Keycloak's servers first, and leave its database running",
            ));
        }
        preflight.checks.extend(import_checks::general_warnings(node));
        Ok(MigrationPreflight { supports_live: false, ..preflight })
    }

    async fn check_dump(&self, node: &Node, dump: &Path) -> Result<Vec<MigrationCheck>> {
        POSTGRES.check_dump(&postgres_node(node), dump).await
    }

    async fn stop_writes(&self, node: &Node, source: &SourceDatabase) -> Result<String> {
        POSTGRES.stop_writes(&postgres_node(node), source).await
    }

    async fn copy(
        &self,
        node: &Node,
        source: &SourceDatabase,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        keep_server_stopped(node).await?;
        POSTGRES.copy(&postgres_node(node), source, progress).await
    }

    async fn load_dump(
        &self,
        node: &Node,
        dump: &Path,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        keep_server_stopped(node).await?;
        let notes = POSTGRES.load_dump(&postgres_node(node), dump, progress).await?;
        // The import state is the database's comment, which a dump may have overwritten.
        keep_server_stopped(node).await?;
        Ok(notes)
    }

    /// Counts a loaded dump, and also finishes its import, which starts Keycloak's server.
    async fn count_target(&self, node: &Node) -> Result<MigratedData> {
        finish_import(node, POSTGRES.count_target(&postgres_node(node))).await
    }

    /// Empties the database, after which the server creates a new master realm. If the server does
    /// not start, this still succeeds, because the source stays read-only until it returns. The
    /// cluster's status reports the problem, and the server is restarted like any stopped server.
    async fn clear_target(&self, node: &Node) -> Result<()> {
        keep_server_stopped(node).await?;
        POSTGRES.clear_target(&postgres_node(node)).await?;
        ImportState::Own.write(node, &use_public_schema()).await?;
        if let Err(e) = server::ensure_serving(node).await {
            tracing::warn!("{} has no server after its database was emptied: {e}", node.plan.name);
            server::stop(node).await?;
        }
        Ok(())
    }

    /// Compares the copy, and also finishes its import, which starts Keycloak's server.
    async fn compare(
        &self,
        node: &Node,
        source: &SourceDatabase,
        mark: &str,
        quickly: bool,
    ) -> Result<MigratedData> {
        finish_import(node, POSTGRES.compare(&postgres_node(node), source, mark, quickly)).await
    }
}

#[async_trait]
impl AllowSourceWrites for Keycloak {
    async fn allow_writes(
        &self,
        node: &Node,
        source: &SourceDatabase,
        before: Option<&str>,
    ) -> Result<()> {
        POSTGRES.allow_writes(&postgres_node(node), source, before).await
    }

    fn allow_writes_command(
        &self,
        node: &Node,
        source: &SourceDatabase,
        before: Option<&str>,
    ) -> String {
        POSTGRES.allow_writes_command(&postgres_node(node), source, before)
    }
}

/// Records that a migration replaces the database, so that nothing restarts the server, and stops
/// the server.
async fn keep_server_stopped(node: &Node) -> Result<()> {
    ImportState::Replacing.write(node, "").await?;
    server::stop(node).await
}

/// Verifies and adapts the copy, unless an interrupted call has done so, and starts the server.
/// `verifying` counts or compares the copy, and is not run for one that is adapted already.
async fn finish_import(
    node: &Node,
    verifying: impl Future<Output = Result<MigratedData>>,
) -> Result<MigratedData> {
    let migrated = match ImportState::read(node).await? {
        ImportState::Imported(migrated) => migrated,
        ImportState::Own | ImportState::Replacing => adapt_copy(node, verifying.await?).await?,
    };
    server::ensure_serving(node).await?;
    Ok(migrated)
}

/// Adapts the copy to the cluster. The preflight checks run here again, because a dump cannot be
/// inspected before it is loaded.
async fn adapt_copy(node: &Node, mut migrated: MigratedData) -> Result<MigratedData> {
    let Inspection { schema, checks } = import_checks::inspect_database(node, None).await?;
    if let Some(reason) = describe_blockers(&checks) {
        let message = format!("the cluster cannot use this data: {reason}");
        return Err(Error::conflict(ErrorCode::MigrationNotPossible, message));
    }
    let schema = schema.ok_or_else(|| Error::internal("no check stops a copy without a schema"))?;
    let warnings = checks.into_iter().filter(|c| c.result == MigrationCheckResult::Warning);
    migrated
        .notes
        .extend(warnings.chain([import_checks::administrator_warning()]).map(|c| c.detail));
    // The rows of `jgroups_ping` are the addresses of the source's servers. The comment on
    // `credential` is Mainstay's marker of the administrator's password. It is removed, so that the
    // password is set only after the server has upgraded the schema.
    let statements = format!(
        "DO $$ DECLARE moved regclass; BEGIN
           FOR moved IN SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
                         WHERE n.nspname = '{schema}' AND n.nspname <> 'public' AND c.relkind IN ('r', 'p') LOOP
             EXECUTE format('ALTER TABLE %s SET SCHEMA public', moved);
           END LOOP;
           IF to_regclass('public.jgroups_ping') IS NOT NULL THEN DELETE FROM public.jgroups_ping; END IF;
         END $$;
         COMMENT ON TABLE public.credential IS NULL; {}",
        use_public_schema()
    );
    ImportState::Imported(migrated.clone()).write(node, &statements).await?;
    Ok(migrated)
}

/// Returns the statement that pins the owner's `search_path`. A path that was copied from the
/// source, or a schema with the owner's name, would make the server create new tables elsewhere.
fn use_public_schema() -> String {
    format!("ALTER ROLE {OWNER} IN DATABASE {OWNER} SET search_path = public;")
}
