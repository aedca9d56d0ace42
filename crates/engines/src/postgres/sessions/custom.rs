//! Finds the names of custom parameters (`SET app.tenant = …`) in a session's statements. The server has no list of them, and a
//! session that lost one would see other rows. A name too many does no harm.

use std::collections::BTreeSet;

const MOST_NAMES: usize = 200;

#[derive(Default)]
pub(super) struct CustomParameters {
    /// Letters, digits, `_`, `$` and dots only.
    pub(super) names: BTreeSet<String>,
    /// One was set for the session under a name that could not be read.
    pub(super) are_unknown: bool,
}

impl CustomParameters {
    pub(super) fn scan(&mut self, text: &[u8]) {
        for at in 0..text.len().saturating_sub(3) {
            let is_set = text[at] | 0x20 == b's' && text[at + 1] | 0x20 == b'e' && text[at + 2] | 0x20 == b't';
            if is_set && (at == 0 || !text[at - 1].is_ascii_alphanumeric()) {
                self.after_set(&text[at + 3..]);
            }
        }
    }

    fn after_set(&mut self, rest: &[u8]) {
        if let Some(call) = after(rest, "_config").and_then(|rest| after(rest.strip_prefix(b"\"").unwrap_or(rest), "(")) {
            match after(call, "'").map(name) {
                Some((name, rest)) if after(rest, "'").is_some_and(|rest| after(rest, "|").is_none()) => self.add(name),
                _ => self.are_unknown |= !is_local(call),
            }
        } else if rest.first().is_some_and(|byte| byte.is_ascii_whitespace() || *byte == b'"') {
            let rest = after(rest, "session").filter(|rest| rest.first().is_some_and(u8::is_ascii_whitespace)).unwrap_or(rest);
            self.add(name(rest.trim_ascii_start()).0);
        }
    }

    fn add(&mut self, name: &[u8]) {
        if !name.contains(&b'.') {
            return;
        }
        if name.is_ascii() && name.len() <= 200 && self.names.len() < MOST_NAMES {
            self.names.insert(name.iter().filter(|byte| **byte != b'"').map(|byte| byte.to_ascii_lowercase() as char).collect());
        } else {
            self.are_unknown = true;
        }
    }
}

fn after<'a>(text: &'a [u8], word: &str) -> Option<&'a [u8]> {
    let (first, rest) = text.trim_ascii_start().split_at_checked(word.len())?;
    first.eq_ignore_ascii_case(word.as_bytes()).then_some(rest)
}

fn name(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().take_while(|byte| byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"_$.\"".contains(byte)).count())
}

/// Whether these arguments of `set_config` end with `true`: for the transaction only.
fn is_local(arguments: &[u8]) -> bool {
    let mut depth = 1;
    let end = arguments.iter().take(500).position(|byte| {
        depth += i32::from(*byte == b'(') - i32::from(*byte == b')');
        depth == 0
    });
    let last = end.and_then(|end| arguments[..end].rsplit(|byte| *byte == b',').next());
    last.is_some_and(|last| last.trim_ascii().eq_ignore_ascii_case(b"true"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_have_their_rows() {
        for (statement, names, are_unknown) in [
            ("update t set a = 1; select offset_a.b, asset.id from asset", "", false),
            ("SET App.Tenant = 5", "app.tenant", false),
            ("begin;set\n session \"app\".\"user\" to 'x'; set session.id = 1", "app.user session.id", false),
            ("set \"rls.id\"=1", "rls.id", false),
            ("select pg_catalog.SET_CONFIG ( 'a.b', $1, false), set_config('search_path', '', false)", "a.b", false),
            ("select set_config($1, lower($2), TRUE)", "", false),
            ("select set_config($1, $2, false)", "", true),
            ("select set_config('app.' || $1, $2, $3)", "", true),
            ("set größe.x = 1", "", true),
        ] {
            let mut found = CustomParameters::default();
            found.scan(statement.as_bytes());
            assert_eq!((Vec::from_iter(found.names).join(" "), found.are_unknown), (names.into(), are_unknown), "{statement}");
        }
    }
}
