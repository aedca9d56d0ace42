//! Lists the names of tables or events in a sentence.

use mainstay_model::error::sanitize;

/// The most names that a message lists.
const MAX_LISTED: usize = 5;

/// Returns the first names and the number of the others. Clients choose the names, so control
/// characters are escaped.
pub(super) fn format_first_names(names: &[String]) -> String {
    let first = Vec::from_iter(names.iter().take(MAX_LISTED).map(|name| sanitize(name))).join(", ");
    match names.len().saturating_sub(MAX_LISTED) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_is_cut_and_safe_to_print() {
        let names = ["a\n", "b", "c", "d", "e", "f", "g"].map(String::from);
        assert_eq!(format_first_names(&names[..2]), "a\\n, b");
        assert_eq!(format_first_names(&names), "a\\n, b, c, d, e and 2 more");
    }
}
