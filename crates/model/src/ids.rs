//! Ids are `<kind>_<26 characters>`: a UUIDv7 in Crockford's base 32, so that they sort by age
//! and no cluster name can look like one (names have no underscore).

use crate::Time;
use serde::{Deserialize, Serialize};

const ALPHABET: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
/// The length of an ID. Its bytes are stored inline, because tasks copy, hash and compare the IDs
/// of all nodes every second.
const LENGTH: usize = 29;

/// Builds the text of an ID: the two letters of `prefix`, `_`, and `n` with 5 bits per character.
fn encode(prefix: &str, mut n: u128) -> [u8; LENGTH] {
    let mut out = [b'_'; LENGTH];
    out[..2].copy_from_slice(prefix.as_bytes());
    for slot in out[3..].iter_mut().rev() {
        *slot = ALPHABET[(n & 31) as usize];
        n >>= 5;
    }
    out
}

/// The creation time, to the millisecond, that is encoded at the start of an ID's 26 characters.
fn made_at(body: &str) -> Time {
    let digit_value = |b: u8| ALPHABET.iter().position(|a| *a == b).unwrap_or_default() as u128;
    let number = body.bytes().fold(0u128, |n, b| (n << 5) | digit_value(b));
    Time::from_micros((number >> 80) as i64 * 1000)
}

/// A new UUIDv7 for this time. Its upper 48 bits are the milliseconds since 1970, and the lower 80
/// are those of a fresh UUID.
fn random_at(time: Time) -> u128 {
    let millis = u128::try_from(time.micros() / 1000).unwrap_or_default();
    (millis << 80) | (uuid::Uuid::now_v7().as_u128() & ((1 << 80) - 1))
}

/// Whether the text has the form of an ID's body: the 26 characters after the prefix and `_`.
fn is_body(s: &str) -> bool {
    s.len() == 26 && s.bytes().all(|b| ALPHABET.contains(&b))
}

macro_rules! id {
    ($name:ident, $prefix:literal) => {
        /// A typed ID: a two-letter prefix, an underscore, and a UUIDv7 in 26 characters.
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
        #[serde(try_from = "String")]
        pub struct $name([u8; LENGTH]);
        impl $name {
            /// The two letters that IDs of this type begin with, such as `cl` for a cluster.
            pub const PREFIX: &'static str = $prefix;
            /// Generates a new unique ID from the current time and random bits (a UUIDv7).
            pub fn new() -> Self {
                Self(encode($prefix, uuid::Uuid::now_v7().as_u128()))
            }
            /// Generates a new unique ID whose [`Self::made_at`] is this time, in milliseconds.
            pub fn at(time: Time) -> Self {
                Self(encode($prefix, random_at(time)))
            }
            /// Parses an ID. `None` unless the text is this type's prefix, `_` and 26 base-32
            /// characters.
            pub fn parse(s: &str) -> Option<Self> {
                s.strip_prefix($prefix)?.strip_prefix('_').filter(|b| is_body(b))?;
                s.as_bytes().try_into().ok().map(Self)
            }
            /// The whole ID as text, including its prefix.
            pub fn as_str(&self) -> &str {
                std::str::from_utf8(&self.0).expect("an ID is ASCII")
            }
            /// When the ID was generated, in milliseconds, by the clock of that machine.
            pub fn made_at(&self) -> Time {
                made_at(&self.as_str()[Self::PREFIX.len() + 1..])
            }
        }
        impl Default for $name {
            fn default() -> Self {
                Self::new()
            }
        }
        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }
        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_tuple(stringify!($name)).field(&self.as_str()).finish()
            }
        }
        impl Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }
        impl TryFrom<String> for $name {
            type Error = crate::Error;
            fn try_from(s: String) -> Result<Self, Self::Error> {
                Self::parse(&s).ok_or_else(|| {
                    crate::Error::malformed(concat!("not an id of the form ", $prefix, "_…"))
                })
            }
        }
        impl From<$name> for String {
            fn from(v: $name) -> String {
                v.as_str().into()
            }
        }
    };
}

id!(ProjectId, "pj");

impl ProjectId {
    /// The project of the cluster that holds Mainstay's own database. No user can see it.
    pub const SYSTEM: ProjectId = ProjectId(*b"pj_00000000000000000000000000");
}

id!(ClusterId, "cl");
id!(NodeId, "nd");
id!(BackupId, "bk");
id!(StorageId, "st");
id!(RestoreId, "rs");
id!(RehearsalId, "rh");
id!(OperationId, "op");
id!(TokenId, "tk");
id!(HostId, "ho");
id!(AuditId, "au");
id!(NotifierId, "nf");
id!(NotificationId, "nt");
id!(AlertId, "al");
id!(ScheduleId, "sc");
id!(RestoreTestId, "dr");
id!(GroupId, "gr");
id!(GroupBackupId, "gb");
id!(UserId, "us");
id!(SessionId, "se");
id!(LinkId, "ln");
id!(ProviderId, "pv");
id!(MachineId, "mc");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_reads_back_and_nothing_else_does() {
        let id = ClusterId::new();
        assert_eq!(ClusterId::parse(id.as_str()), Some(id.clone()));
        assert_eq!(id.as_str().len(), 3 + 26);
        for bad in [
            "",
            "cl_",
            "cl",
            "nd_00000000000000000000000000",
            "cl_0000000000000000000000000U",
            "cl_../../../../../../../../x",
        ] {
            assert_eq!(ClusterId::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn later_ids_sort_later() {
        let a = BackupId::new();
        std::thread::sleep(std::time::Duration::from_millis(2));
        assert!(a < BackupId::new());
    }

    #[test]
    fn an_id_says_when_it_was_made() {
        let now = jiff::Timestamp::now().as_microsecond();
        let made = BackupId::new().made_at().micros();
        assert!((now - made).abs() < 60_000_000, "{now} {made}");
    }
}
