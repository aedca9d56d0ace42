//! Keeps track of a migration's target: the primary that gets the data, and the database in the
//! cluster's URL.

use super::state::State;
use crate::App;
use mainstay_model::{Error, ErrorCode, Result};
use mainstay_operations::Tx;
use mainstay_store as store;

/// Fails if another node has taken over, as it may lack the last rows that were copied.
pub(super) async fn require_same_primary(app: &App, state: &State) -> Result<()> {
    if state.closes_cluster() {
        return Ok(());
    }
    let cluster = app.cluster(&state.cluster).await?;
    if cluster.primary == state.serving_primary {
        return Ok(());
    }
    let message = format!(
        "another node has become the primary of {} during the migration; start the migration again",
        cluster.name
    );
    Err(Error::conflict(ErrorCode::FailedOver, message))
}

/// If the data went into a database with the name of the source's, puts that database into the
/// cluster's URL. An application would otherwise find an empty database at the URL. The URL does
/// not change if the user has chosen the database (`options.database`).
pub(super) async fn put_database_in_url(app: &App, tx: &mut Tx, state: &mut State) -> Result<()> {
    if state.database.is_none() || state.options.database.is_some() {
        return Ok(());
    }
    let mut accounts = store::accounts::get(tx, app.store.sealer(), &state.cluster).await?;
    accounts.user.database.clone_from(&state.database);
    store::accounts::put(tx, app.store.sealer(), &state.cluster, &accounts).await?;
    // `None` stands for the database in the cluster's URL.
    state.database = None;
    Ok(())
}
