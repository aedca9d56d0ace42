//! A cluster's allow-list: the addresses and networks that may connect to its endpoints, each with
//! a note.
//!
//! An empty list is open to all. Host bits in a network are refused rather than dropped, so that
//! what was typed is what is enforced. Each entry is about one family: `::/0` lets no IPv4 address
//! in. IPv4 addresses that are written as IPv6 ones (`::ffff:192.0.2.7`) count as IPv4.

use crate::{Error, ErrorCode, Result, error::sanitize, text};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr};

/// The maximum number of entries in a cluster's allow-list.
pub const MAX_ENTRIES: usize = 1_000;

/// An IP address or network that can connect to a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
pub struct AllowEntry {
    /// IPv4 or IPv6 address or network in CIDR notation.
    #[schema(value_type = String, example = "10.0.0.0/8")]
    pub cidr: IpNet,
    /// Note about this entry. Absent if empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub note: String,
}

impl AllowEntry {
    /// Parses one address or a list of addresses. Every entry gets the same note.
    pub fn parse_list(typed: &str, note: &str, index: usize) -> Result<Vec<Self>> {
        let mut items = text::split_list(typed);
        // Text without an address is an error, because an empty list is open to all.
        let first = items.next().unwrap_or(typed);
        std::iter::once(first)
            .chain(items)
            .map(|item| AllowEntry::parse(item, note, index))
            .collect()
    }

    /// Parses one address or network. `index` is the entry's position in the list, for the error's
    /// field name.
    pub fn parse(text: &str, note: &str, index: usize) -> Result<Self> {
        let invalid = |why: String| {
            Error::invalid(&format!("allow_list[{index}]"), why).with_code(ErrorCode::InvalidCidr)
        };
        let cidr = parse_network(text).ok_or_else(|| {
            invalid(format!(
                "\"{}\" is not a valid IP address or network (example: 10.0.0.0/8)",
                sanitize(text)
            ))
        })?;
        if cidr.trunc() != cidr {
            return Err(invalid(format!(
                "{cidr} is not a valid network address; did you mean {}?",
                cidr.trunc()
            )));
        }
        if note.chars().count() > 200 || note.chars().any(char::is_control) {
            return Err(invalid(
                "a note can have at most 200 characters and no control characters".into(),
            ));
        }
        Ok(AllowEntry { cidr, note: note.into() })
    }
}

/// Parses a network in CIDR notation. A single address becomes a /32 or /128 network.
pub fn parse_network(text: &str) -> Option<IpNet> {
    let text = text.trim();
    text.parse::<IpAddr>().map(IpNet::from).or_else(|_| text.parse()).ok().map(canonical)
}

/// Converts an IPv4-mapped IPv6 network to IPv4.
fn canonical(cidr: IpNet) -> IpNet {
    let mapped = |v6: ipnet::Ipv6Net| {
        let v4: Ipv4Addr = v6.addr().to_ipv4_mapped()?;
        // The first 96 bits of a mapped address are the fixed prefix `::ffff:`.
        ipnet::Ipv4Net::new(v4, v6.prefix_len().checked_sub(96)?).ok()
    };
    match cidr {
        IpNet::V6(v6) => mapped(v6).map_or(cidr, IpNet::V4),
        IpNet::V4(_) => cidr,
    }
}

/// Whether `peer` may connect.
pub fn allows(list: &[AllowEntry], peer: IpAddr) -> bool {
    let peer = peer.to_canonical();
    list.is_empty() || list.iter().any(|e| canonical(e.cidr).contains(&peer))
}

/// Whether the whole IPv4 internet may connect.
pub fn is_open(list: &[AllowEntry]) -> bool {
    list.is_empty() || covers_family(list, true)
}

/// Whether every address may connect to an endpoint at `host`.
pub fn is_open_at(list: &[AllowEntry], host: &str) -> bool {
    let is_ipv6 = host.contains(':');
    is_open(list) || is_ipv6 && covers_family(list, false)
}

/// Whether the list lets in all IPv4 addresses if `v4` is set, or else all IPv6 addresses.
fn covers_family(list: &[AllowEntry], v4: bool) -> bool {
    list.iter().any(|e| e.cidr.prefix_len() == 0 && matches!(e.cidr, IpNet::V4(_)) == v4)
}

