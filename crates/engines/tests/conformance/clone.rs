//! Tests that MySQL refuses backups and replicas if a clone would lack a table, as it copies only
//! InnoDB data.

use crate::fixture::*;
use mainstay_drivers::progress::Progress;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tables_that_a_copy_would_lack_fail_backups_and_replicas() {
    everywhere(async |bed| {
        if bed.engine.info().name != "mysql" {
            return;
        }
        let primary = bed.primary("kinds").await;
        bed.client(&primary)
            .await
            .run("CREATE TABLE old_kind (n int) ENGINE = MyISAM")
            .await
            .unwrap();
        bed.client(&primary).await.run("INSERT INTO old_kind VALUES (1)").await.unwrap();
        let convert = "ALTER TABLE `app`.`old_kind` ENGINE = InnoDB;";
        let e = refused(bed.capture(&primary).await, "a backup without a table");
        assert!(e.message.contains("app.old_kind (MyISAM)"), "{e:?}");
        assert!(e.message.ends_with(convert), "{e:?}");
        let replica = bed.sibling(&primary, 2);
        bed.prepare(&replica).await;
        let e = refused(
            bed.engine
                .replicas()
                .unwrap()
                .join(&replica, &upstream(&primary), &Progress::default())
                .await,
            "a replica without a table",
        );
        assert!(e.message.ends_with(convert), "{e:?}");
        assert!(bed.storage.list().await.unwrap().is_empty());

        bed.client(&primary).await.run(convert).await.unwrap();
        bed.backup(&primary).await;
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
