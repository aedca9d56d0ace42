//! Tracks which database the statements of an uploaded dump apply to. A dump without `USE` goes
//! into the cluster's database, whatever its original name. Statements for the system databases are
//! left out.

use super::{
    definition::{database_qualifiers, databases_of_sequences},
    notes::Notes,
    statement::Statement,
};
use crate::connect::ident;
use mainstay_model::error::sanitize;
use std::collections::BTreeSet;

const SYSTEM_DATABASES: [&str; 4] = ["mysql", "sys", "information_schema", "performance_schema"];
/// The first words of statements that concern the session and no database.
const SESSION_KEYWORDS: [&str; 6] = ["SET", "START", "BEGIN", "COMMIT", "ROLLBACK", "UNLOCK"];

/// What the statements so far have said about the dump's databases.
pub(super) struct Databases {
    /// The cluster's database.
    default_database: String,
    /// The database that the last `USE` has selected.
    current: String,
    /// The name that the dump's database had on its old server.
    old_name: Option<String>,
    /// The databases that the dump has created so far.
    created: BTreeSet<String>,
    /// Whether the cluster's database is still empty.
    is_default_empty: bool,
}

/// Whether a statement of the dump is passed on.
pub(super) enum StatementAction {
    Keep,
    Skip,
    /// The statement is kept, with a statement added before it, after it, or both.
    Surround(Option<String>, Option<String>),
}

impl Databases {
    pub fn new(default_database: &str) -> Databases {
        Databases {
            default_database: default_database.into(),
            current: default_database.into(),
            old_name: None,
            created: BTreeSet::new(),
            is_default_empty: true,
        }
    }

    /// Reads the database's old name from a comment of the dump tools: `Host: db    Database:
    /// shop`.
    pub fn read_comment(&mut self, text: &str) {
        let named = text
            .strip_prefix("Database: ")
            .or_else(|| Some(text.strip_prefix("Host: ")?.split_once(" Database: ")?.1));
        if let Some(name) = named {
            self.old_name = Some(name.trim_matches('`').into());
        }
    }

    /// Edits the database names in a statement. `kind` is the index of the token that says what the
    /// statement defines.
    pub fn adapt_statement(
        &mut self,
        statement: &mut Statement<'_>,
        kind: Option<usize>,
        notes: &mut Notes,
    ) -> StatementAction {
        let action = match kind.filter(|at| statement.token(*at).is_any(&["DATABASE", "SCHEMA"])) {
            Some(at) => self.adapt_database_ddl(statement, at, notes),
            None if statement.has_words_at(0, &["USE"]) => {
                self.use_database(statement.token(1).value(), notes)
            }
            None if statement.token(0).is_any(&SESSION_KEYWORDS) => StatementAction::Keep,
            None => self.adapt_other(statement, kind, notes),
        };
        if matches!(action, StatementAction::Skip) {
            notes.add("the server's own databases, such as mysql with its accounts, are left out");
        }
        action
    }

    /// Returns the database that a statement works in. `named` is the one that it names, or empty.
    pub fn resolve(&self, named: &str) -> String {
        match named {
            "" => self.current.clone(),
            _ if self.exists(named) => named.into(),
            _ => self.default_database.clone(),
        }
    }

    /// Returns the name that a database of the cluster had on the old server.
    pub fn old_name_of<'a>(&'a self, name: &'a str) -> &'a str {
        let is_renamed = |old: &&str| name == self.default_database && !self.created.contains(*old);
        self.old_name.as_deref().filter(is_renamed).unwrap_or(name)
    }

    /// Returns the databases that the dump has created or selected, besides the cluster's.
    pub fn others(&self) -> impl Iterator<Item = &String> {
        self.created.iter().filter(|name| **name != self.default_database)
    }

    fn exists(&self, name: &str) -> bool {
        name == self.default_database || self.created.contains(name)
    }

    /// Handles `USE`. A database that the dump has not created is created first.
    fn use_database(&mut self, name: String, notes: &mut Notes) -> StatementAction {
        self.current.clone_from(&name);
        if SYSTEM_DATABASES.contains(&name.as_str()) {
            return StatementAction::Skip;
        }
        if self.exists(&name) {
            return StatementAction::Keep;
        }
        notes.add(&format!(
            "the database {} is created with the default character set, as the dump only uses it",
            sanitize(&name)
        ));
        let create = format!("CREATE DATABASE IF NOT EXISTS {}", ident(&name));
        self.created.insert(name);
        StatementAction::Surround(Some(create), None)
    }

