//! `mainstay up --etcd`: the user's own etcd in place of the managed one.

use mainstay_cli::args::process::EtcdFlags;
use mainstay_gateway::ExternalTls;
use mainstay_model::{Error, Result, Secret, leader::EtcdLogin, text};
use std::path::Path;

const DEFAULT_PORT: u16 = 2379;

/// Returns the addresses of the members and the login, or `None` without `--etcd`.
pub fn read(flags: &EtcdFlags) -> Result<Option<(Vec<String>, EtcdLogin)>> {
    // `--etcd` and `--etcd-ca` require each other.
    let Some(ca) = &flags.etcd_ca else { return Ok(None) };
    let read_file = |path: &Path| {
        let text = std::fs::File::open(path).map_err(Error::from).and_then(text::read);
        text.map_err(|e| Error::invalid("etcd", format!("{} cannot be read: {e}", path.display())))
    };
    let client = match flags.etcd_cert.as_deref().zip(flags.etcd_key.as_deref()) {
        Some((certificate, key)) => Some((read_file(certificate)?, Secret::new(read_file(key)?))),
        None => None,
    };
    let login = EtcdLogin { ca: read_file(ca)?, client };
    ExternalTls::new(&login).map_err(|reason| {
        Error::invalid("etcd", format!("the login for etcd cannot be used: {reason}"))
    })?;
    let mut members = flags
        .etcd
        .iter()
        .filter(|url| !url.trim().is_empty())
        .map(|url| parse_address(url))
        .collect::<Result<Vec<_>>>()?;
    members.sort();
    members.dedup();
    Ok(Some((members, login)))
}

/// Converts a member's URL to `host:port`.
fn parse_address(url: &str) -> Result<String> {
    let lower = url.trim().trim_end_matches('/').to_ascii_lowercase();
    let rest = lower.strip_prefix("https://").unwrap_or(&lower);
    let (host, port) = match rest.rsplit_once(':').filter(|_| !rest.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok()),
        None => (rest, Some(DEFAULT_PORT)),
    };
    let is_ipv6 = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
        .is_some_and(|ip| ip.parse::<std::net::Ipv6Addr>().is_ok());
    let is_name =
        !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c));
    let invalid = || {
        Error::invalid(
            "etcd",
            format!(
                "\"{url}\" is not an address of etcd with TLS, such as https://etcd1.example:2379"
            ),
        )
    };
    port.filter(|_| is_ipv6 || is_name)
        .map(|port: u16| format!("{host}:{port}"))
        .ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    #[test]
    fn addresses_have_their_rows() {
        for (typed, expected) in [
            (" HTTPS://E1.example:4001/", Some("e1.example:4001")),
            ("10.0.0.1", Some("10.0.0.1:2379")),
            ("https://[fd00::1]", Some("[fd00::1]:2379")),
            ("[fd00::1]:12379", Some("[fd00::1]:12379")),
            ("http://e1:2379", None),
            ("https://e1:port", None),
            ("https://", None),
        ] {
            assert_eq!(super::parse_address(typed).ok().as_deref(), expected, "{typed}");
        }
    }
}
