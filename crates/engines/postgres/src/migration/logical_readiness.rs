//! Checks whether a source supports a live migration by logical replication, and what must be
//! changed there first.

use super::{
    Keyless, OWN,
    login::{Login, read},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::migrating::SOURCE;
use mainstay_model::migration::MigrationCheck;
use serde::Deserialize;

/// The oldest version whose changes are followed.
const OLDEST_SOURCE: u32 = 13;
/// More than this cannot be copied and compared within a pause of 2 s.
pub(super) const MOST_PAUSED_BYTES: u64 = 16 << 20;

/// Each costs some questions to the source, as much as two pages of rows.
pub(super) const LARGE_OBJECT_BYTES: &str = "(SELECT CASE count(*) WHEN 0 THEN 0 ELSE pg_table_size('pg_largeobject') + 16384 * count(*) END FROM pg_largeobject_metadata)";

/// Whether the table `c` can be published as it is, and still take `UPDATE` and `DELETE`. A
/// deferrable key is no replica identity, and from version 18 on an identity may have no generated
/// column.
pub(super) const HAS_IDENTITY: &str = "(
    CASE c.relreplident WHEN 'f' THEN current_setting('server_version_num')::int < 180000
        OR NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> '' AND NOT attisdropped)
    ELSE EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisvalid AND indimmediate
        AND CASE c.relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END
        AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attnum = ANY (indkey) AND attgenerated <> '')) END)";

/// Whether a changed row can be found in the cluster with the identity `FULL`: by a key, or by
/// comparing all of its values, which `json` and other types do not allow. Generated columns are
/// not sent.
const FOUND: &str = "
    NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> '' AND NOT attisdropped
        AND (current_setting('server_version_num')::int >= 180000
             OR EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND (indisprimary OR indisreplident) AND attnum = ANY (indkey))))
    AND (EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate) OR NOT EXISTS (
    SELECT FROM pg_attribute a JOIN pg_type d ON d.oid = a.atttypid JOIN pg_type b ON b.oid = coalesce(nullif(d.typbasetype, 0), d.oid)
      JOIN pg_type t ON t.oid = CASE WHEN b.typcategory = 'A' AND b.typelem <> 0 THEN b.typelem ELSE b.oid END
     WHERE a.attrelid = c.oid AND a.attnum > 0 AND t.typtype NOT IN ('e', 'r', 'm') AND NOT EXISTS (
           SELECT FROM pg_opclass o JOIN pg_am m ON m.oid = o.opcmethod WHERE o.opcdefault AND m.amname IN ('btree', 'hash')
              AND (o.opcintype = t.oid OR o.opcintype IN (
                   SELECT casttarget FROM pg_cast WHERE castsource = t.oid AND castmethod = 'b' AND castcontext = 'i')))))";

/// Whether the changes of the table `c` are in the log, and can be applied in the cluster.
pub(super) fn followable() -> String {
    format!(
        "(c.relpersistence = 'p' AND c.relam = 2 AND pg_has_role(c.relowner, 'USAGE') AND (c.relreplident <> 'f' AND {HAS_IDENTITY} OR {FOUND}))"
    )
}

/// Defines `tables`, each with whether it is `followed`.
fn with_tables() -> String {
    format!(
        "WITH tables AS (SELECT c.oid, n.nspname, c.relname, c.relreplident, c.relam, {} AS followed, {HAS_IDENTITY} AS has_identity
    {OWN} AND c.relkind = 'r'), large_objects AS (SELECT {LARGE_OBJECT_BYTES} AS bytes)",
        followable()
    )
}

