//! The one strict parser for the host names and IP addresses that Mainstay connects to.
//!
//! The system's resolver accepts `0x7f.1`, `2130706433` and `0177.0.0.1` as addresses. They are
//! refused here, so that the address that is checked is the one that is connected to.

use crate::{Error, ErrorCode, Result, error::sanitize};
use std::net::IpAddr;

/// The maximum length of a DNS name.
const MAX_NAME_BYTES: usize = 253;

/// Parses a host name or an IP address. An IPv6 address may be in brackets, and is returned without
/// them.
pub fn parse(field: &str, text: &str) -> Result<String> {
    let invalid = || {
        let why = format!(
            "\"{}\" is not a valid host; examples: db.example.com, 192.0.2.7, 2001:db8::7",
            sanitize(text)
        );
        Error::invalid(field, why).with_code(ErrorCode::InvalidHost)
    };
    // Brackets are allowed only around an IPv6 address.
    let bare = match text.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']').filter(|inner| inner.contains(':')),
        None => Some(text),
    };
    let bare = bare.ok_or_else(invalid)?;
    if let Ok(address) = bare.parse::<IpAddr>() {
        return Ok(address.to_string());
    }
    let name = bare.strip_suffix('.').unwrap_or(bare);
    // The resolver could read a name whose last label is a number as an address.
    let last = name.rsplit('.').next().unwrap_or_default();
    let is_number = last.bytes().all(|b| b.is_ascii_digit())
        || last.starts_with("0x")
        || last.starts_with("0X");
    let is_name = name.len() <= MAX_NAME_BYTES && name.split('.').all(is_label) && !is_number;
    if is_name { Ok(bare.into()) } else { Err(invalid()) }
}

/// Whether the text is a DNS label. Underscores are allowed, because container names have them.
fn is_label(label: &str) -> bool {
    let is_inner_byte = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'_';
    (1..=63).contains(&label.len())
        && label.bytes().all(is_inner_byte)
        && !label.starts_with('-')
        && !label.ends_with('-')
}

/// Parses `host`, `host:port` or `[2001:db8::7]:port`.
pub fn parse_with_port(field: &str, text: &str) -> Result<(String, Option<u16>)> {
    // Several colons without brackets belong to an IPv6 address.
    let has_port = text.matches(':').count() == 1 || text.contains("]:");
    let host_and_port = if has_port { text.rsplit_once(':') } else { None };
    let Some((host, port)) = host_and_port else {
        return Ok((parse(field, text)?, None));
    };
    let port = Some(port)
        .filter(|port| port.bytes().all(|b| b.is_ascii_digit()))
        .and_then(|port| port.parse().ok())
        .filter(|port| *port != 0);
    let port = port.ok_or_else(|| {
        Error::invalid(
            field,
            format!("\"{}\" has no valid port; it must be 1 to 65535", sanitize(text)),
        )
    })?;
    Ok((parse(field, host)?, Some(port)))
}

/// The host and port of a URL as they were written, without the login. A URL parser would turn
/// every number into an IP address.
pub fn url_authority(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split(['/', '?', '#', '\\']).next().unwrap_or_default();
    authority.rsplit('@').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn names_and_addresses() {
        for (text, host) in [
            ("db.example.com", "db.example.com"),
            ("db", "db"),
            ("my_db-1.internal.", "my_db-1.internal."),
            ("192.0.2.7", "192.0.2.7"),
            ("2001:DB8::7", "2001:db8::7"),
            ("[::1]", "::1"),
            ("3com.example", "3com.example"),
        ] {
            assert_eq!(parse("host", text).as_deref(), Ok(host), "{text}");
        }
    }

    #[test]
    fn what_others_would_make_an_address_of_is_refused() {
        for bad in [
            "",
            ".",
            "0x7f.1",
            "0x7f000001",
            "2130706433",
            "0177.0.0.1",
            "127.1",
            "1.2.3.4.5",
            "256.1.1.1",
            "a..b",
            "-a",
            "a-",
            "a b",
            "127.0.0.1;id",
            "a/b",
            "u@a",
            "a:1",
            "[a]",
            "[::1",
            "::1]",
            "[127.0.0.1]",
            "fe80::1%eth0",
            "bücher.example",
            "１２７.0.0.1",
            "a\n",
            "$(id)",
        ] {
            assert_eq!(parse("host", bad).unwrap_err().field.as_deref(), Some("host"), "{bad}");
        }
    }

    #[test]
    fn ports_stand_behind() {
        let read = |text| parse_with_port("host", text).ok();
        assert_eq!(read("db:5432"), Some(("db".into(), Some(5432))));
        assert_eq!(read("[::1]:25"), Some(("::1".into(), Some(25))));
        assert_eq!(
            [read("db"), read("::1")],
            [Some(("db".into(), None)), Some(("::1".into(), None))]
        );
        assert!(
            ["db:", "db:0", "db:+1", "db:65536", "db:x", ":1", "0x7f.1:80"]
                .into_iter()
                .all(|bad| read(bad).is_none())
        );
        assert_eq!(
            [
                url_authority("https://u:p@a:1/b@c"),
                url_authority("http://[::1]"),
                url_authority("a")
            ],
            ["a:1", "[::1]", "a"]
        );
    }

    proptest! {
        #[test]
        fn every_address_is_itself_and_no_number_is_one(v4 in any::<u32>(), v6 in any::<u128>()) {
            let (four, six) = (std::net::Ipv4Addr::from(v4), std::net::Ipv6Addr::from(v6));
            prop_assert_eq!(parse("host", &four.to_string()), Ok(four.to_string()));
            prop_assert_eq!(parse("host", &format!("[{six}]")), Ok(six.to_string()));
            let hexadecimal = format!("{v4:#x}");
            prop_assert!(parse("host", &v4.to_string()).is_err() && parse("host", &hexadecimal).is_err());
        }
    }
}
