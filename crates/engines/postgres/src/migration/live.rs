//! Live migration: follows a source that keeps accepting writes, with logical replication.
//!
//! The servers do the initial copy and the replication themselves. The objects created for that are
//! named after the migration on both sides, so that a repeated call finds them.

use super::{
    OriginalSource,
    check::empty,
    copy::{SchemaDump, analyze, identity_indexes, refresh, split_keys, told},
    definitions,
    login::{self, CLUSTER, Login},
    policies,
    psql_session::{PsqlSession, SessionPair},
    publication, settings,
    target::target,
    unreplicated,
};
use crate::{
    cells::Cells,
    connect::{Session, connect_admin_to, ident, literal, sql},
    names::Name,
};
use mainstay_drivers::{Result, engine::Node, migration::SourceDatabase, progress::Progress};
use mainstay_engine_support::{arg, migrating::SOURCE, private_file, remove_file, version_key};
use mainstay_model::{Error, ErrorCode};
use std::time::Duration;
use tokio::time::sleep;

/// From then on changes run with the rights of a table's owner, whoever owns the subscription.
const RUNS_AS_OWNER: u32 = 16;
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Every so many looks the source is asked how much WAL it keeps.
const ASK_EVERY: u64 = 20;
/// Unless the user names another limit.
const MOST_RETAINED: u64 = 50 << 30;
/// The server tries again by itself.
const MOST_ERRORS: i64 = 5;
/// What the comment of a subscription says while it copies, while indexes are created, and after
/// that.
const COPYING: &str = "copying";
const FINISHING: &str = "finishing";
const COMPLETE: &str = "complete";

pub(super) async fn follow(
    node: &Node,
    source: &SourceDatabase,
    name: &str,
    before: &OriginalSource,
    progress: &Progress,
) -> Result<Vec<String>> {
    let archive = SchemaDump::of(node);
    let from = login::source(node, source).await?;
    match stage(node, name).await? {
        Some(stage) if stage == COMPLETE => return Ok(vec![]),
        Some(stage) if stage == COPYING && archive.exists() => {}
        // Nobody knows how much of a subscription, or which indexes, an interrupted call had
        // created.
        _ => {
            detach(node, name).await?;
            publication::remove(node, &from, name, before).await?;
            told(node, progress, "copying the definitions", begin(node, source, &from, name))
                .await?;
        }
    }
    policies::bypass(node, true).await?;
    copied(node, source, name, progress).await?;
    let notes =
        told(node, progress, "creating indexes and constraints", finish(node, from, name)).await?;
    archive.remove().await?;
    Ok(notes)
}

async fn run(session: &Session, statement: &str) -> Result<()> {
    session.batch_execute(statement).await.map_err(sql("changing the subscription"))
}

/// The comment of the subscription; `None` where there is none.
async fn stage(node: &Node, name: &str) -> Result<Option<String>> {
    const STAGE: &str = "SELECT coalesce(obj_description(oid, 'pg_subscription'), '') FROM pg_subscription WHERE subname = $1::text";
    target(node)
        .await?
        .query_opt_scalar(STAGE, &[&name])
        .await
        .map_err(sql("looking for the subscription"))
}

async fn begin(node: &Node, source: &SourceDatabase, from: &Login, name: &str) -> Result<()> {
    empty(node).await?;
    publication::create(node, from, name).await?;
    let archive = SchemaDump::of(node);
    archive.fetch(node, from.clone()).await?;
    let entries = archive.restore_tables(node, from).await?;
    // Without a key changes of rows cannot be applied.
    let keys = split_keys(&entries, &identity_indexes(node, from.clone(), SOURCE).await?).0;
    archive.restore(node, &keys, "--section=post-data").await?;
    publication::add(node, from, name, &publication::unpublished(node, from, name).await?).await?;
    subscribe(node, source, name).await
}

/// Copies and follows tables that were created, exchanged or taken out of the publication since the
/// migration began.
pub(super) async fn follow_new_tables(
    node: &Node,
    source: &SourceDatabase,
    name: &str,
    progress: &Progress,
) -> Result<()> {
    let from = login::source(node, source).await?;
    let session = target(node).await?;
    let tables = publication::unpublished(node, &from, name).await?;
    let refresh = format!("ALTER SUBSCRIPTION {name} REFRESH PUBLICATION");
    // The subscription has to forget a table to copy it again.
    run(&session, &refresh).await?;
    if !tables.is_empty() {
        unreplicated::delete_rows(node, &tables).await?;
        publication::add(node, &from, name, &tables).await?;
        run(&session, &refresh).await?;
    }
    copied(node, source, name, progress).await
}

