//! Measures how many transaction IDs, multixact IDs and multixact members are in use, and finds
//! what keeps vacuum from freeing them.

use crate::{
    cells::Cells,
    connect::{Session, literal, sql},
    names::Name,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{
    ActionKind, Message,
    error::sanitize,
    node_limit::{LimitEffect, LimitName, NodeLimit},
};

/// The server assigns no more IDs when three million are left.
const USABLE_IDS: u64 = (1 << 31) - 1 - 3_000_000;
/// A file has 32 pages of 1,636 members each. There is room for 82,040 files, but the last ones may
/// not be usable.
const MEMBERS_PER_FILE: u64 = 32 * 1636;
const USABLE_MEMBERS: u64 = 82_000 * MEMBERS_PER_FILE;
const ACTION: &str = "reading the age of its transaction IDs";

/// Selects the ages on a primary. A replica has the same numbers, and cannot change them. Only the
/// number of files tells how many members are in use, and from version 19 on they have no limit.
const AGES: &str = "
SELECT
    max(age(datfrozenxid))::bigint,
    max(mxid_age(datminmxid))::bigint,
    CASE
        WHEN current_setting('server_version_num')::int < 190000
            THEN (SELECT count(*) FROM pg_ls_dir('pg_multixact/members'))
    END
FROM pg_database
HAVING NOT pg_is_in_recovery()";

/// Selects the slot, prepared transaction or session with the oldest ID. Vacuum does not freeze the
/// last 50 million IDs anyway, so nothing younger holds it back.
const OLDEST_HOLDER: &str = "
SELECT kind, textsend(name)
FROM (
    SELECT slot_type AS kind, slot_name::text AS name, greatest(age(xmin), age(catalog_xmin)) AS age
    FROM pg_replication_slots
    UNION ALL
    SELECT 'prepared', gid, age(transaction) FROM pg_prepared_xacts
    UNION ALL
    SELECT 'session', pid::text, greatest(age(backend_xmin), age(backend_xid))
    FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()
) holders
WHERE age > 50000000
ORDER BY age DESC, kind = 'session'
LIMIT 1";

/// Returns the usage of each kind of ID, with advice on how to free them. A replica returns none.
pub(super) async fn limits(session: &Session, node: &Node) -> Result<Vec<NodeLimit>> {
    let Some(ages) = session.query_opt(AGES, &[]).await.map_err(sql(ACTION))? else {
        return Ok(vec![]);
    };
    let advice = match session.query_opt(OLDEST_HOLDER, &[]).await.map_err(sql(ACTION))? {
        Some(row) => {
            release_advice(node, row.cell(0)?, &sanitize(&Name::new(row.cell(1)?).to_string()))
        }
        None => {
            let logs = ActionKind::ShowLogs.on(&node.plan.cluster_name).target(&node.plan.name);
            let logs = logs.without_names();
            let text =
                format!("run VACUUM in each database, and look for errors of autovacuum in {logs}");
            Message::new(text, [logs])
        }
    };
    let counters = [
        (LimitName::TransactionIds, ages.count(0)?, USABLE_IDS),
        (LimitName::MultixactIds, ages.count(1)?, USABLE_IDS),
        (
            LimitName::MultixactMembers,
            ages.count(2)?.map(|files| files * MEMBERS_PER_FILE),
            USABLE_MEMBERS,
        ),
    ];
    let limit = |(name, used, max): (LimitName, Option<u64>, u64)| {
        let limit =
            NodeLimit::new(name, used?, max, LimitEffect::RefusesWrites, advice.text.clone());
        Some(limit.with_actions(advice.actions.clone()))
    };
    Ok(counters.into_iter().filter_map(limit).collect())
}

/// Returns the advice on how to release the IDs that this holder retains.
fn release_advice(node: &Node, kind: &str, name: &str) -> Message {
    let cluster = &node.plan.cluster_name;
    let delete = ActionKind::DeleteSlot.on(cluster).target(name);
    let terminate = ActionKind::TerminateSession.on(cluster).target(name);
    let holder = match kind {
        "logical" => format!(
            "the replication slot {name} holds vacuum back: start its consumer, or run {delete}"
        ),
        "physical" => format!(
            "the replica with the slot {name} holds vacuum back: end its long queries, or rebuild or remove it"
        ),
        "prepared" => {
            let name = literal(name);
            format!(
                "the prepared transaction {name} holds vacuum back: end it with COMMIT PREPARED or ROLLBACK PREPARED"
            )
        }
        _ => format!("session {name} holds vacuum back: end it with {terminate}"),
    };
    Message::quoting(format!("{holder}. Autovacuum then frees the IDs"), &[delete, terminate])
}
