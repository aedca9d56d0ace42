//! Manages the replication slots that users have created. From version 17 on, replicas copy the
//! logical slots that are marked for failover.

use crate::{
    Postgres,
    access::{ADMIN, port},
    cells::Cells,
    config::{ARCHIVE_SLOT, auto_conf_path, read_auto_conf, slot_name},
    connect::{Session, connect_admin, ident, literal, sql},
    names::Name,
    replicate::drop_slot,
    slot_sync::{is_enabled, supports_failover},
    tools::Tool,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, files, users::SlotManager};
use mainstay_engine_support::{arg, private_file, remove_dir};
use mainstay_model::db_user::ReplicationSlot;
use std::{path::Path, time::Duration};

/// Lists the slots. The column `failover` is read through JSON, as older versions lack it. The
/// short-lived slots of a subscription's table copy are left out.
///
/// The columns are the name, the database, whether the slot is active, whether it is lost, the
/// bytes of WAL that it retains, the limit of those, and whether it is marked for failover.
const SLOTS: &str = "
SELECT
    slot_name::text, textsend(database::text), active,
    wal_status IS NOT DISTINCT FROM 'lost' OR to_jsonb(s) ->> 'invalidation_reason' IS NOT NULL,
    greatest(
        pg_wal_lsn_diff(
            coalesce(
                CASE
                    WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn()
                END,
                restart_lsn
            ),
            restart_lsn
        ),
        0
    )::bigint,
    pg_size_bytes(current_setting('max_slot_wal_keep_size')),
    coalesce((to_jsonb(s) ->> 'failover')::bool, false)
FROM pg_replication_slots s
WHERE NOT temporary
    AND (slot_type = 'physical' OR confirmed_flush_lsn IS NOT NULL)
    AND slot_name !~ '^pg_[0-9]+_sync_'
ORDER BY 1";

#[async_trait]
impl SlotManager for Postgres {
    fn required_settings(&self) -> &'static [(&'static str, &'static str)] {
        &[("wal_level", "logical"), ("hot_standby_feedback", "on")]
    }

    async fn list(&self, node: &Node) -> Result<Vec<ReplicationSlot>> {
        list_user_slots(&connect_admin(node).await?, node).await
    }

    async fn enable_failover(&self, node: &Node) -> Result<()> {
        if !supports_failover(node) {
            return Ok(());
        }
        let session = connect_admin(node).await?;
        let mut slots = list_user_slots(&session, node).await?;
        slots.retain(|slot| !slot.is_physical());
        for slot in slots.iter().filter(|slot| !slot.failover && !slot.lost) {
            mark_for_failover(node, &slot.name).await?;
        }
        set_synchronized_slots(&session).await?;
        if slots.is_empty() {
            return Ok(());
        }
        // This writes a WAL record of the running transactions. A replica's copy of a slot is
        // complete only when the slot has moved past such a record.
        session
            .batch_execute("SELECT pg_log_standby_snapshot()")
            .await
            .map_err(sql("advancing the replication slots"))
    }

    async fn remove(&self, node: &Node, name: &str) -> Result<()> {
        let session = connect_admin(node).await?;
        if list_user_slots(&session, node).await?.iter().any(|slot| slot.name == name) {
            drop_slot(&session, name).await
        } else {
            Ok(())
        }
    }

    async fn list_synced(&self, node: &Node) -> Result<Vec<String>> {
        let session = connect_admin(node).await?;
        // The slot sync worker sleeps for up to 30 s, or until a reload.
        const WAKE: &str =
            "SELECT pg_reload_conf() FROM pg_stat_activity WHERE backend_type = 'slotsync worker'";
        session.batch_execute(WAKE).await.map_err(sql("copying the replication slots"))?;
        const COPIED: &str = "SELECT slot_name::text FROM pg_replication_slots s WHERE (to_jsonb(s) ->> 'synced')::bool";
        let copied: Vec<String> = session
            .query_scalar(COPIED, &[])
            .await
            .map_err(sql("listing the copies of replication slots"))?;
        Ok(list_user_slots(&session, node)
            .await?
            .into_iter()
            .filter(|slot| !slot.lost && copied.contains(&slot.name))
            .map(|slot| slot.name)
            .collect())
    }
}

/// Adds `dbname` to `primary_conninfo`. Slot synchronization needs it, and earlier versions of
/// Mainstay did not write it.
pub(super) async fn prepare_start(node: &Node) -> Result<()> {
    if !is_enabled(node) {
        return Ok(());
    }
    let current = read_auto_conf(&node.paths.data).await?;
    // `connect_timeout` marks a `primary_conninfo` that Mainstay wrote. A primary has none.
    if !current.contains(" connect_timeout=") || current.contains(" dbname=") {
        return Ok(());
    }
    let content = current.replace(" connect_timeout=", " dbname=postgres connect_timeout=");
    node.put_files(vec![private_file(auto_conf_path(&node.paths.data), content)]).await
}

