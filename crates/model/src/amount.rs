//! Sizes, rates and durations as people and engines write them: a number with its unit.
//!
//! Databases count in powers of 1024, whatever the letters say: `1G`, `1GB` and `1 GiB` are the
//! same size. Networks count in powers of 1000, and there `MB` and `MiB` differ.

use crate::{Error, Result, error::sanitize};
use jiff::{SpanRelativeTo, fmt::friendly::SpanParser};

const SIZES: [(&str, u64); 5] =
    [("TB", 1 << 40), ("GB", 1 << 30), ("MB", 1 << 20), ("kB", 1 << 10), ("B", 1)];
const DURATIONS: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1_000), ("ms", 1)];
const RATES: [(&str, u64); 5] = [
    ("TB/s", 1_000_000_000_000),
    ("GB/s", 1_000_000_000),
    ("MB/s", 1_000_000),
    ("kB/s", 1_000),
    ("B/s", 1),
];

/// Parses a size into bytes: `1G`, `1GB`, `1 GiB`, `1Gi`, `1024m`, `1.5GB`. A number without a unit
/// is bytes.
pub fn parse_size(text: &str) -> Option<u64> {
    let (number, unit) = split_unit(text);
    scaled(number, factor(unit, 1024)?)
}

/// Parses a duration into milliseconds: `500ms`, `30s`, `5min`, `1.5 hours`, `1h 30m`. A number
/// without a unit is milliseconds. A fraction of a millisecond is refused.
pub fn parse_duration(text: &str) -> Option<u64> {
    let text = text.trim();
    if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) {
        return text.parse().ok();
    }
    let span = SpanParser::new().parse_span(text).ok().filter(|span| !span.is_negative())?;
    let time = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    (time.subsec_nanos() % 1_000_000 == 0).then(|| time.as_millis().try_into().ok()).flatten()
}

/// Parses a bandwidth into bytes per second: `20MB/s`, `512KiB/s`, `1.5GB/s`. Bits are refused,
/// because `Mb` looks like `MB` but is an eighth of it.
pub fn parse_rate(text: &str) -> Result<u64> {
    let invalid = || {
        Error::invalid(
            "bandwidth",
            format!("\"{}\" is not a valid bandwidth; examples: 20MB/s, 512KiB/s", sanitize(text)),
        )
    };
    let (number, unit) = split_unit(text.trim().strip_suffix("/s").unwrap_or(text));
    let is_bytes = unit.is_empty() || unit.ends_with('B') || unit == "b";
    let bytes = factor(unit, 1000).filter(|_| is_bytes).and_then(|factor| scaled(number, factor));
    bytes.filter(|bytes| *bytes > 0).ok_or_else(invalid)
}

/// Parses a boolean in any of the spellings that engines use.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "on" | "yes" | "true" | "1" => Some(true),
        "off" | "no" | "false" | "0" => Some(false),
        _ => None,
    }
}

/// Normalizes a size for storing. The text is unchanged if it is a whole number, alone or with a
/// canonical unit such as `MB`.
pub fn normalize_size(text: &str) -> Option<String> {
    parse_size(text)
        .map(|bytes| if is_normalized(text, &SIZES) { text.into() } else { format_size(bytes) })
}

/// Normalizes a duration for storing. The text is unchanged if it is a whole number, alone or with
/// a canonical unit such as `ms`. `None` if it is no duration.
pub fn normalize_duration(text: &str) -> Option<String> {
    parse_duration(text).map(|milliseconds| {
        if is_normalized(text, &DURATIONS) { text.into() } else { format_duration(milliseconds) }
    })
}

/// Whether the text is a whole number, alone or directly followed by one of `units`.
fn is_normalized(text: &str, units: &[(&str, u64); 5]) -> bool {
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit());
    unit.is_empty() || unit.len() < text.len() && units.iter().any(|(name, _)| *name == unit)
}

/// Splits the text into its number and its unit.
fn split_unit(text: &str) -> (&str, &str) {
    let text = text.trim();
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    (&text[..end], text[end..].trim_start())
}

