//! Makes sure that a migration's calls reach the database that they mean.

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

/// Makes a database that has kept its name the one in the cluster's URL, unless it is a further
/// one. An application would otherwise find an empty database there, and offer its installer.
pub(super) async fn put_database_in_url(app: &App, tx: &mut Tx, state: &mut State) -> Result<()> {
    if state.database.is_none() || state.options.database.is_some() {
        return Ok(());
    }
    let mut accounts = store::accounts::get(tx, app.store.sealer(), &state.cluster).await?;
    accounts.user.database.clone_from(&state.database);
    store::accounts::put(tx, app.store.sealer(), &state.cluster, &accounts).await?;
    state.database = None;
    Ok(())
}
