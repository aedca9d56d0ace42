//! Builds the statements that set the privileges inside one database. None of them reads a user's
//! table or runs a user's function.
//!
//! [`READ_DATA_ROLE`] gets a grant on each table and schema, unless the owner has revoked it. To
//! tell a revoked object from a new one, it is *marked* with a grant to [`PG_READ_ALL_DATA`], which
//! gives that role no new right.
//!
//! [`with_revocations`] fills in `{reads}`, `{revoke}`, and the conditions on grants and marks, such
//! as `{is_marked}`. The functions at the end of this file fill in the other placeholders.

use super::{
    members::{LARGE_OBJECT_WRITER_ROLE, PG_READ_ALL_DATA, READ_DATA_ROLE},
    revocations::with_revocations,
};
use crate::{connect::literal, extensions::faults};

/// What decides the privileges in each database: the kinds of users, and the edition.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequiredPrivileges {
    /// Whether any role reads through [`READ_DATA_ROLE`], which then needs a grant on each table.
    pub has_readers: bool,
    /// Whether there are read-only users. Only [`LARGE_OBJECT_WRITER_ROLE`] may write large objects
    /// then, instead of `PUBLIC`.
    pub has_read_only_users: bool,
    /// The statement that revokes the dangerous functions of the cluster's edition.
    pub protection_sql: Option<&'static str>,
    /// Whether the build has faulty extensions that users must not create.
    pub refuses_extensions: bool,
}

/// The lock timeout is short, as clients queue behind a statement that waits for a lock. The
/// caller's next commit flushes the asynchronous commits of this session.
const SESSION_SETTINGS: &str = "SET lock_timeout = '5s'; SET synchronous_commit = off";

/// Selects a `GRANT` for each schema `n` and relation `c` that meets a condition, and has neither
/// its grant nor the [mark of a revocation](super::revocations). A schema gets its grant even if
/// `PUBLIC` may use it, so that only a `REVOKE` leaves it without one. The schemas `mainstay_nd_*`,
/// in which a restored table waits for its privileges, get none. OIDs below 16384 are built in.
const MISSING_GRANTS: &str = "
SELECT format('GRANT USAGE ON SCHEMA %s TO {grantee}', n.oid::regnamespace) FROM pg_namespace n
 WHERE {schemas} AND n.nspname !~ '^(pg_|mainstay_nd_|information_schema$)' AND NOT {is_schema_granted} AND NOT {is_schema_marked}
UNION ALL
SELECT format('GRANT SELECT ON %s TO {grantee}', c.oid::regclass) FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE {relations} AND c.oid >= 16384 AND c.relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND n.nspname !~ '^pg_'
   AND NOT {is_granted} AND NOT {is_marked}";

/// Selects the statement that revokes the partitions and other descendants of revoked tables, as
/// they have the same rows. `{parents}` and `{children}` are conditions on `c`.
const DESCENDANTS: &str = "
WITH RECURSIVE below (id) AS (
    SELECT inhrelid FROM pg_inherits JOIN pg_class c ON c.oid = inhparent WHERE {parents} AND {is_revoked}
    UNION
    SELECT inhrelid FROM pg_inherits JOIN below ON inhparent = id)
SELECT format({revoke}, string_agg(c.oid::regclass::text, ', ')) FROM below JOIN pg_class c ON c.oid = id
 WHERE {children} AND c.relpersistence <> 't' HAVING count(*) > 0";

/// A descendant that has the mark was revoked before, so its owner has granted it again on purpose.
const IS_UNMARKED: &str = "NOT {is_marked}";

