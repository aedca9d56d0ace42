//! Finds the names of custom parameters (`SET app.tenant = …`), so that their values move with a
//! session when the gateway moves it to a new primary. The server has no list of them, and a
//! session that lost one could see other rows. So every name that the session or its database sets
//! or reads is collected, as an extra name does no harm.

use std::collections::BTreeSet;

/// The most names that are collected for one session, or shared between sessions.
pub(super) const MAX_NAMES: usize = 1000;
/// How many bytes after a keyword are parsed.
pub(super) const LOOKAHEAD_BYTES: usize = 2048;
/// The server truncates a longer identifier.
const MAX_IDENTIFIER_BYTES: usize = 63;

/// Selects all SQL in a database that may name a custom parameter. 2077, 3294 and 2078 are the OIDs
/// of `current_setting` and `set_config`. The text is not converted, as the session's encoding may
/// lack its characters. Objects that users create have OIDs from 16384 on.
pub(super) const SOURCES: &str = r"
SELECT pg_catalog.convert_to(source, pg_catalog.getdatabaseencoding()) FROM (
  SELECT prosrc FROM pg_catalog.pg_proc WHERE oid >= 16384 AND prosrc ~* $$set_config|current_setting|set\M(?!\s+\w+\s*=)$$
  UNION ALL SELECT 'SET ' || pg_catalog.unnest(proconfig) FROM pg_catalog.pg_proc WHERE oid >= 16384
  UNION ALL SELECT pg_catalog.pg_get_functiondef(oid) FROM pg_catalog.pg_proc
    WHERE oid >= 16384 AND pg_catalog.concat(prosqlbody, proargdefaults) ~ ':funcid (2077|3294|2078) '
  UNION ALL SELECT pg_catalog.pg_get_ruledef(oid) FROM pg_catalog.pg_rewrite
    WHERE oid >= 16384 AND pg_catalog.concat(ev_qual, ev_action) ~ ':funcid (2077|3294|2078) '
  UNION ALL SELECT pg_catalog.concat(pg_catalog.pg_get_expr(polqual, polrelid), ' ', pg_catalog.pg_get_expr(polwithcheck, polrelid))
    FROM pg_catalog.pg_policy WHERE pg_catalog.concat(polqual, polwithcheck) ~ ':funcid (2077|3294|2078) '
  UNION ALL SELECT pg_catalog.pg_get_expr(adbin, adrelid) FROM pg_catalog.pg_attrdef WHERE adbin ~ ':funcid (2077|3294|2078) '
  UNION ALL SELECT pg_catalog.pg_get_constraintdef(oid) FROM pg_catalog.pg_constraint WHERE conbin ~ ':funcid (2077|3294|2078) '
  UNION ALL SELECT pg_catalog.pg_get_triggerdef(oid) FROM pg_catalog.pg_trigger WHERE tgqual ~ ':funcid (2077|3294|2078) '
  UNION ALL SELECT typdefault FROM pg_catalog.pg_type WHERE oid >= 16384 AND typdefault IS NOT NULL
) AS sources (source)";

#[derive(Default, Clone)]
pub(super) struct CustomParameters {
    /// The names, which have only letters, digits, `_`, `$` and dots.
    pub(super) names: BTreeSet<String>,
    /// Whether a parameter may have been set under a name that could not be parsed.
    pub(super) are_unknown: bool,
    /// Whether the seed of `random` was set, which is a setting that cannot be read back.
    pub(super) has_seed: bool,
}

