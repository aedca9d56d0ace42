//! One instant: microseconds since 1970 in UTC, shown as RFC 3339.

use serde::{Deserialize, Serialize};

/// An instant, in microseconds since 1970 in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Time(pub i64);

impl Time {
    pub const fn from_micros(micros: i64) -> Self {
        Time(micros)
    }
    /// The microseconds since 1970.
    pub const fn micros(self) -> i64 {
        self.0
    }
    pub fn plus_seconds(self, seconds: i64) -> Self {
        Time(self.0.saturating_add(seconds.saturating_mul(1_000_000)))
    }
    pub fn plus_days(self, days: i64) -> Self {
        self.plus_seconds(days.saturating_mul(86_400))
    }
    /// Seconds from `earlier` to this instant; negative if this instant comes first.
    pub fn seconds_since(self, earlier: Time) -> f64 {
        (self.0 - earlier.0) as f64 / 1e6
    }
    /// Parses an RFC 3339 time. `None` if the text is not one.
    pub fn parse(text: &str) -> Option<Self> {
        text.parse::<jiff::Timestamp>().ok().map(|t| Time(t.as_microsecond()))
    }
}

impl Time {
    /// Formats the time for a reader whose time zone is unknown: `2026-12-23 16:50:22 UTC`.
    pub fn format_utc(self) -> String {
        jiff::Timestamp::from_microsecond(self.0)
            .map_or_else(|_| self.to_string(), |t| t.strftime("%Y-%m-%d %H:%M:%S UTC").to_string())
    }

    /// Formats the time for a command that a message suggests. It ends with `+00:00`, because
    /// clients rewrite times that end with `Z` to local time and drop their fraction.
    pub fn format_for_flag(self) -> String {
        self.to_string().replace('Z', "+00:00")
    }
}

impl From<jiff::Timestamp> for Time {
    fn from(t: jiff::Timestamp) -> Self {
        Time(t.as_microsecond())
    }
}

impl std::fmt::Display for Time {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match jiff::Timestamp::from_microsecond(self.0) {
            Ok(t) => write!(f, "{t:.6}"),
            Err(_) => f.write_str("out of range"),
        }
    }
}

impl Serialize for Time {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let text = String::deserialize(d)?;
        Time::parse(&text).ok_or_else(|| serde::de::Error::custom("not an RFC 3339 time"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_back_what_it_writes() {
        let t = Time::from_micros(1_795_000_000_123_456);
        assert_eq!(Time::parse(&t.to_string()), Some(t));
        assert!(t.to_string().ends_with('Z'));
        assert_eq!(Time::parse("yesterday"), None);
    }
}
