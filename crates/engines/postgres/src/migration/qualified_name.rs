//! The names of tables and sequences.

use crate::connect::ident;

/// The schema and the name of a table or sequence.
pub(super) type QualifiedName = (String, String);

pub(super) fn quoted_name((schema, name): &QualifiedName) -> String {
    format!("{}.{}", ident(schema), ident(name))
}
