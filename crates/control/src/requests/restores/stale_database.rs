//! Detects that Mainstay's own database is older than the agent's state, for example after a
//! virtual machine was set back to a snapshot.
//!
//! Every change and backup of the agent has a generation, which is stored in the database first and
//! grows with the clock. If the agent knows a higher generation, the database has lost changes.
//! Mainstay continues with what is running, and a warning says what is lost.

use crate::App;
use mainstay_model::{Result, Time, audit::AuditEntry};
use mainstay_rpc::verbs::GetAgentRecords;
use mainstay_store as store;

/// Logs a warning and writes an audit entry if the database is older than the agent's state. It
/// must run before the runner starts, as that assigns new generations.
pub async fn check(app: &App) -> Result<()> {
    let records = app.agent.call(&GetAgentRecords {}).await?;
    let database_generation = app.runner.last_generation().await?;
    if records.generation <= database_generation {
        return Ok(());
    }
    let mut unknown = vec![];
    let mut tx = app.store.begin_write().await?;
    for (id, name) in &records.nodes {
        let is_known = match mainstay_model::NodeId::parse(id) {
            Some(id) => store::nodes::get(&mut tx, &id).await.is_ok(),
            None => false,
        };
        if !is_known {
            unknown.push(format!("{name} (nodes/{id})"));
        }
    }
    // A generation is read as a time, in microseconds.
    let sentence =
        describe_lost_changes(Time(database_generation), Time(records.generation), &unknown);
    tracing::warn!("{sentence}");
    let detail = serde_json::json!({ "sentence": sentence, "unknown_nodes": unknown });
    let entry = AuditEntry {
        object_kind: "installation".into(),
        ..AuditEntry::new(app.now(), "databaseSetBack", detail)
    };
    store::audit::append(&mut tx, &entry).await?;
    store::commit(tx).await
}

fn describe_lost_changes(
    database_generation: Time,
    agent_generation: Time,
    unknown: &[String],
) -> String {
    let from = if database_generation.micros() > 0 {
        format!("at {database_generation}")
    } else {
        "before any changes".into()
    };
    let mut text = format!(
        "Mainstay's own database is older than the nodes: it ends {from}, but the nodes on this host were changed or backed up until {agent_generation}. \
         Running databases are not affected. Backups, settings and operations after that time are missing in Mainstay; `mainstay recover --from \
         STORAGE --key KEY` lists the backups in a storage"
    );
    if !unknown.is_empty() {
        text.push_str(&format!(
            ". These nodes run here but belong to no known cluster: {}",
            unknown.join(", ")
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gap_and_what_nobody_knows_are_named() {
        let text =
            describe_lost_changes(Time(1_000_000), Time(9_000_000), &["shop-1 (nodes/n)".into()]);
        for part in ["1970-01-01T00:00:01", "1970-01-01T00:00:09", "shop-1"] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(!describe_lost_changes(Time(0), Time(1), &[]).contains("belong"));
    }
}
