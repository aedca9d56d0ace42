//! Finds what a logged statement does to tables and databases. The server has run the statement,
//! so its syntax is not checked.

use crate::migration::dump::statement::{Token, tokens};

/// Only this many tokens of a statement are read. No table definition is longer.
const MAX_TOKENS: usize = 1_000_000;
/// The statements that write rows. They are logged only if the log's format is not `ROW`.
const WRITING: &[&str] =
    &["INSERT", "REPLACE", "UPDATE", "DELETE", "LOAD", "SELECT", "DO", "WITH", "CALL"];
const DATABASE: &[&str] = &["DATABASE", "SCHEMA"];
const TABLE: &[&str] = &["TABLE", "TABLES"];

/// A table, or a whole database.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Name {
    pub database: String,
    pub table: Option<String>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Action {
    Create,
    CreateIfAbsent,
    CreateSequence,
    Drop,
    /// The log also names objects that did not exist.
    DropIfPresent,
    Truncate,
    EmptyPartition,
    DropColumn(String),
    Alter,
    Rename(Name),
}

pub(super) type Actions = Vec<(Name, Action)>;

/// The unread tokens of a statement that ran in `database`.
struct Parser<'a> {
    words: &'a [Token<'a>],
    database: &'a str,
}

/// Returns what a statement does, or `None` if that cannot be read from its text.
pub(super) fn parse(database: &str, text: &[u8], backslash_escapes: bool) -> Option<Actions> {
    let words = Vec::from_iter(tokens(text, backslash_escapes).take(MAX_TOKENS));
    let mut parser = Parser { words: &words, database };
    // MariaDB logs `SET STATEMENT … FOR` with the statement.
    while parser.eat(&["SET", "STATEMENT"]) {
        parser.skip_past("FOR")?;
    }
    if parser.eat(&["CREATE"]) {
        parser.create()
    } else if parser.eat(&["DROP"]) {
        parser.drop_objects()
    } else if parser.eat(&["ALTER"]) {
        parser.alter()
    } else if parser.eat(&["RENAME"]) && parser.eat_any(TABLE) {
        parser.rename()
    } else if parser.eat(&["TRUNCATE"]) {
        parser.eat_any(TABLE);
        Some(vec![(parser.table()?, Action::Truncate)])
    } else {
        (!parser.eat_any(WRITING)).then(Vec::new)
    }
}

