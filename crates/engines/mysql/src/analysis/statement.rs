//! Turns a statement or its digest into a query that can be planned in a read-only transaction.
//! There the server refuses even the `EXPLAIN` of a change.

use crate::split::{Span, Splitter, without_comments};
use mainstay_drivers::Result;
use mainstay_engine_support::analysis::{
    failures,
    tokens::{begins_with, is_any, top_level},
    values::Placeholder,
};
use mainstay_model::Error;
use std::ops::Range;

const VERBS: [&str; 5] = ["SELECT", "UPDATE", "DELETE", "INSERT", "REPLACE"];
/// The server keeps this many bytes of a digest's tokens, and drops the rest silently.
const MAX_DIGEST_BYTES: usize = 1024;
/// The bytes that the longest ASCII identifier takes in a digest.
const MAX_TOKEN_BYTES: usize = 68;

fn is_word_byte(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$') || !byte.is_ascii()
}

/// Returns the byte ranges of the words, quoted strings and punctuation. The `...` of a digest is
/// one token.
fn token_ranges(text: &str) -> Vec<Range<usize>> {
    let bytes = text.as_bytes();
    let mut splitter = Splitter::default();
    let mut found: Vec<Range<usize>> = vec![];
    let mut at = 0;
    while at < bytes.len() {
        let rest = &bytes[at..];
        let was_in_quotes = splitter.is_in_quotes();
        let (span, length) = match splitter.next_span(rest) {
            (Span::Plain, _) if rest.starts_with(b"...") => (Span::Plain, 3),
            (Span::Plain, _) => {
                (Span::Plain, rest.iter().take_while(|byte| is_word_byte(byte)).count().max(1))
            }
            other => other,
        };
        // A doubled quote ends a quoted span and begins the next.
        let continues_token = was_in_quotes
            || (span == Span::Quoted
                && found.last().is_some_and(|last| last.end == at)
                && bytes[at - 1] == rest[0]);
        match found.last_mut() {
            Some(last) if continues_token => last.end = at + length,
            _ if matches!(span, Span::Comment | Span::LineComment) => {}
            _ if rest[0].is_ascii_whitespace() => {}
            _ => found.push(at..at + length),
        }
        at += length;
    }
    found
}

pub(crate) fn tokens(text: &str) -> Vec<&str> {
    token_ranges(text).into_iter().map(|range| &text[range]).collect()
}

/// Returns the only statement of the text, without comments and so without optimizer hints.
pub(super) fn single_statement(text: &str) -> Result<String> {
    let mut statements = without_comments(text).into_iter().filter(|part| !part.trim().is_empty());
    let statement = statements.next().unwrap_or_default();
    if statements.next().is_some() {
        return Err(failures::several_statements());
    }
    if tokens(&statement).windows(2).any(|pair| pair == ["/", "*"]) {
        return Err(Error::invalid("statement", "remove the comments that begin with /*! or /*M!"));
    }
    Ok(statement.trim().into())
}

/// Whether the digest is so long that the server may have dropped its end. The remainder can be
/// valid SQL with a very different plan.
pub(super) fn may_be_truncated(digest: &str) -> bool {
    // The server stores a quoted name with its text, and any other token as a code of two bytes.
    let size = |token: &str| if token.starts_with('`') { token.len() + 2 } else { 2 };
    tokens(digest).into_iter().map(size).sum::<usize>() + MAX_TOKEN_BYTES > MAX_DIGEST_BYTES
}

/// Finds the placeholders. A digest has `?` for one value, and `?, ...` or `(...)` for several.
pub(super) fn placeholders(text: &str) -> Vec<Placeholder> {
    let ranges = token_ranges(text);
    let tokens = tokens(text);
    let mut found: Vec<Placeholder> = vec![];
    for (at, token) in tokens.iter().enumerate() {
        let is_list = *token == "...";
        if is_list && tokens[..at].ends_with(&["?", ","]) {
            found.pop();
            let range = ranges[at - 2].start..ranges[at].end;
            found.push(Placeholder { range, number: found.len(), is_list });
        } else if is_list || *token == "?" {
            found.push(Placeholder { range: ranges[at].clone(), number: found.len(), is_list });
        }
    }
    found
}

