//! Builds the URLs of an S3 server from its endpoint, addressing style and region, and rejects
//! forbidden addresses.

use super::{request::Reply, xml};
use crate::backends::outgoing;
use mainstay_drivers::{egress::EgressPolicy, proxy, storage::S3Location};
use mainstay_model::{
    Error, Result, Secret,
    text::{percent_encode, percent_encode_path},
};
use reqwest::{Certificate, Proxy, Url};
use std::{net::IpAddr, time::Duration};

pub const DEFAULT_REGION: &str = "us-east-1";

/// The addressing style and region of a storage's requests. They are determined once.
#[derive(Debug, Clone)]
pub struct S3Addressing {
    /// The scheme, host and port of the requests.
    base: String,
    /// The value of the `Host` header.
    pub host: String,
    /// The bucket in path style; `None` in virtual-host style.
    bucket: Option<String>,
    pub region: String,
}

/// The URL of one request.
pub struct Target {
    pub url: Url,
    /// The encoded path, as it is signed.
    pub path: String,
}

impl S3Addressing {
    /// Without a `region`, the endpoint's host is used unchanged, and requests are signed for
    /// [`DEFAULT_REGION`].
    pub fn new(location: &S3Location, path_style: bool, region: Option<&str>) -> Result<Self> {
        let url = parse_endpoint(&location.endpoint)?;
        let host = url.host_str().unwrap_or_default();
        let host = region.map_or(host.to_owned(), |region| regional_host(host, region));
        let host = if path_style { host } else { format!("{}.{host}", location.bucket) };
        let host = url.port().map_or(host.clone(), |port| format!("{host}:{port}"));
        let bucket = path_style.then(|| location.bucket.clone());
        Ok(S3Addressing {
            base: format!("{}://{host}", url.scheme()),
            host,
            bucket,
            region: region.unwrap_or(DEFAULT_REGION).to_owned(),
        })
    }

    pub fn is_path_style(&self) -> bool {
        self.bucket.is_some()
    }

    /// Returns the URL of the object `key`, or of the bucket if `key` is empty. `query` must
    /// already be encoded.
    pub fn target(&self, key: &str, query: &str) -> Result<Target> {
        let path = match &self.bucket {
            Some(bucket) if key.is_empty() => format!("/{}", percent_encode(bucket)),
            Some(bucket) => format!("/{}/{}", percent_encode(bucket), percent_encode_path(key)),
            None => format!("/{}", percent_encode_path(key)),
        };
        let query = if query.is_empty() { String::new() } else { format!("?{query}") };
        let url = Url::parse(&format!("{}{path}{query}", self.base)).map_err(Error::internal)?;
        Ok(Target { url, path })
    }
}

/// Parses an endpoint, which must be `http(s)://host[:port]` and nothing else.
pub fn parse_endpoint(text: &str) -> Result<Url> {
    let invalid = |reason: &str| {
        Error::invalid(
            "endpoint",
            format!("{reason}; an endpoint must be http(s)://host[:port], without bucket or path"),
        )
    };
    let url = Url::parse(text).map_err(|_| invalid("it is not a valid address"))?;
    let is_bare =
        matches!(url.path(), "" | "/") && url.query().is_none() && url.fragment().is_none();
    match (url.scheme(), url.host_str()) {
        (_, None | Some("")) => Err(invalid("it has no host")),
        ("http" | "https", Some(_)) if !url.username().is_empty() || url.password().is_some() => {
            Err(invalid("it contains a user name or password"))
        }
        ("http" | "https", Some(_)) if !is_bare => Err(invalid("it has a path")),
        ("http" | "https", Some(_)) => Ok(url),
        _ => Err(invalid("it must start with http:// or https://")),
    }
}

