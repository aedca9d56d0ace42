//! The in-memory cache of clusters that background tasks read matches the store.

use mainstay_control::services::clusters::topology::{self, Topology, cached_clusters};
use mainstay_model::{Secret, credentials::Accounts};
use mainstay_store as store;
use mainstay_world::World;
use std::sync::Arc;

#[tokio::test]
async fn it_follows_every_change_and_reads_nothing_else_again() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let app = &control.app;
    let quiet = control.deploy("quiet", "memo", 0).await.unwrap();
    let first = cached_clusters(app).await.unwrap();
    let shop = control.deploy("shop", "memo", 1).await.unwrap();
    let stored = topology::load(app, &shop.id).await.unwrap();
    let second = cached_clusters(app).await.unwrap();
    assert!(second.get(&shop.id) == Some(&stored));
    assert!(second.nodes_version > first.nodes_version);
    let is_same = |known: &Arc<Topology>| first.all().any(|before| Arc::ptr_eq(before, known));
    assert!(second.all().all(|known| is_same(known) == (known.cluster.id == quiet.id)));

    let accounts = Accounts { replication: Secret::new("another"), ..stored.accounts };
    let mut tx = app.store.begin_write().await.unwrap();
    store::accounts::put(&mut tx, app.store.sealer(), &shop.id, &accounts).await.unwrap();
    store::commit(tx).await.unwrap();
    let third = cached_clusters(app).await.unwrap();
    assert!(third.get(&shop.id).unwrap().accounts == accounts);
    assert!(third.nodes_version == second.nodes_version);

    let mut tx = app.store.begin_write().await.unwrap();
    store::clusters::update(
        &mut tx,
        &mainstay_model::cluster::Cluster { deleted_at: Some(app.now()), ..stored.cluster },
    )
    .await
    .unwrap();
    store::commit(tx).await.unwrap();
    assert_eq!(
        Vec::from_iter(
            cached_clusters(app).await.unwrap().clusters().map(|cluster| cluster.id.clone())
        ),
        [quiet.id]
    );
}
