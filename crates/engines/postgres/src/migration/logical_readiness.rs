//! Checks whether a source supports a live migration by logical replication, and what must be
//! changed there first.

use super::{
    FROM_USER_TABLES, KeylessTable,
    login::{Login, query_json},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::migrating::SOURCE;
use mainstay_model::migration::MigrationCheck;
use serde::Deserialize;

/// The oldest major version from which changes can be replicated.
const OLDEST_SOURCE: u32 = 13;
/// More than this cannot be copied and compared within a pause of 2 s.
pub(super) const MAX_PAUSED_BYTES: u64 = 16 << 20;

/// An expression for the weight of the large objects in bytes. Each costs some queries at the
/// source, about as much as two pages of rows (16384 bytes).
pub(super) const LARGE_OBJECT_BYTES: &str = "(SELECT CASE count(*) WHEN 0 THEN 0 ELSE pg_table_size('pg_largeobject') + 16384 * count(*) END FROM pg_largeobject_metadata)";

/// A condition: whether the table `c` can be published as it is, and still accept `UPDATE` and
/// `DELETE`. A deferrable key is no replica identity, and from version 18 on an identity may have
/// no generated column.
pub(super) const HAS_IDENTITY: &str = "(
    CASE c.relreplident
        WHEN 'f'
            THEN current_setting('server_version_num')::int < 180000
            OR NOT EXISTS (
                SELECT
                FROM pg_attribute
                WHERE attrelid = c.oid AND attgenerated <> '' AND NOT attisdropped
            )
        ELSE EXISTS (
            SELECT
            FROM pg_index
            WHERE indrelid = c.oid
                AND indisvalid
                AND indimmediate
                AND CASE c.relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END
                AND NOT EXISTS (
                    SELECT
                    FROM pg_attribute
                    WHERE attrelid = c.oid AND attnum = ANY (indkey) AND attgenerated <> ''
                )
        )
    END
)";

/// A condition: whether a changed row can be found in the cluster with the identity `FULL`. That
/// needs a key, or a comparison of all values, which `json` and other types do not allow. Generated
/// columns are not sent.
///
/// `c` is the table and `a` a column. `d` is the column's declared type, `b` its base type if it is
/// a domain, and `t` the element type if that is an array.
const CAN_FIND_ROWS: &str = "
NOT EXISTS (
    SELECT
    FROM pg_attribute
    WHERE attrelid = c.oid
        AND attgenerated <> ''
        AND NOT attisdropped
        AND (
            current_setting('server_version_num')::int >= 180000
            OR EXISTS (
                SELECT
                FROM pg_index
                WHERE indrelid = c.oid
                    AND (indisprimary OR indisreplident)
                    AND attnum = ANY (indkey)
            )
        )
)
AND (
    EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate)
    OR NOT EXISTS (
        SELECT
        FROM pg_attribute a
        JOIN pg_type d ON d.oid = a.atttypid
        JOIN pg_type b ON b.oid = coalesce(nullif(d.typbasetype, 0), d.oid)
        JOIN pg_type t
            ON t.oid = CASE
                WHEN b.typcategory = 'A' AND b.typelem <> 0 THEN b.typelem ELSE b.oid
            END
        WHERE a.attrelid = c.oid
            AND a.attnum > 0
            AND t.typtype NOT IN ('e', 'r', 'm')
            AND NOT EXISTS (
                SELECT
                FROM pg_opclass o JOIN pg_am m ON m.oid = o.opcmethod
                WHERE o.opcdefault
                    AND m.amname IN ('btree', 'hash')
                    AND (
                        o.opcintype = t.oid
                        OR o.opcintype IN (
                            SELECT casttarget
                            FROM pg_cast
                            WHERE castsource = t.oid AND castmethod = 'b' AND castcontext = 'i'
                        )
                    )
            )
    )
)";

/// Returns a condition: whether the changes of the table `c` are in the WAL, and can be applied in
/// the cluster. The table must be logged, be a heap (`relam = 2`) and belong to the role. It needs
/// a key as its replica identity, or rows that can be found without one.
pub(super) fn is_replicable() -> String {
    format!(
        "(c.relpersistence = 'p' AND c.relam = 2 AND pg_has_role(c.relowner, 'USAGE') AND (c.relreplident <> 'f' AND {HAS_IDENTITY} OR {CAN_FIND_ROWS}))"
    )
}