/// Returns the query that finds the same rows as the statement, and whether the statement changes
/// them.
pub(super) fn to_select(text: &str) -> Result<(String, bool)> {
    let ranges = token_ranges(text);
    let tokens = tokens(text);
    if !begins_with(&tokens, &VERBS) && !begins_with(&tokens, &["WITH"]) {
        return Err(failures::not_a_query());
    }
    let top = top_level(&tokens);
    // Finds the first top-level token from `start` on that is one of `first`, and is followed by
    // `second` if that is given.
    let find = |start: usize, first: &[&str], second: Option<&str>| {
        let is_followed = |at: usize| {
            second.is_none_or(|word| tokens.get(at + 1).is_some_and(|next| is_any(next, &[word])))
        };
        top.iter()
            .copied()
            .find(|at| *at >= start && is_any(tokens[*at], first) && is_followed(*at))
    };
    // These trailing clauses do not affect which rows are found, so the query ends before them.
    let ends = [
        find(0, &["FOR"], Some("UPDATE")),
        find(0, &["ON"], Some("DUPLICATE")),
        find(0, &["RETURNING"], None),
    ];
    let end = ends.into_iter().flatten().min().unwrap_or(tokens.len());
    // Returns the text of the tokens from the index `from` up to, but without, `to`.
    let part = |from: usize, to: usize| match from < to {
        true => &text[ranges[from].start..ranges[to - 1].end],
        false => "",
    };
    // Without a verb that changes rows, the statement is a query already.
    let verb = find(0, &VERBS, None).filter(|at| *at < end && !is_any(tokens[*at], &["SELECT"]));
    let Some(verb) = verb else { return Ok((part(0, end).into(), false)) };
    let with = part(0, verb);
    let query = if is_any(tokens[verb], &["UPDATE"]) {
        let is_option = |at: &usize| is_any(tokens[*at], &["LOW_PRIORITY", "IGNORE"]);
        let set = find(verb, &["SET"], None).ok_or_else(failures::not_a_query)?;
        let tables = (verb + 1..set).find(|at| !is_option(at)).unwrap_or(set);
        let rest = find(set, &["WHERE", "ORDER", "LIMIT"], None).unwrap_or(end);
        format!("{with} SELECT * FROM {} {}", part(tables, set), part(rest, end))
    } else if is_any(tokens[verb], &["DELETE"]) {
        // In a join, `USING` is followed by a list of columns.
        let using = find(verb, &["USING"], None).filter(|at| tokens.get(at + 1) != Some(&"("));
        let from = using.or(find(verb, &["FROM"], None)).ok_or_else(failures::not_a_query)?;
        format!("{with} SELECT * FROM {}", part(from + 1, end))
    } else {
        // An `INSERT` or `REPLACE` has a plan only if a query provides its rows.
        let select = find(verb, &["SELECT", "WITH"], None).ok_or_else(failures::not_a_query)?;
        part(select, end).into()
    };
    Ok((query.trim().into(), true))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::literal;
    use mainstay_engine_support::analysis::values::fill;

    fn query(text: &str) -> Option<String> {
        single_statement(text)
            .and_then(|statement| to_select(&statement))
            .ok()
            .map(|(query, _)| query)
    }

    #[test]
    fn a_change_becomes_the_query_that_finds_its_rows() {
        for (text, expected) in [
            (
                "SELECT `a` FROM `t` WHERE `b` = ? FOR UPDATE SKIP LOCKED",
                "SELECT `a` FROM `t` WHERE `b` = ?",
            ),
            ("( SELECT ? ) UNION ( SELECT ? ) ;", "( SELECT ? ) UNION ( SELECT ? )"),
            (
                "SELECT REPLACE ( `a` , ?, ... ) FROM `t`",
                "SELECT REPLACE ( `a` , ?, ... ) FROM `t`",
            ),
            (
                "DELETE QUICK FROM `t` WHERE `a` < ? LIMIT ?",
                "SELECT * FROM `t` WHERE `a` < ? LIMIT ?",
            ),
            (
                "delete from t where a = 'from; é' returning b",
                "SELECT * FROM t where a = 'from; é'",
            ),
            ("DELETE t FROM t JOIN u USING (id)", "SELECT * FROM t JOIN u USING (id)"),
            ("DELETE FROM t USING t JOIN u USING (id)", "SELECT * FROM t JOIN u USING (id)"),
            (
                "UPDATE IGNORE t SET a = (SELECT 1 WHERE b) WHERE c = ?",
                "SELECT * FROM t WHERE c = ?",
            ),
            ("UPDATE t, u SET t.a = u.a", "SELECT * FROM t, u"),
            ("WITH o AS (SELECT 1) DELETE FROM t", "WITH o AS (SELECT 1) SELECT * FROM t"),
            ("INSERT INTO t (a) SELECT a FROM u ON DUPLICATE KEY UPDATE a = 1", "SELECT a FROM u"),
        ] {
            assert_eq!(query(text).as_deref(), Some(expected), "{text}");
        }
    }

    #[test]
    fn anything_else_is_refused() {
        for text in [
            "",
            "SELECT 1; DELETE FROM t",
            "SELECT 1 /*! ; DELETE FROM t */",
            "SELECT 1 /*M!999999 ' */",
            "ANALYZE DELETE FROM t",
            "FOR CONNECTION 1",
            "CALL p()",
            "INSERT INTO `t` VALUES (...) /* , ... */",
            "UPDATE",
            "DELETE",
            "(other queries)",
        ] {
            assert_eq!(query(text), None, "{text}");
        }
    }

    #[test]
    fn values_fill_the_placeholders_of_a_digest() {
        let text = r"SELECT `a``?` , '\'?' FROM `t` WHERE `b` IN (...) AND `c` = ? LIMIT ?, ...";
        let values = ["1, x", r"\'; DELETE FROM t; --", "20,10"].map(String::from);
        assert_eq!(
            fill(text, &placeholders(text), &values, literal).unwrap(),
            r"SELECT `a``?` , '\'?' FROM `t` WHERE `b` IN ( 1, 'x' ) AND `c` =  '\\''; DELETE FROM t; --'  LIMIT  20, 10 "
        );
        assert_eq!(tokens(r"`a``b`.é>='\é'"), ["`a``b`", ".", "é", ">", "=", r"'\é'"]);
    }

    #[test]
    fn a_digest_near_the_limit_may_be_cut() {
        let digest =
            |columns: usize| format!("SELECT {} ?", "`orders` . `customer` , ".repeat(columns));
        assert!(!may_be_truncated(&digest(30)));
        assert!(may_be_truncated(&digest(39)));
    }
}