/// Builds an HTTP client that also trusts the storage's own certificates, follows no redirects, and
/// never connects to a forbidden address, even if a name resolves to it later.
pub fn http_client(location: &S3Location, connect_timeout: Duration) -> Result<reqwest::Client> {
    require_allowed_endpoint(&location.endpoint)?;
    let mut builder = reqwest::Client::builder()
        .no_proxy()
        .http1_only()
        .redirect(reqwest::redirect::Policy::none())
        .connect_timeout(connect_timeout)
        .pool_idle_timeout(Duration::from_secs(20))
        .dns_resolver(outgoing::GuardedResolver);
    let url = parse_endpoint(&location.endpoint)?;
    if let Some(proxy_url) = proxy_for(&url) {
        builder = builder.proxy(
            Proxy::all(proxy_url.reveal()).map_err(|_| proxy::invalid_url_error(url.scheme()))?,
        );
    }
    let mut certificates = vec![];
    if let Some(pem) = &location.ca {
        let unreadable = |_| Error::invalid("ca", "it has no readable PEM certificate");
        certificates = Certificate::from_pem_bundle(pem.as_bytes()).map_err(unreadable)?;
        if certificates.is_empty() {
            return Err(Error::invalid("ca", "it has no PEM certificate"));
        }
    }
    mainstay_https::trust(builder, certificates).build().map_err(Error::internal)
}

pub fn proxy_for(url: &Url) -> Option<&'static Secret> {
    proxy::for_host(url.scheme(), url.host_str()?, url.port_or_known_default()?)
}

/// Checks the host's addresses in advance. A proxy resolves names itself, so the guarded resolver
/// never sees them.
pub async fn require_allowed_behind_proxy(url: &Url) -> Result<()> {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    EgressPolicy::default()
        .route("endpoint", url.scheme(), host, url.port_or_known_default().unwrap_or_default())
        .await
        .map(drop)
}

/// Rejects an endpoint that is a forbidden IP address. The resolver is not called for IP addresses.
fn require_allowed_endpoint(text: &str) -> Result<()> {
    let address = ip_literal(&parse_endpoint(text)?);
    address.map_or(Ok(()), |address| {
        outgoing::require_allowed_address(address).map_err(|e| e.with_field("endpoint"))
    })
}

/// Returns Amazon's host for `region`, as Amazon serves a bucket only in its region. Other hosts,
/// including private and dual-stack endpoints, are returned unchanged.
fn regional_host(host: &str, region: &str) -> String {
    // The standard names are `s3`, `s3.<region>` and `s3-<region>`, such as `s3.eu-west-1`.
    let is_standard = |name: &str| match name.strip_prefix("s3") {
        Some("") => true,
        Some(rest) => {
            rest.starts_with(['.', '-'])
                && rest[1..].chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
                && rest.matches('-').count() >= 2
        }
        None => false,
    };
    match host.strip_suffix(".amazonaws.com") {
        Some(name) if is_standard(name) => format!("s3.{region}.amazonaws.com"),
        _ => host.to_owned(),
    }
}

fn ip_literal(url: &Url) -> Option<IpAddr> {
    url.host_str()?.trim_matches(['[', ']']).parse().ok()
}

/// Whether the reply is the result of `GetBucketLocation`.
pub fn is_location_reply(reply: &Reply) -> bool {
    xml::parse(&reply.body, |root| root.tag_name().name() == "LocationConstraint").unwrap_or(false)
}

/// Returns the bucket's region, if the reply names a valid one.
pub fn bucket_region(reply: &Reply) -> Option<String> {
    let is_valid = |region: &String| {
        (1..=63).contains(&region.len())
            && region.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_')
    };
    let from_header = reply.header("x-amz-bucket-region").map(str::to_owned);
    let from_body = match reply.is_success() && is_location_reply(reply) {
        true => {
            xml::parse(&reply.body, |root| root.text().unwrap_or_default().trim().to_owned()).ok()
        }
        false => xml::signing_region(&reply.body),
    };
    // These are the legacy names of Amazon's first two regions.
    let from_body = from_body.map(|region| match region.as_str() {
        "" => DEFAULT_REGION.to_owned(),
        "EU" => "eu-west-1".to_owned(),
        _ => region,
    });
    from_header.or(from_body).filter(is_valid)
}

