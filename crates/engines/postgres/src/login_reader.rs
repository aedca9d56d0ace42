//! Reads who logs in from the first messages of a session, for the gateway's log of logins.

use mainstay_drivers::engine::LoginProgress;

/// The size of a message's length, and of the version or code with which a first message begins.
const WORD_BYTES: usize = 4;
/// The server cuts a longer name to this length, and logs in the role with the shorter one.
const MAX_NAME_BYTES: usize = 63;

/// A login counts only with the first `ReadyForQuery`, because the server checks the role's
/// attributes and the database after it has accepted the password.
pub(super) fn read(mut client: &[u8], mut node: &[u8]) -> LoginProgress {
    let parameters = loop {
        let Some((parameters, rest)) = split_first_message(client) else {
            return LoginProgress::Pending;
        };
        if !parameters.is_empty() {
            break parameters;
        }
        // A message without parameters asks for encryption, and is answered with one byte.
        client = rest;
        node = match node {
            [] => return LoginProgress::Pending,
            [b'N', answers @ ..] => answers,
            [b'E', ..] => return LoginProgress::Refused,
            _ => return LoginProgress::Unreadable,
        };
    };
    while let [tag, a, b, c, d, ..] = *node {
        match tag {
            b'Z' => {
                return user(parameters).map_or(LoginProgress::Unreadable, LoginProgress::Accepted);
            }
            b'E' => return LoginProgress::Refused,
            _ => {}
        }
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        node = node[1..].get(length..).unwrap_or_default();
    }
    LoginProgress::Pending
}

/// Returns what a message without a tag has after its length and version, and the bytes after it.
fn split_first_message(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = u32::from_be_bytes(*bytes.first_chunk::<WORD_BYTES>()?) as usize;
    let (message, rest) = bytes.split_at_checked(length)?;
    Some((message.get(2 * WORD_BYTES..)?, rest))
}

/// Returns the last parameter `user`, which is the one that the server uses.
fn user(parameters: &[u8]) -> Option<String> {
    let mut words = parameters.split(|byte| *byte == 0);
    let mut found = None;
    while let (Some(key), Some(value)) = (words.next(), words.next()) {
        if key == b"user" {
            found = Some(value);
        }
    }
    let name = found?;
    Some(String::from_utf8_lossy(&name[..name.len().min(MAX_NAME_BYTES)]).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;
    use postgres_protocol::message::frontend;

    const PASSWORD_ACCEPTED: &[u8] = b"R\0\0\0\x08\0\0\0\0";

    #[test]
    fn a_login_counts_only_when_the_server_is_ready() {
        let mut client = BytesMut::new();
        frontend::ssl_request(&mut client);
        let parameters = [("user", "ann"), ("database", "user"), ("user", "bob")];
        frontend::startup_message(parameters, &mut client).unwrap();
        let ready = [b"N".as_slice(), PASSWORD_ACCEPTED, b"Z\0\0\0\x05".as_slice()].concat();
        assert_eq!(read(&client, &ready), LoginProgress::Accepted("bob".into()));
        for length in 0..ready.len() {
            assert_eq!(read(&client, &ready[..length]), LoginProgress::Pending, "{length}");
        }
        let refused = [b"N".as_slice(), PASSWORD_ACCEPTED, b"E\0\0\0\x05".as_slice()].concat();
        assert_eq!(read(&client, &refused), LoginProgress::Refused);
    }
}