const QUESTION: &str = "
SELECT json_build_object(
    'wal_level', current_setting('wal_level'),
    'replicates', EXISTS (SELECT FROM pg_roles r WHERE r.rolname = current_user AND (r.rolreplication OR r.rolsuper)
                       OR r.rolname = 'rds_replication' AND pg_has_role(r.oid, 'USAGE')),
    'slots', current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots),
    'senders', current_setting('max_wal_senders')::int - (SELECT count(*) FROM pg_stat_replication),
    'paused', (SELECT coalesce(json_agg(name), '[]') FROM (
                   SELECT 'large objects' AS name FROM large_objects WHERE bytes > 0
                   UNION ALL (SELECT oid::regclass::text FROM tables WHERE NOT followed ORDER BY pg_table_size(oid) DESC LIMIT 10)) x),
    'paused_bytes', (SELECT coalesce(sum(pg_table_size(oid)), 0) FROM tables WHERE NOT followed) + (SELECT bytes FROM large_objects),
    'referenced', (SELECT coalesce(json_agg(name), '[]') FROM (SELECT DISTINCT confrelid::regclass::text AS name FROM pg_constraint
                    WHERE conrelid IN (SELECT oid FROM tables WHERE followed)
                      AND confrelid IN (SELECT oid FROM tables WHERE NOT followed) LIMIT 10) x),
    'not_heap', (SELECT coalesce(json_agg(name), '[]')
                   FROM (SELECT oid::regclass::text AS name FROM tables WHERE relam NOT IN (0, 2) LIMIT 10) x),
    'long_transactions', (SELECT count(*) FROM pg_stat_activity
                           WHERE backend_xid IS NOT NULL AND xact_start < now() - interval '1 minute'),
    'keyless', (SELECT coalesce(json_agg(json_build_object('schema', nspname, 'name', relname, 'identity', relreplident)), '[]')
                  FROM tables WHERE followed AND NOT has_identity));";

#[derive(Debug, Default, Deserialize)]
struct LogicalReadiness {
    wal_level: String,
    replicates: bool,
    slots: i64,
    senders: i64,
    /// What replication leaves out, and its size.
    paused: Vec<String>,
    paused_bytes: u64,
    /// Those of them that followed tables have foreign keys to.
    referenced: Vec<String>,
    /// Tables that an extension stores in its own way, such as columnar ones: their changes are not
    /// in the log as rows.
    not_heap: Vec<String>,
    long_transactions: u64,
    keyless: Vec<Keyless>,
    #[serde(skip)]
    has_hypertables: bool,
}

/// The checks, whether it can be followed, and the tables whose replica identity has to change for
/// that.
pub(super) async fn check(
    node: &Node,
    from: Login,
    major: u32,
    has_hypertables: bool,
) -> Result<(Vec<MigrationCheck>, bool, Vec<Keyless>)> {
    let able: LogicalReadiness = match major < OLDEST_SOURCE {
        true => LogicalReadiness::default(),
        false => LogicalReadiness {
            has_hypertables,
            ..read(node, from, SOURCE, &(with_tables() + QUESTION)).await?
        },
    };
    let check = judge(&able, major);
    let is_live = check.fix.is_none();
    let checks =
        std::iter::once(check).chain(if is_live { delays(&able) } else { vec![] }).collect();
    Ok((checks, is_live, able.keyless))
}

fn judge(able: &LogicalReadiness, major: u32) -> MigrationCheck {
    let (why, fix) = if major < OLDEST_SOURCE {
        (format!("PostgreSQL {major} is too old"), "upgrade the source to PostgreSQL 13 or later")
    } else if able.has_hypertables {
        ("it leaves out hypertables".into(), "accept the pause")
    } else if able.wal_level != "logical" {
        let fix = "set wal_level = logical and restart the source; managed services have a setting for logical replication";
        (format!("wal_level is {}", able.wal_level), fix)
    } else if !able.replicates {
        (
            "the user may not replicate".into(),
            "run ALTER ROLE … REPLICATION, or GRANT rds_replication TO … on Amazon RDS",
        )
    } else if able.slots < 4 || able.senders < 4 {
        let free =
            format!("{} replication slots and {} WAL senders are free", able.slots, able.senders);
        (free, "increase max_replication_slots and max_wal_senders, so that 4 of each are free")
    } else if !able.referenced.is_empty() {
        (
            format!(
                "foreign keys refer to tables that it leaves out: {}",
                able.referenced.join(", ")
            ),
            REPLICATED,
        )
    } else if !able.not_heap.is_empty() {
        (
            format!(
                "it leaves out tables of another access method, such as columnar: {}",
                able.not_heap.join(", ")
            ),
            "accept the pause",
        )
    } else if able.paused_bytes > MOST_PAUSED_BYTES {
        (
            format!(
                "it leaves out more than {} MB: {}",
                MOST_PAUSED_BYTES >> 20,
                able.paused.join(", ")
            ),
            REPLICATED,
        )
    } else {
        let found = "available: applications can keep writing during the copy, and pause for about a second at the end";
        return MigrationCheck::ok("live replication", found);
    };
    MigrationCheck::warning(
        "live replication",
        format!("not available: {why}; writes have to stop during the copy"),
        fix,
    )
}

