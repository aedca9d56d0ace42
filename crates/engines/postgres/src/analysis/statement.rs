//! Reads the text of a query: whether it has a plan, and where its parameters are.

use crate::console::Splitter;
use mainstay_drivers::Result;
use mainstay_engine_support::analysis::{failures, tokens::begins_with, values::Placeholder};

const PLANNABLE_KEYWORDS: [&str; 8] =
    ["SELECT", "WITH", "UPDATE", "DELETE", "INSERT", "MERGE", "TABLE", "VALUES"];

pub(super) fn tokens(text: &str) -> Vec<&str> {
    Splitter::default().tokens(text).map(|range| &text[range]).collect()
}

/// Refuses a statement that has no plan.
pub(super) fn require_plannable(text: &str) -> Result<()> {
    if begins_with(&tokens(text), &PLANNABLE_KEYWORDS) {
        Ok(())
    } else {
        Err(failures::not_a_query())
    }
}

/// Finds the parameters such as `$1`. Each is two adjacent tokens: the sign and its number.
pub(super) fn placeholders(text: &str) -> Vec<Placeholder> {
    let ranges = Vec::from_iter(Splitter::default().tokens(text));
    let mut found = vec![];
    for (sign, digits) in ranges.iter().zip(ranges.iter().skip(1)) {
        if &text[sign.clone()] == "$"
            && sign.end == digits.start
            && let Ok(number) = text[digits.clone()].parse::<usize>()
        {
            found.push(Placeholder { range: sign.start..digits.end, number, is_list: false });
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::literal;
    use mainstay_engine_support::analysis::values::fill;

    #[test]
    fn values_replace_only_real_parameters() {
        let text =
            "SELECT '$1', \"$2\", $a$ $3 $a$, b$4 /* $5 */ WHERE c IN ($1 /*, ... */) AND d=$10";
        let filled = fill(text, &placeholders(text), &["7".into(), r"\'; --".into()], literal);
        assert_eq!(
            filled.unwrap(),
            r#"SELECT '$1', "$2", $a$ $3 $a$, b$4 /* $5 */ WHERE c IN ( 7  /*, ... */) AND d=  E'\\''; --' "#
        );
    }

    #[test]
    fn options_of_explain_and_commands_have_no_plan() {
        for (text, has_plan) in [
            ("/* app */ (select 1) union (select 2)", true),
            ("WITH gone AS (DELETE FROM t RETURNING *) SELECT * FROM gone", true),
            ("ANALYZE DELETE FROM t", false),
            ("(ANALYZE) DELETE FROM t", false),
            ("CALL p()", false),
            ("-- SELECT", false),
        ] {
            assert_eq!(require_plannable(text).is_ok(), has_plan, "{text}");
        }
    }
}
