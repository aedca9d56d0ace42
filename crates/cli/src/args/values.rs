//! Parsers of the values that the options of several commands take.

use mainstay_model::{amount, text};
use std::{path::PathBuf, time::Duration};

/// The items of one value of an option that takes a list.
pub type List<T = String> = Vec<T>;

/// Parses a list of at least one name, with any of the usual separators.
pub fn parse_names(text: &str) -> Result<List, String> {
    let names: List = text::split_list(text).map(String::from).collect();
    if names.is_empty() { Err("the name is missing".into()) } else { Ok(names) }
}

/// Parses one directory of a list like `PATH`. It may be empty, as when a script passes an unset
/// variable.
pub fn parse_dir(text: &str) -> Result<PathBuf, std::convert::Infallible> {
    Ok(text.into())
}

/// Returns the directories that are not empty strings.
pub fn non_empty_dirs(dirs: &[PathBuf]) -> Vec<PathBuf> {
    dirs.iter().filter(|dir| !dir.as_os_str().is_empty()).cloned().collect()
}

/// Parses a duration with a unit, or a plain number of seconds, from one second to one year.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    const YEAR_MS: u64 = 31_536_000_000;
    let with_unit = if text.bytes().all(|b| b.is_ascii_digit()) {
        format!("{text}s")
    } else {
        text.to_string()
    };
    let milliseconds =
        amount::parse_duration(&with_unit).filter(|ms| (1000..=YEAR_MS).contains(ms));
    milliseconds.map(Duration::from_millis).ok_or_else(|| {
        "expected seconds or a duration such as 90s, 15m or 2h, at most one year".into()
    })
}

/// Parses a whole number of days, such as `30`, `30 days` or `2w`.
pub fn parse_days(text: &str) -> Result<i64, String> {
    const DAY_MS: u64 = 86_400_000;
    let days_from_duration = || {
        amount::parse_duration(text)
            .filter(|ms| *ms > 0 && ms.is_multiple_of(DAY_MS))
            .map(|ms| (ms / DAY_MS) as i64)
    };
    text.trim()
        .parse()
        .ok()
        .or_else(days_from_duration)
        .ok_or_else(|| "expected a number of days, such as 30 or 2w".into())
}

/// Parses a list of [`parse_copy_retention`] values. A space separates them only if it is not part
/// of a value, such as `far=30 days`.
pub fn parse_copy_retentions(text: &str) -> Result<List<(String, i64)>, String> {
    let by_punctuation: Result<List<_>, _> =
        text.split([',', ';', '\n']).map(str::trim).map(parse_copy_retention).collect();
    let by_space = || {
        text::split_list(text)
            .map(parse_copy_retention)
            .collect::<Result<List<_>, _>>()
            .ok()
            .filter(|rules| !rules.is_empty())
    };
    by_punctuation.or_else(|e| by_space().ok_or(e))
}

/// Parses `local=7`: a storage, and the number of days for which its copies are kept.
fn parse_copy_retention(text: &str) -> Result<(String, i64), String> {
    const EXPECTED: &str = "expected STORAGE=DAYS, such as local=7";
    let (storage, days) =
        text.split_once('=').filter(|(storage, _)| !storage.is_empty()).ok_or(EXPECTED)?;
    Ok((storage.into(), parse_days(days).map_err(|_| EXPECTED)?))
}

/// Parses `NAME=VALUE`.
pub fn parse_assignment(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    let name = name.trim();
    let value = value.trim();
    if name.is_empty() {
        Err("the name is missing before the =".into())
    } else {
        Ok((name.into(), value.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations() {
        for (text, seconds) in [("90", 90), ("90s", 90), ("15m", 900), ("2h", 7200)] {
            assert_eq!(parse_duration(text), Ok(Duration::from_secs(seconds)));
        }
        for bad in ["", "0", "-1", "2 years", "m", "99999999999999999999", "1.5"] {
            assert!(parse_duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn how_long_copies_stay_as_it_is_typed() {
        assert_eq!(parse_copy_retention("local=7"), Ok(("local".into(), 7)));
        for bad in ["", "local", "=7", "local=", "local=week", "7"] {
            assert!(parse_copy_retention(bad).is_err(), "{bad}");
            assert!(parse_copy_retentions(bad).is_err(), "{bad}");
        }
        for both in ["local=7,far=30", "local=7; far=30 days", "local=7 far=30", "local=1w\nfar=30"]
        {
            assert_eq!(
                parse_copy_retentions(both),
                Ok(vec![("local".into(), 7), ("far".into(), 30)]),
                "{both}"
            );
        }
    }
}
