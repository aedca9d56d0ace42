//! Backups that share data in a storage share its damage, and its repair.

use crate::loops::copies::{Fixture, add_second, into_both};
use mainstay_control::{requests, services};
use mainstay_model::backup::{Backup, BackupStatus};
use mainstay_operations::ExecutionStatus;
use mainstay_world::test_actor;

fn bad_copies(backup: &Backup) -> Vec<&str> {
    backup.copies.iter().filter(|c| !c.is_good()).map(|c| c.storage_name.as_str()).collect()
}

#[tokio::test]
async fn damage_found_for_one_is_told_of_all_that_need_the_data() {
    let fixture = Fixture::new().await;
    let cluster = fixture.control.deploy("shop", "memo", 0).await.unwrap();
    add_second(&fixture.control, None).await.unwrap();
    fixture.world.write(&cluster, "a").unwrap();
    let one = into_both(&fixture.control, &cluster).await.unwrap();
    let two = into_both(&fixture.control, &cluster).await.unwrap();
    fixture.world.write(&cluster, "b").unwrap();
    let other = into_both(&fixture.control, &cluster).await.unwrap();
    let local = one.copies.iter().find(|c| c.storage_name == "local").unwrap();
    fixture.world.fakes.storages.damage_shared_in("local", local.snapshot.as_ref().unwrap());

    let verify = async |backup: &Backup| {
        fixture
            .end(&requests::backups::verify(fixture.app(), &test_actor(), backup).await.unwrap())
            .await
            .status
    };
    assert_eq!(verify(&one).await, ExecutionStatus::Failed);
    for backup in [&one, &two] {
        let now = fixture.reload(backup).await;
        assert_eq!(
            (now.status, bad_copies(&now)),
            (BackupStatus::Partial, vec!["local"]),
            "{now:?}"
        );
        assert!(
            now.checks
                .iter()
                .any(|c| c.name == "verify" && !c.ok && c.detail.starts_with("local: ")),
            "{now:?}"
        );
    }
    assert_eq!(
        fixture.reload(&other).await.status,
        BackupStatus::Completed,
        "it needs nothing of that"
    );
    let (repository, _) =
        services::backups::good_copy(fixture.app(), &fixture.reload(&two).await, None)
            .await
            .unwrap();
    assert_eq!(repository.storage.name, "second", "no restore reads the damaged one");

    assert_eq!(fixture.copy(&one, "local").await.unwrap().status, ExecutionStatus::Succeeded);
    for backup in [&one, &two, &other] {
        let now = fixture.reload(backup).await;
        assert_eq!((now.status, now.error.as_ref()), (BackupStatus::Completed, None), "{now:?}");
        assert_eq!(verify(&now).await, ExecutionStatus::Succeeded);
    }
    fixture.assert_invariants().await;
}
