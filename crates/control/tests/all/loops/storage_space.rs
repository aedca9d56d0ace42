//! Storages that are low on space or full: copies that fit are still written, and the credentials
//! can still be changed.

use crate::loops::{
    copies::{Fixture, age, partial, task},
    scenario::Shop,
};
use mainstay_control::{
    requests::{self, storages::Login},
    services,
};
use mainstay_drivers::storage::{BorgLocation, StorageLocation};
use mainstay_model::Secret;
use mainstay_world::project;

#[tokio::test]
async fn what_a_storage_missed_is_completed_where_there_is_room_for_it() {
    let fixture = Fixture::new().await;
    let backup = partial(&fixture.world, &fixture.control, Shop { engine: "memo", replicas: 0 })
        .await
        .unwrap();
    age(&fixture, &backup, 11).await;
    fixture.world.fakes.faults.switch("storage.full.second", true);
    assert_eq!(task(&fixture, &backup).await, (0, false), "a full one costs no try");
    fixture.world.fakes.faults.switch("storage.full.second", false);
    fixture.world.fakes.faults.switch("storage.low.second", true);
    assert_eq!(task(&fixture, &backup).await, (0, true), "it fails its check, and the copy fits");
}

#[tokio::test]
async fn a_full_storage_takes_another_login_and_no_new_backups() {
    let fixture = Fixture::new().await;
    let key = |n: u8| {
        Secret::new(format!(
            "-----BEGIN OPENSSH PRIVATE KEY-----\n{n}\n-----END OPENSSH PRIVATE KEY-----"
        ))
    };
    let place = |name: &str| {
        StorageLocation::Borg(BorgLocation {
            repository: format!("ssh://u@h/{name}"),
            host_key: Some("ssh-ed25519 AAAA".into()),
        })
    };
    let new = |name: &str| requests::storages::NewStorage {
        name: name.into(),
        place: place(name),
        region: None,
        secret: Some(key(1)),
        limits: Default::default(),
        offsite: None,
    };
    let project = project(fixture.app()).await.unwrap().id;
    let (row, _) = requests::storages::add(fixture.app(), &project, new("vault")).await.unwrap();
    for state in ["storage.low.vault", "storage.full.vault"] {
        fixture.world.fakes.faults.switch(state, true);
        let login = Login { secret: Some(key(2)), ..Login::default() };
        requests::storages::set_login(fixture.app(), &row, login).await.unwrap();
        fixture.world.fakes.faults.switch(state, false);
    }
    assert_eq!(
        services::storages::spec_with_credentials(&fixture.app().store, &row).await.unwrap().secret,
        Some(key(2))
    );
    fixture.world.fakes.faults.switch("storage.low.other", true);
    assert_eq!(
        requests::storages::add(fixture.app(), &project, new("other")).await.unwrap_err().code,
        "storage_unwell"
    );
}
