//! Records what a dump defines: its accounts, the definers of its stored objects, and the names of
//! its tables.

use super::{account_statements::account_at, definition::definer_tokens, statement::Statement};
use crate::{
    dialect::Vendor,
    migration::rights::{ANY_HOST, AccountName, Accounts, Definition, StoredObject},
};
use mainstay_model::error::sanitize;
use std::collections::BTreeMap;

const STORED_KINDS: [&str; 7] =
    ["VIEW", "FUNCTION", "PROCEDURE", "PACKAGE", "PACKAGE BODY", "TRIGGER", "EVENT"];

pub(in crate::migration) struct Inventory {
    pub accounts: Accounts,
    /// The stored objects that name their definer.
    pub definitions: BTreeMap<StoredObject, Definition>,
    /// The qualified name of each table, view and sequence, keyed by that name in lower case.
    tables: BTreeMap<String, String>,
    /// The first two of these names that differ only in their case.
    pub case_conflict: Option<String>,
}

impl Inventory {
    pub(super) fn new(vendor: Vendor) -> Inventory {
        Inventory {
            accounts: Accounts::new(vendor),
            definitions: BTreeMap::new(),
            tables: BTreeMap::new(),
            case_conflict: None,
        }
    }

    /// Records a `CREATE`, `ALTER` or `DROP` of this object.
    pub(super) fn record(&mut self, statement: &Statement<'_>, object: StoredObject) {
        let is_creation = statement.token(0).is("CREATE");
        if is_creation && ["TABLE", "VIEW", "SEQUENCE"].contains(&object.kind.as_str()) {
            let name = format!("{}.{}", object.database, object.name);
            let first = self.tables.entry(name.to_lowercase()).or_insert_with(|| name.clone());
            if *first != name && self.case_conflict.is_none() {
                self.case_conflict = Some(format!("{} and {}", sanitize(first), sanitize(&name)));
            }
        }
        if !STORED_KINDS.contains(&object.kind.as_str()) {
            return;
        }
        let definer = definer_tokens(statement)
            .filter(|name| !statement.token(name.start).is_any(&["CURRENT_USER", "CURRENT_ROLE"]));
        // A `DROP`, or a `CREATE` without a definer, ends the recorded one. An `ALTER` keeps it.
        let Some(definer) = definer else {
            if !statement.token(0).is("ALTER") {
                self.definitions.remove(&object);
            }
            return;
        };
        let (user, host) = account_at(statement, definer.start);
        let is_role = self.accounts.all.contains_key(&AccountName::new(&user, ""));
        let host = host.unwrap_or_else(|| if is_role { String::new() } else { ANY_HOST.into() });
        let runs_as_definer = statement.position(&["SQL", "SECURITY", "INVOKER"]).is_none();
        let definer = AccountName { user, host };
        self.definitions.insert(object.clone(), Definition { object, definer, runs_as_definer });
    }
}

/// Returns the object that a statement creates, alters or drops. `kind` is the index of the token
/// that says what it is. Its database is empty unless the statement names one.
pub(super) fn named_object(statement: &Statement<'_>, kind: usize) -> StoredObject {
    let is_body = statement.has_words_at(kind, &["PACKAGE", "BODY"]);
    let is_name = |at: &usize| !statement.token(*at).is_any(&["IF", "NOT", "EXISTS"]);
    let at = (kind + 1 + usize::from(is_body)..).find(is_name).unwrap_or(kind);
    let is_qualified = statement.has_words_at(at + 1, &["."]);
    StoredObject {
        database: if is_qualified { statement.token(at).value() } else { String::new() },
        kind: match is_body {
            true => "PACKAGE BODY".into(),
            false => statement.token(kind).value().to_uppercase(),
        },
        name: statement.token(if is_qualified { at + 2 } else { at }).value(),
    }
}
