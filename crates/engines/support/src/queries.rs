//! Parses the assertion queries of engines that have no query language for them.

/// Returns the first word of a query in lower case, and the name that follows it without its
/// quotes.
pub fn verb_and_name(query: &str) -> (String, &str) {
    let (verb, name) = query
        .trim()
        .split_once(' ')
        .map_or((query.trim(), ""), |(verb, name)| (verb, name.trim_start()));
    let unquoted =
        ['"', '\''].iter().find_map(|quote| name.strip_prefix(*quote)?.strip_suffix(*quote));
    (verb.to_ascii_lowercase(), unquoted.unwrap_or(name))
}
