//! Implements `Migrator` and `LiveMigration` with the modules beside this one.
//!
//! `before` describes the source before the migration. In the traits' methods it is an
//! [`OriginalSource`] as JSON; in the functions below it is the former value of
//! `default_transaction_read_only`. A `mark` is a [`CutoverMark`] as text.

use super::{
    OriginalSource, catalogue,
    check::{self, MAY_TERMINATE},
    content::{self, Comparison},
    copy,
    cutover::{
        self, CutoverMark, SETTLE_SECONDS, TERMINATE_SESSIONS, WRITTEN_ROWS, check_writers_sql,
    },
    database, dump, live,
    login::{self, Login, query_text},
    policies,
    psql_session::PsqlSession,
    publication, rights, settings,
};
use crate::{
    Postgres,
    connect::{ident, literal},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{
        AllowSourceWrites, DefinitionTrial, LiveMigration, LiveVerification, MigratedData,
        MigrationPreflight, Migrator, SourceDatabase,
    },
    progress::Progress,
};
use mainstay_engine_support::migrating::{SOURCE, source_changed};
use mainstay_model::{Error, migration::MigrationCheck};
use std::path::Path;

#[async_trait]
impl Migrator for Postgres {
    async fn check(
        &self,
        node: &Node,
        source: Option<&SourceDatabase>,
    ) -> Result<MigrationPreflight> {
        check::check(node, source).await
    }

    async fn check_dump(&self, _node: &Node, dump: &Path) -> Result<Vec<MigrationCheck>> {
        dump::check_format(dump).await
    }

    /// Makes the source read-only, and returns its counter of written rows as the mark. Sessions
    /// are terminated twice, as one that was logging in may have read the old setting.
    async fn stop_writes(&self, node: &Node, source: &SourceDatabase) -> Result<String> {
        let database = ident(&source.database);
        let check_writers = check_writers_sql();
        let terminate = format!("{TERMINATE_SESSIONS}{MAY_TERMINATE};");
        let statements = format!(
            "{check_writers}\nALTER DATABASE {database} SET default_transaction_read_only = on;\n{terminate}\nSELECT pg_sleep(0.2);\n{terminate}\n\
             SELECT pg_sleep({SETTLE_SECONDS});\n{WRITTEN_ROWS}"
        );
        let result =
            query_text(node, login::source(node, source).await?, SOURCE, &statements).await?;
        Ok(result.lines().last().unwrap_or_default().to_string())
    }

    async fn copy(
        &self,
        node: &Node,
        source: &SourceDatabase,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        copy::copy(node, source, progress).await
    }

    async fn load_dump(
        &self,
        node: &Node,
        dump: &Path,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        dump::load(node, dump, progress).await
    }

    async fn count_target(&self, node: &Node) -> Result<MigratedData> {
        let migrated = dump::count(node).await?;
        settings::discard_original(node).await?;
        Ok(migrated)
    }

    async fn clear_target(&self, node: &Node) -> Result<()> {
        // An abandoned migration may have left these files.
        copy::SchemaDump::for_node(node).remove().await?;
        database::clear(node).await?;
        settings::discard_original(node).await
    }

    fn live(&self) -> Option<&dyn LiveMigration> {
        Some(self)
    }

    fn trial(&self) -> Option<&dyn DefinitionTrial> {
        Some(self)
    }

    fn keeps_serving(&self) -> bool {
        true
    }

    async fn imported_logins(&self, node: &Node) -> Result<Vec<String>> {
        rights::imported_logins(node).await
    }

    async fn open_target(&self, node: &Node) -> Result<()> {
        database::open(node).await
    }

    async fn compare(
        &self,
        node: &Node,
        source: &SourceDatabase,
        mark: &str,
        quickly: bool,
    ) -> Result<MigratedData> {
        let from = login::source(node, source).await?;
        let mark = CutoverMark::read(mark);
        policies::grant_bypass_rls(node).await?;
        let compared = compare(node, &from, &mark, quickly).await;
        policies::revoke_bypass_rls(node).await?;
        let migrated = compared?;
        settings::discard_original(node).await?;
        Ok(migrated)
    }
}

#[async_trait]
impl AllowSourceWrites for Postgres {
    async fn allow_writes(
        &self,
        node: &Node,
        source: &SourceDatabase,
        before: Option<&str>,
    ) -> Result<()> {
        let command = self.allow_writes_command(node, source, before);
        let before = OriginalSource::read(before);
        let allowed = allow_writes(node, source, before.read_only.as_deref()).await;
        allowed.map_err(|e| {
            e.context(format!(
                "the source may still be read-only; to allow writes there, run: {command}"
            ))
        })
    }

