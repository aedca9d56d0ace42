//! The checksum of a table's rows: the sum of a hash of each row as text. It does not depend on the
//! order of rows and columns or the version of the server, and the server computes it without
//! holding the rows.

use crate::connect::ident;
use serde::Deserialize;

/// The settings with which a session prints equal values as equal text.
pub(crate) const SETTINGS: &str = "SET search_path = pg_catalog; SET datestyle = 'ISO, MDY'; SET intervalstyle = postgres;
SET timezone = 'UTC'; SET extra_float_digits = 3; SET bytea_output = hex; SET lc_monetary = 'C'; SET quote_all_identifiers = off;
SET row_security = off;";

/// An expression for the [`Columns`] of the table `c` of `pg_class`, as JSON. On servers without
/// `attgenerated`, the outer query supplies that column.
pub(crate) const COLUMNS: &str = "(
    SELECT (
        SELECT json_build_object(
            'written', coalesce(json_agg(attname) FILTER (WHERE attgenerated = ''), '[]'),
            'generated', coalesce(json_agg(attname) FILTER (WHERE attgenerated = 's'), '[]')
        )
        FROM (
            SELECT attname, attgenerated
            FROM pg_attribute
            WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
        ) present
    )
    FROM (SELECT ''::text AS attgenerated) absent
)";

/// The columns that have values on disk.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Columns {
    /// The ordinary columns, whose values a copy writes.
    pub written: Vec<String>,
    /// The stored generated columns, whose values the server computes.
    generated: Vec<String>,
}

/// The result of [`query`]. It arrives as a JSON array, so the order of the fields matters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub(crate) struct Checksum {
    pub rows: u64,
    /// The sum of the ordinary columns.
    pub written: u64,
    /// The sum of the generated columns. A copy computes them again, and a function such as `upper`
    /// may give other results there.
    pub generated: u64,
}

/// The function that gives 64 bits for the text of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowHash {
    /// It is the same on all servers.
    Md5,
    /// The hash of PostgreSQL's hash partitions, which takes a fraction of the time. It depends on
    /// the database's encoding and the processor's byte order: see [`RowHash::PROBE`].
    BuiltIn,
}

impl RowHash {
    /// The first version that has `BuiltIn`.
    pub const BUILT_IN_SINCE: u32 = 11;
    /// A query whose result is equal on two servers if they can be compared with `BuiltIn`.
    pub const PROBE: &str = "SELECT to_json(
        current_setting('server_encoding') || hashtextextended(repeat('Mainstay 0123456789', 3), 0)
    );";

    /// Returns an expression for the sum of the hashes of each text, modulo 2^64.
    pub fn sum(self, text: &str) -> String {
        const MODULUS: &str = "18446744073709551616";
        let hash = match self {
            RowHash::Md5 => {
                format!("('x' || left(md5(convert_to({text}, 'UTF8')), 16))::bit(64)::bigint")
            }
            RowHash::BuiltIn => format!("hashtextextended({text} COLLATE \"C\", 0)"),
        };
        format!("(coalesce(sum({hash}), 0) % {MODULUS} + {MODULUS}) % {MODULUS}")
    }
}

/// Returns a query for the [`Checksum`] as JSON in one text. `from` is what follows `FROM`, such as
/// `ONLY "public"."orders"`.
pub(crate) fn query(from: &str, columns: &Columns, hash: RowHash) -> String {
    let sum = |names: &[String]| {
        let mut quoted: Vec<String> = names.iter().map(|name| ident(name)).collect();
        quoted.sort();
        if quoted.is_empty() {
            "0".into()
        } else {
            hash.sum(&format!("ROW({})::text", quoted.join(", ")))
        }
    };
    format!(
        "SELECT json_build_array(count(*), {}, {})::text FROM {from}",
        sum(&columns.written),
        sum(&columns.generated)
    )
}
