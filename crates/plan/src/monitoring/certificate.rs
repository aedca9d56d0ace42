//! Alerts before Mainstay's own HTTPS certificate expires.

use mainstay_model::{
    ProjectId, Time,
    alert::{AlertCondition, AlertKind},
};
use std::path::PathBuf;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    pub until: Time,
    /// `None` if Mainstay generates the certificate at each start.
    pub file: Option<PathBuf>,
}

/// Returns a condition if the certificate expires within `days`.
pub fn expiring(
    certificate: &Certificate,
    project: &ProjectId,
    days: u64,
    now: Time,
) -> Option<AlertCondition> {
    let until = certificate.until;
    if now.plus_days(days.cast_signed()) < until {
        return None;
    }
    let ends = if until <= now { "expired" } else { "expires" };
    let advice = match &certificate.file {
        Some(file) => format!("put a new one into {} and restart Mainstay", file.display()),
        None => "restart Mainstay to create a new one".into(),
    };
    Some(AlertCondition {
        project: project.clone(),
        kind: AlertKind::CertificateExpiring,
        object_kind: "certificate".into(),
        object: "https".into(),
        object_name: "HTTPS certificate".into(),
        cluster: None,
        cluster_name: None,
        clusters: vec![],
        sentence: format!(
            "the HTTPS certificate of Mainstay {ends} at {until}; browsers and the command line \
             do not connect with an expired certificate. To renew it, {advice} (`mainstay down`, \
             then `mainstay up`); the databases keep running"
        ),
        actions: vec![],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_weeks_before_its_end() {
        let until = Time::parse("2026-11-30T00:00:00Z").unwrap();
        let certificate = Certificate { until, file: Some("/etc/tls/cert.pem".into()) };
        let said = |days: i64| {
            expiring(&certificate, &ProjectId::new(), 14, until.plus_days(-days))
                .map(|c| c.sentence)
        };
        assert_eq!(said(15), None);
        assert!(said(14).unwrap().contains("expires at 2026-11-30"));
        assert!(said(0).unwrap().contains("expired"));
        assert!(said(1).unwrap().contains("/etc/tls/cert.pem"));
        let own = Certificate { file: None, ..certificate.clone() };
        assert!(
            expiring(&own, &ProjectId::new(), 14, until)
                .unwrap()
                .sentence
                .contains("create a new one")
        );
    }
}
