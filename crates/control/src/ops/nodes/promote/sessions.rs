//! Keeps open client sessions through a planned promotion, on all hosts.
//!
//! Nothing here fails a promotion: sessions that cannot be kept are closed.

use crate::App;
use futures::future::join_all;
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    ClusterId, HostId, Result,
    route::{MovedSessions, PasswordVerifiers},
};
use mainstay_rpc::verbs::{CountMovedSessions, GetSessionVerifiers, PauseSessions};

/// How long transactions under way are waited for. All other clients wait meanwhile.
const FOR_TRANSACTIONS_MS: u64 = 3_000;

/// Reads the password verifiers with which the gateways repeat the logins of the sessions that they
/// move. `None` if the sessions cannot be kept.
pub(super) async fn verifiers(app: &App, primary: NodePlan) -> Option<PasswordVerifiers> {
    ok_or_log(
        &primary.cluster.clone(),
        app.agent.call(&GetSessionVerifiers { plan: primary }).await,
    )?
}

/// Pauses the sessions on all reachable hosts. Returns these hosts for [`count`], or no host if the
/// call has failed on one of them.
pub(super) async fn pause(
    app: &App,
    cluster: &ClusterId,
    verifiers: PasswordVerifiers,
) -> Vec<Option<HostId>> {
    let hosts = app.agent.reachable_hosts();
    let verb =
        PauseSessions { cluster: cluster.clone(), verifiers, within_ms: FOR_TRANSACTIONS_MS };
    let answers = join_all(hosts.iter().map(|host| app.agent.on(host.as_ref()).call(&verb))).await;
    ok_or_log(cluster, answers.into_iter().collect::<Result<Vec<_>>>()).map_or(vec![], |_| hosts)
}

/// Adds up how many sessions the hosts have moved or closed. `None` unless all hosts report that.
pub(super) async fn count(
    app: &App,
    cluster: &ClusterId,
    hosts: &[Option<HostId>],
) -> Option<MovedSessions> {
    let verb = CountMovedSessions { cluster: cluster.clone() };
    let answers = join_all(hosts.iter().map(|host| app.agent.on(host.as_ref()).call(&verb))).await;
    let counts: Option<Vec<_>> =
        answers.into_iter().map(|answer| ok_or_log(cluster, answer).flatten()).collect();
    counts?.into_iter().reduce(MovedSessions::merge)
}

fn ok_or_log<T>(cluster: &ClusterId, answer: Result<T>) -> Option<T> {
    answer.inspect_err(|e| tracing::warn!(%cluster, error = %e, "open connections may not be kept through the promotion")).ok()
}