/// Whether the bucket can be a subdomain of the endpoint. The endpoint must be a domain name, and
/// the bucket's name may have no dot, as no certificate would cover it.
pub fn supports_virtual_host(location: &S3Location) -> Result<bool> {
    let url = parse_endpoint(&location.endpoint)?;
    let host = url.host_str().unwrap_or_default();
    let is_domain = ip_literal(&url).is_none() && host.contains('.');
    Ok(is_domain
        && location
            .bucket
            .chars()
            .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_drivers::storage::PathStyle;

    fn s3_location(endpoint: &str, bucket: &str) -> S3Location {
        S3Location {
            endpoint: endpoint.into(),
            bucket: bucket.into(),
            prefix: String::new(),
            s3_region: None,
            path_style: PathStyle::Auto,
            access_key: "k".into(),
            ca: None,
            as_of: None,
        }
    }

    #[test]
    fn endpoints_are_hosts_and_nothing_else() {
        assert!(parse_endpoint("https://s3.example.com").is_ok());
        assert!(parse_endpoint("http://127.0.0.1:9000/").is_ok());
        for bad in [
            "s3.example.com",
            "ftp://a",
            "https://a/b",
            "https://u:p@a",
            "https://a?x=1",
            "https://",
            "",
        ] {
            assert_eq!(
                parse_endpoint(bad).unwrap_err().field.as_deref(),
                Some("endpoint"),
                "{bad}"
            );
        }
        for bad in [
            "http://169.254.169.254",
            "http://2852039166",
            "http://[::ffff:a9fe:a9fe]:9000",
            "http://[fe80::1]",
        ] {
            let refused = require_allowed_endpoint(bad).expect_err(bad);
            assert_eq!(
                (refused.code.as_str(), refused.field.as_deref()),
                ("address_refused", Some("endpoint")),
                "{bad}"
            );
        }
        assert_eq!(require_allowed_endpoint("http://127.0.0.1:9000"), Ok(()));
    }

    #[test]
    fn amazons_buckets_are_asked_for_where_they_are() {
        for (host, expected) in [
            ("s3.amazonaws.com", "s3.eu-south-2.amazonaws.com"),
            ("s3.us-east-1.amazonaws.com", "s3.eu-south-2.amazonaws.com"),
            ("s3-eu-west-1.amazonaws.com", "s3.eu-south-2.amazonaws.com"),
            ("s3.dualstack.eu-west-1.amazonaws.com", "s3.dualstack.eu-west-1.amazonaws.com"),
            ("s3-fips.us-east-1.amazonaws.com", "s3-fips.us-east-1.amazonaws.com"),
            ("s3-accelerate.amazonaws.com", "s3-accelerate.amazonaws.com"),
            ("vpce-1.s3.eu-west-1.vpce.amazonaws.com", "vpce-1.s3.eu-west-1.vpce.amazonaws.com"),
            ("s3.example.com", "s3.example.com"),
        ] {
            assert_eq!(regional_host(host, "eu-south-2"), expected);
        }
        let location = s3_location("https://s3.amazonaws.com", "shop");
        let addressing = S3Addressing::new(&location, false, Some("eu-south-2")).unwrap();
        assert_eq!(
            (addressing.host.as_str(), addressing.region.as_str()),
            ("shop.s3.eu-south-2.amazonaws.com", "eu-south-2")
        );
    }

    #[test]
    fn a_bucket_is_a_host_name_or_a_directory() {
        let shop = s3_location("https://s3.example.com:9000", "shop");
        let virtual_host = S3Addressing::new(&shop, false, Some("eu"))
            .unwrap()
            .target("a b/c", "list-type=2")
            .unwrap();
        assert_eq!(
            virtual_host.url.as_str(),
            "https://shop.s3.example.com:9000/a%20b/c?list-type=2"
        );
        let path = S3Addressing::new(&shop, true, Some("eu")).unwrap();
        assert_eq!(
            (path.target("k", "").unwrap().path, path.host.as_str()),
            ("/shop/k".into(), "s3.example.com:9000")
        );
        assert!(supports_virtual_host(&shop).unwrap());
        assert!(!supports_virtual_host(&s3_location("http://127.0.0.1:9000", "shop")).unwrap());
        assert!(!supports_virtual_host(&s3_location("http://localhost", "shop")).unwrap());
        assert!(!supports_virtual_host(&s3_location("https://s3.example.com", "my.shop")).unwrap());
    }
}
