//! Finds out why the replay of a binary log has failed. Either the server has refused a statement
//! of the log, or the cause is unrelated to the log, such as a full disk or a lost connection.

use mainstay_engine_support::migrating::sanitize_server_message;
use mainstay_model::{Error, ErrorCode, Sensitive};

/// The errors that say nothing about the log.
#[rustfmt::skip]
const HOST_ERRORS: &[u16] = &[
    // A file could not be read or written, or the disk is full.
    1, 2, 3, 4, 14, 20, 23, 1004, 1006, 1016, 1021, 1024, 1026, 1030, 1114, 1180, 1197, 1534, 1598, 3675,
    // Memory, threads or connections have run out.
    5, 1037, 1038, 1040, 1041, 1135, 1206, 1932, 3170, 4082,
    // The login failed, or the session was interrupted.
    1045, 1053, 1152, 1158, 1159, 1160, 1161, 1205, 1213, 1317, 1927, 1969, 3024, 3169,
];
/// The numbers of the client's own errors, such as a lost connection.
const CLIENT_ERRORS: std::ops::Range<u16> = 2000..3000;
/// Any error may name one of these as its cause.
const HOST_CAUSES: [&str; 4] =
    ["No space left", "quota exceeded", "allocate memory", "Input/output"];

/// Returns the error for a line of the client, if it says that the server has refused a statement.
pub(crate) fn refusal(line: &str) -> Option<Error> {
    let (number, rest) = line.strip_prefix("ERROR ")?.split_once(' ')?;
    let number: u16 = number.parse().ok()?;
    let is_host_error = HOST_ERRORS.contains(&number)
        || CLIENT_ERRORS.contains(&number)
        || HOST_CAUSES.iter().any(|cause| line.contains(cause));
    if is_host_error {
        return None;
    }
    let reason = sanitize_server_message(rest.split_once(": ").map_or(rest, |(_, reason)| reason));
    let message = format!("the server reports error {number}: {}", Sensitive(reason));
    Some(Error::failed(ErrorCode::ReplayFailed, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::sensitive::{HIDDEN, hide};

    #[test]
    fn only_a_refused_statement_is_the_fault_of_the_log() {
        let table = [
            ("ERROR 1032 (HY000) at line 9: Can't find record in 't'", Some(1032)),
            ("ERROR 1062 (23000) at line 9: Duplicate entry 'ann'", Some(1062)),
            ("ERROR 1114 (HY000) at line 9: The table 't' is full", None),
            (
                "ERROR 1005 (HY000) at line 9: Can't create table (errno: 28 \"No space left on device\")",
                None,
            ),
            ("ERROR 2013 (HY000) at line 9: Lost connection to server during query", None),
            ("ERROR: ASCII '\\0' appeared in the statement", None),
        ];
        for (line, expected) in table {
            let expected =
                expected.map(|number| format!("the server reports error {number}: {HIDDEN}"));
            assert_eq!(refusal(line).map(|e| hide(&e.message)), expected, "{line}");
        }
    }
}