/// Returns a `WITH` clause that defines `tables` and `large_objects`. The column `followed` says
/// whether a table can be replicated.
fn with_tables() -> String {
    format!(
        "WITH tables AS (
             SELECT
                 c.oid, n.nspname, c.relname, c.relreplident, c.relam, {} AS followed,
                 {HAS_IDENTITY} AS has_identity
             {FROM_USER_TABLES} AND c.relkind = 'r'
         ),
         large_objects AS (SELECT {LARGE_OBJECT_BYTES} AS bytes)",
        is_replicable()
    )
}

/// Selects the [`LogicalReadiness`]. It follows the clause of [`with_tables`].
const READINESS: &str = "
SELECT json_build_object(
    'wal_level', current_setting('wal_level'),
    'replicates', EXISTS (
        SELECT
        FROM pg_roles r
        WHERE r.rolname = current_user AND (r.rolreplication OR r.rolsuper)
            OR r.rolname = 'rds_replication' AND pg_has_role(r.oid, 'USAGE')
    ),
    'slots', current_setting('max_replication_slots')::int - (
        SELECT count(*) FROM pg_replication_slots
    ),
    'senders', current_setting('max_wal_senders')::int - (SELECT count(*) FROM pg_stat_replication),
    'paused', (
        SELECT coalesce(json_agg(name), '[]')
        FROM (
            SELECT 'large objects' AS name FROM large_objects WHERE bytes > 0
            UNION ALL
            (
                SELECT oid::regclass::text
                FROM tables
                WHERE NOT followed
                ORDER BY pg_table_size(oid) DESC
                LIMIT 10
            )
        ) x
    ),
    'paused_bytes', (
        SELECT coalesce(sum(pg_table_size(oid)), 0) FROM tables WHERE NOT followed
    ) + (SELECT bytes FROM large_objects),
    'referenced', (
        SELECT coalesce(json_agg(name), '[]')
        FROM (
            SELECT DISTINCT confrelid::regclass::text AS name
            FROM pg_constraint
            WHERE conrelid IN (SELECT oid FROM tables WHERE followed)
                AND confrelid IN (SELECT oid FROM tables WHERE NOT followed)
            LIMIT 10
        ) x
    ),
    'not_heap', (
        SELECT coalesce(json_agg(name), '[]')
        FROM (SELECT oid::regclass::text AS name FROM tables WHERE relam NOT IN (0, 2) LIMIT 10) x
    ),
    'long_transactions', (
        SELECT count(*)
        FROM pg_stat_activity
        WHERE backend_xid IS NOT NULL AND xact_start < now() - interval '1 minute'
    ),
    'keyless', (
        SELECT coalesce(
            json_agg(
                json_build_object('schema', nspname, 'name', relname, 'identity', relreplident)
            ),
            '[]'
        )
        FROM tables
        WHERE followed AND NOT has_identity
    )
);";

#[derive(Debug, Default, Deserialize)]
struct LogicalReadiness {
    wal_level: String,
    /// Whether the role may open replication connections.
    replicates: bool,
    /// The number of free replication slots.
    slots: i64,
    /// The number of free WAL senders.
    senders: i64,
    /// The objects that replication leaves out, which are copied while writes pause.
    paused: Vec<String>,
    paused_bytes: u64,
    /// The tables in `paused` to which replicated tables have foreign keys.
    referenced: Vec<String>,
    /// The tables with another access method, such as columnar ones, whose changes are not in the
    /// WAL as rows.
    not_heap: Vec<String>,
    long_transactions: u64,
    /// The replicated tables without a replica identity, which get `REPLICA IDENTITY FULL`.
    keyless: Vec<KeylessTable>,
    #[serde(skip)]
    has_hypertables: bool,
}

/// Returns the checks, whether a live migration is possible, and the tables whose replica identity
/// must change for it.
pub(super) async fn check(
    node: &Node,
    from: Login,
    major: u32,
    has_hypertables: bool,
) -> Result<(Vec<MigrationCheck>, bool, Vec<KeylessTable>)> {
    let readiness: LogicalReadiness = match major < OLDEST_SOURCE {
        true => LogicalReadiness::default(),
        false => LogicalReadiness {
            has_hypertables,
            ..query_json(node, from, SOURCE, &(with_tables() + READINESS)).await?
        },
    };
    let check = check_availability(&readiness, major);
    // Only a passed check has no fix.
    let is_live = check.fix.is_none();
    let checks = std::iter::once(check)
        .chain(if is_live { delay_warnings(&readiness) } else { vec![] })
        .collect();
    Ok((checks, is_live, readiness.keyless))
}

