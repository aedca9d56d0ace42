//! Live migration: follows a source that keeps accepting writes, with logical replication.
//!
//! The servers do the initial copy and the replication themselves. The objects created for that are
//! named after the migration on both sides, so that a repeated call finds them. That `name` is
//! `mainstay_` and the ID of the operation, which begins with `op_`.

use super::{
    OriginalSource,
    access::SourceAccess,
    catalogue::{self, STAGE_COMPLETE},
    copy::{
        SchemaDump, analyze, create_database, identity_indexes, refresh_views, split_key_entries,
        with_progress,
    },
    database, definitions,
    login::{self, CLUSTER, Login},
    policies,
    psql_session::{PsqlSession, SessionPair},
    publication, rights, settings,
    target::{connect_if_exists, connect_target},
    unreplicated,
};
use crate::{
    cells::Cells,
    connect::{Session, connect_admin, ident, literal, sql},
};
use mainstay_drivers::{
    Result, engine::Node, migration::SourceDatabase, progress::Progress, wait::Wait,
};
use mainstay_engine_support::{arg, migrating::SOURCE, private_file, remove_file, version_key};
use mainstay_model::{Action, ActionKind, Error, ErrorCode, error::sanitize};
use std::time::Duration;
use tokio::time::sleep;

/// The first version that applies changes with the rights of a table's owner, unless the
/// subscription says otherwise.
const RUNS_AS_OWNER_SINCE: u32 = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The WAL that the source retains is checked at every twentieth poll.
const POLLS_PER_WAL_CHECK: u64 = 20;
/// The most WAL that the source may retain, unless the user sets another limit.
const DEFAULT_MAX_RETAINED: u64 = 50 << 30;
/// The copy fails after this many errors. Until then, the server retries by itself.
const MAX_ERRORS: i64 = 5;
/// The stages of a migration, which the subscription's comment stores: copying the rows, creating
/// the indexes, and only replicating ([`STAGE_COMPLETE`]).
const STAGE_COPYING: &str = "copying";
const STAGE_FINISHING: &str = "finishing";

/// Sets up replication, waits for the initial copy, and creates the remaining indexes and
/// constraints. Returns notes for the user. A repeated call resumes a copy that is under way.
pub(super) async fn follow(
    node: &Node,
    source: &SourceDatabase,
    name: &str,
    before: &OriginalSource,
    progress: &Progress,
) -> Result<Vec<String>> {
    let schema_dump = SchemaDump::for_node(node);
    let from = login::source(node, source).await?;
    match read_stage(node, name).await? {
        Some(stage) if stage == STAGE_COMPLETE => return Ok(vec![]),
        Some(stage) if stage == STAGE_COPYING && schema_dump.exists() => {}
        // An interrupted call may have created any part of the subscription or of the indexes, so
        // the migration starts again.
        _ => {
            detach(node, name).await?;
            publication::remove(node, &from, name, before).await?;
            with_progress(
                node,
                progress,
                "copying the definitions",
                start_replication(node, source, &from, name),
            )
            .await?;
        }
    }
    policies::grant_bypass_rls(node).await?;
    wait_for_initial_copy(node, source, name, progress).await?;
    let notes = with_progress(
        node,
        progress,
        "creating indexes and constraints",
        create_remaining_definitions(node, from, name),
    )
    .await?;
    schema_dump.remove().await?;
    Ok(notes)
}

async fn change_subscription(session: &Session, statement: &str) -> Result<()> {
    session.batch_execute(statement).await.map_err(sql("changing the subscription"))
}

/// Returns the comment of the subscription, or `None` if there is no subscription.
async fn read_stage(node: &Node, name: &str) -> Result<Option<String>> {
    const STAGE: &str = "SELECT coalesce(obj_description(oid, 'pg_subscription'), '') FROM pg_subscription WHERE subname = $1::text";
    let Some(session) = connect_if_exists(node).await? else { return Ok(None) };
    session.query_opt_scalar(STAGE, &[&name]).await.map_err(sql("looking for the subscription"))
}

