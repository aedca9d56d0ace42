//! Loads the definitions of a source or a dump into a scratch server, with the code of the real
//! copy. The client goes on after errors, so that all obstacles are found at once.

use super::{
    account_copy,
    account_plan::AccountPlan,
    advice::{DEFINITIONS_CHECK, Origin},
    copy::{DefinitionCopy, WITHOUT_TRIGGERS, dump_tool},
    dump::DumpFilter,
    import, ledger, pipe,
    rights::MovedDatabase,
    server,
    server_accounts::read_accounts,
    snapshot,
    target::Target,
};
use crate::{
    MariaDb, connect::admin_session, databases::database_names, dialect::dialect,
    login_file::LoginFile,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{DefinitionTrial, MigrationInput, SourceDatabase},
    progress::Progress,
};
use mainstay_engine_support::migrating::cancellable;
use mainstay_model::{
    Error, ErrorCode,
    migration::{MigrationCheck, MigrationCheckResult},
};

/// The most obstacles that are listed.
const MAX_OBSTACLES: usize = 50;

#[async_trait]
impl DefinitionTrial for MariaDb {
    async fn try_definitions(
        &self,
        node: &Node,
        scratch: &Node,
        input: MigrationInput<'_>,
        progress: &Progress,
    ) -> Result<Vec<MigrationCheck>> {
        let target = Target { cluster: node, server: scratch };
        imitate_cluster(target).await?;
        let tried = match input {
            MigrationInput::Source(source) => {
                cancellable(
                    progress,
                    "trying the definitions",
                    try_source(target, source, progress),
                )
                .await
            }
            MigrationInput::Dump(dump) => {
                import::load(target, dump, progress).await.map(|loaded| loaded.checks)
            }
        };
        let checks = match tried {
            Ok(checks) => checks,
            Err(e) => vec![failed_check(e)?],
        };
        let (mut obstacles, warnings): (Vec<_>, Vec<_>) =
            checks.into_iter().partition(|check| check.result >= MigrationCheckResult::Stop);
        if obstacles.is_empty() {
            obstacles
                .push(MigrationCheck::ok(DEFINITIONS_CHECK, "a scratch server accepts them all"));
        } else if obstacles.len() > MAX_OBSTACLES {
            obstacles.truncate(MAX_OBSTACLES);
            let finding = "the cluster refuses more statements than these";
            obstacles.push(MigrationCheck::stop(
                DEFINITIONS_CHECK,
                finding,
                "mend these, and check again",
            ));
        }
        Ok([obstacles, warnings].concat())
    }
}

async fn try_source(
    target: Target<'_>,
    source: &SourceDatabase,
    progress: &Progress,
) -> Result<Vec<MigrationCheck>> {
    let mut session =
        snapshot::open_source_reader(target.cluster, source).await?.with_long_timeout();
    let mut definitions = DefinitionCopy::new(target, source, progress);
    definitions.before_rows(&mut session).await?;
    definitions.after_rows(&mut session).await?;
    Ok([definitions.obstacles, definitions.warnings].concat())
}

/// Turns an error that the source or the dump has caused into a failed check, and returns any other.
fn failed_check(e: Error) -> Result<MigrationCheck> {
    let fix = if e.field.as_deref() == Some("file") {
        "use a complete dump in plain SQL, as mysqldump or mariadb-dump writes it"
    } else if e.code.is_about_source() {
        "make sure that the source's user can read every definition, and repair or drop views that no longer work"
    } else if e.code == ErrorCode::DefinitionInexact || e.code == ErrorCode::EngineRefused {
        "change what the message names, and check again"
    } else {
        return Err(e);
    };
    Ok(MigrationCheck::stop(DEFINITIONS_CHECK, e.message, fix))
}

/// Gives the scratch server the cluster's settings. For a migration into one database (`--into`),
/// it also gets the definitions of the cluster's other databases, which views may use, and the
/// accounts that came with them.
async fn imitate_cluster(target: Target<'_>) -> Result<()> {
    let Target { cluster, server: scratch } = target;
    let mut admin = admin_session(cluster).await?;
    server::copy_settings(&mut admin, &mut admin_session(scratch).await?).await?;
    let Some(further) = &cluster.migration.database else { return Ok(()) };
    let mut others = database_names(&mut admin).await?;
    others.retain(|name| name != further);
    if others.is_empty() {
        return Ok(());
    }
    let user = &cluster.plan.accounts.user;
    let reader_login = LoginFile::for_user(cluster, &user.user, &user.password, None).await?;
    let client = LoginFile::for_user(scratch, &user.user, &user.password, None).await?;
    let flags = [&WITHOUT_TRIGGERS[..], &["--force"]].concat();
    let reader = dump_tool(cluster, reader_login.argument(), &flags, &others)?;
    let filter = target.set_up(DumpFilter::new(dialect(cluster).vendor, false));
    // What is broken in those databases is no obstacle, unless the new one uses it.
    let copied =
        pipe::feed_client_from_tool(scratch, reader, &client, filter, &Progress::default()).await;
    if let Err(e) = copied {
        tracing::info!(node = cluster.plan.name, "the trial lacks some other databases: {e}");
    }
    if !cluster.migration.with_roles {
        return Ok(());
    }
    let accounts = read_accounts(&mut admin, dialect(cluster).vendor).await?;
    let existing = account_copy::existing_accounts(cluster).await?;
    let moved = |name: &String| MovedDatabase::new(name, name, accounts.ignores_case);
    let databases: Vec<MovedDatabase> = others.iter().map(moved).collect();
    let plan = AccountPlan::new(cluster, &existing, &accounts, databases, &[]);
    account_copy::apply(target, &plan, Origin::Source).await?;
    ledger::close(scratch, &mut admin_session(scratch).await?).await
}
