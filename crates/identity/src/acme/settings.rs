//! Checks the flags for a public certificate, and chooses the challenge.

use instant_acme::LetsEncrypt;
use mainstay_model::{Error, Result, error::sanitize, host_name};
use openidconnect::http::Uri;
use reqwest::{Certificate, Url};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;
/// No public CA issues certificates in these domains.
const RESERVED_DOMAINS: [&str; 10] = [
    "localhost",
    "local",
    "internal",
    "home.arpa",
    "test",
    "invalid",
    "example",
    "example.com",
    "example.net",
    "example.org",
];

/// The flags of `mainstay up`, as they were given.
#[derive(Debug, Clone, Copy)]
pub struct Flags<'a> {
    pub public_url: Option<&'a str>,
    pub listen: SocketAddr,
    pub directory: Option<&'a str>,
    /// The content of the file that `--acme-directory-ca` names.
    pub directory_ca: Option<&'a str>,
    pub email: Option<&'a str>,
    pub http_port: Option<u16>,
}

/// How the CA checks that this machine has the name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Challenge {
    /// TLS-ALPN-01, on the port of the API.
    TlsAlpn,
    /// HTTP-01, on this port.
    Http(u16),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The public DNS name, in lower case.
    pub name: String,
    /// The URL of the ACME directory. Its path can hold an access key, so it is never shown.
    pub directory: String,
    /// The PEM certificates that verify the CA's HTTPS server, in place of the system's.
    pub directory_ca: Option<String>,
    pub email: Option<String>,
    pub challenge: Challenge,
}

impl Settings {
    pub fn new(flags: Flags<'_>) -> Result<Settings> {
        let (name, port) = parse_public_name(flags.public_url)?;
        let directory = match flags.directory {
            Some(directory) => validate_directory(directory)?,
            None => validate_for_public_ca(&name, port, flags.listen)
                .map(|()| LetsEncrypt::Production.url())?,
        };
        Ok(Settings {
            name,
            directory: directory.into(),
            directory_ca: flags.directory_ca.map(validate_certificates).transpose()?,
            email: flags.email.map(validate_email).transpose()?,
            challenge: choose_challenge(port, flags.http_port, flags.listen)?,
        })
    }

    /// The host and port of the directory.
    pub fn ca(&self) -> &str {
        host_name::url_authority(&self.directory)
    }
}

fn parse_public_name(public_url: Option<&str>) -> Result<(String, u16)> {
    let invalid = |reason: &str| {
        Error::invalid(
            "public_url",
            format!("--acme needs {reason}, such as --public-url https://db.example.com"),
        )
    };
    let url = public_url.ok_or_else(|| invalid("the name for the certificate"))?;
    if !url.starts_with("https://") {
        return Err(invalid("a public URL that begins with https://"));
    }
    let (name, port) = host_name::parse_with_port("public_url", host_name::url_authority(url))?;
    // Clients send no name when they connect to an address, and so get the certificate of
    // Mainstay's own CA.
    if name.parse::<IpAddr>().is_ok() {
        return Err(invalid("a DNS name instead of an IP address"));
    }
    Ok((name.trim_end_matches('.').to_ascii_lowercase(), port.unwrap_or(HTTPS_PORT)))
}

fn validate_for_public_ca(name: &str, port: u16, listen: SocketAddr) -> Result<()> {
    let is_reserved = RESERVED_DOMAINS
        .iter()
        .any(|domain| name == *domain || name.ends_with(&format!(".{domain}")));
    if is_reserved || !name.contains('.') {
        let reason = format!(
            "a public CA issues no certificate for {name}; use a name in the public DNS, or your own CA with --acme-directory"
        );
        return Err(Error::invalid("public_url", reason));
    }
    if listen.ip().is_loopback() {
        let reason = format!(
            "a public CA cannot reach Mainstay at {listen}; add --listen with another address, such as 0.0.0.0:{port}"
        );
        return Err(Error::invalid("listen", reason));
    }
    Ok(())
}

fn validate_directory(directory: &str) -> Result<&str> {
    let has_no_login = |url: Url| url.username().is_empty() && url.password().is_none();
    // `instant-acme` panics if the directory is no `Uri`.
    let is_https = directory.starts_with("https://") && directory.parse::<Uri>().is_ok();
    if is_https && Url::parse(directory).is_ok_and(has_no_login) {
        return Ok(directory);
    }
    Err(Error::invalid(
        "acme_directory",
        "--acme-directory must be an HTTPS URL without a login, such as https://ca.example.com/directory",
    ))
}

fn validate_certificates(pem: &str) -> Result<String> {
    match Certificate::from_pem_bundle(pem.as_bytes()) {
        Ok(certificates) if !certificates.is_empty() => Ok(pem.into()),
        _ => Err(Error::invalid(
            "acme_directory_ca",
            "the file of --acme-directory-ca contains no PEM certificates",
        )),
    }
}