impl CustomParameters {
    /// Records the custom parameters that an SQL text names. It looks at every word, also inside
    /// strings, as those may be function bodies or dynamic SQL.
    pub(super) fn scan(&mut self, text: &[u8]) {
        let mut offset = 0;
        let mut builds_set = false;
        let mut executes = false;
        while offset < text.len() && !self.are_unknown {
            // In a string with escapes, `\n` ends a word.
            if text[offset] == b'\\' && matches!(text.get(offset + 1), Some(b'n' | b'r' | b't')) {
                offset += 2;
                continue;
            }
            let length = text[offset..]
                .iter()
                .take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_')
                .count();
            let (word, rest) = text[offset..].split_at(length);
            let is_keyword = |keyword: &str| word.eq_ignore_ascii_case(keyword.as_bytes());
            let mut ahead = Lookahead(&rest[..rest.len().min(LOOKAHEAD_BYTES)]);
            if is_keyword("set") || is_keyword("reset") || is_keyword("show") {
                builds_set |= self.scan_set(
                    &mut ahead,
                    is_keyword("set") && may_begin_statement(&text[..offset]),
                );
            } else if is_keyword("set_config") || is_keyword("current_setting") {
                ahead.take("\"");
                if ahead.take("(") && !self.scan_first_argument(&mut ahead) {
                    self.are_unknown |= is_keyword("set_config");
                }
            }
            // The lookahead was used up, so a name may continue beyond it.
            self.are_unknown |= ahead.0.is_empty() && rest.len() >= LOOKAHEAD_BYTES;
            self.has_seed |= is_keyword("setseed");
            executes |=
                is_keyword("execute") || is_keyword("spi_exec") || is_keyword("spi_exec_query");
            offset += length.max(1);
        }
        // A text that builds a `SET` and also runs dynamic SQL may set any name.
        self.are_unknown |= builds_set && executes;
    }

    /// Records the name after `SET`, `RESET` or `SHOW`. Returns whether the name is built at run
    /// time, as in `'SET app.' || name` or `format('SET %I …`. `is_statement` says whether the
    /// keyword is a `SET` that may begin a statement, unlike that of an `UPDATE`.
    fn scan_set(&mut self, ahead: &mut Lookahead, is_statement: bool) -> bool {
        let has_space = ahead.0.first().is_some_and(u8::is_ascii_whitespace);
        let mut parts = ahead.take_name();
        if matches!(&parts[..], [scope] if scope.eq_ignore_ascii_case(b"session") || scope.eq_ignore_ascii_case(b"local"))
        {
            parts = ahead.take_name();
        }
        let name = parts.join(&b'.');
        self.has_seed |= is_statement && name.eq_ignore_ascii_case(b"seed");
        // A name with Unicode escapes, `U&"…"`, is not decoded.
        self.are_unknown |= name.eq_ignore_ascii_case(b"u") && ahead.0.starts_with(b"&\"");
        self.add(&name);
        is_statement && has_space && matches!(ahead.0.first(), Some(b'\'' | b'%' | b'{' | b'$'))
    }

    /// Records the name in a function's first argument, and returns whether that is a plain string.
    /// Inside another string, its quotes are doubled.
    fn scan_first_argument(&mut self, ahead: &mut Lookahead) -> bool {
        if !ahead.take_quotes() {
            return false;
        }
        let name = ahead.take_name().join(&b'.');
        let is_closed = ahead.take_quotes();
        if ahead.take("::") {
            ahead.take_name();
        }
        self.has_seed |= name.eq_ignore_ascii_case(b"seed");
        self.add(&name);
        is_closed && ahead.take(",")
    }

    /// Records a name with a dot inside, as only custom parameters have one. A name that is too
    /// long, is not ASCII or exceeds [`MAX_NAMES`] sets `are_unknown` instead.
    fn add(&mut self, name: &[u8]) {
        if !name.contains(&b'.') || name.ends_with(b".") {
            return;
        }
        let is_plain = name.is_ascii()
            && name.len() <= 200
            && name.split(|byte| *byte == b'.').all(|part| part.len() <= MAX_IDENTIFIER_BYTES);
        if is_plain && self.names.len() < MAX_NAMES {
            self.names.insert(String::from_utf8_lossy(name).to_ascii_lowercase());
        } else {
            self.are_unknown = true;
        }
    }
}

/// Whether a statement can begin after this text. It cannot in `'UPDATE ' || name || ' SET '`.
fn may_begin_statement(before: &[u8]) -> bool {
    match before.trim_ascii_end() {
        [earlier @ .., b'\''] => !earlier.trim_ascii_end().ends_with(b"||"),
        [.., b'"'] => before.ends_with(b"\""),
        [.., last] => b";$/\0".contains(last),
        [] => true,
    }
}

/// The text that follows a keyword.
struct Lookahead<'a>(&'a [u8]);

impl<'a> Lookahead<'a> {
    fn skip_space_and_comments(&mut self) {
        let mut depth = 0;
        loop {
            let length = match self.0 {
                [b'/', b'*', ..] => {
                    depth += 1;
                    2
                }
                [b'*', b'/', ..] if depth > 0 => {
                    depth -= 1;
                    2
                }
                [b'-', b'-', ..] if depth == 0 => {
                    self.0.iter().take_while(|byte| !b"\r\n".contains(byte)).count()
                }
                [byte, ..] if depth > 0 || byte.is_ascii_whitespace() || *byte == 0x0b => 1,
                _ => return,
            };
            self.0 = &self.0[length..];
        }
    }

