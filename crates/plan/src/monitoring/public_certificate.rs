//! The state of the certificate of `mainstay up --acme`, in words and as an alert.

use mainstay_model::{
    ProjectId, Time,
    alert::{AlertCondition, AlertKind},
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicCertificate {
    pub name: String,
    /// The host of the ACME directory.
    pub ca: String,
    /// `None` until a certificate was issued.
    pub until: Option<Time>,
    pub next_order: Time,
    /// Why the last order failed, and what to do.
    pub failure: Option<String>,
}

impl PublicCertificate {
    pub fn is_valid(&self, now: Time) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    pub fn sentence(&self, now: Time) -> String {
        let PublicCertificate { name, ca, next_order, .. } = self;
        let own = "Mainstay uses the certificate of its own CA, which browsers do not trust";
        let present = match self.until {
            Some(until) if now < until => {
                format!("The public certificate for {name} is valid until {until}.")
            }
            Some(until) => format!("The public certificate for {name} expired at {until}. {own}."),
            None => format!("There is no public certificate for {name} yet. {own}."),
        };
        let next = match &self.failure {
            Some(failure) => {
                format!("The last order failed: {failure}. The next attempt is at {next_order}.")
            }
            None if now < *next_order => format!("Mainstay renews it at {next_order}."),
            None => format!("Mainstay is ordering a certificate from {ca}."),
        };
        format!("{present} {next}")
    }

    /// The alert's condition, which holds from a failed order until an order succeeds.
    pub fn condition(&self, project: &ProjectId, now: Time) -> Option<AlertCondition> {
        let object = ("certificate", "public", self.name.as_str());
        self.failure.is_some().then(|| {
            AlertCondition::for_object(
                project,
                AlertKind::CertificateOrderFailed,
                object,
                self.sentence(now),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentence_says_what_is_served_and_only_a_failure_is_an_alert() {
        let now = Time::parse("2027-01-01T00:00:00Z").unwrap();
        for (days_left, days_to_order, failure, is_valid, words) in [
            (
                None,
                0,
                None,
                false,
                ["no public certificate for db.test yet", "ordering a certificate from ca.test"],
            ),
            (
                None,
                1,
                Some("refused"),
                false,
                ["its own CA", "failed: refused. The next attempt is at 2027-01-02"],
            ),
            (Some(90), 60, None, true, ["valid until 2027-04-01", "renews it at 2027-03-02"]),
            (Some(29), 1, Some("refused"), true, ["valid until 2027-01-30", "failed: refused"]),
            (Some(0), 1, Some("refused"), false, ["expired at 2027-01-01", "its own CA"]),
        ] {
            let certificate = PublicCertificate {
                name: "db.test".into(),
                ca: "ca.test".into(),
                until: days_left.map(|days| now.plus_days(days)),
                next_order: now.plus_days(days_to_order),
                failure: failure.map(String::from),
            };
            let sentence = certificate.sentence(now);
            assert!(words.iter().all(|part| sentence.contains(part)), "{sentence}");
            assert_eq!(certificate.is_valid(now), is_valid, "{sentence}");
            assert_eq!(
                certificate.condition(&ProjectId::new(), now).is_some(),
                failure.is_some(),
                "{sentence}"
            );
        }
    }
}
