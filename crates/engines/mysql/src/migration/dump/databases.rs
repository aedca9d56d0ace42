//! Tracks which database the statements of an uploaded dump apply to. A dump without `USE` goes
//! into the cluster's database, whatever its original name. Statements for the system databases are
//! left out.

use super::{
    Notes,
    definition::{databases_of_sequences, qualifiers},
    statement::Statement,
};
use crate::connect::ident;
use mainstay_model::error::sanitize;
use std::collections::BTreeSet;

const SYSTEM: [&str; 4] = ["mysql", "sys", "information_schema", "performance_schema"];
/// The first words of statements that concern the session and no database.
const OF_THE_SESSION: [&str; 6] = ["SET", "START", "BEGIN", "COMMIT", "ROLLBACK", "UNLOCK"];

pub(super) struct Databases {
    /// The cluster's database.
    home: String,
    current: String,
    /// The name that the dump's database had on its old server.
    old: Option<String>,
    created: BTreeSet<String>,
    /// Whether the cluster's database is still empty.
    is_home_unused: bool,
}

/// Whether a statement of the dump is passed on.
pub(super) enum StatementAction {
    Stays,
    LeftOut,
    /// The statement is kept, with a statement added before it, after it, or both.
    Between(Option<String>, Option<String>),
}

impl Databases {
    pub fn new(home: &str) -> Databases {
        Databases {
            home: home.into(),
            current: home.into(),
            old: None,
            created: BTreeSet::new(),
            is_home_unused: true,
        }
    }

    /// Reads the database's old name from a comment of the dump tools: `Host: db    Database:
    /// shop`.
    pub fn comment(&mut self, text: &str) {
        let named = text
            .strip_prefix("Database: ")
            .or_else(|| Some(text.strip_prefix("Host: ")?.split_once(" Database: ")?.1));
        if let Some(name) = named {
            self.old = Some(name.trim_matches('`').into());
        }
    }

    /// Edits the database names in a statement. `kind` is the index of the token that says what the
    /// statement defines.
    pub fn statement(
        &mut self,
        statement: &mut Statement<'_>,
        kind: Option<usize>,
        notes: &mut Notes,
    ) -> StatementAction {
        let fate = match kind.filter(|at| statement.token(*at).is_any(&["DATABASE", "SCHEMA"])) {
            Some(at) => self.definition(statement, at, notes),
            None if statement.has(0, &["USE"]) => self.change_to(statement.token(1).value(), notes),
            None if statement.token(0).is_any(&OF_THE_SESSION) => StatementAction::Stays,
            None => self.other(statement, kind, notes),
        };
        if matches!(fate, StatementAction::LeftOut) {
            notes.add("the server's own databases, such as mysql with its accounts, are left out");
        }
        fate
    }

    fn exists(&self, name: &str) -> bool {
        name == self.home || self.created.contains(name)
    }

    fn change_to(&mut self, name: String, notes: &mut Notes) -> StatementAction {
        self.current.clone_from(&name);
        if SYSTEM.contains(&name.as_str()) {
            return StatementAction::LeftOut;
        }
        if self.exists(&name) {
            return StatementAction::Stays;
        }
        notes.add(&format!(
            "the database {} is created with the default character set, as the dump only uses it",
            sanitize(&name)
        ));
        let create = format!("CREATE DATABASE IF NOT EXISTS {}", ident(&name));
        self.created.insert(name);
        StatementAction::Between(Some(create), None)
    }

    /// Handles `CREATE`, `ALTER` and `DROP DATABASE`.
    fn definition(
        &mut self,
        statement: &mut Statement<'_>,
        kind: usize,
        notes: &mut Notes,
    ) -> StatementAction {
        let at = (kind + 1..)
            .find(|at| !statement.token(*at).is_any(&["IF", "NOT", "EXISTS"]))
            .unwrap_or(kind);
        let name = statement.token(at).value();
        if SYSTEM.contains(&name.as_str()) {
            return StatementAction::LeftOut;
        }
        let is_named = !statement.token(at).is_any(&[
            "DEFAULT",
            "CHARACTER",
            "CHARSET",
            "COLLATE",
            "COMMENT",
            "ENCRYPTION",
            "READ",
        ]);
        if statement.has(0, &["ALTER"]) && is_named && self.is_old(&name) {
            self.rename(statement, vec![at], notes);
        } else if statement.has(0, &["CREATE"])
            && self.created.insert(name.clone())
            && name == self.home
            && self.is_home_unused
        {
            // The empty database is dropped first. Otherwise the statement would fail, or its
            // character set would be ignored.
            let back = (self.current == name).then(|| format!("USE {}", ident(&name)));
            return StatementAction::Between(
                Some(format!("DROP DATABASE IF EXISTS {}", ident(&name))),
                back,
            );
        }
        StatementAction::Stays
    }

    /// Handles a statement that works inside a database.
    fn other(
        &mut self,
        statement: &mut Statement<'_>,
        kind: Option<usize>,
        notes: &mut Notes,
    ) -> StatementAction {
        if SYSTEM.contains(&self.current.as_str()) {
            let is_qualified = |at: usize| {
                statement.has(at + 1, &["."]) && self.exists(&statement.token(at).value())
            };
            if !(1..kind.unwrap_or(0) + 5).any(is_qualified) {
                return StatementAction::LeftOut;
            }
        }
        if self.is_home_unused
            && statement.token(0).is_any(&["CREATE", "ALTER", "RENAME", "EXECUTE"])
        {
            self.is_home_unused = self.current != self.home
                && statement.tokens.iter().all(|token| token.value() != self.home);
        }
        let Some(kind) = kind.map(|at| statement.token(at)) else { return StatementAction::Stays };
        let is_defined_by_server = kind.is_any(&["TABLE", "VIEW"]);
        let mut places =
            if is_defined_by_server { databases_of_sequences(statement) } else { vec![] };
        places.retain(|at| self.is_old(&statement.token(*at).value()));
        if let Some(old) = self.old.clone().filter(|old| self.is_old(old) && !kind.is("TABLE")) {
            // The code of triggers, routines and events is the user's own text, which the server
            // does not check now.
            let code = if kind.is("VIEW") {
                usize::MAX
            } else {
                statement.position(&["FOR", "EACH", "ROW"]).unwrap_or(0)
            };
            let (checked, unchecked): (Vec<usize>, Vec<usize>) =
                qualifiers(statement, &old).into_iter().partition(|at| *at < code);
            places.extend(checked);
            if !unchecked.is_empty() {
                let old = sanitize(&old);
                let home = &self.home;
                notes.add(&format!("stored code names the database {old}, which is called {home} here, and fails until you change that"));
            }
        }
        self.rename(statement, places, notes);
        StatementAction::Stays
    }

    /// Whether this is the old name of the database that goes into the cluster's. If no comment has
    /// named it, the first unknown name counts.
    fn is_old(&mut self, name: &str) -> bool {
        self.current == self.home
            && !self.exists(name)
            && self.old.get_or_insert_with(|| name.into()).as_str() == name
    }

    fn rename(&self, statement: &mut Statement<'_>, places: Vec<usize>, notes: &mut Notes) {
        for at in places {
            notes.add(&format!(
                "the name of the database {} is replaced with {}",
                sanitize(&statement.token(at).value()),
                self.home
            ));
            statement.replace(at..at + 1, &ident(&self.home));
        }
    }
}
