//! Shared code for migrations from a server with an HTTP API: the connection, and the preflight
//! checks that do not depend on the engine.

use crate::http::{Api, HttpTarget};
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{MigrationPreflight, SourceDatabase},
};
use mainstay_engine_support::migrating::{
    PREFLIGHT_TIMEOUT, SOURCE, disk_space_check, login_failure_check, preflight_with_checks,
    sanitize_server_message, source_timeout_check,
};
use mainstay_model::{
    Error, ErrorCode,
    error::sanitize,
    migration::{MigrationCheck, SourceTls},
};
use reqwest::{Certificate, Client, Url, redirect::Policy};
use std::{net::SocketAddr, time::Duration};

/// A busy source can take minutes to send a large page.
pub(crate) const SOURCE_READ_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns a client that connects only to the source's validated address, and follows no redirect.
/// The certificate is verified against the host name that the user gave.
pub(crate) fn connect(source: &SourceDatabase, authorization: String) -> Result<Api> {
    let address = SocketAddr::new(source.address, source.port);
    let scheme = if source.tls == SourceTls::Off { "http" } else { "https" };
    let host_url = Url::parse(&format!("{scheme}://{}", source.host)).ok();
    let client = Client::builder()
        .no_proxy()
        .http1_only()
        .redirect(Policy::none())
        .connect_timeout(SOURCE_READ_TIMEOUT)
        .read_timeout(SOURCE_READ_TIMEOUT);
    let (client, url) = match host_url.as_ref().and_then(Url::domain) {
        Some(name) => (client.resolve(name, address), format!("{scheme}://{name}:{}", source.port)),
        None => (client, format!("{scheme}://{address}")),
    };
    let client = match (source.tls, &source.ca) {
        (SourceTls::Off, _) => client.tls_certs_only([]),
        (SourceTls::Require, _) => client.tls_certs_only([]).tls_danger_accept_invalid_certs(true),
        (SourceTls::Verify, Some(ca)) => client.tls_certs_only(
            Certificate::from_pem_bundle(ca.as_bytes())
                .map_err(|_| Error::invalid("ca", "the CA file is not in PEM format"))?,
        ),
        (SourceTls::Verify, None) => client,
    };
    let client = client.build().map_err(|_| {
        Error::failed(ErrorCode::CertificateRefused, "there is no valid CA certificate to trust")
    })?;
    Ok(Api::new(SOURCE, HttpTarget::Prepared(client, url), authorization)
        .with_timeout(SOURCE_READ_TIMEOUT))
}

/// Refuses a path in the source's URL, and any option that is not in `known_options`.
pub(crate) fn check_url(source: &SourceDatabase, known_options: &[&str]) -> Option<MigrationCheck> {
    if !source.database.is_empty() {
        let finding = format!("the URL has the path {}", sanitize(&source.database));
        return Some(MigrationCheck::stop("url", finding, "remove it: the whole server is copied"));
    }
    let unknown = source.options.keys().find(|key| !known_options.contains(&key.as_str()))?;
    let fix = if known_options.is_empty() {
        "remove it: this engine has no options".to_string()
    } else {
        format!("the known options are {}", known_options.join(", "))
    };
    let finding = format!("the URL has the unknown option {}", sanitize(unknown));
    Some(MigrationCheck::stop("url", finding, &fix))
}

/// Adds the source's preflight checks to the target's. `check_source` talks only to the source, so
/// each of its errors becomes a failed check.
pub(crate) async fn add_source_checks(
    node: &Node,
    target_checks: Vec<MigrationCheck>,
    check_source: impl Future<Output = Result<MigrationPreflight>>,
) -> Result<MigrationPreflight> {
    let failed = |check| preflight_with_checks(vec![check]);
    let mut preflight = match tokio::time::timeout(PREFLIGHT_TIMEOUT, check_source).await {
        Ok(Ok(mut preflight)) => {
            let free_bytes = node.runtime.host_resources(&node.paths.root).await?.disk_free_bytes;
            // The source reports the size. The limit keeps the check's arithmetic from overflowing.
            preflight.checks.push(disk_space_check(preflight.bytes.min(1 << 60), free_bytes));
            preflight.checks.push(MigrationCheck::warning(
                "writes",
                "Mainstay cannot make this source read-only, and fails if its data changes",
                "stop the applications that write to the source before you start",
            ));
            preflight
        }
        Ok(Err(e)) if e.code == ErrorCode::CertificateRefused => failed(MigrationCheck::stop(
            "login",
            e.message,
            "name the certificate of the source's CA with --ca-file, or use --tls require",
        )),
        Ok(Err(e)) => {
            failed(login_failure_check(Error { message: sanitize_server_message(&e.message), ..e }))
        }
        Err(_) => failed(source_timeout_check()),
    };
    preflight.checks = [target_checks, preflight.checks].concat();
    Ok(preflight)
}

/// Returns the error for a source that was written to. `change` describes the change that was
/// found.
pub(crate) fn source_changed(change: &str) -> Error {
    let message = format!(
        "the source changed during the migration ({change}); stop the applications that write to \
         it, and try again"
    );
    Error::conflict(ErrorCode::SourceChanged, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::Secret;

    fn source(host: &str) -> SourceDatabase {
        SourceDatabase {
            host: host.into(),
            address: [127, 0, 0, 1].into(),
            port: 9200,
            database: String::new(),
            user: String::new(),
            password: Secret::new(""),
            tls: SourceTls::Require,
            ca: None,
            max_retained: None,
            options: [("skip".to_string(), "old".to_string())].into(),
        }
    }

    #[test]
    fn only_a_name_takes_the_place_of_the_validated_address() {
        for (host, expected) in [
            ("db.example.com", "https://db.example.com:9200"),
            ("0x7f.2", "https://127.0.0.1:9200"),
            ("::1", "https://127.0.0.1:9200"),
        ] {
            let api = connect(&source(host), String::new()).unwrap();
            assert!(
                matches!(&api.target, HttpTarget::Prepared(_, url) if url == expected),
                "{host}"
            );
        }
    }

    #[test]
    fn a_path_and_an_unknown_option_are_refused() {
        assert_eq!(check_url(&source("a"), &["skip"]), None);
        let refused = check_url(&source("a"), &["size"]).unwrap();
        assert_eq!(refused.fix.as_deref(), Some("the known options are size"));
        let with_path = SourceDatabase { database: "logs".into(), ..source("a") };
        assert!(check_url(&with_path, &["skip"]).is_some());
    }
}
