//! Helpers for restoring one table or database from a backup, as a *copy* in a live cluster. They
//! resolve the name that a user typed, and build the errors for a name that is taken or cannot be
//! used.

use mainstay_drivers::Result;
use mainstay_model::{
    Error, ErrorCode, NodeId, OperationId,
    error::{closest_name, sanitize},
};

/// How many tables an error lists if none has a similar name.
const MAX_LISTED_TABLES: usize = 10;

/// A table, with the ID that its engine uses for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table<Id> {
    pub id: Id,
    pub schema: String,
    pub name: String,
    /// The schema and the name as SQL identifiers, quoted where necessary.
    pub quoted: (String, String),
}

impl<Id> Table<Id> {
    /// Returns `schema.name`, without quotes.
    pub fn full(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }

    fn has_full_name(&self, typed: &str) -> bool {
        self.full() == typed || format!("{}.{}", self.quoted.0, self.quoted.1) == typed
    }

    fn has_short_name(&self, typed: &str) -> bool {
        self.name == typed || self.quoted.1 == typed
    }
}

/// Whether Mainstay has made up this name of a database, schema or table. Such a name has the ID of
/// a restore's node or of a migration, or is that of a short-lived database.
pub fn is_internal_name(name: &str) -> bool {
    let Some(rest) = name.strip_prefix("mainstay_") else { return false };
    let id = Vec::from_iter(rest.split('_').take(2)).join("_");
    NodeId::parse(&id).is_some()
        || OperationId::parse(&id).is_some()
        || rest == "locale"
        || rest.strip_prefix("dropped_").is_some_and(|oid| oid.parse::<u32>().is_ok())
}

/// Finds the table that a user typed, with or without schema and quotes. If nothing matches, the
/// name is tried in lower case. Of several tables with the name, the one in `default_schema` wins.
pub fn find<'a, Id>(
    typed: &str,
    tables: &'a [Table<Id>],
    default_schema: &str,
) -> Result<&'a Table<Id>> {
    for typed in [typed, &typed.to_lowercase()] {
        if let Some(table) = tables.iter().find(|table| table.has_full_name(typed)) {
            return Ok(table);
        }
        let candidates: Vec<&Table<Id>> =
            tables.iter().filter(|table| table.has_short_name(typed)).collect();
        match candidates[..] {
            [] => {}
            [table] => return Ok(table),
            _ => {
                return candidates
                    .iter()
                    .copied()
                    .find(|table| table.schema == default_schema)
                    .ok_or_else(|| ambiguous_table_error(typed, &candidates));
            }
        }
    }
    Err(missing_table_error(typed, tables))
}

fn ambiguous_table_error<Id>(typed: &str, candidates: &[&Table<Id>]) -> Error {
    let names: Vec<String> = candidates.iter().map(|table| table.full()).collect();
    Error::invalid(
        "table",
        format!(
            "there are several tables \"{}\"; choose one of {}",
            sanitize(typed),
            names.join(", ")
        ),
    )
}

fn missing_table_error<Id>(typed: &str, tables: &[Table<Id>]) -> Error {
    let full_names: Vec<String> = tables.iter().map(Table::full).collect();
    // The table may be in another schema, or only its name may be mistyped.
    let short_name = typed.rsplit('.').next().unwrap_or(typed);
    let closest = closest_name(short_name, tables.iter().map(|table| table.name.as_str()));
    let mut similar: Vec<String> = tables
        .iter()
        .filter(|table| closest == Some(table.name.as_str()))
        .map(Table::full)
        .collect();
    similar.extend(closest_name(typed, full_names.iter().map(String::as_str)).map(String::from));
    similar.sort();
    similar.dedup();
    let hint = match (similar.is_empty(), full_names.len()) {
        (false, _) => format!("did you mean {}?", similar.join(" or ")),
        (true, 0) => "this database has no tables".into(),
        (true, count) if count > MAX_LISTED_TABLES => {
            format!(
                "it has {} and {} others",
                full_names[..MAX_LISTED_TABLES].join(", "),
                count - MAX_LISTED_TABLES
            )
        }
        (true, _) => format!("it has {}", full_names.join(", ")),
    };
    Error::not_found("table", typed).with_field("table").with_hint(hint)
}