/// Empties the cluster's database, creates the tables with their keys, publishes them at the
/// source, and subscribes to them.
async fn start_replication(
    node: &Node,
    source: &SourceDatabase,
    from: &Login,
    name: &str,
) -> Result<()> {
    create_database(node, from).await?;
    publication::create(node, from, name).await?;
    let schema_dump = SchemaDump::for_node(node);
    schema_dump.fetch(node, from.clone()).await?;
    let entries = schema_dump.prepare(node, from).await?;
    schema_dump.restore(node, &entries, "--section=pre-data").await?;
    // The keys come first, as updates and deletes cannot be applied without them.
    let indexes = identity_indexes(node, from.clone(), SOURCE).await?;
    let (keys, _) = split_key_entries(&entries, &indexes);
    schema_dump.restore(node, &keys, "--section=post-data").await?;
    publication::add_tables(
        node,
        from,
        name,
        &publication::unpublished_tables(node, from, name).await?,
    )
    .await?;
    subscribe(node, source, name).await
}

/// Copies and replicates the tables that were created, replaced or removed from the publication
/// since the migration began.
pub(super) async fn follow_new_tables(
    node: &Node,
    source: &SourceDatabase,
    name: &str,
    progress: &Progress,
) -> Result<()> {
    let from = login::source(node, source).await?;
    let session = connect_target(node).await?;
    let tables = publication::unpublished_tables(node, &from, name).await?;
    let refresh = format!("ALTER SUBSCRIPTION {name} REFRESH PUBLICATION");
    // The subscription must forget a table before it copies that table again.
    change_subscription(&session, &refresh).await?;
    if !tables.is_empty() {
        unreplicated::delete_rows(node, &tables).await?;
        publication::add_tables(node, &from, name, &tables).await?;
        change_subscription(&session, &refresh).await?;
    }
    wait_for_initial_copy(node, source, name, progress).await
}

/// Creates the subscription. The password is in a file, so that neither the catalogue nor any
/// backup has it.
async fn subscribe(node: &Node, source: &SourceDatabase, name: &str) -> Result<()> {
    let file = node.paths.run.join("migration.pgpass");
    let password = source.password.reveal().replace('\\', "\\\\").replace(':', "\\:");
    let lines = private_file(file.clone(), format!("*:*:*:*:{password}\n"));
    node.put_files(vec![lines]).await?;
    let parameters = [
        ("PGHOST", "host"),
        ("PGHOSTADDR", "hostaddr"),
        ("PGPORT", "port"),
        ("PGDATABASE", "dbname"),
        ("PGUSER", "user"),
    ];
    let parameters =
        parameters.into_iter().chain([("PGSSLMODE", "sslmode"), ("PGSSLROOTCERT", "sslrootcert")]);
    let login = login::source(node, source).await?;
    let quote = |text: &str| format!("'{}'", text.replace('\\', "\\\\").replace('\'', "\\'"));
    let known = parameters.filter_map(|(variable, parameter)| {
        let (_, value) = login.iter().find(|(name, _)| *name == variable)?;
        Some(format!("{parameter}={}", quote(value)))
    });
    let connection = format!(
        "{} passfile={} options='-crow_security=off' connect_timeout=10 keepalives_idle=10",
        known.collect::<Vec<_>>().join(" "),
        quote(&arg(&file))
    );
    let major = version_key(&node.installed.version).first().copied().unwrap_or_default();
    let session = connect_target(node).await?;
    let create = format!(
        "CREATE SUBSCRIPTION {name} CONNECTION {} PUBLICATION {name} WITH (enabled = false)",
        literal(&connection)
    );
    session.batch_execute(&create).await.map_err(sql("subscribing to the source"))?;
    // Changes are applied by a role with the user's rights, from which no policy hides rows. In
    // version 15, only a superuser can become the owner, but it may lose the attribute afterwards.
    let (account, _) = login::account(node);
    let options = match major < RUNS_AS_OWNER_SINCE {
        true => String::new(),
        false => format!(
            "ALTER SUBSCRIPTION {name} SET (run_as_owner = true, password_required = false);"
        ),
    };
    let change_owner = format!(
        "{options} CREATE ROLE {name} SUPERUSER; ALTER SUBSCRIPTION {name} OWNER TO {name}; GRANT {} TO {name}; \
         ALTER ROLE {name} NOSUPERUSER LOGIN BYPASSRLS",
        ident(account)
    );
    session
        .batch_execute(&change_owner)
        .await
        .map_err(sql("limiting the rights of the subscription"))?;
    change_subscription(&session, &format!("ALTER SUBSCRIPTION {name} ENABLE")).await?;
    change_subscription(&session, &format!("COMMENT ON SUBSCRIPTION {name} IS '{STAGE_COPYING}'"))
        .await
}

