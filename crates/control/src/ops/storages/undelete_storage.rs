//! Recover deleted or overwritten objects in a versioned bucket. A storage that showed the bucket
//! as of an earlier time becomes an ordinary one.

use crate::{App, app::act, plan::storages::place, state::storages};
use mainstay_drivers::versions::Undeleted;
use mainstay_model::{Error, ErrorCode, Result, StorageId, Time, output};
use mainstay_operations::{Cx, Operation, Tx, steps};
use mainstay_rpc::verbs::UndeleteObjects;
use mainstay_store::{self as store, storages::StorageRow};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub storage: StorageId,
    pub as_of: Time,
    pub done: Undeleted,
}

steps! {
    Undelete = effect("undelete", "Make the old versions current again", no_undo("what came back stays")),
    Reopen = db("reopen", "Use the bucket as it is now", no_undo("it is the last step")),
}

pub struct UndeleteStorage;

impl Operation for UndeleteStorage {
    type World = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "undelete_storage";

    async fn effect(&self, Effect::Undelete: Effect, cx: &Cx<App>, s: &mut State) -> Result<()> {
        undelete(cx, s).await
    }

    async fn db(&self, Db::Reopen: Db, _: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        reopen(tx, s).await
    }

    fn output(&self, s: &State) -> impl Serialize {
        output::StorageUndeleted {
            storage: s.storage.clone(),
            as_of: s.as_of,
            objects: s.done.objects,
        }
    }
}

async fn undelete(cx: &Cx<App>, s: &mut State) -> Result<()> {
    let row = store::storages::get(&mut *cx.world.store.read().await?, &s.storage).await?;
    s.done = act(
        cx,
        UndeleteObjects { storage: storages::spec(&cx.world.store, &row).await?, as_of: s.as_of },
    )
    .await?;
    if s.done.skipped.is_empty() {
        return Ok(());
    }
    let message = format!(
        "new repositories were made in {} after the deletion, so the old ones there can only be read with `mainstay recover --as-of`; \
         {} objects of other repositories came back",
        s.done.skipped.join(", "),
        s.done.objects
    );
    Err(Error::failed(ErrorCode::StorageRefused, message))
}

/// Also the other editions in the same place. Without a last check, the next one is due at once.
async fn reopen(tx: &mut Tx, s: &State) -> Result<()> {
    let row = store::storages::get(tx, &s.storage).await?;
    let place = serde_json::to_value(place::place_of(&row)?.at(None)?).map_err(Error::internal)?;
    for other in store::storages::list(tx, &row.project)
        .await?
        .into_iter()
        .filter(|other| other.place == row.place)
    {
        store::storages::update(
            tx,
            &StorageRow { place: place.clone(), last_check: None, ..other },
        )
        .await?;
    }
    Ok(())
}
