//! `mainstay status`: an overview of clusters, alerts and operations.

use crate::{
    exit::Outcome,
    output::{Show, cell, clean, table},
    session::Session,
};
use mainstay_api_types::{Alert, Cluster, Operation, PublicCertificate, routes};
use serde::Serialize;

#[derive(Serialize)]
struct Overview {
    clusters: Vec<Cluster>,
    alerts: Vec<Alert>,
    /// The operations that are in progress or wait for a decision.
    operations: Vec<Operation>,
    #[serde(skip_serializing_if = "Option::is_none")]
    public_certificate: Option<PublicCertificate>,
    /// A sentence for each host on which a gateway of another version runs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    old_gateways: Vec<String>,
}

pub(crate) async fn run(session: &Session) -> Outcome<()> {
    let clusters = session.list(routes::list_clusters()).await?;
    let alerts = session.list(routes::list_alerts().with_query(&[("state", "open")])).await?;
    let mut operations = vec![];
    for status in ["stuck", "unwinding", "running", "queued"] {
        operations.extend(
            session.list(routes::list_operations().with_query(&[("status", status)])).await?,
        );
    }
    let public_certificate = session.get(routes::show_acme()).await?.certificate;
    let hosts = session.list(routes::list_hosts()).await?;
    let old_gateways = hosts
        .iter()
        .filter_map(|host| Some(host.gateway.as_ref()?.advice(&host.name)?.text))
        .collect();
    session.show(&Overview { clusters, alerts, operations, public_certificate, old_gateways })
}

impl Show for Overview {
    fn to_text(&self) -> String {
        let operations = if self.operations.is_empty() {
            "no operations in progress".into()
        } else {
            table(&self.operations)
        };
        let mut parts = vec![table(&self.clusters), table(&self.alerts), operations];
        let maintenance: Vec<String> =
            self.clusters.iter().flat_map(super::maintenance::status_lines).collect();
        parts.extend((!maintenance.is_empty()).then(|| maintenance.join("\n")));
        parts.extend(
            self.public_certificate.as_ref().map(|certificate| cell(&certificate.sentence)),
        );
        parts.extend(self.old_gateways.iter().map(|message| clean(message)));
        parts.push("to see what is missing for production: mainstay doctor".into());
        parts.join("\n\n")
    }
}
