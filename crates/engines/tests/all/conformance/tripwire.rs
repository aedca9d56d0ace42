//! Tests that no function of a user runs as the administrator, in whichever way its table is read.

use crate::conformance::{
    extract::{OpenedBackup, extract_spec, query},
    fixture::*,
};
use mainstay_drivers::{
    engine::Node,
    extract::{ExtractAction, ExtractSpec},
    script::Masking,
};
use mainstay_model::{backup_contents::ExportFormat, browse::PageRequest};
use mainstay_testkit::tripwire;

/// An access method that stands for the storage of an extension, such as a columnar one.
const OTHER_STORAGE: &str = "CREATE ACCESS METHOD other TYPE TABLE HANDLER heap_tableam_handler";

fn is_postgres(fixture: &Fixture) -> bool {
    fixture.profile.scheme == "postgresql"
}

/// Starts a primary with tables whose functions fail if the administrator runs them.
async fn primary_with_tripwires(fixture: &Fixture) -> Option<Node> {
    let statements = match fixture.engine.info().name {
        "postgres" => vec![tripwire::postgres(), tripwire::POSTGRES_PARTITIONS.into()],
        "mariadb" | "mysql" => tripwire::MYSQL_FAMILY.map(String::from).into(),
        _ => return None,
    };
    let node = fixture.primary("wired").await;
    let mut client = fixture.client(&node).await;
    for statement in statements {
        client.run(&statement).await.unwrap_or_else(|e| panic!("{statement}: {e}"));
    }
    if is_postgres(fixture) {
        let mut admin = fixture.profile.admin_in(&node, "wired").await.unwrap();
        for statement in ["SELECT FROM wired", "SET ROLE wired; SELECT FROM wired"] {
            assert!(admin.run(statement).await.unwrap_err().starts_with("tripwire"), "{statement}");
        }
    } else {
        let refused =
            fixture.admin(&node).await.run("SELECT * FROM app.wired_view").await.unwrap_err();
        assert!(refused.contains("more than 1 row"), "{refused}");
    }
    Some(node)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn not_in_restore_tests_exports_pages_or_masks() {
    on_every_version(async |fixture| {
        let Some(node) = primary_with_tripwires(fixture).await else { return };
        let abilities = fixture.engine.capabilities();
        for name in ["wired", "wired_view"] {
            let page = abilities.browse.unwrap().read_rows(&node, &PageRequest { name: name.into(), ..PageRequest::default() }).await;
            assert_eq!(page.unwrap().rows.len(), 2, "{name}");
        }
        if is_postgres(fixture) {
            let closed = "REVOKE CONNECT ON DATABASE wired FROM PUBLIC; ALTER DATABASE wired CONNECTION LIMIT 9";
            fixture.profile.admin_in(&node, "wired").await.unwrap().run(OTHER_STORAGE).await.unwrap();
            for statement in ["CREATE TABLE columnar USING other AS SELECT 1 AS id", &tripwire::postgres_index("columnar"), closed] {
                fixture.client(&node).await.run(statement).await.unwrap();
            }
        }
        let stored = fixture.backup(&node).await;
        let opened = OpenedBackup::new(fixture, &node, &stored.snapshot, "opened").await;
        assert_eq!(query(fixture, &opened.source, "SELECT sum(id) FROM wired_view").await, "3");
        let proof = fixture.backups().run_test_checks(&opened.source, &stored.facts).await.unwrap();
        assert!(proof.iter().any(|check| ["amcheck", "check_table"].contains(&check.name.as_str()) && check.ok), "{proof:?}");

        let file = fixture.dir.path().join("file");
        for item in opened.engine().list_contents(&opened.source).await.unwrap().items {
            for (format, expected) in [(ExportFormat::Csv, "\n1"), (ExportFormat::Sql, "CREATE TABLE")] {
                let exported = opened.engine().export(&opened.source, &item.name, format, std::fs::File::create(&file).unwrap()).await;
                exported.unwrap_or_else(|e| panic!("{}: {e:?}", item.name));
                assert!(std::fs::read_to_string(&file).unwrap().contains(expected), "{}", item.name);
            }
        }
        let notes = abilities.scripts.unwrap().mask(&opened.source, &Masking::new("UPDATE wired SET id = id + 10")).await.unwrap().notes;
        assert!(notes.iter().all(|note| note.contains("passwords")), "{notes:?}");
        assert_eq!(query(fixture, &opened.source, "SELECT sum(id) FROM wired_view").await, "23");
        opened.close().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn not_when_tables_are_copied_into_the_cluster() {
    on_every_version(async |fixture| {
        let Some(node) = primary_with_tripwires(fixture).await else { return };
        let snapshot = fixture.backup(&node).await.snapshot;
        let opened = OpenedBackup::new(fixture, &node, &snapshot, "whole").await;
        let whole = opened
            .extract(&ExtractSpec {
                name: None,
                rename: Some("before".into()),
                ..extract_spec("", "mainstay_a")
            })
            .await;
        assert!(whole.rows >= 2, "{whole:?}");
        assert!(!format!("{whole:?}").contains("superuser"), "{whole:?}");
        opened.close().await;

        let opened = OpenedBackup::new(fixture, &node, &snapshot, "tables").await;
        let renamed = opened
            .extract(&ExtractSpec {
                rename: Some("wired_before".into()),
                ..extract_spec("wired", "mainstay_b")
            })
            .await;
        assert_eq!((renamed.rows, renamed.left_out), (2, vec![]));
        if is_postgres(fixture) {
            assert_partitions_are_extracted(fixture, &node, &opened).await;
        }
        opened.close().await;
    })
    .await;
}

/// A partition is detached in the backup, attached in the cluster, and detached again. Then its
/// table is replaced.
async fn assert_partitions_are_extracted(
    fixture: &Fixture,
    node: &Node,
    opened: &OpenedBackup<'_>,
) {
    let rows = async || {
        query(fixture, node, "SELECT string_agg(id::text, ' ' ORDER BY id) FROM wired_parts").await
    };
    fixture
        .client(node)
        .await
        .run("DROP TABLE wired_low; INSERT INTO wired_parts VALUES (12)")
        .await
        .unwrap();
    let low = extract_spec("wired_low", "mainstay_c");
    assert_eq!(opened.copy(&low).await.unwrap().left_out, Vec::<String>::new());
    opened.apply(&low, ExtractAction::Publish).await.unwrap();
    assert_eq!(rows().await, "1 11 12");
    opened.apply(&low, ExtractAction::Withdraw).await.unwrap();
    assert_eq!(rows().await, "11 12");
    let replaced = opened
        .extract(&ExtractSpec { replace: true, ..extract_spec("wired_parts", "mainstay_d") })
        .await;
    assert!(!format!("{replaced:?}").contains("superuser"), "{replaced:?}");
    assert_eq!(rows().await, "11");
}