/// Warnings about effects of the list that its author may not have intended.
pub fn warnings(list: &[AllowEntry]) -> Vec<&'static str> {
    let has_v4_entry = list.iter().any(|e| matches!(canonical(e.cidr), IpNet::V4(_)));
    let covers_v4 = covers_family(list, true);
    let covers_v6 = covers_family(list, false);
    let cases = [
        (
            list.is_empty() || covers_v4 && covers_v6,
            "with this list, any IP address can connect to the endpoint",
        ),
        (
            covers_v4 && !covers_v6,
            "with this list, any IPv4 address can connect to the endpoint; to allow all IPv6 addresses too, add ::/0",
        ),
        (
            covers_v6 && !has_v4_entry,
            "::/0 covers IPv6 only, so no IPv4 address can connect; to allow all IPv4 addresses too, add 0.0.0.0/0",
        ),
    ];
    cases.into_iter().filter_map(|(holds, note)| holds.then_some(note)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(items: &[&str]) -> Vec<AllowEntry> {
        items.iter().enumerate().map(|(i, s)| AllowEntry::parse(s, "", i).unwrap()).collect()
    }

    #[test]
    fn empty_is_open_and_others_match() {
        let any: IpAddr = "203.0.113.9".parse().unwrap();
        assert!(allows(&[], any));
        assert!(!allows(&list(&["10.0.0.0/8", "::1"]), any));
        assert!(allows(&list(&["203.0.113.9"]), any));
        assert!(allows(&list(&["203.0.113.0/24"]), "::ffff:203.0.113.9".parse().unwrap()));
        assert!(allows(&list(&["2001:db8::/32"]), "2001:db8::5".parse().unwrap()));
    }

    #[test]
    fn one_field_can_have_several_addresses_but_not_none() {
        assert_eq!(
            AllowEntry::parse_list("203.0.113.0/24, 198.51.100.7", "", 0).unwrap(),
            list(&["203.0.113.0/24", "198.51.100.7"])
        );
        for bad in ["", " , ", "10.0.0.1, x", "10.0.0.0 /8", "10.0.0.1 - 10.0.0.9"] {
            assert_eq!(
                AllowEntry::parse_list(bad, "", 2).unwrap_err().field.as_deref(),
                Some("allow_list[2]"),
                "{bad}"
            );
        }
    }

    #[test]
    fn ipv4_stays_ipv4_however_it_is_written() {
        let stored =
            AllowEntry { cidr: "::ffff:127.0.0.1/128".parse().unwrap(), note: String::new() };
        assert!(allows(&[stored], "127.0.0.1".parse().unwrap()));
        assert_eq!(
            list(&["::ffff:127.0.0.1", "::ffff:10.0.0.0/104"]),
            list(&["127.0.0.1", "10.0.0.0/8"])
        );
    }

    #[test]
    fn what_a_list_leaves_open_or_shut_is_said() {
        for (items, is_open_to_ipv4, part) in [
            (&[][..], true, "any IP address"),
            (&["::/0", "0.0.0.0/0"], true, "any IP address"),
            (&["0.0.0.0/0"], true, "any IPv4 address"),
            (&["::/0"], false, "no IPv4 address can connect"),
        ] {
            let list = list(items);
            assert_eq!((is_open(&list), warnings(&list).len()), (is_open_to_ipv4, 1), "{items:?}");
            assert!(warnings(&list)[0].contains(part), "{items:?}");
        }
        assert!(warnings(&list(&["10.0.0.0/8"])).is_empty());
        assert!(warnings(&list(&["::/0", "10.0.0.0/8"])).is_empty());
    }

    #[test]
    fn a_list_with_all_addresses_is_open() {
        assert!(is_open_at(&list(&["10.0.0.0/8", "0.0.0.0/0"]), "192.0.2.1"));
        assert!(is_open_at(&list(&["::/0"]), "2001:db8::1"));
        assert!(!is_open_at(&list(&["::/0", "10.0.0.0/8"]), "192.0.2.1"));
    }

    #[test]
    fn what_is_not_an_address_is_refused_with_its_index() {
        for bad in [
            "10.0.0.1/8",
            "1.2.3",
            "010.0.0.1",
            "host.example",
            "",
            "10.0.0.0/33",
            "::1/129",
            "0x7f000001",
            "127.0.0.1; DROP",
        ] {
            let e = AllowEntry::parse(bad, "", 3).expect_err(bad);
            assert_eq!(e.field.as_deref(), Some("allow_list[3]"), "{bad}");
        }
    }
}
