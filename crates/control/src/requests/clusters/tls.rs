//! Whether the endpoints of a cluster require TLS, and who connects without it.

use crate::{
    Actor, App,
    ops::clusters::set_tls,
    plan::monitoring::connections::plain_text_clients,
    requests::submit::submit,
    services::clusters::{gateways, require_not_deleted},
};
use mainstay_model::{
    Error, ErrorCode, Message, OperationId, Result, cluster::Cluster, connection::PlainTextClient,
};

pub struct TlsView {
    /// A sentence for each host that does not confirm that it requires TLS, although the cluster
    /// does.
    pub gaps: Vec<Message>,
    pub plain_text_clients: Vec<PlainTextClient>,
    /// A sentence for each host whose clients are unknown.
    pub left_out: Vec<String>,
}

pub async fn show(app: &App, cluster: &Cluster) -> Result<TlsView> {
    require_endpoints(cluster)?;
    let (reports, left_out) = gateways::connections(app, &cluster.id).await?;
    let gaps = gateways::tls_warnings(app, cluster).await?;
    Ok(TlsView { gaps, plain_text_clients: plain_text_clients(&reports, app.now()), left_out })
}

pub async fn validate_change(app: &App, cluster: &Cluster, require_tls: bool) -> Result<()> {
    require_not_deleted(cluster)?;
    require_endpoints(cluster)?;
    if require_tls { gateways::require_tls_support(app, &cluster.id).await } else { Ok(()) }
}

pub async fn set(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    require_tls: bool,
) -> Result<OperationId> {
    validate_change(app, cluster, require_tls).await?;
    let state = set_tls::State {
        cluster: cluster.id.clone(),
        require_tls,
        before: cluster.setup.require_tls,
    };
    submit::<set_tls::SetTls>(app, by, cluster, &state).await
}

pub(crate) fn require_endpoints(cluster: &Cluster) -> Result<()> {
    if cluster.setup.attached {
        let sentence = format!(
            "cluster {} is attached: its clients do not connect through Mainstay, which can neither see them nor require TLS of them",
            cluster.name
        );
        return Err(Error::conflict(ErrorCode::Attached, sentence));
    }
    Ok(())
}