/// Waits until every table was copied and is being replicated.
async fn wait_for_initial_copy(
    node: &Node,
    source: &SourceDatabase,
    name: &str,
    progress: &Progress,
) -> Result<()> {
    const TABLES: &str = "
        SELECT count(*) FILTER (WHERE r.srsubstate = 'r'), count(*)
        FROM pg_subscription_rel r JOIN pg_subscription s ON s.oid = r.srsubid
        WHERE s.subname = $1::text";
    const ERRORS: &str = "SELECT coalesce(sum(apply_error_count + sync_error_count), 0)::bigint
        FROM pg_stat_subscription_stats WHERE subname = $1::text";
    let mut initial_errors = None;
    for poll in 0u64.. {
        let session = connect_target(node).await?;
        let row = session.query_one(TABLES, &[&name]).await.map_err(sql("looking at the copy"))?;
        let done: i64 = row.cell(0)?;
        let total: i64 = row.cell(1)?;
        if done == total {
            break;
        }
        let errors: i64 =
            session.query_one_scalar(ERRORS, &[&name]).await.map_err(sql("looking at the copy"))?;
        // Only the errors since this wait began count.
        let errors = errors - *initial_errors.get_or_insert(errors);
        if errors >= MAX_ERRORS {
            let logs = show_logs(node);
            let reason = format!("copying the tables failed {errors} times; {logs} shows why");
            return Err(Error::failed(ErrorCode::CopyFailed, reason).with_action(logs));
        }
        if (poll + 1).is_multiple_of(POLLS_PER_WAL_CHECK) {
            // A transient error is ignored, as the server reconnects by itself.
            let wal_check = async {
                let from = login::source(node, source).await?;
                let mut source_session = PsqlSession::open(node, from, SOURCE).await?;
                unconfirmed_bytes(&mut source_session, source, name).await
            };
            wal_check
                .await
                .map(drop)
                .or_else(|e| if e.is_transient() { Ok(()) } else { Err(e) })?;
        }
        // A minute has 120 polls.
        progress.start_phase(&format!("copying tables: {done} of {total}, for {} min", poll / 120));
        sleep(POLL_INTERVAL).await;
        if progress.is_cancelled() {
            return Err(Error::conflict(ErrorCode::Cancelled, "copying the tables was cancelled"));
        }
    }
    Ok(())
}

