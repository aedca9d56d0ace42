//! Tells a table or schema that its owner has revoked from [`READ_DATA_ROLE`] from one that was not
//! granted yet.
//!
//! A revoked object is marked with a grant to [`PG_READ_ALL_DATA`]. That role reads everything
//! anyway and exists on every server, so the mark gives no right, and goes wherever privileges go:
//! to replicas, into backups and dumps, and through `pg_upgrade`.

use super::members::{PG_READ_ALL_DATA, READ_DATA_ROLE};

/// The conditions that templates may use, on a relation `c` of `pg_class` and on a schema `n` of
/// `pg_namespace`. An entry may use those after it.
const CONDITIONS: [(&str, &str); 6] = [
    ("{is_revoked}", "({is_marked} AND NOT {is_granted})"),
    ("{is_schema_revoked}", "({is_schema_marked} AND NOT {is_schema_granted})"),
    (
        "{is_granted}",
        "coalesce(c.relacl @> makeaclitem(to_regrole('{reads}'), c.relowner, 'SELECT', false), false)",
    ),
    (
        "{is_marked}",
        "coalesce(c.relacl @> makeaclitem(to_regrole('{mark}'), c.relowner, 'SELECT', false), false)",
    ),
    (
        "{is_schema_granted}",
        "coalesce(n.nspacl @> makeaclitem(to_regrole('{reads}'), n.nspowner, 'USAGE', false), false)",
    ),
    (
        "{is_schema_marked}",
        "coalesce(n.nspacl @> makeaclitem(to_regrole('{mark}'), n.nspowner, 'USAGE', false), false)",
    ),
];

/// Patterns for `format` that mark and revoke the relations, or the schemas, in their argument.
const PATTERNS: [(&str, &str); 2] = [
    ("{revoke}", "'GRANT SELECT ON %1$s TO {mark}; REVOKE SELECT ON %1$s FROM {reads}'"),
    (
        "{revoke_schema}",
        "'GRANT USAGE ON SCHEMA %1$s TO {mark}; REVOKE USAGE ON SCHEMA %1$s FROM {reads}'",
    ),
];

/// Fills in the conditions, the patterns, and the roles `{reads}` and `{mark}` of an SQL template.
pub(crate) fn with_revocations(template: &str) -> String {
    let roles = [("{reads}", READ_DATA_ROLE), ("{mark}", PG_READ_ALL_DATA)];
    let values = CONDITIONS.into_iter().chain(PATTERNS).chain(roles);
    values.fold(template.to_string(), |text, (placeholder, value)| text.replace(placeholder, value))
}
