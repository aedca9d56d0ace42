//! Imports another Keycloak from its PostgreSQL database, or from a dump of it. PostgreSQL's
//! migration copies and compares the data while the server is stopped. Then the data is adapted to
//! the cluster, and the server must start on it before the migration succeeds.
//!
//! There is no live migration: the server would have to start while applications wait.

use super::{
    Keycloak,
    database::{OWNER, POSTGRES, database},
    import_checks::{self, Survey, TARGET},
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
use mainstay_engine_support::migrating::only;
use mainstay_model::{
    Error, ErrorCode,
    migration::{MigrationCheck, MigrationCheckResult, describe_blockers},
};
use std::path::Path;

/// The checks of PostgreSQL that matter only for a live migration.
const LIVE_CHECKS: [&str; 4] =
    ["live replication", "not replicated", "primary keys", "long transactions"];

#[async_trait]
impl Migrator for Keycloak {
    async fn check(
        &self,
        node: &Node,
        source: Option<&SourceDatabase>,
    ) -> Result<MigrationPreflight> {
        if source.is_some_and(|source| source.user.is_empty() || source.database.is_empty()) {
            return Ok(only(vec![MigrationCheck::stop(
                "login",
                "the user or the database of the source is missing",
                "name Keycloak's database, as in postgresql://keycloak@db.example.com/keycloak",
            )]));
        }
        let mut found = POSTGRES.check(&database(node), source).await?;
        found.checks.retain(|c| c.name != TARGET && !LIVE_CHECKS.contains(&c.name.as_str()));
        // The source's tables can be read only if PostgreSQL's checks have passed. A user may
        // overrule the check of the tools, which says nothing about the source.
        let is_readable = found
            .checks
            .iter()
            .all(|c| c.result != MigrationCheckResult::Stop || c.name == "tools");
        found.checks.insert(0, import_checks::unused_target(node).await?);
        if source.is_some() && is_readable {
            found.checks.extend(import_checks::survey(node, source).await?.checks);
            found.checks.push(MigrationCheck::warning(
                "logins",
                "logins at the old Keycloak fail as soon as its database is read-only",
                "stop the old Keycloak's servers first, and leave its database running",
            ));
        }
        found.checks.extend(import_checks::general_warnings(node));
        Ok(MigrationPreflight { supports_live: false, ..found })
    }

    async fn stop_writes(&self, node: &Node, source: &SourceDatabase) -> Result<String> {
        POSTGRES.stop_writes(&database(node), source).await
    }

    async fn copy(
        &self,
        node: &Node,
        source: &SourceDatabase,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        keep_server_stopped(node).await?;
        POSTGRES.copy(&database(node), source, progress).await
    }

    async fn load_dump(
        &self,
        node: &Node,
        dump: &Path,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        keep_server_stopped(node).await?;
        let notes = POSTGRES.load_dump(&database(node), dump, progress).await?;
        // A dump can have a comment of its own for the database.
        keep_server_stopped(node).await?;
        Ok(notes)
    }

    async fn count_target(&self, node: &Node) -> Result<MigratedData> {
        finish(node, POSTGRES.count_target(&database(node))).await
    }

    /// The server creates a new master realm, as in a new cluster. A server that does not start is
    /// no error, because the source stays read-only until this returns. The cluster's status
    /// reports it, and it is started again as any stopped server.
    async fn clear_target(&self, node: &Node) -> Result<()> {
        keep_server_stopped(node).await?;
        POSTGRES.clear_target(&database(node)).await?;
        ImportState::Own.write(node, &use_public_schema()).await?;
        if let Err(e) = server::serve(node).await {
            tracing::warn!("{} has no server after its database was emptied: {e}", node.plan.name);
            server::stop(node).await?;
        }
        Ok(())
    }

    async fn compare(
        &self,
        node: &Node,
        source: &SourceDatabase,
        mark: &str,
        quickly: bool,
    ) -> Result<MigratedData> {
        finish(node, POSTGRES.compare(&database(node), source, mark, quickly)).await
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
        POSTGRES.allow_writes(&database(node), source, before).await
    }

    fn allow_writes_command(
        &self,
        node: &Node,
        source: &SourceDatabase,
        before: Option<&str>,
    ) -> String {
        POSTGRES.allow_writes_command(&database(node), source, before)
    }
}

async fn keep_server_stopped(node: &Node) -> Result<()> {
    ImportState::Replacing.write(node, "").await?;
    server::stop(node).await
}

/// Verifies and adapts the copy, unless an interrupted call has done so, and starts the server.
async fn finish(
    node: &Node,
    verifying: impl Future<Output = Result<MigratedData>>,
) -> Result<MigratedData> {
    let arrived = match ImportState::read(node).await? {
        ImportState::Imported(arrived) => arrived,
        ImportState::Own | ImportState::Replacing => adapt(node, verifying.await?).await?,
    };
    server::serve(node).await?;
    Ok(arrived)
}

/// The copy is checked here too, because nothing is known of a dump before it is loaded.
async fn adapt(node: &Node, mut arrived: MigratedData) -> Result<MigratedData> {
    let Survey { schema, checks } = import_checks::survey(node, None).await?;
    if let Some(why) = describe_blockers(&checks) {
        let sentence = format!("the cluster cannot use this data: {why}");
        return Err(Error::conflict(ErrorCode::MigrationNotPossible, sentence));
    }
    let schema = schema.ok_or_else(|| Error::internal("no check stops a copy without a schema"))?;
    let warnings = checks.into_iter().filter(|c| c.result == MigrationCheckResult::Warning);
    arrived.notes.extend(warnings.chain([import_checks::administrator()]).map(|c| c.detail));
    // The rows of `jgroups_ping` are the addresses of the source's servers. Without a comment on
    // `credential`, the administrator's password is set after the server has upgraded the schema.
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
    ImportState::Imported(arrived.clone()).write(node, &statements).await?;
    Ok(arrived)
}

/// A path that was copied from the source, or a schema with the owner's name, would make the server
/// create new tables there.
fn use_public_schema() -> String {
    format!("ALTER ROLE {OWNER} IN DATABASE {OWNER} SET search_path = public;")
}
