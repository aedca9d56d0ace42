//! `mainstay status`: an overview of clusters, alerts and operations.

use crate::{
    exit::{Exit, Outcome},
    output::{Row, Show, cell, clean, grid},
    session::Session,
};
use mainstay_api_types::{Alert, Cluster, Operation, PublicCertificate, routes};
use mainstay_model::OptionalExtension;
use serde::Serialize;

#[derive(Serialize)]
struct Overview {
    clusters: Vec<Cluster>,
    alerts: Vec<Alert>,
    /// Those under way, and those that wait for a decision.
    operations: Vec<Operation>,
    #[serde(skip_serializing_if = "Option::is_none")]
    public_certificate: Option<PublicCertificate>,
    /// A sentence for each host on which a gateway of another version runs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    old_gateways: Vec<String>,
}

pub(crate) async fn run(s: &Session) -> Outcome {
    let clusters = s.list(routes::list_clusters()).await?;
    let alerts = s.list(routes::list_alerts().with_query(&[("state", "open")])).await?;
    let mut operations = vec![];
    for status in ["stuck", "unwinding", "running", "queued"] {
        operations
            .extend(s.list(routes::list_operations().with_query(&[("status", status)])).await?);
    }
    // An older server does not have this route.
    let acme = s.heard(s.client.send(&routes::show_acme()).await.optional())?;
    let public_certificate = acme.and_then(|acme| acme.certificate);
    let hosts = s.heard(s.client.all(&routes::list_hosts()).await.optional())?.unwrap_or_default();
    let old_gateways =
        hosts.iter().filter_map(|host| host.gateway.as_ref()?.advice(&host.name)).collect();
    s.show(&Overview { clusters, alerts, operations, public_certificate, old_gateways })?;
    Ok(Exit::Done)
}

fn part<T: Row>(rows: &[T]) -> String {
    if rows.is_empty() { T::NONE.into() } else { grid(T::HEADER, rows.iter().map(Row::cells)) }
}

impl Show for Overview {
    fn people(&self) -> String {
        let operations = if self.operations.is_empty() {
            "no operations in progress".into()
        } else {
            part(&self.operations)
        };
        let mut parts = vec![part(&self.clusters), part(&self.alerts), operations];
        let maintenance: Vec<String> =
            self.clusters.iter().flat_map(super::maintenance::status_lines).collect();
        parts.extend((!maintenance.is_empty()).then(|| maintenance.join("\n")));
        parts.extend(
            self.public_certificate.as_ref().map(|certificate| cell(&certificate.sentence)),
        );
        parts.extend(self.old_gateways.iter().map(|sentence| clean(sentence)));
        parts.push("to see what is missing for production: mainstay doctor".into());
        parts.join("\n\n")
    }
}
