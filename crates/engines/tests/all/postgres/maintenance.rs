//! Tests changed collations, roles after an upgrade, and what masking leaves of the original data.

use super::*;
use mainstay_drivers::script::Masking;

#[tokio::test(flavor = "multi_thread")]
async fn changed_collations_are_noticed_until_their_indexes_are_rebuilt() {
    let fixture = postgres_fixture().await;
    let node = fixture.primary("sorted").await;
    let user = client(&node).await;
    let admin = admin_in(&node, "sorted").await;
    let maintenance = fixture.engine.capabilities().maintenance.unwrap();
    user.batch_execute(
        "CREATE TABLE words (word text PRIMARY KEY, german text COLLATE \"de-x-icu\", bytes text COLLATE \"C\", n int);
         CREATE INDEX ON words (german); CREATE INDEX ON words (bytes); CREATE INDEX ON words (n); INSERT INTO words VALUES ('a')",
    )
    .await
    .unwrap();
    admin
        .batch_execute("UPDATE pg_collation SET collversion = '1.0' WHERE collname = 'sv-x-icu'")
        .await
        .unwrap();
    assert_eq!(
        maintenance.changed_collations(&node).await,
        Ok(vec![]),
        "no index uses that collation"
    );

    // Imitate a change of the ICU version: other recorded versions, and a duplicate that the index
    // does not know.
    admin
        .batch_execute(
            "UPDATE pg_database SET datcollversion = '1.0' WHERE datname = 'sorted';
             UPDATE pg_collation SET collversion = '1.0' WHERE collname = 'de-x-icu';
             UPDATE pg_index SET indisready = false WHERE indexrelid = 'words_pkey'::regclass",
        )
        .await
        .unwrap();
    user.batch_execute("INSERT INTO words VALUES ('a')").await.unwrap();
    admin
        .batch_execute(
            "UPDATE pg_index SET indisready = true WHERE indexrelid = 'words_pkey'::regclass",
        )
        .await
        .unwrap();
    let changed = maintenance.changed_collations(&node).await.unwrap();
    assert!(
        matches!(&changed[..], [german, default] if german.contains("de-x-icu was version 1.0") && default.contains("default")),
        "{changed:?}"
    );

    let refused = maintenance.reindex(&node, &Progress::default()).await.unwrap_err().message;
    assert!(refused.contains("public.words_pkey"), "{refused}");
    assert!(refused.contains("(word)=(a)"), "{refused}");
    assert_eq!(maintenance.changed_collations(&node).await, Ok(changed));

    user.batch_execute("DELETE FROM words WHERE ctid = '(0,2)'").await.unwrap();
    assert_eq!(maintenance.reindex(&node, &Progress::default()).await, Ok(2));
    assert_eq!(maintenance.changed_collations(&node).await, Ok(vec![]));
    user.batch_execute("INSERT INTO words VALUES ('a')").await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_that_an_earlier_upgrade_took_away_are_given_back() {
    let fixture = postgres_fixture().await;
    let node = migration::newest_primary(&fixture, "postgres", "upgraded").await.unwrap();
    let user = client(&node).await;
    let admin = admin_in(&node, "upgraded").await;
    // Create the roles as `pg_upgrade` leaves them.
    admin.batch_execute("CREATE ROLE analyst LOGIN; CREATE ROLE readers; GRANT readers, pg_write_all_data TO analyst").await.unwrap();
    let manage = "ALTER ROLE analyst NOLOGIN; REVOKE readers, pg_write_all_data FROM analyst";
    user.batch_execute(manage).await.unwrap_err();

    for _ in 0..2 {
        fixture.engine.capabilities().maintenance.unwrap().repair(&node).await.unwrap();
    }
    assert_eq!(count(&node, "pg_auth_members WHERE member = 'analyst'::regrole").await, 2);
    user.batch_execute(manage).await.unwrap();
    assert_eq!(count(&node, "pg_auth_members WHERE member = 'analyst'::regrole").await, 0);
    user.batch_execute("DROP ROLE analyst, readers").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mask_leaves_no_original_value_and_no_original_login() {
    let fixture = postgres_fixture().await;
    let node = fixture.primary("masked").await;
    let user = client(&node).await;
    user.batch_execute(
        "CREATE TABLE people AS SELECT i AS id, 'real' || i % 5 AS mail FROM generate_series(1, 40) i;
         CREATE TABLE secrets AS TABLE people; CREATE INDEX ON people (upper(mail)); CREATE STATISTICS pairs (mcv) ON id, mail FROM secrets;
         CREATE FUNCTION later() RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
         CREATE MATERIALIZED VIEW first AS SELECT later(); CREATE MATERIALIZED VIEW second AS TABLE people;
         CREATE OR REPLACE FUNCTION later() RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT min(mail) FROM public.second); END';
         REFRESH MATERIALIZED VIEW first;
         CREATE MATERIALIZED VIEW broken AS SELECT min(mail), 1 / count(*) AS n FROM secrets;
         CREATE ROLE analyst LOGIN PASSWORD 'production'; CREATE ROLE tester LOGIN PASSWORD 'production'; ANALYZE",
    )
    .await
    .unwrap();
    for statement in
        ["CREATE DATABASE \"Personal Data\" IS_TEMPLATE true", "CREATE DATABASE postcodes"]
    {
        user.batch_execute(statement).await.unwrap();
    }
    let everything =
        "SELECT concat((SELECT array_agg(s) FROM pg_stats s WHERE schemaname = 'public'), (SELECT array_agg(s) FROM pg_stats_ext s),
                                    (SELECT array_agg(v) FROM first v), (SELECT array_agg(v) FROM second v))";
    let shown =
        async || user.query_one(everything, &[]).await.unwrap().get::<_, String>(0).to_lowercase();
    assert!(shown().await.contains("real"));

    let script = "UPDATE people SET mail = 'hidden'; DELETE FROM secrets; ALTER ROLE tester LOGIN PASSWORD 'staging'";
    let notes = fixture
        .engine
        .capabilities()
        .scripts
        .unwrap()
        .mask(&node, &Masking { keep_databases: vec!["postcodes".into()], ..Masking::new(script) })
        .await
        .unwrap()
        .notes
        .join("\n");
    let now = shown().await;
    assert!(!now.contains("real"), "{now}");
    assert!(now.contains("hidden"), "{now}");
    assert_eq!(
        (count(&node, "first WHERE later = 'hidden'").await, count(&node, "broken").await),
        (1, -1)
    );
    assert_eq!(
        count(&node, "pg_database WHERE datname IN ('Personal Data', 'postcodes')").await,
        1
    );
    for (role, password, works) in [
        ("analyst", "production", false),
        ("tester", "production", false),
        ("tester", "staging", true),
    ] {
        assert_eq!(
            login(&node, role, password, "masked").await.is_ok(),
            works,
            "{role} {password}"
        );
    }
    for named in ["Personal Data", "postcodes is kept", "analyst", "public.broken is empty"] {
        assert!(notes.contains(named), "{named}: {notes}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mask_keeps_only_the_databases_in_which_it_has_statements() {
    let fixture = postgres_fixture().await;
    let node = fixture.primary("masked").await;
    let scripts = fixture.engine.capabilities().scripts.unwrap();
    let user = client(&node).await;
    for statement in
        ["CREATE TABLE secrets AS SELECT 1 AS n", "CREATE DATABASE orders", "CREATE DATABASE idle"]
    {
        user.batch_execute(statement).await.unwrap();
    }
    let fill =
        "\\c orders\nCREATE TABLE people AS SELECT 'real'::text AS mail FROM generate_series(1, 9);
                CREATE MATERIALIZED VIEW mails AS TABLE people; ANALYZE people";
    scripts.run(&node, fill).await.unwrap();
    let elsewhere = scripts.run(&node, "DELETE FROM people").await.unwrap_err().message;
    assert!(elsewhere.contains("line 1 in database masked"), "{elsewhere}");
    assert!(elsewhere.contains("\\c NAME"), "{elsewhere}");
    let mistyped = scripts
        .mask(&node, &Masking::new("\\c ordres\nDELETE FROM people"))
        .await
        .unwrap_err()
        .message;
    assert!(mistyped.contains("database ordres"), "{mistyped}");

    for _ in 0..2 {
        let notes = scripts
            .mask(&node, &Masking::new("\\c idle\n\\c orders\nUPDATE people SET mail = 'hidden'"))
            .await
            .unwrap()
            .notes
            .join("\n");
        assert!(notes.contains("database masked is empty"), "{notes}");
    }
    assert_eq!(count(&node, "pg_class WHERE relname = 'secrets'").await, 0);
    assert_eq!(count(&node, "pg_database WHERE datname = 'idle'").await, 0);
    let everything = "SELECT concat((SELECT array_agg(s) FROM pg_stats s WHERE schemaname = 'public'), (SELECT array_agg(v) FROM public.mails v))";
    let left: String =
        admin_in(&node, "orders").await.query_one(everything, &[]).await.unwrap().get(0);
    assert!(left.contains("hidden"), "{left}");
    assert!(!left.contains("real"), "{left}");
}

#[tokio::test(flavor = "multi_thread")]
async fn extensions_without_update_scripts_follow_their_library() {
    const OLDER: &str =
        "UPDATE pg_extension SET extversion = '1.0' WHERE extname IN ('pg_repack', 'pgaudit')";
    let fixture = postgres_fixture().await;
    let Some(node) = migration::primary_of_version(&fixture, "postgres", "17", "shop").await else {
        return mainstay_testkit::missing("PostgreSQL 17 is not installed");
    };
    let extensions = fixture.engine.capabilities().extensions.unwrap();
    for name in ["pg_repack", "pgaudit"] {
        extensions.create(&node, None, name).await.unwrap();
    }
    admin_in(&node, "shop").await.batch_execute(OLDER).await.unwrap();
    let outdated = "pg_available_extensions WHERE installed_version <> default_version";
    assert_eq!(count(&node, outdated).await, 2);

    fixture.engine.capabilities().maintenance.unwrap().maintain(&node).await.unwrap();
    assert_eq!(count(&node, outdated).await, 0);
    let owned =
        "pg_extension WHERE extname IN ('pg_repack', 'pgaudit') AND extowner = 'shop'::regrole";
    assert_eq!(count(&node, owned).await, 2);
    let swaps = "pg_proc WHERE proname = 'repack_swap' AND has_function_privilege(oid, 'EXECUTE')";
    assert_eq!(count(&node, swaps).await, 0, "no administrator has allowed it");
}