/// The number of bytes in `unit`. `thousand` (1000 or 1024) is the base of units without an `i`.
fn factor(unit: &str, thousand: u64) -> Option<u64> {
    let unit = unit.to_ascii_lowercase();
    let power =
        unit.chars().next().and_then(|first| "kmgt".find(first)).map_or(0, |at| at as u32 + 1);
    let after_prefix = if power > 0 { &unit[1..] } else { unit.as_str() };
    match after_prefix {
        "" | "b" => Some(thousand.pow(power)),
        "i" | "ib" if power > 0 => Some(1024u64.pow(power)),
        _ => None,
    }
}

/// Multiplies a decimal number by `factor` without floating point, and rounds to the nearest
/// integer.
fn scaled(number: &str, factor: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if whole.is_empty() || fraction.is_empty() || fraction.len() > 12 {
        return None;
    }
    let divisor = 10u128.pow(fraction.len() as u32);
    let digits =
        u128::from(whole.parse::<u64>().ok()?) * divisor + fraction.parse::<u128>().ok()?;
    u64::try_from((digits.checked_mul(factor.into())? + divisor / 2) / divisor).ok()
}

/// Formats a size exactly, in the largest unit that gives a whole number: `64MB`.
pub fn format_size(bytes: u64) -> String {
    format_exact(bytes, &SIZES)
}

/// Formats a duration exactly, in the largest unit that gives a whole number: `5min`.
pub fn format_duration(milliseconds: u64) -> String {
    format_exact(milliseconds, &DURATIONS)
}

/// Formats a size for display, truncated to one decimal place: `23.4GB`.
pub fn approximate_size(bytes: u64) -> String {
    format_tenths(bytes, &SIZES, "")
}

/// Formats bytes per second in a form that `parse_rate` parses: `1.5 GB/s`. It uses the largest
/// unit in which one decimal place is exact.
pub fn format_rate(bytes: u64) -> String {
    let is_exact_in_tenths = |(_, factor): &&(&str, u64)| {
        bytes >= *factor && (bytes % factor * 10).is_multiple_of(*factor)
    };
    match RATES.iter().find(is_exact_in_tenths) {
        Some(unit) => format_tenths(bytes, std::slice::from_ref(unit), " "),
        None => format!("{bytes} B/s"),
    }
}

/// Formats the amount with at most one decimal place, in the largest unit that it reaches.
fn format_tenths(amount: u64, units: &[(&str, u64)], space: &str) -> String {
    let (unit, factor) =
        units.iter().find(|(_, factor)| amount >= *factor).unwrap_or(&units[units.len() - 1]);
    let tenths = (u128::from(amount) * 10 / u128::from(*factor)) as u64;
    let point = if tenths.is_multiple_of(10) { String::new() } else { format!(".{}", tenths % 10) };
    format!("{}{point}{space}{unit}", tenths / 10)
}

