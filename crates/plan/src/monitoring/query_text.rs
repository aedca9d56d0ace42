//! Removes the values from the text of a query, for a caller who may not see data.

use mainstay_model::sensitive::HIDDEN;

/// Where the text of a query comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuerySource {
    /// The server's statistics, in which double quotes enclose only names.
    Statistics,
    /// A client, which may put a value in double quotes.
    Client,
}

/// Keeps the words, names and operators of a query, and writes `?` for each value and `…` for each
/// comment. Engines and their modes disagree about escapes and comments. Wherever that leaves a doubt
/// about the end of a value, the rest of the query is hidden.
pub fn without_values(query: &str, source: QuerySource) -> String {
    let mut shown = String::new();
    let mut rest = query;
    let mut is_definition = false;
    while !rest.is_empty() {
        let Some((token, after)) = split_token(rest) else { return shown + HIDDEN };
        let is_any = |words: [&str; 2]| words.iter().any(|word| token.eq_ignore_ascii_case(word));
        let is_qualified = shown.ends_with('.') || after.starts_with('.');
        let is_name = source == QuerySource::Statistics || is_qualified;
        let is_value = token.starts_with(|c: char| c == '\'' || c.is_ascii_digit())
            || token.starts_with('"') && !is_name;
        let is_comment = ["--", "#", "/*"].iter().any(|start| token.starts_with(start));
        if is_comment {
            shown.push('…');
        } else if !is_value {
            shown.push_str(token);
        } else if !shown.ends_with('?') {
            shown.push('?');
        }
        is_definition |= is_any(["create", "alter"]);
        // A statement that has failed may have its password without the right quotes.
        if is_definition && is_any(["password", "identified"]) {
            return format!("{shown} {HIDDEN}");
        }
        rest = after;
    }
    shown
}

/// Splits off the first token. Returns `None` if its end is not certain.
fn split_token(text: &str) -> Option<(&str, &str)> {
    let first = text.chars().next()?;
    let after_first = &text[first.len_utf8()..];
    let length_while = |is_part: fn(char) -> bool| {
        first.len_utf8() + after_first.find(|c| !is_part(c)).unwrap_or(after_first.len())
    };
    let length = match first {
        '\'' | '"' | '`' => {
            let (inner, _) = after_first.split_once(first)?;
            (!inner.contains('\\')).then_some(inner.len() + 2)?
        }
        '/' if after_first.starts_with('*') => {
            let (inner, _) = text[2..].split_once("*/")?;
            is_plain_comment(inner).then_some(inner.len() + 4)?
        }
        _ if first == '#' || text.starts_with("--") => {
            let line = text.split('\n').next()?;
            is_plain_comment(line).then_some(line.len())?
        }
        '$' if after_first.starts_with(|c: char| c.is_ascii_digit()) => {
            length_while(|c| c.is_ascii_digit())
        }
        // Any other dollar sign may begin a string, or the body of a routine.
        '$' => return None,
        '0'..='9' => length_while(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_')),
        _ if first.is_alphabetic() || first == '_' => {
            length_while(|c| c.is_alphanumeric() || c == '_')
        }
        _ => first.len_utf8(),
    };
    Some(text.split_at(length))
}

/// Whether no string or nested comment begins in the text, if an engine reads it as code.
fn is_plain_comment(text: &str) -> bool {
    !text.contains(['\'', '"', '`', '$']) && !text.contains("/*") && !text.ends_with('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shape_of_a_query_stays() {
        for (query, expected) in [
            (
                "SELECT a1 FROM `t` WHERE b = 'it''s' AND c > 4.7",
                "SELECT a1 FROM `t` WHERE b = ? AND c > ?",
            ),
            (r#"/* job 7 */ SELECT "t"."a" WHERE b = "x""#, r#"… SELECT "t"."a" WHERE b = ?"#),
            ("SELECT größe -- of 7\nFROM t", "SELECT größe …\nFROM t"),
        ] {
            assert_eq!(without_values(query, QuerySource::Client), expected);
        }
        let recorded = r#"SELECT "password" FROM "Users" WHERE id = $12"#;
        assert_eq!(without_values(recorded, QuerySource::Statistics), recorded);
    }

    #[test]
    fn no_value_stays_in_any_dialect() {
        for query in [
            "CREATE ROLE web LOGIN PASSWORD 'secret'",
            "alter role web password \"secret\"",
            "CREATE USER web IDENTIFIED BY secret",
            "CREATE SUBSCRIPTION s CONNECTION 'postgres://web:secret@old' PUBLICATION p",
            "DO $body$ BEGIN PERFORM add_login(secret); END $body$",
            r"SELECT 'a\' secret', 'b'",
            r"SELECT 'a\', ' secret '",
            "SELECT 1 # it's\n, ' secret '",
            "SELECT 1 # '\n secret '",
            "SELECT /* /* */ secret */ 1",
            "SELECT /* /*/ secret */ */ 1",
            "INSERT INTO t VALUES ('a\nsecret",
        ] {
            for source in [QuerySource::Statistics, QuerySource::Client] {
                let shown = without_values(query, source);
                assert!(!shown.contains("secret"), "{shown}");
            }
        }
    }
}
