//! Asks the gateways of all hosts about the clients of a cluster, and whether they require TLS.

use crate::{App, plan::monitoring::connections::HostConnections, services::hosts};
use futures::future::join_all;
use mainstay_model::{ActionKind, ClusterId, Error, ErrorCode, Message, Result, cluster::Cluster};
use mainstay_rpc::{
    Verb,
    verbs::{ListConnections, ListRouteStatuses},
};

/// Sends the verb to all hosts, and returns each host's name with its reply.
async fn call_all_hosts<V: Verb>(app: &App, verb: &V) -> Result<Vec<(String, Result<V::Reply>)>> {
    let hosts = hosts::all(app).await?;
    let keys: Vec<_> = hosts.iter().map(|host| host.id_unless_first()).collect();
    let replies = join_all(keys.iter().map(|key| app.agent.on(key.as_ref()).call(verb))).await;
    Ok(hosts.into_iter().map(|host| host.name).zip(replies).collect())
}

/// Returns the cluster's client connections on each host that answers, and a warning for each other
/// host.
pub async fn connections(
    app: &App,
    cluster: &ClusterId,
) -> Result<(Vec<HostConnections>, Vec<String>)> {
    let mut reports = vec![];
    let mut warnings = vec![];
    for (host, reply) in call_all_hosts(app, &ListConnections { cluster: cluster.clone() }).await? {
        match reply {
            Ok(report) => reports.push((host, report)),
            Err(e) => warnings.push(format!(
                "the clients that connect through host {host} are unknown: {}",
                e.message
            )),
        }
    }
    Ok((reports, warnings))
}

/// Checks that every host's gateway has a certificate, as requiring TLS would otherwise shut all
/// clients out. Unreachable hosts are skipped: they get the requirement when they are back.
pub async fn require_tls_support(app: &App, cluster: &ClusterId) -> Result<()> {
    for (host, reply) in call_all_hosts(app, &ListConnections { cluster: cluster.clone() }).await? {
        let problem = match reply {
            Ok(report) if report.has_certificate => continue,
            Ok(_) => Error::conflict(
                ErrorCode::NoCertificate,
                "its gateway has no certificate; agent/gateway.log in its data directory says why",
            ),
            Err(e) if e.code == ErrorCode::AgentUnreachable => continue,
            Err(e) => e,
        };
        return Err(problem.context(format!("TLS cannot be required on host {host}")));
    }
    Ok(())
}

/// If the cluster requires TLS, returns a warning for each host that does not confirm that it
/// refuses plain text. A host without the cluster's endpoints accepts no clients and gets no
/// warning.
pub async fn tls_warnings(app: &App, cluster: &Cluster) -> Result<Vec<Message>> {
    if !cluster.setup.require_tls || cluster.deleted_at.is_some() {
        return Ok(vec![]);
    }
    let name = &cluster.name;
    let mut gaps = vec![];
    let all = hosts::all(app).await?;
    let replies =
        join_all(all.iter().map(|host| hosts::polling::routes(app, host.id_unless_first()))).await;
    for (host, reply) in all.iter().map(|host| &host.name).zip(replies) {
        match reply {
            Ok(routes)
                if routes.clusters.get(&cluster.id).is_none_or(|status| status.require_tls) => {}
            Ok(_) => {
                let require = ActionKind::RequireTls.on(name);
                let gap =
                    format!("host {host} still accepts clients without TLS; run {require} again");
                gaps.push(Message::new(gap, [require]));
            }
            Err(e) => {
                let unknown =
                    format!("it is unknown whether host {host} refuses clients without TLS");
                gaps.push(e.context(unknown).into());
            }
        }
    }
    Ok(gaps)
}

/// Fails if a host that answers cannot open one of the cluster's endpoints.
pub async fn confirm_listening(app: &App, cluster: &ClusterId) -> Result<()> {
    for (host, reply) in call_all_hosts(app, &ListRouteStatuses {}).await? {
        let status = match reply {
            Ok(mut statuses) => statuses.remove(cluster.as_str()).unwrap_or_default(),
            Err(e) if e.code == ErrorCode::AgentUnreachable => continue,
            Err(e) => return Err(e),
        };
        if let Some(problem) = status.problem {
            let message = format!("clients cannot reach this cluster on host {host}: {problem}");
            return Err(Error::conflict(ErrorCode::EndpointUnavailable, message));
        }
    }
    Ok(())
}
