//! Backups that share data in a storage share its damage, and its repair.

use crate::loops::copies::{Stand, add_second, into_both};
use mainstay_control::{requests, services};
use mainstay_model::backup::{Backup, BackupStatus};
use mainstay_operations::ExecutionStatus;
use mainstay_world::test_actor;

fn bad(backup: &Backup) -> Vec<&str> {
    backup.copies.iter().filter(|c| !c.is_good()).map(|c| c.storage_name.as_str()).collect()
}

#[tokio::test]
async fn damage_found_for_one_is_told_of_all_that_need_the_data() {
    let s = Stand::new().await;
    let cluster = s.control.deploy("shop", "memo", 0).await.unwrap();
    add_second(&s.control, None).await.unwrap();
    s.world.write(&cluster, "a").unwrap();
    let one = into_both(&s.control, &cluster).await.unwrap();
    let two = into_both(&s.control, &cluster).await.unwrap();
    s.world.write(&cluster, "b").unwrap();
    let other = into_both(&s.control, &cluster).await.unwrap();
    let local = one.copies.iter().find(|c| c.storage_name == "local").unwrap();
    s.world.fakes.storages.damage_shared_in("local", local.snapshot.as_ref().unwrap());

    let verify = async |backup: &Backup| {
        s.end(&requests::backups::verify(s.app(), &test_actor(), backup).await.unwrap())
            .await
            .status
    };
    assert_eq!(verify(&one).await, ExecutionStatus::Failed);
    for backup in [&one, &two] {
        let now = s.look(backup).await;
        assert_eq!((now.status, bad(&now)), (BackupStatus::Partial, vec!["local"]), "{now:?}");
        assert!(
            now.checks
                .iter()
                .any(|c| c.name == "verify" && !c.ok && c.detail.starts_with("local: ")),
            "{now:?}"
        );
    }
    assert_eq!(s.look(&other).await.status, BackupStatus::Completed, "it needs nothing of that");
    let (repository, _) =
        services::backups::good_copy(s.app(), &s.look(&two).await, None).await.unwrap();
    assert_eq!(repository.storage.name, "second", "no restore reads the damaged one");

    assert_eq!(s.copy(&one, "local").await.unwrap().status, ExecutionStatus::Succeeded);
    for backup in [&one, &two, &other] {
        let now = s.look(backup).await;
        assert_eq!((now.status, now.error.as_ref()), (BackupStatus::Completed, None), "{now:?}");
        assert_eq!(verify(&now).await, ExecutionStatus::Succeeded);
    }
    s.is_sound().await;
}