/// Returns the check that says whether a live migration is possible, and if not, why.
fn check_availability(readiness: &LogicalReadiness, major: u32) -> MigrationCheck {
    let (reason, fix) = if major < OLDEST_SOURCE {
        (format!("PostgreSQL {major} is too old"), "upgrade the source to PostgreSQL 13 or later")
    } else if readiness.has_hypertables {
        ("it leaves out hypertables".into(), "accept the pause")
    } else if readiness.wal_level != "logical" {
        let fix = "set wal_level = logical and restart the source; managed services have a setting for logical replication";
        (format!("wal_level is {}", readiness.wal_level), fix)
    } else if !readiness.replicates {
        (
            "the user may not replicate".into(),
            "run ALTER ROLE … REPLICATION, or GRANT rds_replication TO … on Amazon RDS",
        )
    } else if readiness.slots < 4 || readiness.senders < 4 {
        let free = format!(
            "{} replication slots and {} WAL senders are free",
            readiness.slots, readiness.senders
        );
        (free, "increase max_replication_slots and max_wal_senders, so that 4 of each are free")
    } else if !readiness.referenced.is_empty() {
        (
            format!(
                "foreign keys refer to tables that it leaves out: {}",
                readiness.referenced.join(", ")
            ),
            REPLICATION_HINT,
        )
    } else if !readiness.not_heap.is_empty() {
        (
            format!(
                "it leaves out tables of another access method, such as columnar: {}",
                readiness.not_heap.join(", ")
            ),
            "accept the pause",
        )
    } else if readiness.paused_bytes > MAX_PAUSED_BYTES {
        (
            format!(
                "it leaves out more than {} MB: {}",
                MAX_PAUSED_BYTES >> 20,
                readiness.paused.join(", ")
            ),
            REPLICATION_HINT,
        )
    } else {
        let finding = "available: applications can keep writing during the copy, and pause for about a second at the end";
        return MigrationCheck::ok("live replication", finding);
    };
    MigrationCheck::warning(
        "live replication",
        format!("not available: {reason}; writes have to stop during the copy"),
        fix,
    )
}

const REPLICATION_HINT: &str = "accept the longer pause; a logged table is replicated if the user owns it and it has a primary key";

/// Returns a warning for each thing that makes a live migration take longer.
fn delay_warnings(readiness: &LogicalReadiness) -> Vec<MigrationCheck> {
    let mut checks = vec![];
    if !readiness.paused.is_empty() {
        let finding = format!(
            "{} MB are copied while writes pause: {}",
            readiness.paused_bytes.div_ceil(1 << 20),
            readiness.paused.join(", ")
        );
        checks.push(MigrationCheck::warning("not replicated", finding, REPLICATION_HINT));
    }
    if !readiness.keyless.is_empty() {
        let names: Vec<&str> =
            readiness.keyless.iter().take(10).map(|table| table.name.as_str()).collect();
        let finding = format!(
            "updates and deletes are replicated slowly in tables without a primary key: {}",
            names.join(", ")
        );
        checks.push(MigrationCheck::warning(
            "primary keys",
            finding,
            "add a primary key if such a table is large and its rows change",
        ));
    }
    if readiness.long_transactions > 0 {
        let finding = "the copy cannot begin until transactions end that have been open for more than a minute";
        checks.push(MigrationCheck::warning(
            "long transactions",
            finding,
            "find them in pg_stat_activity, and end them",
        ));
    }
    checks
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::migration::MigrationCheckResult;

    fn readiness() -> LogicalReadiness {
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
            ..readiness()
        };
        assert_eq!(
            check_availability(&paused(MAX_PAUSED_BYTES), 13).result,
            MigrationCheckResult::Ok
        );
        assert!(delay_warnings(&readiness()).is_empty());
        assert!(
            delay_warnings(&paused(1))[0]
                .detail
                .contains("1 MB are copied while writes pause: large objects")
        );
        for (readiness, major, reason) in [
            (readiness(), 12, "too old"),
            (
                LogicalReadiness { wal_level: "replica".into(), ..readiness() },
                17,
                "wal_level is replica",
            ),
            (LogicalReadiness { replicates: false, ..readiness() }, 17, "may not replicate"),
            (LogicalReadiness { slots: 3, ..readiness() }, 17, "3 replication slots"),
            (
                LogicalReadiness { referenced: vec!["public.countries".into()], ..readiness() },
                17,
                "public.countries",
            ),
            (
                LogicalReadiness { not_heap: vec!["public.visits".into()], ..readiness() },
                17,
                "columnar: public.visits",
            ),
            (LogicalReadiness { has_hypertables: true, ..readiness() }, 17, "hypertables"),
            (paused(MAX_PAUSED_BYTES + 1), 17, "large objects"),
        ] {
            let check = check_availability(&readiness, major);
            assert!(check.result == MigrationCheckResult::Warning, "{check:?}");
            assert!(check.detail.contains(reason), "{check:?}");
        }
    }
}