impl Parser<'_> {
    /// Consumes these words if all of them follow.
    fn eat(&mut self, wanted: &[&str]) -> bool {
        let Some((next, rest)) = self.words.split_at_checked(wanted.len()) else { return false };
        let is_next = next.iter().zip(wanted).all(|(word, wanted)| word.is(wanted));
        if is_next {
            self.words = rest;
        }
        is_next
    }

    fn eat_any(&mut self, wanted: &[&str]) -> bool {
        wanted.iter().any(|word| self.eat(&[word]))
    }

    fn skip_past(&mut self, wanted: &str) -> Option<()> {
        let index = self.words.iter().position(|word| word.is(wanted))?;
        self.words = &self.words[index + 1..];
        Some(())
    }

    /// A name in another character set than UTF-8 cannot be read.
    fn identifier(&mut self) -> Option<String> {
        let (word, rest) = self.words.split_first()?;
        self.words = rest;
        str::from_utf8(word.text).is_ok().then(|| word.value())
    }

    fn table(&mut self) -> Option<Name> {
        self.eat(&["."]);
        let first = self.identifier()?;
        Some(match self.eat(&["."]) {
            true => Name { database: first, table: Some(self.identifier()?) },
            false => Name { database: self.database.into(), table: Some(first) },
        })
    }

    fn whole_database(&mut self) -> Option<Name> {
        Some(Name { database: self.identifier()?, table: None })
    }

    /// Reads the rest of `CREATE INDEX` or `DROP INDEX`. All else leaves tables as they are.
    fn index(&mut self) -> Option<Actions> {
        self.eat_any(&["UNIQUE", "FULLTEXT", "SPATIAL", "VECTOR"]);
        if !self.eat(&["INDEX"]) {
            return Some(vec![]);
        }
        self.skip_past("ON")?;
        Some(vec![(self.table()?, Action::Alter)])
    }

    fn create(&mut self) -> Option<Actions> {
        let replaces = self.eat(&["OR", "REPLACE"]);
        let is_database = self.eat_any(DATABASE);
        let is_sequence = !is_database && self.eat(&["SEQUENCE"]);
        if !is_database && !is_sequence && !self.eat(&["TABLE"]) {
            return self.index();
        }
        let action = match self.eat(&["IF", "NOT", "EXISTS"]) {
            _ if is_sequence => Action::CreateSequence,
            true => Action::CreateIfAbsent,
            false => Action::Create,
        };
        let name = if is_database { self.whole_database()? } else { self.table()? };
        let dropped = replaces.then(|| (name.clone(), Action::DropIfPresent));
        Some(dropped.into_iter().chain([(name, action)]).collect())
    }

    fn drop_objects(&mut self) -> Option<Actions> {
        let is_database = self.eat_any(DATABASE);
        let is_sequence = !is_database && self.eat(&["SEQUENCE"]);
        if !is_database && !is_sequence && !self.eat_any(TABLE) {
            return self.index();
        }
        let may_be_absent = self.eat(&["IF", "EXISTS"]) || is_sequence;
        let mut names = vec![if is_database { self.whole_database()? } else { self.table()? }];
        while self.eat(&[","]) {
            names.push(self.table()?);
        }
        // MariaDB logs `DROP TABLE present, absent` although it fails.
        let is_certain = !may_be_absent && names.len() == 1;
        let action = if is_certain { Action::Drop } else { Action::DropIfPresent };
        Some(names.into_iter().map(|name| (name, action.clone())).collect())
    }

    fn skip_lock_wait(&mut self) {
        if self.eat(&["WAIT"]) {
            self.identifier();
        }
        self.eat(&["NOWAIT"]);
    }

    fn rename(&mut self) -> Option<Actions> {
        self.eat(&["IF", "EXISTS"]);
        let mut actions = vec![];
        while actions.is_empty() || self.eat(&[","]) {
            let old = self.table()?;
            self.skip_past("TO")?;
            actions.push((old, Action::Rename(self.table()?)));
        }
        Some(actions)
    }

    fn alter(&mut self) -> Option<Actions> {
        while self.eat_any(&["ONLINE", "IGNORE"]) {}
        if !self.eat(&["TABLE"]) {
            return Some(vec![]);
        }
        self.eat(&["IF", "EXISTS"]);
        let name = self.table()?;
        self.skip_lock_wait();
        let mut depth = 0;
        let ends_clause = |word: &Token<'_>| {
            depth += i32::from(word.is("(")) - i32::from(word.is(")"));
            depth == 0 && word.is(",")
        };
        // Without a current database, a new name is in that of the table.
        let database = if self.database.is_empty() { &name.database } else { self.database };
        let mut actions = vec![];
        for words in self.words.split(ends_clause) {
            let mut clause = Parser { words, database };
            // The commas of a clause about partitions separate their names, and it is the last one.
            if clause.eat(&["DROP", "PARTITION"]) || clause.eat(&["TRUNCATE", "PARTITION"]) {
                return Some(vec![(name.clone(), Action::EmptyPartition)]);
            }
            let maintenance = ["ANALYZE", "CHECK", "OPTIMIZE", "REBUILD", "REPAIR"];
            if maintenance.into_iter().any(|verb| clause.eat(&[verb, "PARTITION"])) {
                break;
            }
            actions.extend(clause.alter_clause(&name)?);
        }
        actions.dedup();
        // The other clauses are about the old name.
        actions.sort_by_key(|(_, action)| matches!(action, Action::Rename(_)));
        Some(actions)
    }

    fn alter_clause(&mut self, name: &Name) -> Option<Actions> {
        let own = |action| (name.clone(), action);
        let action = if self.eat(&["DROP"]) {
            let is_other =
                self.eat_any(&["INDEX", "KEY", "PRIMARY", "FOREIGN", "CONSTRAINT", "CHECK"])
                    || self.eat(&["SYSTEM", "VERSIONING"])
                    || self.eat(&["PERIOD", "FOR"])
                    || self.eat(&["PERIOD", "IF"]);
            self.eat(&["COLUMN"]);
            self.eat(&["IF", "EXISTS"]);
            if is_other { Action::Alter } else { Action::DropColumn(self.identifier()?) }
        } else if self.eat(&["RENAME"]) {
            let is_other = self.eat_any(&["COLUMN", "INDEX", "KEY"]);
            self.eat_any(&["TO", "AS", "="]);
            if is_other { Action::Alter } else { Action::Rename(self.table()?) }
        } else if self.eat(&["CONVERT", "PARTITION"]) {
            self.skip_past("TABLE")?;
            return Some(vec![own(Action::Alter), (self.table()?, Action::Create)]);
        } else if self.eat(&["CONVERT", "TABLE"]) {
            return Some(vec![(self.table()?, Action::Rename(name.clone()))]);
        } else if self.eat(&["EXCHANGE", "PARTITION"]) {
            self.skip_past("TABLE")?;
            return Some(vec![own(Action::Alter), (self.table()?, Action::Alter)]);
        } else if self.eat_any(&["ALGORITHM", "LOCK", "FORCE", "DISABLE", "ENABLE"]) {
            return Some(vec![]);
        } else {
            Action::Alter
        };
        Some(vec![own(action)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    fn describe(statement: &[u8]) -> Option<String> {
        let show =
            |name: &Name| format!("{}.{}", name.database, name.table.as_deref().unwrap_or("*"));
        let actions = parse("d", statement, true)?.into_iter().map(|(name, action)| match action {
            Action::Rename(new) => format!("Rename {} {}", show(&name), show(&new)),
            action => format!("{action:?} {}", show(&name)),
        });
        Some(Vec::from_iter(actions).join(", "))
    }

    #[rustfmt::skip]
    const CASES: &[(&str, &str)] = &[
        ("DROP TABLE `a``b` /* generated by server */", "Drop d.a`b"),
        ("DROP TABLE IF EXISTS `x`.`a`,\"b\"", "DropIfPresent x.a, DropIfPresent d.b"),
        ("DROP /*!40005 TEMPORARY */ TABLE IF EXISTS `t`", ""),
        ("/* why */ drop schema x", "Drop x.*"),
        ("DROP VIEW v", ""),
        ("DROP INDEX i ON t", "Alter d.t"),
        ("SET STATEMENT lock_wait_timeout = 1 FOR TRUNCATE t", "Truncate d.t"),
        ("CREATE OR REPLACE TABLE t (n int)", "DropIfPresent d.t, Create d.t"),
        ("CREATE DATABASE /*!32312 IF NOT EXISTS*/ `x`", "CreateIfAbsent x.*"),
        ("CREATE TABLE sequence (n int)", "Create d.sequence"),
        ("CREATE TEMPORARY TABLE t (n int)", ""),
        ("CREATE DEFINER=`a`@`%` TRIGGER x AFTER INSERT ON t FOR EACH ROW DELETE FROM u", ""),
        ("RENAME TABLE a TO x.b, c WAIT 1 TO a", "Rename d.a x.b, Rename d.c d.a"),
        ("RENAME USER a TO b", ""),
        ("ALTER TABLE t DROP a, DROP COLUMN IF EXISTS `key`", "DropColumn(\"a\") d.t, DropColumn(\"key\") d.t"),
        ("ALTER TABLE t NOWAIT DROP period", "DropColumn(\"period\") d.t"),
        ("ALTER TABLE t DROP KEY a, DROP FOREIGN KEY b, ALTER c DROP DEFAULT", "Alter d.t"),
        ("ALTER TABLE t ADD c enum('a', ', DROP x') COMMENT 'it\\'s, DROP y'", "Alter d.t"),
        ("ALTER TABLE t RENAME u, RENAME COLUMN a TO b", "Alter d.t, Rename d.t d.u"),
        ("ALTER TABLE t ALGORITHM = INPLACE, DROP PARTITION a, b", "EmptyPartition d.t"),
        ("ALTER TABLE t CONVERT PARTITION p TO TABLE u", "Alter d.t, Create d.u"),
        ("ALTER TABLE t OPTIMIZE PARTITION a, b", ""),
        ("/*!40000 ALTER TABLE `t` DISABLE KEYS */", ""),
        ("OPTIMIZE TABLE t", ""),
        ("GRANT DELETE ON t TO a", ""),
    ];

    #[test]
    fn statements_are_read_as_the_server_reads_them() {
        for (statement, actions) in CASES {
            assert_eq!(describe(statement.as_bytes()).as_deref(), Some(*actions), "{statement}");
        }
        for unreadable in [&b"DELETE FROM t"[..], b"TRUNCATE gr\xf6\xdfe", b"DROP TABLE"] {
            assert_eq!(describe(unreadable), None);
        }
    }

    #[test]
    fn mixed_statements_never_panic() {
        let mut random = StdRng::seed_from_u64(mainstay_testkit::next_seed());
        for _ in 0..20_000 {
            let mut text = vec![];
            for part in 0..random.random_range(1..4) {
                let statement = CASES[random.random_range(0..CASES.len())].0.as_bytes();
                let end = random.random_range(0..=statement.len());
                let start = if part == 0 { 0 } else { random.random_range(0..=end) };
                text.extend(&statement[start..end]);
            }
            assert!(
                parse("", &text, random.random()).is_none_or(|found| found.len() <= text.len())
            );
        }
    }
}