/// The body of the event trigger. It grants reads on new objects, as default privileges would cover
/// only the objects of roles that exist. A failure of that must not fail the user's statement.
///
/// After a `REVOKE`, it marks what has lost its grant, and a failure undoes the `REVOKE`. The server
/// does not name the objects, so they are recognised by their new rows in the catalogue:
/// `age(xmin) <= 0` holds for those that this transaction, or a later one, has written.
const ON_COMMAND: &str = "
DECLARE relations oid[]; schemas oid[]; parents oid[]; statement text; BEGIN
    IF tg_tag = 'REVOKE' THEN
        IF NOT EXISTS (SELECT FROM pg_event_trigger_ddl_commands() WHERE object_type IN ('TABLE', 'SEQUENCE', 'SCHEMA')) THEN RETURN; END IF;
        relations := ARRAY(SELECT oid FROM pg_class WHERE relacl IS NOT NULL AND age(xmin) <= 0);
        schemas := ARRAY(SELECT oid FROM pg_namespace WHERE nspacl IS NOT NULL AND age(xmin) <= 0);
        FOR statement IN {mark_revoked} LOOP EXECUTE statement; END LOOP;
        FOR statement IN {granted_descendants} LOOP EXECUTE statement; END LOOP;
        RETURN;
    END IF;
    BEGIN
        SELECT array_agg(objid) FILTER (WHERE classid = 'pg_class'::regclass), array_agg(objid) FILTER (WHERE classid = 'pg_namespace'::regclass)
          INTO relations, schemas FROM pg_event_trigger_ddl_commands();
        parents := relations || ARRAY(SELECT inhparent FROM pg_inherits WHERE inhrelid = ANY (relations));
        FOR statement IN {new_descendants} LOOP EXECUTE statement; END LOOP;
        FOR statement IN {grants} LOOP EXECUTE statement; END LOOP;
    EXCEPTION WHEN OTHERS THEN
        RAISE WARNING 'the members of {reads} cannot read this yet: %', SQLERRM;
    END;
END";

/// The event trigger for a `REVOKE` from one reader, or of a column.
const NARROW_READS: &str = "mainstay_narrow_reads";

/// A trigger runs with the superuser's rights, or with those of the user whose statement fires it.
const AS_SUPERUSER: &str = "SECURITY DEFINER SET search_path = pg_catalog, pg_temp";
const AS_USER: &str = "SECURITY INVOKER";

/// Installs an event trigger. As members of a built-in extension, function and trigger are in no
/// dump, and `pg_upgrade` leaves them out.
const INSTALL: &str = "
BEGIN
    IF (SELECT prosrc FROM pg_proc WHERE oid = to_regprocedure('pg_catalog.{name}()')) IS DISTINCT FROM {body} THEN
        CREATE OR REPLACE FUNCTION pg_catalog.{name}() RETURNS event_trigger
            LANGUAGE plpgsql {rights} AS {body};
    END IF;
    IF NOT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = '{name}') THEN
        CREATE EVENT TRIGGER {name} ON ddl_command_end
            WHEN TAG IN ({tags})
            EXECUTE FUNCTION pg_catalog.{name}();
        ALTER EVENT TRIGGER {name} ENABLE ALWAYS;
        ALTER EXTENSION plpgsql ADD FUNCTION pg_catalog.{name}();
        ALTER EXTENSION plpgsql ADD EVENT TRIGGER {name};
    END IF;
END";

const READ_TAGS: &str = "
    'CREATE SCHEMA', 'CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO', 'CREATE VIEW', 'CREATE MATERIALIZED VIEW',
    'CREATE FOREIGN TABLE', 'IMPORT FOREIGN SCHEMA', 'CREATE SEQUENCE', 'ALTER TABLE', 'REVOKE'";

/// Runs each statement of a query in its own transaction, as the server has room for only a few
/// thousand locks.
const RUN_EACH: &str = "
DECLARE statement text; BEGIN
    FOR statement IN {statements} LOOP
        BEGIN EXECUTE statement; EXCEPTION WHEN undefined_table OR invalid_schema_name THEN NULL; END;
        COMMIT;
    END LOOP;
END";