/// Creates the remaining indexes and constraints, with replication paused. Constraints between
/// tables would have refused rows that arrive in another order, and would wait for those that are
/// being written.
async fn create_remaining_definitions(node: &Node, from: Login, name: &str) -> Result<Vec<String>> {
    let session = connect_target(node).await?;
    change_subscription(
        &session,
        &format!("COMMENT ON SUBSCRIPTION {name} IS '{STAGE_FINISHING}'"),
    )
    .await?;
    change_subscription(&session, &format!("ALTER SUBSCRIPTION {name} DISABLE")).await?;
    while is_worker_running(&session, name).await? {
        sleep(POLL_INTERVAL).await;
    }
    let schema_dump = SchemaDump::for_node(node);
    let access = SourceAccess::fetch(node, &from).await?;
    rights::create_roles(node, &access.plan).await?;
    let (_, others) = split_key_entries(
        &schema_dump.entries(node).await?,
        &identity_indexes(node, login::target(node), CLUSTER).await?,
    );
    schema_dump.restore(node, &others, "--section=post-data").await?;
    change_subscription(&session, &format!("ALTER SUBSCRIPTION {name} ENABLE")).await?;
    // This is a rehearsal, so that what would fail at the cutover fails now.
    unreplicated::copy(node, &from, &publication::unreplicable_tables(node, &from).await?).await?;
    access.copy(node).await?;
    settings::copy(node, &mut PsqlSession::open(node, from.clone(), SOURCE).await?).await?;
    refresh_views(node, from).await?;
    analyze(node).await?;
    mark_complete(&session, name).await?;
    Ok(vec![])
}

pub(super) async fn mark_complete(session: &Session, name: &str) -> Result<()> {
    change_subscription(session, &format!("COMMENT ON SUBSCRIPTION {name} IS '{STAGE_COMPLETE}'"))
        .await
}

/// Returns the replication lag in bytes. Fails with a transient error while the source has other
/// definitions than the cluster.
pub(super) async fn lag(node: &Node, source: &SourceDatabase, name: &str) -> Result<u64> {
    // A restart of the node revokes this right.
    policies::grant_bypass_rls(node).await?;
    let mut sides = SessionPair::open(node, &login::source(node, source).await?).await?;
    let bytes = unconfirmed_bytes(&mut sides.source, source, name).await?;
    require_same_definitions(node, &mut sides).await?;
    // After an error, the server restarts the worker every 5 s.
    let mut wait = Wait::new(Duration::from_secs(7), POLL_INTERVAL);
    while !is_worker_running(&connect_target(node).await?, name).await? {
        if !wait.tick().await {
            let logs = show_logs(node);
            let message =
                format!("blocked: the cluster cannot apply the source's changes; {logs} shows why");
            return Err(
                Error::unavailable(ErrorCode::ReplicationStopped, message).with_action(logs)
            );
        }
    }
    Ok(bytes)
}

fn show_logs(node: &Node) -> Action {
    ActionKind::ShowLogs.on(&node.plan.cluster_name).target(&node.plan.name)
}

async fn is_worker_running(session: &Session, name: &str) -> Result<bool> {
    const IS_RUNNING: &str = "SELECT EXISTS (SELECT FROM pg_stat_subscription WHERE subname = $1::text AND pid IS NOT NULL)";
    session.query_one_scalar(IS_RUNNING, &[&name]).await.map_err(sql("looking at the subscription"))
}

/// Fails with a transient error that lists the statements to run, if the source's definitions
/// differ from the cluster's.
pub(super) async fn require_same_definitions(node: &Node, sides: &mut SessionPair) -> Result<()> {
    let Some(statements) = definitions::missing_statements(sides).await? else { return Ok(()) };
    block(node, "tables", &format!("Unless something was renamed, they are: {statements}")).await
}

/// Like [`require_same_definitions`], and also for what replication does not need but applications
/// do, such as functions, views, defaults and policies. That takes longer, so only a cutover asks.
pub(super) async fn require_same_objects(node: &Node, sides: &mut SessionPair) -> Result<()> {
    require_same_definitions(node, sides).await?;
    let Some(objects) = catalogue::outdated_objects(sides).await? else { return Ok(()) };
    block(node, "objects", &format!("`pg_dump --schema-only` prints their definitions: {objects}"))
        .await
}

