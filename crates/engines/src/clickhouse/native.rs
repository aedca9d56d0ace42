//! The part of ClickHouse's native protocol that the gateway needs to refuse a client.

use mainstay_drivers::engine::{ExtraEndpoint, WireProtocol};

pub(super) const ENDPOINT: ExtraEndpoint = ExtraEndpoint {
    title: "native protocol",
    default_port: 9000,
    url_scheme: "clickhouse",
    tls_url: "clickhouse://{}?secure=true",
    admits_db_users: true,
    wire: WireProtocol { refusal: exception, plain_text_refusal: exception, ..WireProtocol::PLAIN },
};

const EXCEPTION_PACKET: u8 = 2;
/// The error code of a refusal. The code of a failed login would make `clickhouse-client` ask for a
/// password.
const ACCESS_DENIED: i32 = 497;

/// Builds the exception packet that a server sends in place of its hello packet.
fn exception(reason: &str) -> Vec<u8> {
    let mut packet = vec![EXCEPTION_PACKET];
    packet.extend(ACCESS_DENIED.to_le_bytes());
    // The last string is the stack trace.
    for text in ["DB::Exception", reason, ""] {
        push_string(&mut packet, text);
    }
    // No nested exception follows.
    packet.push(0);
    packet
}

/// Appends a string after its length, which is a LEB128 varint.
fn push_string(packet: &mut Vec<u8>, text: &str) {
    let mut length = text.len();
    while length >= 0x80 {
        packet.push((length & 0x7f) as u8 | 0x80);
        length >>= 7;
    }
    packet.push(length as u8);
    packet.extend(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_an_exception_packet() {
        assert_eq!(exception("no"), b"\x02\xf1\x01\0\0\x0dDB::Exception\x02no\0\0");
    }

    #[test]
    fn a_long_string_has_two_bytes_of_length() {
        let mut packet = vec![];
        push_string(&mut packet, &"x".repeat(300));
        assert_eq!(packet[..3], [0xac, 0x02, b'x']);
    }
}