/// Whether Mainstay has created a physical slot with this name, for a replica or for the WAL
/// archive.
pub(super) fn is_managed(cluster: &str, slot: &str) -> bool {
    let number = slot.strip_prefix(&slot_name(cluster)).and_then(|rest| rest.strip_prefix('_'));
    slot == ARCHIVE_SLOT || number.is_some_and(|number| number.parse::<u32>().is_ok())
}

/// Lists the slots, except those that Mainstay has created for itself.
async fn list_user_slots(session: &Session, node: &Node) -> Result<Vec<ReplicationSlot>> {
    let slot = |row: &tokio_postgres::Row| {
        let lost: bool = row.cell(3)?;
        Ok(ReplicationSlot {
            name: row.cell(0)?,
            database: Name::new(row.cell::<Option<&[u8]>>(1)?.unwrap_or_default()).to_string(),
            active: row.cell(2)?,
            retained_bytes: row.count(4)?.filter(|_| !lost),
            limit_bytes: row.count(5)?,
            lost,
            failover: row.cell(6)?,
        })
    };
    let rows = session.query(SLOTS, &[]).await.map_err(sql("listing the replication slots"))?;
    let mut slots = rows.iter().map(slot).collect::<Result<Vec<ReplicationSlot>>>()?;
    slots.retain(|slot| {
        !(slot.is_physical() && is_managed(node.plan.cluster_name.as_str(), &slot.name))
    });
    Ok(slots)
}

/// Marks a slot for failover. Only the replication protocol can do this, and only while the slot is
/// not in use, so its consumer has to reconnect.
async fn mark_for_failover(node: &Node, slot: &str) -> Result<()> {
    let terminate = format!(
        "SELECT pg_terminate_backend(active_pid, 5000) FROM pg_replication_slots WHERE slot_name = {}",
        literal(slot)
    );
    let alter = format!("ALTER_REPLICATION_SLOT {} (FAILOVER true)", ident(slot));
    let host = arg(&node.paths.sockets);
    let port = port(node).to_string();
    let args = [
        "-X",
        "-w",
        "-h",
        &host,
        "-p",
        &port,
        "-U",
        ADMIN,
        "-d",
        "dbname=postgres replication=database",
        "-c",
        &terminate,
        "-c",
        &alter,
    ];
    let env = vec![("PGPASSWORD", node.plan.accounts.admin.reveal().into())];
    let tool = Tool {
        name: "psql",
        args: args.map(String::from).into(),
        env,
        stdin: vec![],
        timeout: Duration::from_secs(30),
    };
    tool.run_checked(node).await.map(drop)
}

/// Sets `synchronized_standby_slots` to the connected replicas. Consumers then get a change only
/// when those replicas have it, so that none is ahead of a replica that is promoted.
async fn set_synchronized_slots(session: &Session) -> Result<()> {
    const CHANGED: &str = "
        SELECT wanted
        FROM (
            SELECT coalesce(string_agg(slot_name, ',' ORDER BY slot_name), '') AS wanted
            FROM pg_replication_slots s JOIN pg_stat_replication r ON r.pid = s.active_pid
            WHERE slot_type = 'physical'
                AND NOT temporary
                AND state = 'streaming'
                AND slot_name <> $1
                AND slot_name = replace(application_name, '-', '_')
        ) connected
        WHERE wanted <> current_setting('synchronized_standby_slots')";
    let action = "changing which replicas the replication slots wait for";
    let changed: Option<String> =
        session.query_opt_scalar(CHANGED, &[&ARCHIVE_SLOT]).await.map_err(sql(action))?;
    let Some(slots) = changed else { return Ok(()) };
    session
        .batch_execute(&format!(
            "ALTER SYSTEM SET synchronized_standby_slots = {}",
            literal(&slots)
        ))
        .await
        .map_err(sql(action))?;
    session.batch_execute("SELECT pg_reload_conf()").await.map_err(sql(action))
}

pub(super) async fn remove_all(session: &Session, node: &Node) -> Result<()> {
    for slot in list_user_slots(session, node).await? {
        drop_slot(session, &slot.name).await?;
    }
    Ok(())
}

/// Deletes the slots in the data directory of a stopped server that will not be a primary, except
/// that of the WAL archive. They would retain WAL, and block synchronized slots of the same names.
pub(super) async fn remove_from_data_dir(data: &Path) -> Result<()> {
    for entry in files::read_dir(data.join("pg_replslot")).into_iter().flatten().flatten() {
        if entry.file_name() != ARCHIVE_SLOT {
            remove_dir(&entry.path()).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_slots_of_nodes_and_of_the_archive_are_own() {
        for slot in ["my_shop_2", "my_shop_14", "mainstay_log"] {
            assert!(is_managed("my-shop", slot), "{slot}");
        }
        for slot in ["my_shop", "my_shop_", "my_shop_copy", "my_shop2", "standby_1"] {
            assert!(!is_managed("my-shop", slot), "{slot}");
        }
    }
}