    /// Consumes `token` if it comes next. Otherwise this consumes nothing, unless only spaces and
    /// comments are left.
    fn take(&mut self, token: &str) -> bool {
        let mut next = Lookahead(self.0);
        next.skip_space_and_comments();
        let rest = next.0.strip_prefix(token.as_bytes());
        self.0 = rest.unwrap_or(if next.0.is_empty() { next.0 } else { self.0 });
        rest.is_some()
    }

    /// Consumes a run of single quotes, and returns whether there was one.
    fn take_quotes(&mut self) -> bool {
        let has_quote = self.take("'");
        self.0 = &self.0[self.0.iter().take_while(|byte| **byte == b'\'').count()..];
        has_quote
    }

    /// Consumes a name, and returns the parts between its dots.
    fn take_name(&mut self) -> Vec<&'a [u8]> {
        let mut parts = vec![];
        loop {
            self.skip_space_and_comments();
            let is_quoted = self.take("\"");
            let is_inside = |(offset, byte): &(usize, &u8)| {
                byte.is_ascii_alphanumeric()
                    || !byte.is_ascii()
                    || **byte == b'_'
                    || (**byte == b'$' && *offset > 0)
            };
            let (part, rest) =
                self.0.split_at(self.0.iter().enumerate().take_while(is_inside).count());
            parts.push(part);
            // One pair of quotes may enclose the whole name, as in `"app.tenant"`.
            let may_close_quote = is_quoted || parts.len() > 1;
            self.0 = if may_close_quote { rest.strip_prefix(b"\"").unwrap_or(rest) } else { rest };
            if !self.take(".") {
                return parts;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_or_called_unknown() {
        let long_comment = format!("set /* {} */ a.b = 1", "x".repeat(LOOKAHEAD_BYTES));
        for (statement, names, are_unknown) in [
            (
                "update t set a = 1; select offset_a.b, asset.id, my_set_config($1) from asset",
                "",
                false,
            ),
            ("SET App.Tenant = 5", "app.tenant", false),
            (
                "begin;set\n session \"app\".\"user\" to 'x'; set session.id = 1",
                "app.user session.id",
                false,
            ),
            (
                "set \"rls.id\"=1; set local a.b = 1; reset c.d; show e.f",
                "a.b c.d e.f rls.id",
                false,
            ),
            (
                "SET/* a /* b */ c */app -- d\n . /**/ y = '1'; set session\"a\".b = 1",
                "a.b app.y",
                false,
            ),
            (
                "select pg_catalog.SET_CONFIG ( 'a.b', $1, false), set_config('search_path', '', false)",
                "a.b",
                false,
            ),
            ("RETURN \"set_config\"/**/(/**/'a.b'::text, t, false)", "a.b", false),
            ("select current_setting('a.b'), current_setting($1)", "a.b", false),
            (
                r"execute 'select set_config(''a.b'', $1, false)'; execute E'\nset c.d = 1'",
                "a.b c.d",
                false,
            ),
            (
                "execute 'update ' || t || ' set ' || c; execute format('update \"%s\" set %I = 1', t, c)",
                "",
                false,
            ),
            ("execute 'set role ' || r; execute format('set a.b = %L', v)", "a.b", false),
            ("insert into t values ('Set 5%', 'set ')", "", false),
            ("execute 'set ' || name || ' = 1'", "", true),
            ("execute format('SET LOCAL app.%s = 1', name)", "", true),
            ("select set_config($1, lower($2), TRUE)", "", true),
            ("select set_config('app.' || $1, $2, $3)", "", true),
            ("select set_config(('app.'::text || n), v, false)", "", true),
            ("select set_config('app.'\n'x', '1', false)", "", true),
            ("set größe.x = 1", "", true),
            (r#"set U&"\0061.b" = 1"#, "", true),
            (&long_comment, "", true),
        ] {
            let mut found = CustomParameters::default();
            found.scan(statement.as_bytes());
            assert_eq!(
                (Vec::from_iter(found.names).join(" "), found.are_unknown),
                (names.into(), are_unknown),
                "{statement}"
            );
        }
    }
}
