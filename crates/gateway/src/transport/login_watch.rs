//! Shows the first bytes of a session to its engine, until the outcome of the login is known. It
//! never changes or delays a byte.

use mainstay_drivers::engine::{LoginProgress, LoginReader};

/// At most this much of each direction is kept.
const MAX_BYTES: usize = 16 * 1024;

/// Gets the name of the user that has logged in, or `None` if the login is unreadable.
type Recorder = Box<dyn Fn(Option<String>) + Send + Sync>;

pub(crate) struct LoginWatch {
    read: LoginReader,
    record: Recorder,
    from_client: Vec<u8>,
    from_node: Vec<u8>,
}

impl LoginWatch {
    pub(crate) fn new(read: LoginReader, record: Recorder) -> LoginWatch {
        LoginWatch { read, record, from_client: vec![], from_node: vec![] }
    }

    /// Adds further bytes of each direction, and returns whether the watch is over. A refused login
    /// is not recorded, because its name may be a password in the wrong field.
    #[cold]
    pub(super) fn observe(&mut self, from_client: &[u8], from_node: &[u8]) -> bool {
        append(&mut self.from_client, from_client);
        append(&mut self.from_node, from_node);
        match (self.read)(&self.from_client, &self.from_node) {
            LoginProgress::Pending if self.from_node.len() < MAX_BYTES => return false,
            LoginProgress::Pending | LoginProgress::Unreadable => (self.record)(None),
            LoginProgress::Accepted(user) => (self.record)(Some(user)),
            LoginProgress::Refused => {}
        }
        true
    }
}

fn append(kept: &mut Vec<u8>, bytes: &[u8]) {
    let length = bytes.len().min(MAX_BYTES - kept.len());
    kept.extend_from_slice(&bytes[..length]);
}
