//! Explains why an order failed, and what to do about it.

use super::settings::{Challenge, Settings};
use instant_acme::{Error, Problem};
use mainstay_model::Time;

/// A CA's text is cut to this length, because it goes into alerts and the audit log.
const MAX_QUOTE_CHARS: usize = 400;

#[derive(Debug, Clone)]
pub struct Failure {
    pub reason: String,
    /// The CA has asked for no order before this time.
    pub retry_at: Option<Time>,
}

impl Failure {
    pub fn new(reason: impl Into<String>) -> Failure {
        Failure { reason: reason.into(), retry_at: None }
    }
}

/// The type of a problem as in section 6.7 of RFC 8555, such as `rateLimited`.
pub(super) fn problem_type(problem: &Problem) -> &str {
    problem
        .r#type
        .as_deref()
        .and_then(|urn| urn.strip_prefix("urn:ietf:params:acme:error:"))
        .unwrap_or_default()
}

pub(super) fn explain(error: &Error, settings: &Settings) -> String {
    let ca = settings.ca();
    match error {
        Error::Api(problem) => {
            let detail =
                problem.detail.as_deref().or(problem.r#type.as_deref()).unwrap_or("no reason");
            format!(
                "the CA at {ca} refused the order ({}); {}",
                sanitize_excerpt(detail),
                advice(problem_type(problem), settings)
            )
        }
        Error::Other(cause) if cause.is::<reqwest::Error>() => format!(
            "the connection to the CA at {ca} failed ({}); check the network and --acme-directory, and use --acme-directory-ca if this \
             machine does not trust the HTTPS certificate of the CA",
            sanitize_excerpt(&root_cause(error))
        ),
        Error::Timeout(_) => format!(
            "the CA at {ca} did not finish the order in time; {}",
            reachability_advice(settings)
        ),
        Error::Unsupported(challenge) => {
            format!(
                "the CA at {ca} does not offer the challenge {challenge}; add or remove --acme-http-port, or use another CA"
            )
        }
        _ => format!(
            "the answer of the CA at {ca} cannot be used ({}); check that the CA works, and that --acme-directory is its ACME directory",
            sanitize_excerpt(&error.to_string())
        ),
    }
}

fn advice(kind: &str, settings: &Settings) -> String {
    match kind {
        "rateLimited" => "wait until the rate limit of the CA has passed".into(),
        "serverInternal" | "badNonce" => "wait until the CA works again".into(),
        "rejectedIdentifier" | "unsupportedIdentifier" => {
            "use another name in --public-url, or another CA with --acme-directory".into()
        }
        "caa" => format!("allow this CA in the CAA record of {}", settings.name),
        "invalidContact" | "unsupportedContact" => "give a valid address with --acme-email".into(),
        "externalAccountRequired" => {
            "Mainstay has no external account binding, so use another CA or --tls-cert".into()
        }
        _ => reachability_advice(settings),
    }
}

fn reachability_advice(settings: &Settings) -> String {
    let path = match settings.challenge {
        Challenge::TlsAlpn => "port 443 leads to Mainstay without a proxy that ends TLS".into(),
        Challenge::Http(80) => "no firewall blocks port 80".into(),
        Challenge::Http(port) => format!("port 80 is forwarded to port {port}"),
    };
    format!("check that {} points to the address of --listen, and that {path}", settings.name)
}

pub(super) fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

pub(super) fn sanitize_excerpt(text: &str) -> String {
    text.chars().take(MAX_QUOTE_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_has_the_reason_of_the_ca_and_what_to_do() {
        let directory = "https://ca.test/access-key/dir".into();
        let settings = Settings {
            name: "db.test".into(),
            directory,
            directory_ca: None,
            email: None,
            challenge: Challenge::Http(8080),
        };
        for (kind, advice) in [
            ("connection", "port 80 is forwarded to port 8080"),
            ("dns", "check that db.test points to"),
            ("rateLimited", "rate limit"),
            ("caa", "CAA record of db.test"),
            ("rejectedIdentifier", "another name in --public-url"),
            ("externalAccountRequired", "--tls-cert"),
        ] {
            let detail = Some(format!("not\ntoday {}", "x".repeat(9000)));
            let problem = Problem {
                r#type: Some(format!("urn:ietf:params:acme:error:{kind}")),
                detail,
                status: None,
                subproblems: vec![],
            };
            let reason = explain(&Error::Api(problem), &settings);
            assert!(
                reason.starts_with("the CA at ca.test refused the order (not today"),
                "{reason}"
            );
            assert!(reason.contains(advice), "{reason}");
            assert!(reason.len() < 700, "{reason}");
            assert!(!reason.contains("access-key"), "{reason}");
        }
    }
}
