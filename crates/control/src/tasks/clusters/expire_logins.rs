//! Disables a database user that has expired, and removes a user's old password when the overlap of
//! its rotation is over.

use crate::{
    Actor, App,
    ops::clusters::set_db_user::{Change, SetDbUser},
    requests::{clusters::db_users, submit::submit_with_lock},
    services::clusters::topology::cached_clusters,
};
use mainstay_model::{
    ClusterId, ErrorCode, Result, Time, cluster::Cluster, db_user::DbUser, error::sanitize,
};
use mainstay_operations::Operation;
use std::collections::HashMap;

/// The pause after a refusal, for example while a host does not answer.
const RETRY_SECONDS: i64 = 30;
/// The pause after an operation that did not make its change, so that such operations do not
/// fill the history.
const REPEAT_SECONDS: i64 = 600;

/// For a cluster, a user and the time at which its change became due: when the next attempt is.
#[derive(Default)]
pub struct Retries(HashMap<(ClusterId, String, Time), Time>);

pub async fn all(app: &App, attempts: &mut Retries) -> Result<()> {
    let now = app.now();
    attempts.0.retain(|_, due| *due > now);
    for topology in cached_clusters(app).await?.expected_running() {
        let cluster = &topology.cluster;
        for account in &topology.accounts.users {
            let user = &account.user;
            let Some((change, since)) = due_change(user, now) else { continue };
            let key = (cluster.id.clone(), user.name.clone(), since);
            if attempts.0.contains_key(&key) {
                continue;
            }
            let pause = match submit_change(app, cluster, user, change).await {
                Ok(()) => REPEAT_SECONDS,
                // The cluster is busy, so the next run tries again.
                Err(e) if e.code == ErrorCode::OperationInProgress => 0,
                Err(e) => {
                    tracing::warn!(
                        "the expired password of user {} of {} is ended later: {e}",
                        sanitize(&user.name),
                        cluster.name
                    );
                    RETRY_SECONDS
                }
            };
            attempts.0.insert(key, now.plus_seconds(pause));
        }
    }
    Ok(())
}

/// Returns the change that the user needs now, and since when it does.
fn due_change(user: &DbUser, now: Time) -> Option<(Change, Time)> {
    let expiry = user.expires_at.filter(|_| !user.disabled).map(|at| (Change::Disable, at));
    let overlap_end = user.old_password_until.map(|until| (Change::EndOverlap, until));
    expiry.into_iter().chain(overlap_end).find(|(_, since)| *since <= now)
}

/// Submits the operation, unless the user's expiry or overlap has changed since `user` was read.
async fn submit_change(app: &App, cluster: &Cluster, user: &DbUser, change: Change) -> Result<()> {
    let (state, _) = db_users::plan_change(app, cluster, &user.name, change).await?;
    let now = app.now();
    if due_change(&state.user, now) != due_change(user, now) {
        return Ok(());
    }
    submit_with_lock::<SetDbUser>(app, &Actor::mainstay(), cluster, &state, SetDbUser::LOCK)
        .await
        .map(drop)
}
