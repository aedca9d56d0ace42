//! Ending the sessions of clients, which must be complete before a cluster's last backup begins.

use mainstay_model::{Error, ErrorCode, text::pluralize};
use std::time::Duration;

/// How long killed sessions may take to end. Each first rolls back its transaction.
pub const SESSION_END_TIMEOUT: Duration = Duration::from_secs(10);

/// The error for sessions that have outlasted [`SESSION_END_TIMEOUT`].
pub fn sessions_remain(node_name: &str, count: usize) -> Error {
    let message = format!(
        "{node_name} could not end {} within {} s; try again when large transactions have rolled \
         back",
        pluralize(count, "client session"),
        SESSION_END_TIMEOUT.as_secs()
    );
    Error::unavailable(ErrorCode::WritersBusy, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_that_remain_are_a_transient_error() {
        let error = sessions_remain("shop-1", 2);
        assert!(error.is_transient());
        assert!(error.message.starts_with("shop-1 could not end 2 client sessions"), "{error}");
    }
}
