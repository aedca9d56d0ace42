//! Tests that masking leaves no original values in engine-specific derived data, such as row
//! history and statistics.

use crate::conformance::fixture::*;
use mainstay_drivers::script::Masking;
use std::time::Duration;

/// Returns statements that create derived data, and a query for all of that data.
fn derived_data(engine: &str) -> Option<(&'static [&'static str], &'static str)> {
    match engine {
        "mariadb" => Some((
            &[
                "ALTER TABLE people ADD SYSTEM VERSIONING",
                "ANALYZE TABLE people PERSISTENT FOR ALL",
            ],
            "SELECT mail FROM people FOR SYSTEM_TIME ALL",
        )),
        "mysql" => Some((
            &["ANALYZE TABLE people UPDATE HISTOGRAM ON mail"],
            "SELECT CONVERT(FROM_BASE64(SUBSTRING_INDEX(HISTOGRAM->>'$.buckets[0][0]', ':', -1)) USING utf8mb4) \
             FROM information_schema.COLUMN_STATISTICS",
        )),
        "timescaledb" => Some((
            &[
                "ALTER TABLE people ADD at timestamptz NOT NULL DEFAULT '2020-01-01'",
                "SELECT create_hypertable('people', 'at', migrate_data => true)",
                "INSERT INTO people SELECT * FROM people",
                "ANALYZE",
            ],
            "SELECT DISTINCT trim(most_common_vals::text, '{}') FROM pg_stats WHERE attname = 'mail'",
        )),
        _ => None,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn derived_data_and_other_databases_do_not_outlast_a_mask() {
    on_every_edition(async |fixture| {
        let Some((statements, query)) = derived_data(fixture.engine.info().name) else { return };
        let primary = fixture.primary("masked").await;
        let first = [
            "CREATE DATABASE personal",
            "CREATE TABLE people (mail varchar(20))",
            "INSERT INTO people VALUES ('real')",
        ];
        for statement in first.iter().chain(statements) {
            fixture
                .client(&primary)
                .await
                .run(statement)
                .await
                .unwrap_or_else(|e| panic!("{statement}: {e}"));
        }
        let read_derived = async || {
            fixture
                .engine
                .capabilities()
                .assertion_queries
                .unwrap()
                .run_query(&primary, query, Duration::from_secs(20))
                .await
                .unwrap()
        };
        assert_eq!(read_derived().await, "real");

        let notes = fixture
            .engine
            .capabilities()
            .scripts
            .unwrap()
            .mask(&primary, &Masking::new("UPDATE people SET mail = 'hidden'"))
            .await
            .unwrap()
            .notes;
        assert!(matches!(&notes[..], [only] if only.contains("personal")), "{notes:?}");
        assert_eq!(
            read_derived().await,
            if fixture.engine.info().name == "mysql" { "" } else { "hidden" }
        );
        fixture
            .client(&primary)
            .await
            .run("CREATE DATABASE personal")
            .await
            .expect("it was deleted");
    })
    .await;
}
