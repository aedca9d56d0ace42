//! Changes are listed and searched, and one is undone exactly once.

use crate::loops::{
    pitr::stored,
    scenario::{Scenario, Shop, check_failed},
};
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    ops::restores::{undo_change::UndoChange, undo_drop::UndoDrop},
    requests::{
        call::{Call, Query},
        restores::{changes::list_changes, undo_change::undo_change},
    },
};
use mainstay_model::{ErrorCode, ErrorKind, OperationId, Result, wal::WalPart};
use mainstay_operations::Operation;
use mainstay_store as store;
use mainstay_world::{ControlPlane, World, call, cluster, set_pitr, start, topology};

async fn list(app: &App, pairs: &[(&str, &str)]) -> Result<dto::ChangeList> {
    let query = Query(pairs.iter().map(|&(key, value)| (key.into(), value.into())).collect());
    list_changes(Call { query, ..call(app).await? }, "shop".into()).await
}

async fn undo(app: &App, id: &str) -> Result<OperationId> {
    start(undo_change(call(app).await?, id.into(), dto::UndoChange::default())).await
}

/// Undoes the statement `delete k` or `drop k`. The table `k` has the row `k1`.
#[derive(Clone)]
pub struct Undo(pub Shop, pub &'static str);

#[async_trait(?Send)]
impl Scenario for Undo {
    fn kind(&self) -> &'static str {
        if self.1 == "drop k" { UndoDrop::KIND } else { UndoChange::KIND }
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        let (shop, _) = self.0.open(world, control).await?;
        let on = dto::SetPointInTime { on: true, ..Default::default() };
        control.await_success(&set_pitr(&control.app, &shop, &on).await?).await?;
        stored(&control.app).await?;
        for row in ["k1", self.1, "later"] {
            world.write(&shop, row)?;
        }
        stored(&control.app).await
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        undo(app, &list(app, &[]).await?.items[0].id).await
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let rows = world.rows(&topology(app, "shop").await?.primary()?.id);
        let added = rows.iter().filter(|row| row.starts_with("undo k")).count();
        let is_marked = list(app, &[]).await?.items[0].undone_by.is_some();
        if added == usize::from(succeeded) && is_marked == succeeded {
            Ok(())
        } else {
            check_failed(format!("succeeded {succeeded}, marked {is_marked}: {rows:?}"))
        }
    }
}

#[tokio::test]
async fn a_search_finds_small_changes_page_by_page_and_an_undo_runs_once() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let app = &control.app;
    world.clients.set_idle(true);
    Undo(Shop { engine: "ledger", replicas: 0 }, "delete k")
        .prepare(&world, &control)
        .await
        .unwrap();
    let shop = cluster(app, "shop").await.unwrap();
    for table in ["k", "m", "k"] {
        world.write(&shop, &format!("insert {table}")).unwrap();
        stored(app).await.unwrap();
    }
    let notable = list(app, &[]).await.unwrap();
    assert_eq!((notable.items.len(), notable.unread.len()), (1, 0), "{notable:?}");
    let first = list(app, &[("table", "k"), ("limit", "2")]).await.unwrap();
    let rest =
        list(app, &[("table", "k"), ("cursor", first.next.as_ref().unwrap())]).await.unwrap();
    let summaries = Vec::from_iter(first.items.iter().chain(&rest.items).map(|c| &c.summary[..8]));
    assert_eq!((summaries, rest.next), (vec!["inserted", "inserted", "deleted "], None));

    let id = &notable.items[0].id;
    assert_eq!(&rest.items[0].id, id);
    control.await_success(&undo(app, id).await.unwrap()).await.unwrap();
    assert_eq!(undo(app, id).await.unwrap_err().code, ErrorCode::AlreadyUndone);
    assert_eq!(undo(app, "ch_unknown").await.unwrap_err().kind, ErrorKind::NotFound);
}

#[tokio::test]
async fn a_full_disk_or_a_gap_refuses_the_undo_and_changes_nothing() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let app = &control.app;
    world.clients.set_idle(true);
    let scenario = Undo(Shop { engine: "ledger", replicas: 0 }, "delete k");
    scenario.prepare(&world, &control).await.unwrap();
    let id = list(app, &[]).await.unwrap().items.remove(0).id;

    world.fakes.runtime.set_disk_free(0);
    assert_eq!(undo(app, &id).await.unwrap_err().kind, ErrorKind::NoSpace);
    world.fakes.runtime.set_disk_free(100 << 30);

    let shop = cluster(app, "shop").await.unwrap();
    let mut tx = app.store.begin_write().await.unwrap();
    for part in store::wal::parts(&mut tx, &shop.id).await.unwrap() {
        let damaged = WalPart { damage: Some("a file is missing".into()), ..part };
        store::wal::put_part(&mut tx, &damaged).await.unwrap();
    }
    store::commit(tx).await.unwrap();
    let refusal = undo(app, &id).await.unwrap_err();
    assert!(refusal.message.contains(&format!("before change {id}")), "{refusal:?}");
    assert!(list(app, &[]).await.unwrap().items[0].cannot_undo.is_some());
    scenario.check(&world, app, false).await.unwrap();
}