/// Sets who may write large objects. It also updates `pg_init_privs`, as `pg_dump` writes the
/// privileges of built-in functions that differ from it.
///
/// It changes only the functions whose privileges are wrong: `PUBLIC` must be able to run them
/// unless `{is_limited}`, and `{writers}` always.
const LARGE_OBJECTS: &str = "
DECLARE found regprocedure; BEGIN
    FOR found IN
        SELECT oid FROM pg_proc WHERE pronamespace = 'pg_catalog'::regnamespace
           AND proname IN ('lo_creat', 'lo_create', 'lo_from_bytea', 'lo_put', 'lowrite', 'lo_truncate', 'lo_truncate64', 'lo_unlink')
           AND (has_function_privilege('public', oid, 'EXECUTE') = {is_limited} OR NOT has_function_privilege('{writers}', oid, 'EXECUTE'))
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO PUBLIC, {writers}', found);
        IF {is_limited} THEN EXECUTE format('REVOKE EXECUTE ON FUNCTION %s FROM PUBLIC', found); END IF;
        DELETE FROM pg_init_privs WHERE (classoid, objoid) = ('pg_proc'::regclass, found);
        INSERT INTO pg_init_privs SELECT oid, tableoid, 0, 'i', proacl FROM pg_proc WHERE oid = found;
    END LOOP;
END";

/// Returns a query for the statements that give a role its [`MISSING_GRANTS`]. `schemas` is an
/// SQL condition on `n`, and `relations` one on `c`.
fn grants_query(grantee: &str, schemas: &str, relations: &str) -> String {
    MISSING_GRANTS
        .replace("{grantee}", grantee)
        .replace("{schemas}", schemas)
        .replace("{relations}", relations)
}

fn descendants_query(parents: &str, children: &str) -> String {
    DESCENDANTS.replace("{parents}", parents).replace("{children}", children)
}

fn install_block(name: &str, tags: &str, rights: &str, body: &str) -> String {
    INSTALL
        .replace("{name}", name)
        .replace("{tags}", tags)
        .replace("{rights}", rights)
        .replace("{body}", &literal(body))
}

fn trigger_body() -> String {
    let schemas = "n.oid = ANY (schemas)";
    let relations = "c.oid = ANY (relations)";
    let body = ON_COMMAND
        .replace("{mark_revoked}", &grants_query(PG_READ_ALL_DATA, schemas, relations))
        .replace("{granted_descendants}", &descendants_query(relations, "NOT {is_revoked}"))
        .replace("{new_descendants}", &descendants_query("c.oid = ANY (parents)", IS_UNMARKED))
        .replace("{grants}", &grants_query(READ_DATA_ROLE, schemas, relations));
    with_revocations(&body)
}

/// Returns the statements, each to be sent separately. The trigger comes before the grants, so that
/// no new table is missed.
pub(super) fn statements(wanted: RequiredPrivileges) -> Vec<String> {
    let is_limited = wanted.has_read_only_users.to_string();
    let mut blocks = vec![];
    if wanted.refuses_extensions {
        blocks.push(install_block(
            faults::TRIGGER,
            "'CREATE EXTENSION'",
            AS_SUPERUSER,
            faults::ON_CREATE,
        ));
    }
    if let Some(protection) = wanted.protection_sql {
        // An owner can create the extension again, or in a database that is made from `template0`.
        let block = format!("BEGIN {protection}; END");
        let tags = "'CREATE EXTENSION', 'ALTER EXTENSION'";
        blocks.push(install_block("mainstay_protect_extension", tags, AS_SUPERUSER, &block));
        blocks.push(block);
    }
    blocks.push(
        LARGE_OBJECTS
            .replace("{is_limited}", &is_limited)
            .replace("{writers}", LARGE_OBJECT_WRITER_ROLE),
    );
    if wanted.has_readers {
        blocks.push(install_block(
            "mainstay_grant_reads",
            READ_TAGS,
            AS_SUPERUSER,
            &trigger_body(),
        ));
        let narrow =
            with_revocations(include_str!("narrow_reads.sql")).replace("{name}", NARROW_READS);
        blocks.push(install_block(NARROW_READS, "'REVOKE'", AS_USER, &narrow));
        let descendants = descendants_query("true", IS_UNMARKED);
        for query in [descendants, grants_query(READ_DATA_ROLE, "true", "true")] {
            blocks.push(with_revocations(&RUN_EACH.replace("{statements}", &query)));
        }
    }
    let blocks = blocks.iter().map(|block| format!("DO {}", literal(block)));
    [SESSION_SETTINGS.to_string()].into_iter().chain(blocks).collect()
}
