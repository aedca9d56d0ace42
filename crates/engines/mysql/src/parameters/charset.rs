//! The server's character set and collation. It starts only if the two fit, so each implies the
//! other.

use mainstay_drivers::Result;
use mainstay_model::{Error, error::sanitize};
use std::collections::BTreeMap;

const CHARSET: &str = "character_set_server";
pub(crate) const COLLATION: &str = "collation_server";
const DEFAULT_CHARSET: &str = "utf8mb4";

/// The other character sets that are offered, each with its usual collation.
const OTHERS: [(&str, &str); 3] = [
    ("utf8mb3", "utf8mb3_general_ci"),
    ("latin1", "latin1_swedish_ci"),
    ("ascii", "ascii_general_ci"),
];

fn charset_of(collation: &str) -> &str {
    collation.split('_').next().unwrap_or_default()
}

/// Returns the settings with the character set of a chosen collation, or the collation of a chosen
/// character set.
pub(crate) fn with_implied(settings: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let charset = settings.get(COLLATION).map(|collation| (CHARSET, charset_of(collation)));
    let usual =
        OTHERS.iter().find(|(name, _)| settings.get(CHARSET).is_some_and(|set| set == name));
    let collation = usual.map(|(_, collation)| (COLLATION, *collation));
    let mut all = settings.clone();
    for (name, value) in charset.into_iter().chain(collation) {
        all.entry(name.into()).or_insert_with(|| value.into());
    }
    all
}

/// Returns the character set and the collation, as far as they are chosen or implied. Callers put
/// them unquoted into SQL and option files, so a value that is not a plain word is left out.
pub(crate) fn chosen(settings: &BTreeMap<String, String>) -> Vec<(&'static str, String)> {
    let all = with_implied(settings);
    let is_word = |value: &&String| value.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let line = |name: &'static str| Some((name, all.get(name).filter(is_word)?.clone()));
    [CHARSET, COLLATION].into_iter().filter_map(line).collect()
}

/// Refuses a collation that does not belong to an offered character set, or not to the chosen one.
pub(crate) fn validate(settings: &BTreeMap<String, String>) -> Result<()> {
    let Some(collation) = settings.get(COLLATION) else { return Ok(()) };
    let offered: Vec<&str> = match settings.get(CHARSET) {
        Some(charset) => vec![charset.as_str()],
        None => std::iter::once(DEFAULT_CHARSET).chain(OTHERS.map(|(name, _)| name)).collect(),
    };
    let is_word = collation.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_'));
    if is_word && collation.contains('_') && offered.contains(&charset_of(collation)) {
        return Ok(());
    }
    let message = format!(
        "\"{}\" is not a collation of the character set {}; write it as SHOW COLLATION does",
        sanitize(collation),
        offered.join(" or ")
    );
    Err(Error::invalid("settings.collation_server", message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_implies_the_other_and_both_must_fit() {
        let one = |name: &str, value: &str| BTreeMap::from([(name.to_string(), value.to_string())]);
        assert_eq!(with_implied(&one(COLLATION, "latin1_bin"))[CHARSET], "latin1");
        assert_eq!(with_implied(&one(CHARSET, "latin1"))[COLLATION], "latin1_swedish_ci");
        let mut settings = one(COLLATION, "utf8mb4_bin");
        assert!(validate(&settings).is_ok());
        settings.extend(one(CHARSET, "latin1"));
        assert!(validate(&settings).is_err());
    }
}
