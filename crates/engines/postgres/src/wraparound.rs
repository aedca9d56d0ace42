//! How many transaction IDs and multixact IDs are in use, and what keeps vacuum from freeing them.

use crate::{
    cells::Cells,
    connect::{Session, literal, sql},
    names::Name,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{
    error::shown,
    node_limit::{LimitEffect, LimitName, NodeLimit},
};

/// The server assigns no more IDs when three million are left.
const USABLE_IDS: u64 = (1 << 31) - 1 - 3_000_000;
const DOING: &str = "reading the age of its transaction IDs";

/// A replica has the numbers of its primary, and cannot do anything about them.
const AGES: &str = "
SELECT max(age(datfrozenxid))::bigint, max(mxid_age(datminmxid))::bigint FROM pg_database HAVING NOT pg_is_in_recovery()";

/// Vacuum itself leaves the last 50 million IDs alone, so nothing younger holds it back.
const OLDEST_HOLDER: &str = "
SELECT kind, textsend(name) FROM (
    SELECT slot_type AS kind, slot_name::text AS name, greatest(age(xmin), age(catalog_xmin)) AS age FROM pg_replication_slots
    UNION ALL SELECT 'prepared', gid, age(transaction) FROM pg_prepared_xacts
    UNION ALL SELECT 'session', pid::text, greatest(age(backend_xmin), age(backend_xid)) FROM pg_stat_activity
               WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()) holders
 WHERE age > 50000000 ORDER BY age DESC, kind = 'session' LIMIT 1";

pub(super) async fn limits(session: &Session, node: &Node) -> Result<Vec<NodeLimit>> {
    let Some(ages) = session.query_opt(AGES, &[]).await.map_err(sql(DOING))? else { return Ok(vec![]) };
    let advice = match session.query_opt(OLDEST_HOLDER, &[]).await.map_err(sql(DOING))? {
        Some(row) => release(node, row.cell(0)?, &shown(&Name::new(row.cell(1)?).to_string())),
        None => "run VACUUM in each database, and look for errors of autovacuum in `mainstay node logs`".into(),
    };
    let limit = |name, used: Option<u64>| Some(NodeLimit::new(name, used?, USABLE_IDS, LimitEffect::RefusesWrites, advice.clone()));
    Ok([limit(LimitName::TransactionIds, ages.count(0)?), limit(LimitName::MultixactIds, ages.count(1)?)].into_iter().flatten().collect())
}

fn release(node: &Node, kind: &str, name: &str) -> String {
    let cluster = &node.plan.cluster_name;
    let holder = match kind {
        "logical" => format!(
            "the replication slot {name} holds vacuum back: start its consumer, or run `mainstay cluster slots {cluster} --delete {name}`"
        ),
        "physical" => format!("the replica with the slot {name} holds vacuum back: end its long queries, or rebuild or remove it"),
        "prepared" => {
            let name = literal(name);
            format!("the prepared transaction {name} holds vacuum back: end it with COMMIT PREPARED or ROLLBACK PREPARED")
        }
        _ => format!("session {name} holds vacuum back: end it with `mainstay cluster activity {cluster} --terminate {name}`"),
    };
    format!("{holder}. Autovacuum then frees the IDs")
}
