//! Identifies routines, operators and casts on servers of different versions.

/// An expression for the signature of the object with the columns `o.class` and `o.oid`, or NULL if
/// its name alone identifies it. It is made of the names in the catalogues, as versions print types
/// in different ways: `pg_catalog.json` in one is `json` in the next.
pub(super) const SIGNATURE: &str = "(
    SELECT concat(
        (SELECT nspname FROM pg_namespace WHERE oid = x.schema), '.', x.name,
        ARRAY(
            SELECT concat(n.nspname, '.', coalesce(e.typname::text || '[]', t.typname::text))
            FROM unnest(x.types) WITH ORDINALITY a (id, place)
            LEFT JOIN pg_type t ON t.oid = a.id
            LEFT JOIN pg_type e ON e.oid = t.typelem AND e.typarray = t.oid
            LEFT JOIN pg_namespace n ON n.oid = t.typnamespace
            ORDER BY a.place
        )
    )
    FROM (
        SELECT pronamespace, proname::text, proargtypes::oid[]
        FROM pg_proc
        WHERE o.class = 'pg_proc'::regclass AND oid = o.oid
        UNION ALL
        SELECT oprnamespace, oprname::text, ARRAY[oprleft, oprright]
        FROM pg_operator
        WHERE o.class = 'pg_operator'::regclass AND oid = o.oid
        UNION ALL
        SELECT 0::oid, '', ARRAY[castsource, casttarget]
        FROM pg_cast
        WHERE o.class = 'pg_cast'::regclass AND oid = o.oid
    ) x (schema, name, types)
)";