    /// Handles `CREATE`, `ALTER` and `DROP DATABASE`.
    fn adapt_database_ddl(
        &mut self,
        statement: &mut Statement<'_>,
        kind: usize,
        notes: &mut Notes,
    ) -> StatementAction {
        let at = (kind + 1..)
            .find(|at| !statement.token(*at).is_any(&["IF", "NOT", "EXISTS"]))
            .unwrap_or(kind);
        let name = statement.token(at).value();
        if SYSTEM_DATABASES.contains(&name.as_str()) {
            return StatementAction::Skip;
        }
        // `ALTER DATABASE` may leave out the name, and continue with an option.
        let is_named = !statement.token(at).is_any(&[
            "DEFAULT",
            "CHARACTER",
            "CHARSET",
            "COLLATE",
            "COMMENT",
            "ENCRYPTION",
            "READ",
        ]);
        if statement.has_words_at(0, &["ALTER"]) && is_named && self.is_old_name(&name) {
            self.rename(statement, vec![at], notes);
        } else if statement.has_words_at(0, &["CREATE"])
            && self.created.insert(name.clone())
            && name == self.default_database
            && self.is_default_empty
        {
            // The empty database is dropped first. Otherwise the statement would fail, or its
            // character set would be ignored.
            let use_again = (self.current == name).then(|| format!("USE {}", ident(&name)));
            return StatementAction::Surround(
                Some(format!("DROP DATABASE IF EXISTS {}", ident(&name))),
                use_again,
            );
        }
        StatementAction::Keep
    }

    /// Handles a statement that works inside a database.
    fn adapt_other(
        &mut self,
        statement: &mut Statement<'_>,
        kind: Option<usize>,
        notes: &mut Notes,
    ) -> StatementAction {
        // In a system database, a statement is kept only if its first tokens name another database.
        // Five tokens reach the name even after `TABLE IF NOT EXISTS`.
        if SYSTEM_DATABASES.contains(&self.current.as_str()) {
            let is_qualified = |at: usize| {
                statement.has_words_at(at + 1, &["."]) && self.exists(&statement.token(at).value())
            };
            if !(1..kind.unwrap_or(0) + 5).any(is_qualified) {
                return StatementAction::Skip;
            }
        }
        // A definition in the cluster's database, or one that names it, may put something into it.
        if self.is_default_empty
            && statement.token(0).is_any(&["CREATE", "ALTER", "RENAME", "EXECUTE"])
        {
            self.is_default_empty = self.current != self.default_database
                && statement.tokens.iter().all(|token| token.value() != self.default_database);
        }
        let Some(kind) = kind.map(|at| statement.token(at)) else { return StatementAction::Keep };
        // `indexes` collects the tokens with the database's old name, which are replaced below. In
        // tables and views, the server itself prints that name before each sequence.
        let is_defined_by_server = kind.is_any(&["TABLE", "VIEW"]);
        let mut indexes =
            if is_defined_by_server { databases_of_sequences(statement) } else { vec![] };
        indexes.retain(|at| self.is_old_name(&statement.token(*at).value()));
        if let Some(old) =
            self.old_name.clone().filter(|old| self.is_old_name(old) && !kind.is("TABLE"))
        {
            // The code of triggers, routines and events is the user's own text, which the server
            // does not check now.
            let code_start = if kind.is("VIEW") {
                usize::MAX
            } else {
                statement.position(&["FOR", "EACH", "ROW"]).unwrap_or(0)
            };
            let (checked, unchecked): (Vec<usize>, Vec<usize>) =
                database_qualifiers(statement, &old).into_iter().partition(|at| *at < code_start);
            indexes.extend(checked);
            if !unchecked.is_empty() {
                let old = sanitize(&old);
                let default_database = &self.default_database;
                notes.add(&format!("stored code names the database {old}, which is called {default_database} here, and fails until you change that"));
            }
        }
        self.rename(statement, indexes, notes);
        StatementAction::Keep
    }

    /// Whether this is the old name of the database that goes into the cluster's. If no comment has
    /// named it, the first unknown name that is passed here is stored as the old name.
    fn is_old_name(&mut self, name: &str) -> bool {
        self.current == self.default_database
            && !self.exists(name)
            && self.old_name.get_or_insert_with(|| name.into()).as_str() == name
    }

    /// Replaces the tokens at these indexes with the name of the cluster's database.
    fn rename(&self, statement: &mut Statement<'_>, indexes: Vec<usize>, notes: &mut Notes) {
        for at in indexes {
            notes.add(&format!(
                "the name of the database {} is replaced with {}",
                sanitize(&statement.token(at).value()),
                self.default_database
            ));
            statement.replace(at..at + 1, &ident(&self.default_database));
        }
    }
}
