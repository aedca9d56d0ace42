//! Derives an index from a condition. Only plain comparisons of a column count, so that an unusual
//! condition gives no suggestion instead of a wrong one.

use super::tokens::{begins_with, is_any, is_name, top_level};

/// The most columns of a suggested index. With more, the key could exceed the engine's limit on its
/// length.
const MAX_KEY_COLUMNS: usize = 3;

/// The facts about a table that are needed to suggest an index for it.
#[derive(Debug, Clone, Default)]
pub struct IndexTarget {
    pub rows: u64,
    /// The columns whose types an ordinary index takes.
    pub columns: Vec<KeyColumn>,
    /// The statement that creates an index, up to its list of columns.
    pub create: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyColumn {
    pub name: String,
    /// How the definition of an index names it.
    pub sql: String,
    /// Whether its index also serves a comparison of `(column)::text`.
    pub is_text: bool,
    /// Whether an index begins with it.
    pub leads_index: bool,
}

impl IndexTarget {
    /// Returns the statement that creates an index for the condition. With an `alias`, only columns
    /// that are qualified with it count. Returns `None` also if the planner already has an index to
    /// choose.
    pub fn index_for(&self, condition: &[&str], alias: Option<&str>) -> Option<String> {
        let compared = Vec::from_iter(
            conjuncts(condition).into_iter().filter_map(|part| self.parse_comparison(part, alias)),
        );
        // An index narrows the search only up to its first column that is compared with a range.
        let equal = compared.iter().filter(|(_, is_equality)| *is_equality);
        let range = compared.iter().find(|(_, is_equality)| !*is_equality);
        let mut key: Vec<&str> = vec![];
        for (column, _) in equal.chain(range) {
            if column.leads_index {
                return None;
            }
            if key.len() < MAX_KEY_COLUMNS && !key.contains(&column.sql.as_str()) {
                key.push(&column.sql);
            }
        }
        (!key.is_empty()).then(|| format!("{} ({});", self.create, key.join(", ")))
    }

    /// Whether an index begins with a column that the condition compares.
    pub fn has_index_for(&self, condition: &[&str], alias: Option<&str>) -> bool {
        conjuncts(condition)
            .into_iter()
            .filter_map(|part| self.parse_comparison(part, alias))
            .any(|(column, _)| column.leads_index)
    }

    /// Returns the column that the tokens compare with something else, and whether they test
    /// equality.
    fn parse_comparison(&self, tokens: &[&str], alias: Option<&str>) -> Option<(&KeyColumn, bool)> {
        let Some((column, length)) = self.parse_column(tokens, alias) else {
            // The column may be on the right side, which counts only for `value = column`.
            let at = top_level(tokens).into_iter().find(|at| is_operator_char(tokens[*at]))?;
            let right = tokens[at..].strip_prefix(&["="])?;
            let (column, length) = self.parse_column(right, alias)?;
            return (length == right.len()).then_some((column, true));
        };
        let rest = &tokens[length..];
        let operator_length = rest.iter().take_while(|token| is_operator_char(token)).count();
        // An index does not help to compare two columns of the same row.
        if self.parse_column(&rest[operator_length..], alias).is_some() {
            return None;
        }
        let is_equality = match (rest[..operator_length].concat().as_str(), rest) {
            ("=" | "<=>", _) => true,
            ("<" | "<=" | ">" | ">=", _) => false,
            (_, [word, ..]) if is_any(word, &["IN"]) => true,
            (_, [word, ..]) if is_any(word, &["BETWEEN"]) => false,
            (_, [word, value]) if is_any(word, &["IS"]) && is_any(value, &["NULL"]) => true,
            _ => return None,
        };
        Some((column, is_equality))
    }

    /// Returns the column that the tokens begin with, and the number of its tokens. The column is
    /// written as `name`, as `table.name`, or as either of them in the cast `(…)::text`.
    fn parse_column(&self, tokens: &[&str], alias: Option<&str>) -> Option<(&KeyColumn, usize)> {
        let is_in_parentheses = tokens.first() == Some(&"(");
        let start = usize::from(is_in_parentheses);
        let mut end = start + 1;
        while tokens.get(end) == Some(&".") {
            end += 2;
        }
        let name = match (tokens.get(start..end)?, alias) {
            ([.., table, ".", name], Some(alias)) if is_name(table, alias) => *name,
            ([.., name], None) => *name,
            _ => return None,
        };
        let column = self.columns.iter().find(|column| is_name(name, &column.name))?;
        if !is_in_parentheses {
            return Some((column, end));
        }
        let cast = [")", ":", ":", "text"];
        let is_cast = tokens[end..].starts_with(&cast);
        (is_cast && column.is_text).then_some((column, end + cast.len()))
    }
}

fn is_operator_char(token: &str) -> bool {
    matches!(token, "<" | ">" | "=" | "!" | "@" | "~" | "&" | "|")
}

/// Splits a condition into the parts that all have to be true. A part with `OR`, `XOR` or `CASE`
/// outside of parentheses is left out.
fn conjuncts<'a, 'b>(condition: &'a [&'b str]) -> Vec<&'a [&'b str]> {
    let mut parts = vec![];
    let mut unsplit = vec![condition];
    while let Some(tokens) = unsplit.pop() {
        let top = top_level(tokens);
        let last_of = |words: &[&str]| top.iter().copied().rfind(|at| is_any(tokens[*at], words));
        // Two tokens at the top level mean that one pair of parentheses encloses everything.
        if let (["(", inner @ .., ")"], 2) = (tokens, top.len()) {
            unsplit.push(inner);
        } else if last_of(&["OR", "XOR", "CASE"]).is_none() {
            match last_of(&["AND"]) {
                Some(at) => unsplit.extend([&tokens[at + 1..], &tokens[..at]]),
                None => parts.push(tokens),
            }
        }
    }
    parts
}

