//! Finds the tables of other storage engines than InnoDB in multi-primary clusters, which do not
//! replicate their rows, and makes Galera refuse new ones.
//!
//! A group of MySQL refuses the rows of such tables by itself. Their creation is not refused there
//! with `disabled_storage_engines`, because a node with that setting would leave its group when a
//! node without it creates such a table.

use crate::{
    connect::{Session, admin_session},
    dialect::{Vendor, dialect},
    name_list::format_first_names,
};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    upgrade::compare_versions,
};
use mainstay_model::{
    Error, ErrorCode,
    health::{EngineWarning, EngineWarningKind},
};

/// Lists the tables whose rows are not replicated, each as `shop.log (MyISAM)`. `filter` is a
/// further SQL condition. Views are left out, because their engine is NULL.
async fn unreplicated_tables(
    node: &Node,
    session: &mut Session,
    filter: &str,
) -> Result<Vec<String>> {
    let harmless = match dialect(node).vendor {
        Vendor::MariaDb => "'InnoDB', 'BLACKHOLE', 'FEDERATED'",
        // MySQL refuses rows for a MEMORY table, and backs up its definition.
        Vendor::MySql => "'InnoDB', 'BLACKHOLE', 'FEDERATED', 'MEMORY'",
    };
    let query = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME, ENGINE FROM information_schema.TABLES
          WHERE TABLE_SCHEMA NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')
            AND ENGINE NOT IN ({harmless}) AND {filter} ORDER BY 1, 2"
    );
    let rows = session.rows("looking for tables that are not replicated", &query).await?;
    let tables = rows.iter().filter_map(|row| match row.as_slice() {
        [Some(database), Some(name), Some(engine)] => Some(format!("{database}.{name} ({engine})")),
        _ => None,
    });
    Ok(tables.collect())
}

/// Makes a Galera node refuse new tables whose rows it would not replicate. The same mode refuses to
/// change or drop such a table, so it is off while the node has one.
pub(super) async fn refuse_unreplicated_tables(node: &Node) -> Result<()> {
    let is_galera = node.plan.peers.is_some() && dialect(node).has_galera;
    if !is_galera || refuses_partitioned_tables(&node.installed.version) {
        return Ok(());
    }
    let mut session = admin_session(node).await?;
    let tables = unreplicated_tables(node, &mut session, "TRUE").await?;
    let mode = if tables.is_empty() { "STRICT_REPLICATION" } else { "" };
    let statement = format!("SET GLOBAL wsrep_mode = '{mode}'");
    session.run("refusing tables that are not replicated", &statement).await
}

/// Whether `STRICT_REPLICATION` of this version also refuses changes of partitioned InnoDB tables
/// (MDEV-27861).
fn refuses_partitioned_tables(version: &str) -> bool {
    [("10.11", "10.11.11"), ("11.0", "11.4.5"), ("11.5", "11.7.2")].iter().any(|(first, fixed)| {
        compare_versions(version, first).is_ge() && compare_versions(version, fixed).is_lt()
    })
}

/// Describes the rows that only the node `leaving` has, or returns `None` if there are none. If
/// `leaving` is another node than `node`, only the definitions of its tables are known here, so any
/// unreplicated table is an error.
pub(super) async fn describe_unreplicated_rows(
    node: &Node,
    leaving: &ClusterPeer,
) -> Result<Option<String>> {
    // A MEMORY table is emptied at each stop anyway. Only MyISAM and Aria count their rows exactly.
    const PERSISTENT: &str = "ENGINE <> 'MEMORY'";
    const WITH_ROWS: &str =
        "ENGINE <> 'MEMORY' AND NOT (ENGINE IN ('MyISAM', 'Aria') AND TABLE_ROWS <=> 0)";
    let is_local = leaving.name == node.plan.name;
    let filter = if is_local { WITH_ROWS } else { PERSISTENT };
    let tables = unreplicated_tables(node, &mut admin_session(node).await?, filter).await?;
    if tables.is_empty() {
        return Ok(None);
    }
    let rows = format!("rows of {}, which are not replicated", format_first_names(&tables));
    if is_local {
        return Ok(Some(rows));
    }
    Err(Error::conflict(ErrorCode::CoverageUnknown, format!("it may have {rows}")))
}

/// Names the tables whose rows a multi-primary cluster does not replicate.
pub(super) async fn unreplicated_tables_warning(
    node: &Node,
    session: &mut Session,
) -> Result<Option<EngineWarning>> {
    if node.plan.peers.is_none() {
        return Ok(None);
    }
    let tables = unreplicated_tables(node, session, "TRUE").await?;
    if tables.is_empty() {
        return Ok(None);
    }
    let tables = format_first_names(&tables);
    let message = match dialect(node).vendor {
        // `ALTER TABLE` would convert different rows on each node.
        Vendor::MariaDb => format!(
            "the rows of {tables} are not replicated, and are lost with the node that wrote them; \
             copy them into new InnoDB tables with INSERT ... SELECT on that node, and drop the old tables"
        ),
        Vendor::MySql => format!(
            "{tables} cannot be replicated, so writes to such tables fail; \
             convert each with ALTER TABLE ... ENGINE = InnoDB, or drop it"
        ),
    };
    Ok(Some(EngineWarning {
        kind: EngineWarningKind::TooFewCopies,
        sentence: message,
        actions: vec![],
    }))
}
