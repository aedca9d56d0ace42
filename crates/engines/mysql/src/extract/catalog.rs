//! Reads a database's definitions from `information_schema`, and lists those that are missing or
//! different in a copy.

use crate::{
    connect::{Session, literal},
    dialect::{Vendor, dialect},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::migrating::sanitize_server_message;
use mainstay_model::error::sanitize;
use std::collections::{BTreeMap, BTreeSet};

const ACTION: &str = "reading the definitions";

/// A table or a sequence of MariaDB.
pub(crate) struct Table {
    pub engine: String,
    pub is_sequence: bool,
    /// Whether the table is system-versioned, and so keeps the history of its rows.
    pub is_versioned: bool,
    /// The size, as the server estimates it.
    pub bytes: u64,
    /// The next value of its auto-increment column.
    pub counter: Option<u64>,
    /// The time of the last write or redefinition, in seconds of the server's clock. The server may
    /// have forgotten a write.
    pub changed_at: u64,
}

impl Table {
    /// Whether the table stores rows itself. MERGE and FEDERATED tables read and write those of
    /// other tables.
    pub fn has_rows(&self) -> bool {
        !["MRG_MyISAM", "FEDERATED"].iter().any(|engine| self.engine.eq_ignore_ascii_case(engine))
    }
}

/// Returns the tables of a database by name, or `only` one of them.
pub(crate) async fn read_tables(
    session: &mut Session,
    database: &str,
    only: Option<&str>,
) -> Result<BTreeMap<String, Table>> {
    let query = format!(
        "SELECT
             TABLE_NAME, TABLE_TYPE, ENGINE, DATA_LENGTH, AUTO_INCREMENT,
             UNIX_TIMESTAMP(CREATE_TIME),
             UNIX_TIMESTAMP(UPDATE_TIME)
         FROM information_schema.TABLES
         WHERE TABLE_TYPE <> 'VIEW' AND {}",
        scope_condition("TABLE_SCHEMA", database, "TABLE_NAME", only)
    );
    let table = |row: Vec<Option<String>>| {
        let [name, kind, engine, numbers @ ..] = <[Option<String>; 7]>::try_from(row).ok()?;
        let [bytes, counter, created, updated] = numbers.map(|number| number?.parse::<u64>().ok());
        let table = Table {
            engine: engine.unwrap_or_default(),
            is_sequence: kind.as_deref() == Some("SEQUENCE"),
            is_versioned: kind.as_deref() == Some("SYSTEM VERSIONED"),
            bytes: bytes.unwrap_or(0),
            counter,
            changed_at: created.max(updated).unwrap_or(0),
        };
        Some((name?, table))
    };
    Ok(session.rows("listing the tables", &query).await?.into_iter().filter_map(table).collect())
}

/// Returns the condition that selects a database, or `only` one table of it.
pub(crate) fn scope_condition(
    schema_column: &str,
    database: &str,
    table_column: &str,
    only: Option<&str>,
) -> String {
    format!(
        "{schema_column} = {}{}",
        literal(database),
        only.map(|name| format!(" AND {table_column} = {}", literal(name))).unwrap_or_default()
    )
}

/// Describes where `information_schema` lists the objects of one kind.
struct CatalogQuery {
    /// The kind of object, as messages name it.
    name: &'static str,
    /// The view in `information_schema`. It ends with `WHERE` or `AND`, as a condition follows.
    from: &'static str,
    /// The columns with an object's database, table and name.
    keys: [&'static str; 3],
    /// The columns that are compared.
    definition: &'static str,
}

/// An empty SQL string, which is selected where an object has no table, name or definition.
const NO_COLUMN: &str = "''";

/// Describes objects that belong to a table. `key` is the column with their names.
const fn table_object(
    name: &'static str,
    from: &'static str,
    key: &'static str,
    definition: &'static str,
) -> CatalogQuery {
    CatalogQuery { name, from, keys: ["TABLE_SCHEMA", "TABLE_NAME", key], definition }
}

/// Describes objects that belong to no table. `schema` and `key` are the columns with their
/// database and their names.
const fn database_object(
    name: &'static str,
    from: &'static str,
    [schema, key]: [&'static str; 2],
    definition: &'static str,
) -> CatalogQuery {
    CatalogQuery { name, from, keys: [schema, NO_COLUMN, key], definition }
}

/// The objects that are compared. Definers are left out, because everything belongs to the
/// cluster's user. So are the names of checks, which are derived from their table's name.
const KINDS: [CatalogQuery; 12] = [
    table_object("table", "TABLES WHERE TABLE_TYPE <> 'VIEW' AND", NO_COLUMN, "TABLE_TYPE, ENGINE, TABLE_COLLATION, TABLE_COMMENT"),
    table_object(
        "column",
        "COLUMNS WHERE",
        "COLUMN_NAME",
        "COLUMN_TYPE, COLLATION_NAME, IF(IS_NULLABLE = 'NO', 'NOT NULL', ''), COLUMN_DEFAULT, EXTRA, GENERATION_EXPRESSION, COLUMN_COMMENT",
    ),
    table_object(
        "index",
        "STATISTICS WHERE",
        "INDEX_NAME",
        "IF(NON_UNIQUE, '', 'UNIQUE'), INDEX_TYPE, SEQ_IN_INDEX, COLUMN_NAME, SUB_PART, IF(COLLATION = 'D', 'DESC', ''), INDEX_COMMENT
         /*!80013 , EXPRESSION, IF(IS_VISIBLE = 'NO', 'INVISIBLE', '') */",
    ),
    table_object(
        "partition",
        "PARTITIONS WHERE PARTITION_NAME IS NOT NULL AND",
        "PARTITION_NAME",
        "PARTITION_METHOD, PARTITION_EXPRESSION, PARTITION_DESCRIPTION, SUBPARTITION_NAME, SUBPARTITION_EXPRESSION",
    ),
    table_object(
        "foreign key",
        "KEY_COLUMN_USAGE WHERE REFERENCED_TABLE_NAME IS NOT NULL AND",
        "CONSTRAINT_NAME",
        "ORDINAL_POSITION, COLUMN_NAME, REFERENCED_TABLE_NAME, REFERENCED_COLUMN_NAME",
    ),
    CatalogQuery {
        name: "foreign key",
        from: "REFERENTIAL_CONSTRAINTS WHERE",
        keys: ["CONSTRAINT_SCHEMA", "TABLE_NAME", "CONSTRAINT_NAME"],
        definition: "'ON UPDATE', REPLACE(UPDATE_RULE, 'NO ACTION', 'RESTRICT'), 'ON DELETE', REPLACE(DELETE_RULE, 'NO ACTION', 'RESTRICT')",
    },
    CatalogQuery {
        name: "trigger",
        from: "TRIGGERS WHERE",
        keys: ["EVENT_OBJECT_SCHEMA", "EVENT_OBJECT_TABLE", "TRIGGER_NAME"],
        definition: "ACTION_TIMING, EVENT_MANIPULATION, ACTION_ORDER, ACTION_STATEMENT, SQL_MODE",
    },
    database_object("view", "VIEWS WHERE", ["TABLE_SCHEMA", "TABLE_NAME"], "VIEW_DEFINITION, CHECK_OPTION, SECURITY_TYPE"),
    database_object(
        "routine",
        "ROUTINES WHERE",
        ["ROUTINE_SCHEMA", "ROUTINE_NAME"],
        "ROUTINE_TYPE, ROUTINE_DEFINITION, IS_DETERMINISTIC, SECURITY_TYPE, SQL_MODE, ROUTINE_COMMENT",
    ),
    database_object(
        "routine",
        "PARAMETERS WHERE",
        ["SPECIFIC_SCHEMA", "SPECIFIC_NAME"],
        "ORDINAL_POSITION, PARAMETER_MODE, PARAMETER_NAME, DTD_IDENTIFIER, COLLATION_NAME",
    ),
    database_object(
        "event",
        "EVENTS WHERE",
        ["EVENT_SCHEMA", "EVENT_NAME"],
        "EVENT_DEFINITION, EXECUTE_AT, INTERVAL_VALUE, INTERVAL_FIELD, STARTS, ENDS, TIME_ZONE, IF(STATUS = 'DISABLED', 'DISABLED', ''), SQL_MODE",
    ),
    database_object("default collation of the database", "SCHEMATA WHERE", ["SCHEMA_NAME", NO_COLUMN], "DEFAULT_COLLATION_NAME"),
];

const MARIADB_CHECKS: CatalogQuery = CatalogQuery {
    name: "check",
    from: "CHECK_CONSTRAINTS WHERE",
    keys: ["CONSTRAINT_SCHEMA", "TABLE_NAME", "CHECK_CLAUSE"],
    definition: NO_COLUMN,
};
const MYSQL_CHECKS: CatalogQuery = table_object(
    "check",
    "CHECK_CONSTRAINTS JOIN information_schema.TABLE_CONSTRAINTS USING (CONSTRAINT_SCHEMA, CONSTRAINT_NAME) WHERE CONSTRAINT_TYPE = 'CHECK' AND",
    "CHECK_CLAUSE",
    "IF(ENFORCED = 'NO', 'NOT ENFORCED', '')",
);

/// Identifies a table, column, index, routine or other object within its database.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Object {
    /// Empty for an object that belongs to no table.
    pub table: String,
    pub kind: &'static str,
    pub name: String,
}

impl std::fmt::Display for Object {
    fn fmt(&self, f: &mut std::fmt::Formatter) -> std::fmt::Result {
        match (self.table.as_str(), self.name.as_str()) {
            ("", "") => write!(f, "the {}", self.kind),
            ("", name) | (name, "") => write!(f, "the {} {}", self.kind, sanitize(name)),
            (table, name) => {
                write!(f, "the {} {} of {}", self.kind, sanitize(name), sanitize(table))
            }
        }
    }
}

/// The objects of a database, each with the parts of its definition.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Catalog(pub BTreeMap<Object, BTreeSet<String>>);

impl Catalog {
    /// Reads the objects of a whole database. With `only` as `[table, listed_as]`, it reads just
    /// those of `table`, and lists them as if the table had the name `listed_as`. That makes a
    /// table comparable with a renamed copy. `node` selects the dialect.
    pub async fn read(
        session: &mut Session,
        node: &Node,
        database: &str,
        only: Option<[&str; 2]>,
    ) -> Result<Catalog> {
        let mut catalog = Catalog::default();
        let checks =
            if dialect(node).vendor == Vendor::MySql { &MYSQL_CHECKS } else { &MARIADB_CHECKS };
        for kind in KINDS.iter().chain([checks]) {
            let [schema, table, name] = kind.keys;
            let belongs_to_table = table != NO_COLUMN;
            if only.is_some() && !belongs_to_table {
                continue;
            }
            let CatalogQuery { from, definition, .. } = kind;
            let scope = scope_condition(schema, database, table, only.map(|[name, _]| name));
            let query = format!(
                "SELECT {table}, {name}, {definition} FROM information_schema.{from} {scope}"
            );
            for row in session.rows(ACTION, &query).await? {
                let mut row = row.into_iter().map(Option::unwrap_or_default);
                let table = row.next().unwrap_or_default();
                let name = row.next().unwrap_or_default();
                let parts: Vec<String> = row.filter(|part| !part.is_empty()).collect();
                // Older versions have another name for this character set.
                let definition = parts.join(" ").replace("utf8mb3", "utf8");
                // A check is identified by its printed condition, which names character sets too.
                let name =
                    if kind.name == "check" { name.replace("utf8mb3", "utf8") } else { name };
                let table = only.map_or(table, |[_, listed_as]| listed_as.into());
                let object = Object { table, kind: kind.name, name };
                catalog.0.entry(object).or_default().insert(definition);
            }
        }
        // The columns of views follow from their definitions.
        let tables: BTreeSet<String> = catalog
            .0
            .keys()
            .filter(|object| object.kind == "table")
            .map(|table| table.table.clone())
            .collect();
        catalog.0.retain(|object, _| object.table.is_empty() || tables.contains(&object.table));
        Ok(catalog)
    }

    /// Returns a message for each object that `copy` lacks or defines differently.
    pub fn differences_in(&self, copy: &Catalog) -> Vec<String> {
        let describe = |(object, original): (&Object, &BTreeSet<String>)| {
            let Some(copied) = copy.0.get(object) else {
                return Some(format!("{object} was not copied"));
            };
            let [original, copied] = [original, copied]
                .map(|parts| parts.iter().cloned().collect::<Vec<_>>().join(", "));
            // A long definition is shown from just before its first difference.
            let skipped = original
                .chars()
                .zip(copied.chars())
                .take_while(|(a, b)| a == b)
                .count()
                .saturating_sub(40);
            let excerpt = |text: &str| {
                sanitize_server_message(&text.chars().skip(skipped).take(120).collect::<String>())
            };
            (original != copied).then(|| {
                format!(
                    "{object} differs: the original has \"{}\", the copy \"{}\"",
                    excerpt(&original),
                    excerpt(&copied)
                )
            })
        };
        self.0.iter().filter_map(describe).collect()
    }

    /// Returns the objects that `other` lacks.
    pub fn objects_not_in<'a>(&'a self, other: &'a Catalog) -> impl Iterator<Item = &'a Object> {
        self.0.keys().filter(|object| !other.0.contains_key(object))
    }
}
