//! Reads who logs in from the first packets of a session, for the gateway's log of logins.

use mainstay_drivers::engine::LoginProgress;
use mainstay_model::route::TlsFlag;

/// The offset of the second byte of the client's capability flags, and two of its bits.
const FLAGS_OFFSET: usize = 5;
const CLIENT_PROTOCOL_41: u8 = 0x02;
const CLIENT_SSL: u8 = 0x08;
/// The name follows the header, the flags, the packet size, the character set and a filler.
const NAME_OFFSET: usize = 36;
const HEADER_BYTES: usize = 4;
/// The start of a TLS handshake from the node. No answer to a login is long enough to begin so.
const TLS_RECORD: [u8; 3] = [0x16, 0x03, 0x03];

/// A request for TLS is a login packet that ends before the name.
pub(super) const TLS_FLAG: TlsFlag =
    TlsFlag { offset: FLAGS_OFFSET, mask: CLIENT_SSL, request_bytes: Some(NAME_OFFSET) };

/// After a request for TLS, the client sends its login again. That is readable only if the gateway
/// has decrypted it.
pub(super) fn read(mut client: &[u8], mut node: &[u8]) -> LoginProgress {
    let Some(flags) = client.get(FLAGS_OFFSET) else { return LoginProgress::Pending };
    if flags & CLIENT_PROTOCOL_41 == 0 || node.starts_with(&TLS_RECORD) {
        return LoginProgress::Unreadable;
    }
    if flags & CLIENT_SSL != 0 {
        client = client.get(NAME_OFFSET..).unwrap_or_default();
    }
    // A packet has its length in three bytes, a sequence number, and then its kind.
    while let [a, b, c, _, kind, ..] = *node {
        match kind {
            0x00 => return user(client).map_or(LoginProgress::Unreadable, LoginProgress::Accepted),
            0xff => return LoginProgress::Refused,
            _ => {}
        }
        let length = u32::from_le_bytes([a, b, c, 0]) as usize;
        node = node.get(HEADER_BYTES + length..).unwrap_or_default();
    }
    LoginProgress::Pending
}

/// Returns `None` for a name in another character set than UTF-8.
fn user(client: &[u8]) -> Option<String> {
    let bytes = client.get(NAME_OFFSET..)?.split(|byte| *byte == 0).next()?;
    let name = std::str::from_utf8(bytes).ok()?;
    // The server removes quotes around a name.
    let unquoted = name.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
    Some(unquoted.unwrap_or(name).to_string())
}
