//! Recover deleted or overwritten objects in a versioned bucket. A storage that showed the bucket
//! as of an earlier time becomes an ordinary one.

use crate::{
    App,
    app::call_agent,
    plan::storages::location,
    services::{
        backups::damage::{self, Scrub, SnapshotFilter},
        storages,
    },
};
use mainstay_drivers::{object_versions::UndeleteReport, storage::ScrubDepth};
use mainstay_model::{Error, ErrorCode, Result, StorageId, Time, output, text::pluralize};
use mainstay_operations::{Operation, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::UndeleteObjects;
use mainstay_store::{self as store, storages::StorageRow};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub storage: StorageId,
    /// The time whose versions of the objects become current again.
    pub as_of: Time,
    pub done: UndeleteReport,
}

steps! {
    Undelete = effect("undelete", "Make the old versions current again", no_undo("what came back stays")),
    Reopen = db("reopen", "Use the bucket as it is now", no_undo("it is the last step")),
}

pub struct UndeleteStorage;

impl Operation for UndeleteStorage {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "undelete_storage";
    const WORDING: Wording =
        Wording::new("Undelete backups", "could not get the deleted backups back")
            .named("undelete backups");

    async fn effect(
        &self,
        Effect::Undelete: Effect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        undelete(cx, state).await
    }

    async fn db(
        &self,
        Db::Reopen: Db,
        _: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        reopen(tx, state).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::StorageUndeleted {
            storage: state.storage.clone(),
            as_of: state.as_of,
            objects: state.done.objects,
        }
    }
}

/// Brings the objects back, and reads again what counted as damaged. Fails at the end if a
/// repository was skipped because a new one has taken its place.
async fn undelete(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let row = cx.app.storage(&state.storage).await?;
    state.done = call_agent(
        cx,
        UndeleteObjects {
            storage: storages::spec_with_credentials(&cx.app.store, &row).await?,
            as_of: state.as_of,
        },
    )
    .await?;
    if let Err(e) = recheck(cx, &row).await {
        if cx.is_cancelled() {
            return Err(e);
        }
        tracing::warn!(
            inside = e.internal_detail,
            "backups in storage {} count as damaged until they are verified: {e}",
            row.name
        );
    }
    if state.done.skipped.is_empty() {
        return Ok(());
    }
    let message = format!(
        "new repositories were made in {} after the deletion, so the old ones there can only be read with `mainstay recover --as-of`; \
         {} of other repositories came back",
        state.done.skipped.join(", "),
        pluralize(state.done.objects, "object")
    );
    Err(Error::failed(ErrorCode::StorageRefused, message))
}

/// Reads the backups and the WAL that were found damaged or missing, so that they count again.
async fn recheck(cx: &StepContext<App>, row: &StorageRow) -> Result<()> {
    let app = &cx.app;
    let mut clusters = app.live_clusters().await?;
    clusters.extend(store::clusters::in_bin(&mut *app.store.read().await?).await?);
    for cluster in clusters.iter().filter(|cluster| cluster.project == row.project) {
        let filter = SnapshotFilter::Damaged;
        if damage::snapshots_in_storage(app, &cluster.id, &row.id, filter).await?.is_empty() {
            continue;
        }
        let scrub = Scrub::new(app, &cluster.id, &row.id, filter, ScrubDepth::Data).await?;
        let report = call_agent(cx, scrub.verb.clone()).await?;
        scrub.record(app, &report).await?;
    }
    Ok(())
}

/// Removes the `as_of` time from the storage and from its other editions in the same place, so that
/// they show the bucket as it is now. Their last health check is cleared, so that the next one is
/// due at once. Each change of a storage's key begins a new *edition*.
async fn reopen(tx: &mut Tx, state: &State) -> Result<()> {
    let row = store::storages::get(tx, &state.storage).await?;
    let place = serde_json::to_value(location::location_of(&row)?.with_as_of(None)?)
        .map_err(Error::internal)?;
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
