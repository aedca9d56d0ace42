//! How long a copy of a cluster lives, whether its data is verified, and what a token may do that
//! is limited to copies.

use crate::{
    BackupId, ClusterId, Error, NodeId, Result, amount, cluster::Cluster, error::sanitize,
};
use serde::{Deserialize, Serialize};
use std::fmt;

const MAX_LIFETIME_SECONDS: u64 = 3650 * 86_400;

/// Parses `2d` or `12 hours` into seconds, and `never` into `None`. A unit is required, because a
/// wrong guess would delete data.
pub fn parse_lifetime(text: &str) -> Result<Option<i64>> {
    if ["never", "off"].iter().any(|word| text.trim().eq_ignore_ascii_case(word)) {
        return Ok(None);
    }
    let has_unit = text.contains(|c: char| c.is_ascii_alphabetic());
    match amount::parse_duration(text).map(|milliseconds| milliseconds / 1000) {
        Some(seconds @ 1..=MAX_LIFETIME_SECONDS) if has_unit => Ok(Some(seconds as i64)),
        _ => {
            let sentence = format!(
                "\"{}\" is not a duration from 1 second to 3650 days; examples: 12h, 2d, 1 week, never",
                sanitize(text)
            );
            Err(Error::invalid("expires", sentence))
        }
    }
}

/// The verification of a copy that was made from reflinks (copy-on-write clones) of the files of
/// its running source. Making such a copy reads no data, so the data is checked afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyVerification {
    /// The node of the source whose disk blocks the copy shares.
    pub source_node: NodeId,
    /// The last good backup of that node before the copy, with which unchanged files are compared.
    pub backup: BackupId,
    /// Why the data does not count as verified.
    pub state: VerificationState,
}

/// Why the data of a copy does not count as verified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VerificationState {
    /// The verification runs, or waits for that of another copy.
    Pending,
    /// The verification could not run to its end, and is tried again.
    Interrupted {
        /// The error of the last attempt.
        reason: String,
    },
    /// The verification has ended, and has found damage.
    Damaged {
        /// The damaged files, each with its first problem.
        damage: String,
    },
}

impl fmt::Display for VerificationState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pending => f.write_str("its data is being verified"),
            Self::Interrupted { reason } => {
                write!(f, "its data could not be verified yet ({reason})")
            }
            Self::Damaged { damage } => write!(f, "its data is damaged ({damage})"),
        }
    }
}

/// The limits of a token that only creates, reads and deletes masked copies of one cluster. A limit
/// that this version does not know makes the token unreadable, so that the limit is never ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CopyScope {
    /// The name of the API token that these limits apply to.
    pub token: String,
    /// The only cluster that the token may copy.
    pub source: ClusterId,
    /// The name that the source had when the token was created.
    pub source_name: String,
    /// The masking script that runs on every copy.
    pub script: String,
    /// Whether a masking script that changes no row is accepted. Otherwise it counts as failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_no_changes: bool,
    /// The names of the copies begin with this, so that the token can neither take nor discover
    /// other names.
    pub prefix: String,
    /// The size plan of the copies. With `None`, the token's holder chooses it.
    pub plan: Option<String>,
    /// Whether the copies get the source's current data instead of its newest backup.
    pub latest: bool,
    /// The default and maximum lifetime of a copy.
    pub lifetime_seconds: i64,
    /// The most copies that the token may have at a time.
    pub max_copies: u32,
}

impl CopyScope {
    /// Whether the cluster is a copy that this API token created. A new token with the same name,
    /// source and script takes over the old one's copies.
    pub fn owns(&self, cluster: &Cluster) -> bool {
        let Some(copy) = &cluster.setup.copy else { return false };
        copy.token.as_ref() == Some(&self.token)
            && copy.source == self.source
            && copy.script.as_ref() == Some(&self.script)
    }

    /// The text by which operations record that this API token requested them. No other token has
    /// this value, because token names have no spaces.
    pub fn requester(&self) -> String {
        format!("token:{} for copies of {}", self.token, self.source_name)
    }

    /// The error for anything outside the token's scope. It is the same whether or not the object
    /// exists.
    pub fn out_of_scope_error(&self) -> Error {
        Error::forbidden(format!(
            "this token can only create, read and delete its own masked copies of {}",
            self.source_name
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::parse_lifetime;

    #[test]
    fn a_lifetime_needs_a_unit() {
        for (text, seconds) in [
            ("2d", Some(172_800)),
            ("1 week", Some(604_800)),
            ("90min", Some(5400)),
            (" Never", None),
        ] {
            assert_eq!(parse_lifetime(text), Ok(seconds), "{text}");
        }
        for text in ["", "2", "3600", "0s", "5ms", "-1d", "2d ago", "3651d", "12:00:00", "soon"] {
            assert!(parse_lifetime(text).is_err(), "{text}");
        }
    }
}