const REPLICATED: &str = "accept the longer pause; a logged table is replicated if the user owns it and it has a primary key";

/// What makes a live migration take longer.
fn delays(able: &LogicalReadiness) -> Vec<MigrationCheck> {
    let mut checks = vec![];
    if !able.paused.is_empty() {
        let found = format!(
            "{} MB are copied while writes pause: {}",
            able.paused_bytes.div_ceil(1 << 20),
            able.paused.join(", ")
        );
        checks.push(MigrationCheck::warning("not replicated", found, REPLICATED));
    }
    if !able.keyless.is_empty() {
        let names: Vec<&str> =
            able.keyless.iter().take(10).map(|table| table.name.as_str()).collect();
        let found = format!(
            "updates and deletes are replicated slowly in tables without a primary key: {}",
            names.join(", ")
        );
        checks.push(MigrationCheck::warning(
            "primary keys",
            found,
            "add a primary key if such a table is large and its rows change",
        ));
    }
    if able.long_transactions > 0 {
        let found = "the copy cannot begin until transactions end that have been open for more than a minute";
        checks.push(MigrationCheck::warning(
            "long transactions",
            found,
            "find them in pg_stat_activity, and end them",
        ));
    }
    checks
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::migration::MigrationCheckResult;

    fn able() -> LogicalReadiness {
        LogicalReadiness {
            wal_level: "logical".into(),
            replicates: true,
            slots: 10,
            senders: 10,
            ..LogicalReadiness::default()
        }
    }

    #[test]
    fn what_cannot_be_followed_is_copied_with_a_pause() {
        let paused = |paused_bytes| LogicalReadiness {
            paused: vec!["large objects".into()],
            paused_bytes,
            ..able()
        };
        assert_eq!(judge(&paused(MOST_PAUSED_BYTES), 13).result, MigrationCheckResult::Ok);
        assert!(delays(&able()).is_empty());
        assert!(
            delays(&paused(1))[0]
                .detail
                .contains("1 MB are copied while writes pause: large objects")
        );
        for (able, major, why) in [
            (able(), 12, "too old"),
            (
                LogicalReadiness { wal_level: "replica".into(), ..able() },
                17,
                "wal_level is replica",
            ),
            (LogicalReadiness { replicates: false, ..able() }, 17, "may not replicate"),
            (LogicalReadiness { slots: 3, ..able() }, 17, "3 replication slots"),
            (
                LogicalReadiness { referenced: vec!["public.countries".into()], ..able() },
                17,
                "public.countries",
            ),
            (
                LogicalReadiness { not_heap: vec!["public.visits".into()], ..able() },
                17,
                "columnar: public.visits",
            ),
            (LogicalReadiness { has_hypertables: true, ..able() }, 17, "hypertables"),
            (paused(MOST_PAUSED_BYTES + 1), 17, "large objects"),
        ] {
            let check = judge(&able, major);
            assert!(check.result == MigrationCheckResult::Warning, "{check:?}");
            assert!(check.detail.contains(why), "{check:?}");
        }
    }
}
