//! Where a statement ends: at its delimiter outside of quotes and comments. As in MariaDB's own client `DELIMITER //`
//! changes it, for routines with semicolons in their body.

pub(super) struct Splitter {
    text: String,
    delimiter: String,
    at: Place,
    /// There is more than space and comments.
    has_code: bool,
}

/// What stands around the next character.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Plain,
    Quote(char),
    Comment,
}

impl Default for Splitter {
    fn default() -> Self {
        Splitter { text: String::new(), delimiter: ";".into(), at: Place::Plain, has_code: false }
    }
}

impl Splitter {
    pub fn is_unfinished(&self) -> bool {
        self.has_code || self.at != Place::Plain
    }

    pub fn len(&self) -> usize {
        self.text.len()
    }

    pub fn clear(&mut self) {
        *self = Splitter { delimiter: std::mem::take(&mut self.delimiter), ..Splitter::default() };
    }

    /// One more line, and the statements that are whole with it.
    pub fn line(&mut self, line: &str) -> Vec<String> {
        let mut words = line.split_whitespace();
        if !self.is_unfinished() && words.next().is_some_and(|w| w.eq_ignore_ascii_case("delimiter")) {
            self.delimiter = words.next().unwrap_or(";").into();
            return vec![];
        }
        let (mut rest, mut whole) = (line, Vec::new());
        while let Some(c) = rest.chars().next() {
            if self.at == Place::Plain && rest.starts_with(&self.delimiter) {
                rest = &rest[self.delimiter.len()..];
                whole.extend(self.has_code.then(|| self.text.trim().to_string()));
                self.clear();
                continue;
            }
            let taken = self.step(c, rest);
            self.text.push_str(&rest[..taken]);
            rest = &rest[taken..];
        }
        self.text.push('\n');
        if !self.is_unfinished() {
            self.clear();
        }
        whole
    }

    /// How many bytes belong together here.
    fn step(&mut self, c: char, rest: &str) -> usize {
        let next = rest.chars().nth(1);
        match (self.at, c) {
            (Place::Comment, _) if rest.starts_with("*/") => self.at = Place::Plain,
            (Place::Comment, _) => return c.len_utf8(),
            (Place::Quote('\'' | '"'), '\\') => return 1 + next.map_or(0, char::len_utf8),
            // A doubled quote is one inside; it ends and begins anew, which comes to the same.
            (Place::Quote(quote), _) => {
                if c == quote {
                    self.at = Place::Plain;
                }
                return c.len_utf8();
            }
            (Place::Plain, '#') => return rest.len(),
            (Place::Plain, '-') if rest == "--" || rest.starts_with("-- ") => return rest.len(),
            (Place::Plain, '/') if rest.starts_with("/*") => {
                // What follows `/*!` is code for this server.
                self.has_code |= rest.starts_with("/*!") || rest.starts_with("/*M!");
                self.at = Place::Comment;
            }
            (Place::Plain, _) => {
                self.has_code |= !c.is_whitespace();
                if matches!(c, '\'' | '"' | '`') {
                    self.at = Place::Quote(c);
                }
                return c.len_utf8();
            }
        }
        2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str) -> (Vec<String>, bool) {
        let mut splitter = Splitter::default();
        let whole = text.lines().flat_map(|line| splitter.line(line)).collect();
        (whole, splitter.is_unfinished())
    }

    #[test]
    fn statements_end_at_their_delimiter() {
        let (whole, rest) = split("select 1; select\n2;;\n ; select 3");
        assert_eq!((whole, rest), (vec!["select 1".into(), "select\n2".into()], true));
        assert_eq!(split("  \n-- nothing;\n;"), (vec![], false));
        let routine = "delimiter //\ncreate procedure p() begin select 1; select 2; end//\nDELIMITER ;\nselect 3;";
        assert_eq!(split(routine).0, ["create procedure p() begin select 1; select 2; end", "select 3"]);
    }

    #[test]
    fn delimiters_inside_are_none() {
        for one in
            ["select ';', 'a\\';', \"b;\"\"\"", "select 1 -- ;", "select 1 # ;", "select /* ; */ 1", "select `a;b`", "/*! set @a = 1 */"]
        {
            assert_eq!(split(&format!("{one}\n;")), (vec![one.to_string()], false), "{one}");
        }
        for open in ["select 'a;", "select \"a;", "select `a;", "select /* ;", "select"] {
            assert_eq!(split(open), (vec![], true), "{open}");
        }
    }
}