fn format_exact(amount: u64, units: &[(&str, u64); 5]) -> String {
    let whole = units.iter().find(|(_, factor)| amount > 0 && amount.is_multiple_of(*factor));
    let (unit, factor) = whole.unwrap_or(&units[4]);
    format!("{}{unit}", amount / factor)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn sizes_in_every_spelling() {
        for text in [
            "1G",
            "1GB",
            "1 GiB",
            "1GiB",
            "1Gi",
            "1024Mi",
            "1g",
            "1gb",
            "1024m",
            "1024 MB",
            "1.0 GiB",
            "1048576kB",
            "1073741824",
            "1073741824 B",
        ] {
            assert_eq!(parse_size(text), Some(1 << 30), "{text}");
        }
        assert_eq!(
            [parse_size("1.5GB"), parse_size("0"), parse_size(" 64\u{a0}kB ")],
            [Some(3 << 29), Some(0), Some(65_536)]
        );
        for bad in [
            "",
            "GB",
            "1,5GB",
            "1 000",
            "-1GB",
            "1e3",
            "1..5GB",
            ".5GB",
            "1.GB",
            "1Gbit",
            "1iB",
            "1i",
            "1PB",
            "99999999TB",
            "1GB 1",
            "１GB",
        ] {
            assert_eq!(parse_size(bad), None, "{bad}");
        }
    }

    #[test]
    fn durations_in_every_spelling() {
        for text in ["5min", "5 min", "5m", "5 minutes", "300s", "300000", "300000ms", "4m 60s"] {
            assert_eq!(parse_duration(text), Some(300_000), "{text}");
        }
        assert_eq!(
            [parse_duration("0"), parse_duration("1d"), parse_duration("1.5s")],
            [Some(0), Some(86_400_000), Some(1500)]
        );
        for bad in [
            "",
            "5M",
            "-5min",
            "5 min ago",
            "min",
            "1 month",
            "1us",
            "5 parsecs",
            "99999999999999999999",
        ] {
            assert_eq!(parse_duration(bad), None, "{bad}");
        }
    }

    #[test]
    fn rates_in_bytes() {
        for (text, bytes) in [
            ("20MB/s", 20_000_000),
            ("20 MB/s", 20_000_000),
            ("512KiB/s", 524_288),
            ("1.5GB/s", 1_500_000_000),
            ("100kB", 100_000),
            ("100KB/s", 100_000),
            ("250000", 250_000),
            ("250000B/s", 250_000),
        ] {
            assert_eq!(parse_rate(text).unwrap(), bytes, "{text}");
        }
        for bad in [
            "",
            "fast",
            "20Mb/s",
            "20Mbit/s",
            "20M",
            "-1MB/s",
            "MB/s",
            "1e9",
            "20MB/h",
            "1..5MB/s",
            "0",
            "99999999TB/s",
        ] {
            assert_eq!(parse_rate(bad).unwrap_err().field.as_deref(), Some("bandwidth"), "{bad}");
        }
        for (bytes, text) in [
            (20_000_000, "20 MB/s"),
            (1_500_000_000, "1.5 GB/s"),
            (524_288, "524288 B/s"),
            (100_000, "100 kB/s"),
        ] {
            assert_eq!(format_rate(bytes), text);
        }
    }

    #[test]
    fn what_is_plain_is_kept_as_it_was_typed() {
        let kept = [
            normalize_size("1024MB"),
            normalize_size("1024 mb"),
            normalize_duration("300s"),
            normalize_duration("5 minutes"),
            normalize_size("x"),
        ];
        assert_eq!(
            kept,
            ["1024MB", "1GB", "300s", "5min", ""]
                .map(|text| Some(text.to_string()).filter(|t| !t.is_empty()))
        );
        assert_eq!(
            [parse_bool("Yes"), parse_bool("false"), parse_bool("maybe")],
            [Some(true), Some(false), None]
        );
    }

    #[test]
    fn written_with_the_unit_that_fits() {
        assert_eq!(
            [format_size(67_108_864), format_size(1025), format_size(0)],
            ["64MB", "1025B", "0B"]
        );
        assert_eq!(
            [approximate_size(25_000_000_000), approximate_size(900 << 30), approximate_size(7)],
            ["23.2GB", "900GB", "7B"]
        );
        assert_eq!(
            [format_duration(300_000), format_duration(1500), format_duration(0)],
            ["5min", "1500ms", "0ms"]
        );
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_as_the_same(bytes in 0..1u64 << 48) {
            prop_assert_eq!(parse_size(&format_size(bytes)), Some(bytes));
            prop_assert_eq!(parse_duration(&format_duration(bytes)), Some(bytes));
            prop_assert_eq!(parse_rate(&format_rate(bytes + 1)).ok(), Some(bytes + 1));
            prop_assert!(parse_size(&approximate_size(bytes)).is_some());
        }

        #[test]
        fn no_text_breaks_the_reader(text in "[0-9.,]{0,20} ?[kMGTiBbs/ \\PC]{0,5}") {
            let _ = (parse_size(&text), parse_duration(&text), parse_rate(&text));
        }
    }
}