/// Lets the user into the database, and fails with the advice to repeat the source's changes there.
async fn block(node: &Node, changed: &str, details: &str) -> Result<()> {
    database::admit_user(node, true).await?;
    let place = node
        .migration
        .database
        .as_ref()
        .map(|name| format!(", in the database {}", sanitize(name)));
    let message = format!(
        "blocked: {changed} were changed at the source, and the migration continues when the cluster has the same changes; make them with \
         `mainstay cluster connect {}`{}. {details}",
        node.plan.cluster_name,
        place.unwrap_or_default()
    );
    Err(Error::unavailable(ErrorCode::DefinitionsChanged, message))
}

/// Returns the bytes of the source's WAL that the cluster has not confirmed. Fails before the
/// retained WAL fills the source's disk, and if the publication no longer has all changes.
async fn unconfirmed_bytes(
    session: &mut PsqlSession,
    source: &SourceDatabase,
    name: &str,
) -> Result<u64> {
    publication::require_unchanged(session, name).await?;
    let query = format!(
        "SELECT json_build_array(
             greatest(0, pg_wal_lsn_diff(pg_current_wal_lsn(), confirmed_flush_lsn)::bigint),
             greatest(0, pg_wal_lsn_diff(pg_current_wal_lsn(), restart_lsn)::bigint)
         )
         FROM pg_replication_slots
         WHERE slot_name = '{name}' AND wal_status IS DISTINCT FROM 'lost';"
    );
    let result = session.query_text(&query).await?;
    let lost = |_| {
        Error::failed(
            ErrorCode::SlotLost,
            "the source no longer keeps the changes for this migration; start it again",
        )
    };
    let (bytes, retained): (u64, u64) = serde_json::from_str(&result).map_err(lost)?;
    let max_retained = source.max_retained.unwrap_or(DEFAULT_MAX_RETAINED);
    if retained <= max_retained {
        return Ok(bytes);
    }
    let message = format!(
        "the source keeps {} MB of WAL for this migration, but the limit is {} MB",
        retained >> 20,
        max_retained >> 20
    );
    Err(Error::failed(ErrorCode::TooMuchRetained, message)
        .with_hint("if its disk has room for more, start again with a larger --max-retained"))
}

/// Drops the subscription, whether the source can be reached or not. [`publication::remove`] drops
/// the slot there.
pub(super) async fn detach(node: &Node, name: &str) -> Result<()> {
    if read_stage(node, name).await?.is_some() {
        let session = connect_target(node).await?;
        change_subscription(&session, &format!("ALTER SUBSCRIPTION {name} DISABLE")).await?;
        change_subscription(&session, &format!("ALTER SUBSCRIPTION {name} SET (slot_name = NONE)"))
            .await?;
        change_subscription(&session, &format!("DROP SUBSCRIPTION {name}")).await?;
    }
    change_subscription(&connect_admin(node).await?, &format!("DROP ROLE IF EXISTS {name}"))
        .await?;
    policies::revoke_bypass_rls(node).await?;
    remove_file(&node.paths.run.join("migration.pgpass")).await
}

/// Drops the subscriptions in restored data. A restored copy must not consume the changes that are
/// meant for the cluster that was backed up, nor drop the slot at its source.
pub(crate) async fn drop_restored_subscriptions(node: &Node) -> Result<()> {
    const NAMES: &str = "SELECT s.subname::text, d.datname::text FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid
        WHERE s.subname ~ '^mainstay_op_[a-z0-9]+$'";
    let admin = connect_admin(node).await?;
    for row in admin.query(NAMES, &[]).await.map_err(sql("looking for subscriptions"))? {
        let name: &str = row.cell(0)?;
        let mut node = node.clone();
        node.plan.accounts.user.database = Some(row.cell(1)?);
        let Some(session) = connect_if_exists(&node).await? else { continue };
        // This address does not exist, so dropping the subscription cannot reach the source.
        change_subscription(
            &session,
            &format!("ALTER SUBSCRIPTION {name} CONNECTION 'host=/nowhere'"),
        )
        .await?;
        detach(&node, name).await?;
    }
    Ok(())
}