    /// The command also works in a session that is itself read-only.
    fn allow_writes_command(
        &self,
        _node: &Node,
        source: &SourceDatabase,
        before: Option<&str>,
    ) -> String {
        format!(
            "BEGIN READ WRITE; {}; COMMIT;",
            restore_setting_sql(source, OriginalSource::read(before).read_only.as_deref())
        )
    }
}

/// Compares both sides, and fails if the source was written to since `mark`. With `quickly`, it
/// skips the tables and objects that a live migration has verified before its cutover.
async fn compare(
    node: &Node,
    from: &Login,
    mark: &CutoverMark,
    quickly: bool,
) -> Result<MigratedData> {
    let mut comparison = Comparison::open(node, from).await?;
    comparison
        .compare_tables(&if quickly { content::is_among(&mark.unverified) } else { "true".into() })
        .await?;
    comparison.compare_large_objects().await?;
    comparison.compare_and_advance_sequences(node, quickly).await?;
    if comparison.sides.source.query_text(WRITTEN_ROWS).await? != mark.written {
        return Err(source_changed());
    }
    let mut migrated = comparison.result()?;
    migrated.notes.extend(
        catalogue::notes(node, &mut comparison.sides, !(quickly && mark.is_as_verified)).await?,
    );
    Ok(migrated)
}

/// Restores the source's setting, and terminates the sessions that may be read-only. That is
/// skipped if the setting is unchanged, as a cutover can fail before it has changed anything.
/// Sessions are also terminated before the commit, because a repeated call finds nothing to do.
async fn allow_writes(node: &Node, source: &SourceDatabase, before: Option<&str>) -> Result<()> {
    // `substr` removes `default_transaction_read_only=`.
    const SETTING: &str = "SELECT substr(s, 31)
         FROM pg_db_role_setting k
         JOIN pg_database d ON d.oid = k.setdatabase, unnest(k.setconfig) s
         WHERE d.datname = current_database()
             AND k.setrole = 0
             AND s LIKE 'default_transaction_read_only=%';";
    let mut session = PsqlSession::open(node, login::source(node, source).await?, SOURCE).await?;
    if session.query_text(SETTING).await? == before.unwrap_or_default() {
        return Ok(());
    }
    let terminate = format!("{TERMINATE_SESSIONS}{MAY_TERMINATE};");
    session
        .query_text(&format!(
            "BEGIN; {}; {terminate} COMMIT; {terminate}",
            restore_setting_sql(source, before)
        ))
        .await
        .map(drop)
}

#[async_trait]
impl LiveMigration for Postgres {
    async fn follow(
        &self,
        node: &Node,
        source: &SourceDatabase,
        name: &str,
        before: Option<&str>,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        live::follow(node, source, name, &OriginalSource::read(before), progress).await
    }

    async fn lag(&self, node: &Node, source: &SourceDatabase, name: &str) -> Result<u64> {
        live::lag(node, source, name).await
    }

    async fn verify(
        &self,
        node: &Node,
        source: &SourceDatabase,
        name: &str,
        progress: &Progress,
    ) -> Result<LiveVerification> {
        cutover::verify(node, source, name, progress).await
    }

    async fn cut_over(
        &self,
        node: &Node,
        source: &SourceDatabase,
        name: &str,
        verified: &str,
    ) -> Result<String> {
        serde_json::to_string(&cutover::cut_over(node, source, name, verified).await?)
            .map_err(Error::internal)
    }

    async fn detach(&self, node: &Node, name: &str) -> Result<()> {
        live::detach(node, name).await
    }

    async fn clean_up_source(
        &self,
        node: &Node,
        source: &SourceDatabase,
        name: &str,
        before: Option<&str>,
    ) -> Result<()> {
        publication::remove(
            node,
            &login::source(node, source).await?,
            name,
            &OriginalSource::read(before),
        )
        .await
    }
}

fn restore_setting_sql(source: &SourceDatabase, before: Option<&str>) -> String {
    let database = ident(&source.database);
    match before {
        Some(value) => format!(
            "ALTER DATABASE {database} SET default_transaction_read_only = {}",
            literal(value)
        ),
        None => format!("ALTER DATABASE {database} RESET default_transaction_read_only"),
    }
}