/// Explains the error for a table or database that a backup does not have.
pub fn not_in_backup(error: Error) -> Error {
    const ADVICE: &str = "if it was created after the backup or dropped before it, choose another \
                          backup, or use --until with a time at which it existed";
    let mut error = error.context("in the backup");
    if error.code == ErrorCode::NotFound {
        error.message = format!("{} ({ADVICE})", error.message);
    }
    error
}

pub fn table_exists(name: &str) -> Error {
    let message = format!(
        "the cluster has a table {} already; give the copy another name, or replace the table",
        sanitize(name)
    );
    Error::conflict(ErrorCode::TableExists, message).with_field("table")
}

pub fn database_exists(name: &str) -> Error {
    let message = format!(
        "the cluster has a database {} already; give the copy another name",
        sanitize(name)
    );
    Error::conflict(ErrorCode::DatabaseExists, message).with_field("rename")
}

/// The error for a request to replace a whole database, which is not supported.
pub fn database_replaced() -> Error {
    Error::invalid(
        "replace",
        "a whole database is not replaced; give the copy another name, or restore the whole cluster",
    )
}

/// The error for a table that cannot be replaced, because other objects would be lost with it or
/// would refer to nothing.
pub fn table_needed(name: &str, reason: &str) -> Error {
    let message = format!(
        "{name} cannot be replaced, as other objects need it: {reason}; give the copy another name instead"
    );
    Error::conflict(ErrorCode::TableNeeded, message)
}

/// The error for a table that a transaction has locked. It is transient, so the step is retried.
pub fn table_busy() -> Error {
    Error::unavailable(ErrorCode::TableBusy, "a long transaction uses the table that is replaced")
}

/// The note for a table that was restored under another name. `objects` are those that were left
/// out on purpose, because they could affect live tables.
pub fn unlinked_note(objects: &[String]) -> Option<String> {
    (!objects.is_empty()).then(|| {
        format!(
            "the copy has all rows; so that it cannot affect live tables, it was made without {}",
            objects.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(schema: &str, name: &str) -> Table<()> {
        let quoted = |text: &str| {
            let plain = text.bytes().all(|b| b.is_ascii_lowercase() || b == b'_');
            if plain { text.to_string() } else { format!("\"{text}\"") }
        };
        Table {
            id: (),
            schema: schema.into(),
            name: name.into(),
            quoted: (quoted(schema), quoted(name)),
        }
    }

    #[test]
    fn only_names_that_mainstay_makes_up_are_internal() {
        let stage = format!("mainstay_{}", NodeId::new());
        let migration = format!("mainstay_{}", OperationId::new());
        for name in [&stage, &format!("{stage}_old_p1"), &migration, "mainstay_dropped_16384"] {
            assert!(is_internal_name(name), "{name}");
        }
        for name in ["mainstay_", "mainstay_jobs", "mainstay_nd_1", "mainstay_dropped_orders"] {
            assert!(!is_internal_name(name), "{name}");
        }
    }

    #[test]
    fn a_table_is_found_as_people_write_it() {
        let tables = [
            table("public", "orders"),
            table("old", "orders"),
            table("old", "Odd.Name"),
            table("a", "twice"),
            table("b", "twice"),
        ];
        for (typed, full) in [
            ("orders", "public.orders"),
            ("ORDERS", "public.orders"),
            ("old.orders", "old.orders"),
            ("Odd.Name", "old.Odd.Name"),
            ("old.\"Odd.Name\"", "old.Odd.Name"),
        ] {
            assert_eq!(find(typed, &tables, "public").unwrap().full(), full, "{typed}");
        }
        assert_eq!(find("orders", &tables, "old").unwrap().full(), "old.orders");
        let error_for = |typed| find(typed, &tables, "public").unwrap_err().message;
        assert!(error_for("twice").contains("a.twice, b.twice"), "{}", error_for("twice"));
        assert!(
            error_for("ordres").contains("did you mean old.orders or public.orders?"),
            "{}",
            error_for("ordres")
        );
        assert!(error_for("new.orders").contains("public.orders"), "{}", error_for("new.orders"));
        assert!(
            error_for("customers").contains("it has public.orders"),
            "{}",
            error_for("customers")
        );
    }
}
