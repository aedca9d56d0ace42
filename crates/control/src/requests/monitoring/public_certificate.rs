//! Records and shows the state of the certificate of `mainstay up --acme`.

use crate::{App, plan::monitoring::public_certificate::PublicCertificate, requests::call::Call};
use mainstay_api_types as dto;
use mainstay_model::{AuditEntry, AuditResult, Result};
use mainstay_store as store;
use serde_json::json;

/// `None` without `--acme`.
pub fn show(app: &App) -> Option<PublicCertificate> {
    app.public_certificate.lock().clone()
}

pub async fn show_acme(call: Call) -> Result<dto::Acme> {
    let now = call.app.now();
    let certificate = show(&call.app).map(|current| dto::PublicCertificate {
        valid: current.is_valid(now),
        sentence: current.sentence(now),
        name: current.name,
        ca: current.ca,
        expires_at: current.until,
        next_order_at: current.next_order,
        failure: current.failure,
    });
    Ok(dto::Acme { certificate })
}

pub fn report(app: &App, certificate: PublicCertificate) {
    *app.public_certificate.lock() = Some(certificate);
}

/// Writes the result of an order that has just ended into the audit log.
pub async fn audit_order(app: &App, certificate: &PublicCertificate) -> Result<()> {
    let (action, result) = match certificate.failure {
        None => ("certificateIssued", AuditResult::Done),
        Some(_) => ("certificateOrderFailed", AuditResult::Failed),
    };
    let now = app.now();
    let detail = json!({ "ca": certificate.ca, "sentence": certificate.sentence(now) });
    let entry = AuditEntry {
        object_kind: "certificate".into(),
        object_name: Some(certificate.name.clone()),
        result,
        ..AuditEntry::new(now, action, detail)
    };
    let mut tx = app.store.begin_write().await?;
    store::audit::append(&mut tx, &entry).await?;
    store::commit(tx).await
}
