//! Creates replicas with `pg_basebackup`, and manages their replication slots. Each replica has a
//! slot on the primary that is named after it, and that retains the WAL which it still needs.

use crate::{
    access::REPLICATION,
    bootstrap::is_initialized,
    cells::Cells,
    config::{
        auto_conf_path, pass_file, pass_file_spec, read_auto_conf, replica_auto_conf, slot_name,
    },
    connect::{Session, connect_admin, connect_peer, sql},
    tools::{LONG_TIMEOUT, Tool},
};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    files,
    progress::Progress,
    wait::Wait,
};
use mainstay_engine_support::{
    arg, private_file, publish, remove_dir, sibling, track_written_bytes,
};
use mainstay_model::{Error, ErrorCode};
use std::{path::Path, time::Duration};
use tokio_postgres::error::SqlState;

/// Gives the node the data of a replica of `upstream`. The copy is made beside the data directory,
/// and takes its place only when it is complete.
pub(super) async fn join(node: &Node, upstream: &ClusterPeer, progress: &Progress) -> Result<()> {
    let data = &node.paths.data;
    if is_initialized(data) {
        return use_existing_data(node, upstream).await;
    }
    progress.start_phase(&format!("copying the data of {}", upstream.name));
    let new_data = sibling(data, ".new");
    remove_dir(&new_data).await?;
    let primary = connect_peer(node, upstream).await?;
    // The slot of an interrupted join retains WAL for a copy that no longer exists.
    let slot = slot_name(&node.plan.name);
    drop_slot(&primary, &slot).await?;
    ensure_slot(&primary, &slot).await?;
    progress.set_total(data_size(&primary).await?);
    run_basebackup(node, upstream, &new_data, progress).await?;
    configure_as_replica(node, upstream, &new_data).await?;
    publish(&new_data, data).await
}

/// Uses an existing data directory if it is a replica's, as an earlier call has then finished it. A
/// primary's data is never replaced.
async fn use_existing_data(node: &Node, upstream: &ClusterPeer) -> Result<()> {
    if files::is_file(node.paths.data.join("standby.signal")) {
        return configure_as_replica(node, upstream, &node.paths.data).await;
    }
    let message = format!(
        "{} has the data of a primary; move that data away before {} can join",
        node.paths.data.display(),
        node.plan.name
    );
    Err(Error::conflict(ErrorCode::DataPresent, message))
}

async fn data_size(primary: &Session) -> Result<u64> {
    let total: i64 = primary
        .query_one_scalar("SELECT coalesce(sum(pg_database_size(oid)), 0)::bigint FROM pg_database WHERE datallowconn", &[])
        .await
        .map_err(sql("reading the size of the data"))?;
    Ok(total.unsigned_abs())
}

async fn run_basebackup(
    node: &Node,
    upstream: &ClusterPeer,
    new_data: &Path,
    progress: &Progress,
) -> Result<()> {
    node.put_dir(&node.paths.run).await?;
    node.put_files(vec![pass_file_spec(node)]).await?;
    let mut args: Vec<String> =
        ["-X", "stream", "-c", "fast", "--no-sync", "--no-manifest", "-w"].map(String::from).into();
    let host = upstream.address.to_string();
    let port = upstream.port.to_string();
    for (flag, value) in [
        ("-D", arg(new_data)),
        ("-h", host),
        ("-p", port),
        ("-U", REPLICATION.into()),
        ("-S", slot_name(&node.plan.name)),
    ] {
        args.extend([flag.into(), value]);
    }
    let env = vec![
        ("PGPASSFILE", arg(&pass_file(node))),
        ("PGGSSENCMODE", "disable".into()),
        ("PGCONNECT_TIMEOUT", "10".into()),
    ];
    let copying = Tool { name: "pg_basebackup", args, env, stdin: vec![], timeout: LONG_TIMEOUT }
        .run_checked(node);
    tokio::select! {
        copied = copying => copied.map(|_| ()),
        _ = track_written_bytes(new_data, progress) => Err(Error::failed(ErrorCode::Cancelled, format!("copying the data to {} was cancelled", node.plan.name))),
    }
}

/// Configures the data directory as a replica of `upstream`.
pub(super) async fn configure_as_replica(
    node: &Node,
    upstream: &ClusterPeer,
    data: &Path,
) -> Result<()> {
    let content = replica_auto_conf(&read_auto_conf(data).await?, node, upstream);
    let files = vec![
        pass_file_spec(node),
        private_file(auto_conf_path(data), content),
        private_file(data.join("standby.signal"), String::new()),
    ];
    node.put_files(files).await
}

pub(super) async fn drop_replica_slot(node: &Node, leaving: &ClusterPeer) -> Result<()> {
    drop_slot(&connect_admin(node).await?, &slot_name(&leaving.name)).await
}

/// Creates a physical slot that retains WAL from now on. An existing slot is replaced only if it
/// has lost its WAL.
pub(super) async fn ensure_slot(session: &Session, slot: &str) -> Result<()> {
    let action = format!("creating replication slot {slot}");
    // The outer `None` means that there is no such slot, and the inner that its status is NULL.
    let found: Option<Option<String>> = session
        .query_opt_scalar(
            "SELECT wal_status FROM pg_replication_slots WHERE slot_name = $1",
            &[&slot],
        )
        .await
        .map_err(sql(&action))?;
    match found {
        Some(status) if status.as_deref() != Some("lost") => return Ok(()),
        Some(_) => drop_slot(session, slot).await?,
        None => {}
    }
    session
        .execute("SELECT pg_create_physical_replication_slot($1, true)", &[&slot])
        .await
        .map_err(sql(&action))?;
    Ok(())
}

/// Drops the slot if it exists, and terminates the process that uses it.
pub(super) async fn drop_slot(session: &Session, slot: &str) -> Result<()> {
    const DROP: &str =
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1";
    const TERMINATE: &str = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1 AND active_pid IS NOT NULL";
    let action = format!("dropping replication slot {slot}");
    let mut wait = Wait::new(Duration::from_secs(5), Duration::from_millis(20));
    loop {
        session.execute(TERMINATE, &[&slot]).await.map_err(sql(&action))?;
        match session.execute(DROP, &[&slot]).await {
            Ok(_) => return Ok(()),
            Err(e) if e.code() == Some(&SqlState::UNDEFINED_OBJECT) => return Ok(()),
            Err(e) => {
                let is_in_use = e.code() == Some(&SqlState::OBJECT_IN_USE);
                if !is_in_use || !wait.tick().await {
                    return Err(sql(&action)(e));
                }
            }
        }
    }
}

/// Drops the inactive slots of a replica. A former primary still has the slots of its replicas, and
/// each would retain WAL until the disk is full.
pub(super) async fn drop_stale_slots(session: &Session) -> Result<()> {
    const STALE: &str = "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary AND NOT active";
    let rows = session.query(STALE, &[]).await.map_err(sql("looking for replication slots"))?;
    for row in rows {
        drop_slot(session, row.cell(0)?).await?;
    }
    Ok(())
}
