//! Reads the assertion queries of engines that have no query language for them.

/// The first word of a question, in lower case, and the name that follows it, without quotes around
/// it.
pub fn verb_and_name(question: &str) -> (String, &str) {
    let (verb, name) = question
        .trim()
        .split_once(' ')
        .map_or((question.trim(), ""), |(verb, name)| (verb, name.trim_start()));
    let bare = ['"', '\''].iter().find_map(|quote| name.strip_prefix(*quote)?.strip_suffix(*quote));
    (verb.to_ascii_lowercase(), bare.unwrap_or(name))
}
