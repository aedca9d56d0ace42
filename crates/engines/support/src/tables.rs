//! Resolves a table name that a user typed, and builds the errors for a copy whose name is taken or
//! cannot be used.

use mainstay_drivers::Result;
use mainstay_model::{
    Error, ErrorCode,
    error::{closest_name, sanitize},
};

/// How many tables are named where none is near.
const NAMED: usize = 10;

/// A table, with what its engine knows it by.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table<Id> {
    pub id: Id,
    pub schema: String,
    pub name: String,
    /// Its schema and its name as SQL has them, in quotes where they need some.
    pub quoted: (String, String),
}

impl<Id> Table<Id> {
    pub fn full(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }

    fn is(&self, typed: &str) -> bool {
        self.full() == typed || format!("{}.{}", self.quoted.0, self.quoted.1) == typed
    }

    fn is_short(&self, typed: &str) -> bool {
        self.name == typed || self.quoted.1 == typed
    }
}

/// With or without its schema, with or without quotes, and in capitals only where SQL would take
/// them too. Of several with one name the one in the schema `own` is meant.
pub fn find<'a, Id>(typed: &str, all: &'a [Table<Id>], own: &str) -> Result<&'a Table<Id>> {
    for typed in [typed, &typed.to_lowercase()] {
        if let Some(table) = all.iter().find(|t| t.is(typed)) {
            return Ok(table);
        }
        let named: Vec<&Table<Id>> = all.iter().filter(|t| t.is_short(typed)).collect();
        match named[..] {
            [] => {}
            [table] => return Ok(table),
            _ => {
                return named
                    .iter()
                    .copied()
                    .find(|t| t.schema == own)
                    .ok_or_else(|| ambiguous(typed, &named));
            }
        }
    }
    Err(missing(typed, all))
}

fn ambiguous<Id>(typed: &str, named: &[&Table<Id>]) -> Error {
    let all: Vec<String> = named.iter().map(|t| t.full()).collect();
    Error::invalid(
        "table",
        format!(
            "there are several tables \"{}\"; choose one of {}",
            sanitize(typed),
            all.join(", ")
        ),
    )
}

fn missing<Id>(typed: &str, all: &[Table<Id>]) -> Error {
    let full: Vec<String> = all.iter().map(Table::full).collect();
    // The name alone may be in another schema, or be the part that was mistyped.
    let short = typed.rsplit('.').next().unwrap_or(typed);
    let near = closest_name(short, all.iter().map(|t| t.name.as_str()));
    let mut near: Vec<String> =
        all.iter().filter(|t| near == Some(t.name.as_str())).map(Table::full).collect();
    near.extend(closest_name(typed, full.iter().map(String::as_str)).map(String::from));
    near.sort();
    near.dedup();
    let hint = match (near.is_empty(), full.len()) {
        (false, _) => format!("did you mean {}?", near.join(" or ")),
        (true, 0) => "this database has no tables".into(),
        (true, n) if n > NAMED => {
            format!("it has {} and {} others", full[..NAMED].join(", "), n - NAMED)
        }
        (true, _) => format!("it has {}", full.join(", ")),
    };
    Error::not_found("table", typed).with_field("table").with_hint(hint)
}

pub fn table_exists(name: &str) -> Error {
    let why = format!(
        "the cluster has a table {} already; give the copy another name, or replace the table",
        sanitize(name)
    );
    Error::conflict(ErrorCode::TableExists, why).with_field("table")
}

pub fn database_exists(name: &str) -> Error {
    let why = format!(
        "the cluster has a database {} already; give the copy another name",
        sanitize(name)
    );
    Error::conflict(ErrorCode::DatabaseExists, why).with_field("rename")
}

pub fn database_replaced() -> Error {
    Error::invalid(
        "replace",
        "a whole database is not replaced; give the copy another name, or restore the whole cluster",
    )
}

/// Others would be lost with the table, or refer to nothing.
pub fn table_needed(name: &str, why: &str) -> Error {
    let sentence = format!(
        "{name} cannot be replaced, as other objects need it: {why}; give the copy another name instead"
    );
    Error::conflict(ErrorCode::TableNeeded, sentence)
}

/// Tried again.
pub fn table_busy() -> Error {
    Error::unavailable(ErrorCode::TableBusy, "a long transaction uses the table that is replaced")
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
    fn a_table_is_found_as_people_write_it() {
        let all = [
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
            assert_eq!(find(typed, &all, "public").unwrap().full(), full, "{typed}");
        }
        assert_eq!(find("orders", &all, "old").unwrap().full(), "old.orders");
        let why = |typed| find(typed, &all, "public").unwrap_err().message;
        assert!(why("twice").contains("a.twice, b.twice"), "{}", why("twice"));
        assert!(
            why("ordres").contains("did you mean old.orders or public.orders?"),
            "{}",
            why("ordres")
        );
        assert!(why("new.orders").contains("public.orders"), "{}", why("new.orders"));
        assert!(why("customers").contains("it has public.orders"), "{}", why("customers"));
    }
}
