//! Chooses the form of a cluster's connection URLs. They ask for TLS if the cluster requires it.

use mainstay_model::{
    cluster::{Cluster, ClusterSetup},
    extra_endpoint::ExtraEndpointProperties,
    text::percent_encode,
};
use mainstay_rpc::verbs::EngineProperties;
use serde_json::Value;
use std::fmt::Display;

const CA_PLACEHOLDER: &str = "{ca}";

/// A URL in which `{}` stands for login, address and database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UrlForm(String);

impl UrlForm {
    /// Builds the URL, with `rest` in place of `{}`.
    pub fn with(&self, rest: impl Display) -> String {
        self.0.replacen("{}", &rest.to_string(), 1)
    }

    /// The path that selects this database. It is empty for HTTP, where a path names a resource.
    pub fn database_path(&self, database: Option<&str>) -> String {
        database
            .filter(|_| !self.0.starts_with("http"))
            .map(|name| format!("/{}", percent_encode(name)))
            .unwrap_or_default()
    }

    /// Returns this form with further options, which begin with `?`.
    pub fn and(&self, options: &str) -> UrlForm {
        let options =
            if self.0.contains('?') { options.replacen('?', "&", 1) } else { options.into() };
        UrlForm(format!("{}{options}", self.0))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UrlForms {
    /// The default form: with TLS if the cluster requires it, and in plain text otherwise.
    pub usual: UrlForm,
    /// With TLS, and verified by the CA, if the engine has such a form.
    pub verified: Option<UrlForm>,
}

impl UrlForms {
    /// `properties` are `None` for an unknown engine. Without `ca`, no form contains the CA
    /// certificate.
    pub fn new(
        cluster: &Cluster,
        properties: Option<&EngineProperties>,
        ca: Option<&str>,
    ) -> UrlForms {
        let unknown = || UrlForms { usual: UrlForm("://{}".into()), verified: None };
        properties.map_or_else(unknown, |properties| choose(properties, &cluster.setup, ca))
    }

    /// The forms for the cluster's extra endpoint.
    pub fn of_extra_endpoint(cluster: &Cluster, extra: &ExtraEndpointProperties) -> UrlForms {
        let plain = UrlForm(format!("{}://{{}}", extra.url_scheme));
        let with_tls = UrlForm(extra.tls_url.clone());
        let usual = if cluster.setup.require_tls { with_tls.clone() } else { plain };
        UrlForms { usual, verified: Some(with_tls) }
    }
}

/// Builds the forms of an engine. If TLS is required, the usual form is the verified one, or else
/// the one that encrypts without verifying. That order is reversed if the verified form needs the
/// CA certificate in a file, and no user has asked for TLS: such a user has not saved that file.
fn choose(properties: &EngineProperties, setup: &ClusterSetup, ca: Option<&str>) -> UrlForms {
    let plain = UrlForm(format!("{}://{{}}", properties.url_scheme));
    let unverified =
        Some(UrlForm(properties.unverified_tls_url.clone())).filter(|form| !form.0.is_empty());
    let verified = verified_form(&properties.tls_url, ca);
    let needs_file = !properties.tls_url.contains(CA_PLACEHOLDER);
    let with_tls = if setup.is_tls_by_default && needs_file {
        unverified.or_else(|| verified.clone())
    } else {
        verified.clone().or(unverified)
    };
    UrlForms { usual: with_tls.filter(|_| setup.require_tls).unwrap_or(plain), verified }
}

/// Fills the CA certificate into the engine's template, as a percent-encoded JSON string. `None` if
/// the template is empty, or needs the certificate and `ca` is missing.
fn verified_form(form: &str, ca: Option<&str>) -> Option<UrlForm> {
    if form.contains(CA_PLACEHOLDER) {
        let json = Value::from(ca?).to_string();
        return Some(UrlForm(form.replace(CA_PLACEHOLDER, &percent_encode(&json))));
    }
    (!form.is_empty()).then(|| UrlForm(form.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn properties(tls_url: &str, unverified_tls_url: &str) -> EngineProperties {
        let properties = json!({
            "chunking": "ContentDefined", "url_scheme": "db", "download_extension": "", "consistent": false,
            "tls_url": tls_url, "unverified_tls_url": unverified_tls_url,
        });
        serde_json::from_value(properties).unwrap()
    }

    #[test]
    fn a_url_is_plain_only_where_that_works() {
        let by_file = properties("dbs://{}", "");
        let inline = properties("db://{}?ca={ca}", "db://{}?tls");
        for (properties, require_tls, ca, expected) in [
            (&by_file, false, None, "db://h"),
            (&by_file, true, None, "dbs://h"),
            (&inline, false, Some("a"), "db://h"),
            (&inline, true, Some("a+\n"), "db://h?ca=%22a%2B%5Cn%22"),
            (&inline, true, None, "db://h?tls"),
        ] {
            let setup = ClusterSetup { require_tls, ..ClusterSetup::default() };
            assert_eq!(choose(properties, &setup, ca).usual.with("h"), expected);
        }
        assert_eq!(choose(&properties("", ""), &ClusterSetup::default(), Some("a")).verified, None);
    }

    #[test]
    fn a_url_needs_a_file_only_if_a_user_has_required_tls() {
        let by_file = properties("db://{}?ca=file", "db://{}?tls");
        let inline = properties("db://{}?ca={ca}", "db://{}?tls");
        for (properties, is_chosen, expected) in [
            (&by_file, true, "db://h?ca=file"),
            (&by_file, false, "db://h?tls"),
            (&inline, false, "db://h?ca=%22a%22"),
        ] {
            let mut setup = ClusterSetup { require_tls: is_chosen, ..ClusterSetup::default() };
            setup.require_tls_by_default();
            assert_eq!(choose(properties, &setup, Some("a")).usual.with("h"), expected);
        }
    }

    #[test]
    fn a_database_is_the_path_except_in_http() {
        for (form, database, path) in [
            ("amqp://{}", Some("/"), "/%2F"),
            ("amqp://{}", None, ""),
            ("https://{}", Some("facts"), ""),
        ] {
            assert_eq!(UrlForm(form.into()).database_path(database), path, "{form}");
        }
    }

    #[test]
    fn options_are_joined() {
        assert_eq!(UrlForm("db://{}".into()).and("?a=1&b=2").with("h"), "db://h?a=1&b=2");
        assert_eq!(UrlForm("db://{}?tls".into()).and("?a=1&b=2").with("h"), "db://h?tls&a=1&b=2");
    }
}
