//! Finds the `MEMORY` tables with rows. No stop and no backup keeps these rows, and a replica may
//! have only those that were written since its own start.

use crate::{
    MariaDb,
    connect::admin_session,
    dialect::{Vendor, dialect},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    volatile::{Disruption, VolatileData, VolatileKind},
};

/// The storage engine counts its rows exactly. A table that cannot be opened has no count.
const WITH_ROWS: &str = "
SELECT TABLE_SCHEMA, TABLE_NAME
FROM information_schema.TABLES
WHERE TABLE_SCHEMA NOT IN ('information_schema', 'performance_schema')
    AND TABLE_TYPE <> 'TEMPORARY' AND ENGINE = 'MEMORY' AND NOT TABLE_ROWS <=> 0
ORDER BY 1, 2";

#[async_trait]
impl VolatileData for MariaDb {
    fn volatile_kind(&self) -> VolatileKind {
        VolatileKind {
            lost_by: vec![Disruption::Stop, Disruption::Promotion, Disruption::Deletion],
            term: "the rows of MEMORY tables".into(),
            advice: "convert each with ALTER TABLE … ENGINE = InnoDB".into(),
        }
    }

    async fn find_volatile(
        &self,
        node: &Node,
        _disruption: Disruption,
        database: Option<&str>,
    ) -> Result<Vec<String>> {
        const ACTION: &str = "looking for MEMORY tables";
        let mut session = admin_session(node).await?.with_long_timeout();
        if matches!(dialect(node).vendor, Vendor::MySql) {
            // Otherwise the counts can be a day old.
            session.run(ACTION, "SET SESSION information_schema_stats_expiry = 0").await?;
        }
        let rows = session.rows(ACTION, WITH_ROWS).await?;
        let names = rows.iter().filter_map(|row| match row.as_slice() {
            [Some(schema), Some(table)] if database.is_none_or(|wanted| wanted == schema) => {
                Some(format!("{schema}.{table}"))
            }
            _ => None,
        });
        Ok(names.collect())
    }
}
