//! Addresses in the manual, as paths below the address of the server.

use crate::alert::AlertKind;

pub const ROOT: &str = "/docs";

/// The row that explains an alert.
pub fn alert_path(kind: AlertKind) -> String {
    format!("{ROOT}/run/alerts#{}", kind.as_str())
}

/// The row that explains a finding of `mainstay doctor`.
pub fn finding_path(code: &str) -> String {
    format!("{ROOT}/run/doctor#{code}")
}
