//! How long a copy of a cluster lives, and what a token may do that is limited to copies.

use crate::{ClusterId, Error, Result, amount, cluster::Cluster, error::shown};
use serde::{Deserialize, Serialize};

const MAX_LIFETIME_SECONDS: u64 = 3650 * 86_400;

/// Returns the seconds of `2d` or `12 hours`, and `None` for `never`. A number needs its unit, as a wrong guess would delete data.
pub fn parse_lifetime(text: &str) -> Result<Option<i64>> {
    if ["never", "off"].iter().any(|word| text.trim().eq_ignore_ascii_case(word)) {
        return Ok(None);
    }
    let has_unit = text.contains(|c: char| c.is_ascii_alphabetic());
    match amount::duration(text).map(|milliseconds| milliseconds / 1000) {
        Some(seconds @ 1..=MAX_LIFETIME_SECONDS) if has_unit => Ok(Some(seconds as i64)),
        _ => {
            let sentence = format!("\"{}\" is not a duration from 1 second to 3650 days; examples: 12h, 2d, 1 week, never", shown(text));
            Err(Error::invalid("expires", sentence))
        }
    }
}

/// The limits of a token that only creates, reads and deletes masked copies of one cluster. A limit that this version does not know
/// makes the token unreadable, and not wider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CopyScope {
    /// The name of the token.
    pub token: String,
    pub source: ClusterId,
    /// The name that the source had when the token was created.
    pub source_name: String,
    pub script: String,
    /// The names of the copies begin with this, so that the token can neither take nor discover other names.
    pub prefix: String,
    /// With `None`, the token chooses the plan.
    pub plan: Option<String>,
    pub latest: bool,
    pub lifetime_seconds: i64,
    pub max_copies: u32,
}

impl CopyScope {
    /// A token that replaces one with the same name, source and script takes over its copies.
    pub fn owns(&self, cluster: &Cluster) -> bool {
        let Some(copy) = &cluster.setup.copy else { return false };
        copy.token.as_ref() == Some(&self.token) && copy.source == self.source && copy.script.as_ref() == Some(&self.script)
    }

    /// Returns what the token's operations have as `requested_by`. No other token has this, as names have no spaces.
    pub fn requester(&self) -> String {
        format!("token:{} for copies of {}", self.token, self.source_name)
    }

    /// The sentence is the same for everything that is out of reach, whether it exists or not.
    pub fn refusal(&self) -> Error {
        Error::forbidden(format!("this token can only create, read and delete its own masked copies of {}", self.source_name))
    }
}

#[cfg(test)]
mod tests {
    use super::parse_lifetime;

    #[test]
    fn a_lifetime_needs_a_unit() {
        for (text, seconds) in [("2d", Some(172_800)), ("1 week", Some(604_800)), ("90min", Some(5400)), (" Never", None)] {
            assert_eq!(parse_lifetime(text), Ok(seconds), "{text}");
        }
        for text in ["", "2", "3600", "0s", "5ms", "-1d", "2d ago", "3651d", "12:00:00", "soon"] {
            assert!(parse_lifetime(text).is_err(), "{text}");
        }
    }
}