/// The password is in a file: the catalogue, and so every backup, has the connection without it.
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
    let value = |text: &str| format!("'{}'", text.replace('\\', "\\\\").replace('\'', "\\'"));
    let known = parameters.filter_map(|(variable, parameter)| {
        let found = login.iter().find(|(name, _)| *name == variable)?;
        Some(format!("{parameter}={}", value(&found.1)))
    });
    let connection = format!(
        "{} passfile={} options='-crow_security=off' connect_timeout=10 keepalives_idle=10",
        known.collect::<Vec<_>>().join(" "),
        value(&arg(&file))
    );
    let major = version_key(&node.installed.version).first().copied().unwrap_or_default();
    let session = target(node).await?;
    let create = format!(
        "CREATE SUBSCRIPTION {name} CONNECTION {} PUBLICATION {name} WITH (enabled = false)",
        literal(&connection)
    );
    session.batch_execute(&create).await.map_err(sql("subscribing to the source"))?;
    if major < RUNS_AS_OWNER {
        // Only a superuser can be given a subscription, and it may be none afterwards.
        let user = ident(&node.plan.accounts.user.user);
        let give = format!(
            "CREATE ROLE {name} SUPERUSER; ALTER SUBSCRIPTION {name} OWNER TO {name}; GRANT {user} TO {name}; \
             ALTER ROLE {name} NOSUPERUSER LOGIN BYPASSRLS"
        );
        session
            .batch_execute(&give)
            .await
            .map_err(sql("limiting the rights of the subscription"))?;
    }
    run(&session, &format!("ALTER SUBSCRIPTION {name} ENABLE")).await?;
    run(&session, &format!("COMMENT ON SUBSCRIPTION {name} IS '{COPYING}'")).await
}

/// Waits until every table was copied once and follows.
async fn copied(
    node: &Node,
    source: &SourceDatabase,
    name: &str,
    progress: &Progress,
) -> Result<()> {
    const TABLES: &str = "SELECT count(*) FILTER (WHERE r.srsubstate = 'r'), count(*)
        FROM pg_subscription_rel r JOIN pg_subscription s ON s.oid = r.srsubid WHERE s.subname = $1::text";
    const ERRORS: &str = "SELECT coalesce(sum(apply_error_count + sync_error_count), 0)::bigint
        FROM pg_stat_subscription_stats WHERE subname = $1::text";
    let mut earlier = None;
    for look in 0u64.. {
        let session = target(node).await?;
        let row = session.query_one(TABLES, &[&name]).await.map_err(sql("looking at the copy"))?;
        let done: i64 = row.cell(0)?;
        let all: i64 = row.cell(1)?;
        if done == all {
            break;
        }
        let errors: i64 =
            session.query_one_scalar(ERRORS, &[&name]).await.map_err(sql("looking at the copy"))?;
        let errors = errors - *earlier.get_or_insert(errors);
        if errors >= MOST_ERRORS {
            let why = format!(
                "copying the tables failed {errors} times; `mainstay node logs {} {}` shows why",
                node.plan.cluster_name, node.plan.name
            );
            return Err(Error::failed(ErrorCode::CopyFailed, why));
        }
        if (look + 1).is_multiple_of(ASK_EVERY) {
            // The server connects again by itself.
            let asked = async {
                behind(
                    &mut PsqlSession::open(node, login::source(node, source).await?, SOURCE)
                        .await?,
                    source,
                    name,
                )
                .await
            };
            asked.await.map(drop).or_else(|e| if e.is_transient() { Ok(()) } else { Err(e) })?;
        }
        progress.start_phase(&format!("copying tables: {done} of {all}, for {} min", look / 120));
        sleep(LOOK_EVERY).await;
        if progress.is_cancelled() {
            return Err(Error::conflict(ErrorCode::Cancelled, "copying the tables was cancelled"));
        }
    }
    Ok(())
}

/// Constraints between tables would refuse rows that come in another order, and wait for those that
/// are being written.
async fn finish(node: &Node, from: Login, name: &str) -> Result<Vec<String>> {
    let session = target(node).await?;
    run(&session, &format!("COMMENT ON SUBSCRIPTION {name} IS '{FINISHING}'")).await?;
    run(&session, &format!("ALTER SUBSCRIPTION {name} DISABLE")).await?;
    while works(&session, name).await? {
        sleep(LOOK_EVERY).await;
    }
    let archive = SchemaDump::of(node);
    let mut notes = policies::create_roles(node, &from).await?;
    let others = split_keys(
        &archive.entries(node).await?,
        &identity_indexes(node, login::target(node), CLUSTER).await?,
    )
    .1;
    archive.restore(node, &others, "--section=post-data").await?;
    run(&session, &format!("ALTER SUBSCRIPTION {name} ENABLE")).await?;
    // What would fail at the cutover fails now.
    unreplicated::copy(node, &from, &publication::unfollowable(node, &from).await?).await?;
    settings::copy(node, &mut PsqlSession::open(node, from.clone(), SOURCE).await?).await?;
    if refresh(node, from).await? > 0 {
        notes.push("materialized views have the data of the copy; after the cutover, run REFRESH MATERIALIZED VIEW".into());
    }
    analyze(node).await?;
    mark_complete(&session, name).await?;
    Ok(notes)
}

