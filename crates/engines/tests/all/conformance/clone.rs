//! Tests that MySQL refuses backups and replicas if a clone would lack a table, as it copies only
//! InnoDB data.

use crate::conformance::fixture::*;
use mainstay_drivers::progress::Progress;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tables_that_a_copy_would_lack_fail_backups_and_replicas() {
    on_every_edition(async |fixture| {
        if fixture.engine.info().name != "mysql" {
            return;
        }
        let primary = fixture.primary("kinds").await;
        fixture
            .client(&primary)
            .await
            .run("CREATE TABLE old_kind (n int) ENGINE = MyISAM")
            .await
            .unwrap();
        fixture.client(&primary).await.run("INSERT INTO old_kind VALUES (1)").await.unwrap();
        let convert = "ALTER TABLE `app`.`old_kind` ENGINE = InnoDB;";
        let e = expect_error(fixture.capture(&primary).await, "a backup without a table");
        assert!(e.message.contains("app.old_kind (MyISAM)"), "{e:?}");
        assert!(e.message.ends_with(convert), "{e:?}");
        let replica = fixture.sibling(&primary, 2);
        fixture.create_dirs(&replica).await;
        let e = expect_error(
            fixture
                .engine
                .replicas()
                .unwrap()
                .join(&replica, &as_peer(&primary), &Progress::default())
                .await,
            "a replica without a table",
        );
        assert!(e.message.ends_with(convert), "{e:?}");
        assert!(fixture.storage.list().await.unwrap().is_empty());

        fixture.client(&primary).await.run(convert).await.unwrap();
        fixture.backup(&primary).await;
        let left: Vec<_> = std::fs::read_dir(&primary.paths.root)
            .unwrap()
            .flatten()
            .map(|e| e.file_name())
            .collect();
        assert!(
            !left.iter().any(|name| name.to_string_lossy().starts_with("backup.")),
            "a copy is still there: {left:?}"
        );
    })
    .await;
}