/// Whether this is a query that looks for rows and names the table.
pub fn reads_table(query: &[&str], table: &str) -> bool {
    begins_with(query, &["SELECT", "UPDATE", "DELETE", "WITH"])
        && query.iter().any(|token| is_name(token, table))
}

/// Returns the `WHERE` clause of a query that reads no other table than this one.
pub fn sole_condition<'a, 'b>(query: &'a [&'b str], table: &str) -> Option<&'a [&'b str]> {
    let top = top_level(query);
    let find_keyword = |after: usize, words: &[&str]| {
        top.iter().copied().find(|at| *at > after && is_any(query[*at], words))
    };
    // The table follows `FROM`, or the first word of an `UPDATE`.
    let from = if begins_with(query, &["UPDATE"]) { 0 } else { find_keyword(0, &["FROM"])? };
    let source = &query[from..find_keyword(from, &["SET", "WHERE"])?];
    let has_others = source.iter().any(|token| is_any(token, &[",", "("]))
        || find_keyword(from, &["FROM", "JOIN", "STRAIGHT_JOIN", "USING", "UNION"]).is_some();
    if has_others || !source.iter().any(|token| is_name(token, table)) {
        return None;
    }
    let start = find_keyword(from, &["WHERE"])?;
    let ends = ["GROUP", "HAVING", "WINDOW", "ORDER", "LIMIT", "OFFSET", "FOR", "RETURNING", ";"];
    Some(&query[start + 1..find_keyword(start, &ends).unwrap_or(query.len())])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn orders() -> IndexTarget {
        let column = |name: &str| KeyColumn {
            name: name.into(),
            sql: name.into(),
            is_text: name == "status",
            leads_index: name == "id",
        };
        IndexTarget {
            rows: 0,
            columns: ["id", "customer", "status", "total", "day"].map(column).into(),
            create: "INDEX".into(),
        }
    }

    fn tokens(text: &str) -> Vec<&str> {
        text.split(' ').collect()
    }

    #[test]
    fn an_index_has_the_equalities_and_then_one_range() {
        for (condition, key) in [
            ("( o . customer = $ 1 )", Some("customer")),
            ("( ( o . total > 5 ) AND ( o . customer = 7 ) )", Some("customer, total")),
            ("o . total > = 5 and o . day < 7", Some("total")),
            ("( ( o . status ) : : text = 'new' : : text )", Some("status")),
            ("`shop` . `o` . `STATUS` in ( 1 , 2 )", Some("status")),
            ("o . day between 1 and 2 and o . status is null", Some("status, day")),
            ("( c . id = o . customer )", Some("customer")),
            ("o . customer = 1 and ( o . day = 1 or o . total = 2 )", Some("customer")),
            ("o . customer = 1 or o . day = 1 and o . total = 2", None),
            ("( ( o . customer ) : : text = '7' : : text )", None),
            ("lower ( o . status ) = 'new'", None),
            ("o . customer < > 7", None),
            ("7 ! = o . customer", None),
            ("o . status is not null", None),
            ("o . total = o . customer", None),
            ("c . customer = 7", None),
            ("o . id = 1 and o . customer = 7", None),
            ("o .", None),
            ("( )", None),
        ] {
            let expected = key.map(|key| format!("INDEX ({key});"));
            assert_eq!(orders().index_for(&tokens(condition), Some("o")), expected, "{condition}");
        }
    }

    #[test]
    fn the_text_of_a_query_counts_only_if_it_reads_one_table() {
        for (query, condition) in [
            ("SELECT a , b FROM `orders` WHERE day = ? ORDER BY a", Some("day = ?")),
            ("update public . orders set total = 1 , day = 2 where a = 3", Some("a = 3")),
            ("DELETE FROM orders o WHERE o . day < ? ;", Some("o . day < ?")),
            ("SELECT * FROM orders", None),
            ("SELECT orders FROM totals WHERE day = ?", None),
            ("SELECT * FROM orders , lines WHERE day = ?", None),
            ("SELECT * FROM orders JOIN lines ON a = b WHERE day = ?", None),
            ("UPDATE orders SET a = 1 FROM lines WHERE day = ?", None),
        ] {
            let found = sole_condition(&tokens(query), "orders").map(|found| found.join(" "));
            assert_eq!(found.as_deref(), condition, "{query}");
        }
    }
}