pub(super) async fn mark_complete(session: &Session, name: &str) -> Result<()> {
    run(session, &format!("COMMENT ON SUBSCRIPTION {name} IS '{COMPLETE}'")).await
}

/// An error that passes while the source has other definitions than the cluster.
pub(super) async fn lag(node: &Node, source: &SourceDatabase, name: &str) -> Result<u64> {
    // A restart of the node takes it back.
    policies::bypass(node, true).await?;
    let mut sides = SessionPair::open(node, &login::source(node, source).await?).await?;
    let bytes = behind(&mut sides.source, source, name).await?;
    same_definitions(node, &mut sides).await?;
    // After an error the server tries again every 5 s.
    for _ in 0..14 {
        if works(&target(node).await?, name).await? {
            return Ok(bytes);
        }
        sleep(LOOK_EVERY).await;
    }
    let logs = format!("mainstay node logs {} {}", node.plan.cluster_name, node.plan.name);
    Err(Error::unavailable(
        ErrorCode::ReplicationStopped,
        format!("blocked: the cluster cannot apply the source's changes; `{logs}` shows why"),
    ))
}

async fn works(session: &Session, name: &str) -> Result<bool> {
    const WORKS: &str = "SELECT EXISTS (SELECT FROM pg_stat_subscription WHERE subname = $1::text AND pid IS NOT NULL)";
    session.query_one_scalar(WORKS, &[&name]).await.map_err(sql("looking at the subscription"))
}

pub(super) async fn same_definitions(node: &Node, sides: &mut SessionPair) -> Result<()> {
    let Some(statements) = definitions::missing(sides).await? else { return Ok(()) };
    let sentence = format!(
        "blocked: tables were changed at the source, and the migration continues when the cluster has the same changes; make them with \
         `mainstay cluster connect {}`. Unless something was renamed, they are: {statements}",
        node.plan.cluster_name
    );
    Err(Error::unavailable(ErrorCode::DefinitionsChanged, sentence))
}

/// In bytes of the source's log, which keeps them until the cluster has them. An error before that
/// fills its disk, and if the publication no longer has all changes.
async fn behind(session: &mut PsqlSession, source: &SourceDatabase, name: &str) -> Result<u64> {
    publication::watch(session, name).await?;
    let question = format!(
        "SELECT json_build_array(greatest(0, pg_wal_lsn_diff(pg_current_wal_lsn(), confirmed_flush_lsn)::bigint),
                                 greatest(0, pg_wal_lsn_diff(pg_current_wal_lsn(), restart_lsn)::bigint))
           FROM pg_replication_slots WHERE slot_name = '{name}' AND wal_status IS DISTINCT FROM 'lost';"
    );
    let answer = session.ask(&question).await?;
    let lost = |_| {
        Error::failed(
            ErrorCode::SlotLost,
            "the source no longer keeps the changes for this migration; start it again",
        )
    };
    let (bytes, retained): (u64, u64) = serde_json::from_str(&answer).map_err(lost)?;
    let most = source.max_retained.unwrap_or(MOST_RETAINED);
    if retained <= most {
        return Ok(bytes);
    }
    let sentence = format!(
        "the source keeps {} MB of WAL for this migration, but the limit is {} MB",
        retained >> 20,
        most >> 20
    );
    Err(Error::failed(ErrorCode::TooMuchRetained, sentence)
        .with_hint("if its disk has room for more, start again with a larger --max-retained"))
}

/// The cluster follows nobody, whether the source can be reached or not. [`publication::remove`]
/// removes the slot there.
pub(super) async fn detach(node: &Node, name: &str) -> Result<()> {
    let session = target(node).await?;
    if stage(node, name).await?.is_some() {
        run(&session, &format!("ALTER SUBSCRIPTION {name} DISABLE")).await?;
        run(&session, &format!("ALTER SUBSCRIPTION {name} SET (slot_name = NONE)")).await?;
        run(&session, &format!("DROP SUBSCRIPTION {name}")).await?;
    }
    run(&session, &format!("DROP ROLE IF EXISTS {name}")).await?;
    policies::bypass(node, false).await?;
    remove_file(&node.paths.run.join("migration.pgpass")).await
}

/// A restored copy must take no changes that are meant for the cluster that was backed up, nor tidy
/// up at its source.
pub(crate) async fn forget(node: &Node) -> Result<()> {
    const NAMES: &str =
        "SELECT s.subname::text FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid
        WHERE d.datname = current_database() AND s.subname ~ '^mainstay_op_[a-z0-9]+$'";
    let Some(session) =
        connect_admin_to(node, &Name::new(login::database(node).as_bytes())).await?
    else {
        return Ok(());
    };
    for row in session.query(NAMES, &[]).await.map_err(sql("looking for subscriptions"))? {
        let name: &str = row.cell(0)?;
        run(&session, &format!("ALTER SUBSCRIPTION {name} CONNECTION 'host=/nowhere'")).await?;
        detach(node, name).await?;
    }
    Ok(())
}
