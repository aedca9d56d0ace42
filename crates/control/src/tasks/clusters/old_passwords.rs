//! Removes the old password of a database user when the overlap of its rotation is over.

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
/// The pause after an operation that did not remove the password, so that such operations do not
/// fill the history.
const REPEAT_SECONDS: i64 = 600;

/// For a cluster, a user and the end of its overlap: when the next attempt is due.
#[derive(Default)]
pub struct RemovalRetries(HashMap<(ClusterId, String, Time), Time>);

pub async fn all(app: &App, attempts: &mut RemovalRetries) -> Result<()> {
    let now = app.now();
    attempts.0.retain(|_, due| *due > now);
    for topology in cached_clusters(app).await?.expected_running() {
        let cluster = &topology.cluster;
        for account in &topology.accounts.users {
            let user = &account.user;
            let Some(until) = user.old_password_until.filter(|until| *until <= now) else {
                continue;
            };
            let key = (cluster.id.clone(), user.name.clone(), until);
            if attempts.0.contains_key(&key) {
                continue;
            }
            let pause = match end_overlap(app, cluster, user).await {
                Ok(()) => REPEAT_SECONDS,
                // The cluster is busy, so the next run tries again.
                Err(e) if e.code == ErrorCode::OperationInProgress => 0,
                Err(e) => {
                    tracing::warn!(
                        "the old password of user {} of {} is removed later: {e}",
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

/// Submits the operation that removes the old password, unless the user's overlap has changed since
/// `user` was read.
async fn end_overlap(app: &App, cluster: &Cluster, user: &DbUser) -> Result<()> {
    let (state, _) = db_users::plan_change(app, cluster, &user.name, Change::EndOverlap).await?;
    if state.user.old_password_until != user.old_password_until {
        return Ok(());
    }
    submit_with_lock::<SetDbUser>(app, &Actor::mainstay(), cluster, &state, SetDbUser::LOCK)
        .await
        .map(drop)
}