fn validate_email(email: &str) -> Result<String> {
    let is_local_part = |part: &str| {
        !part.is_empty()
            && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".+-_'=".contains(&byte))
    };
    match email.split_once('@') {
        Some((user, domain))
            if is_local_part(user) && host_name::parse("acme_email", domain).is_ok() =>
        {
            Ok(email.into())
        }
        _ => Err(Error::invalid(
            "acme_email",
            format!("\"{}\" is not an e-mail address such as ops@example.com", sanitize(email)),
        )),
    }
}

/// A CA connects to port 443 or 80 of the name. The port of the URL decides, as it may be forwarded
/// to that of `listen`.
fn choose_challenge(
    public_port: u16,
    http_port: Option<u16>,
    listen: SocketAddr,
) -> Result<Challenge> {
    if public_port == HTTPS_PORT && http_port.is_none() {
        return Ok(Challenge::TlsAlpn);
    }
    let port = http_port.unwrap_or(HTTP_PORT);
    if port == listen.port() {
        let reason = format!(
            "the API and the HTTP challenge cannot both use port {port}; change --listen or --acme-http-port"
        );
        return Err(Error::invalid("acme_http_port", reason));
    }
    Ok(Challenge::Http(port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(public_url: &str) -> Flags<'_> {
        let listen = SocketAddr::from(([127, 0, 0, 1], 8420));
        Flags {
            public_url: Some(public_url),
            listen,
            directory: Some("https://ca.test/dir"),
            directory_ca: None,
            email: None,
            http_port: None,
        }
    }

    #[test]
    fn the_port_of_the_public_url_chooses_the_challenge() {
        for (url, http_port, challenge) in [
            ("https://db.test", None, Challenge::TlsAlpn),
            ("https://DB.test.:443/", None, Challenge::TlsAlpn),
            ("https://db.test:8420", None, Challenge::Http(80)),
            ("https://db.test:8420", Some(8080), Challenge::Http(8080)),
            ("https://db.test", Some(80), Challenge::Http(80)),
        ] {
            let settings = Settings::new(Flags { http_port, ..flags(url) }).unwrap();
            assert_eq!(
                (settings.name.as_str(), settings.ca(), settings.challenge),
                ("db.test", "ca.test", challenge),
                "{url}"
            );
        }
    }

    #[test]
    fn wrong_flags_are_refused_with_their_name() {
        let good = flags("https://db.test");
        for (wrong, field) in [
            (Flags { public_url: None, ..good }, "public_url"),
            (flags("http://db.test"), "public_url"),
            (flags("db.test"), "public_url"),
            (flags("https://"), "public_url"),
            (flags("https://*.db.test"), "public_url"),
            (flags("https://192.0.2.7"), "public_url"),
            (flags("https://[2001:db8::7]:8420"), "public_url"),
            (Flags { directory: None, ..good }, "public_url"),
            (Flags { directory: Some(""), ..good }, "acme_directory"),
            (Flags { directory: Some("http://ca.test/dir"), ..good }, "acme_directory"),
            (Flags { directory: Some("https://ca.test/a dir"), ..good }, "acme_directory"),
            (
                Flags { directory: Some("https://user:password@ca.test/dir"), ..good },
                "acme_directory",
            ),
            (Flags { directory_ca: Some("no certificate"), ..good }, "acme_directory_ca"),
            (Flags { email: Some("ops"), ..good }, "acme_email"),
            (Flags { email: Some("a@db.test,b@db.test"), ..good }, "acme_email"),
            (Flags { http_port: Some(8420), ..good }, "acme_http_port"),
        ] {
            assert_eq!(
                Settings::new(wrong).unwrap_err().field.as_deref(),
                Some(field),
                "{wrong:?}"
            );
        }
    }

    #[test]
    fn a_public_ca_needs_a_public_name_and_an_address_that_it_can_reach() {
        for (name, listen, field) in [
            ("localhost", "0.0.0.0:443", Some("public_url")),
            ("db", "0.0.0.0:443", Some("public_url")),
            ("db.internal", "0.0.0.0:443", Some("public_url")),
            ("db.example.com", "0.0.0.0:443", Some("public_url")),
            ("db.latest", "127.0.0.1:8420", Some("listen")),
            ("db.latest", "[::1]:8420", Some("listen")),
            ("db.latest", "0.0.0.0:443", None),
        ] {
            let refusal = validate_for_public_ca(name, 443, listen.parse().unwrap()).err();
            assert_eq!(refusal.and_then(|e| e.field).as_deref(), field, "{name} {listen}");
        }
    }
}
