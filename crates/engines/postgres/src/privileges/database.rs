//! Builds the statements that set the privileges inside one database. None of them reads a user's
//! table or runs a user's function.

use super::members::{LARGE_OBJECT_WRITER_ROLE, READ_DATA_ROLE};
use crate::connect::literal;

/// The kinds of users that the cluster has, which decide the privileges in each database.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequiredPrivileges {
    /// Whether any role reads through [`READ_DATA_ROLE`], which then needs a grant on each table.
    pub has_readers: bool,
    /// Whether there are read-only users. Only [`LARGE_OBJECT_WRITER_ROLE`] may write large objects
    /// then, instead of `PUBLIC`.
    pub has_read_only_users: bool,
}

/// The lock timeout is short, as clients queue behind a statement that waits for a lock. The
/// caller's next commit flushes the asynchronous commits of this session.
const SESSION_SETTINGS: &str = "SET lock_timeout = '5s'; SET synchronous_commit = off";

/// Selects a `GRANT` for each schema `n` and relation `c` that meets a condition and lacks its
/// grant.
const MISSING_GRANTS: &str = "
SELECT format('GRANT USAGE ON SCHEMA %s TO {reads}', n.oid::regnamespace) FROM pg_namespace n
 WHERE {schemas} AND n.nspname !~ '^pg_' AND NOT has_schema_privilege(to_regrole('{reads}')::oid, n.oid, 'USAGE')
UNION ALL
SELECT format('GRANT SELECT ON %s TO {reads}', c.oid::regclass) FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE {relations} AND c.oid >= 16384 AND c.relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND n.nspname !~ '^pg_'
   AND NOT coalesce(c.relacl @> makeaclitem(to_regrole('{reads}'), c.relowner, 'SELECT', false), false)";

/// The body of the event trigger that grants reads on new objects. Default privileges would cover
/// only the objects of roles that exist. A failure here must not fail the user's statement.
const ON_CREATE: &str = "
DECLARE relations oid[]; schemas oid[]; statement text; BEGIN
    SELECT array_agg(objid) FILTER (WHERE classid = 'pg_class'::regclass), array_agg(objid) FILTER (WHERE classid = 'pg_namespace'::regclass)
      INTO relations, schemas FROM pg_event_trigger_ddl_commands();
    IF tg_tag = 'REVOKE' THEN schemas := ARRAY(SELECT oid FROM pg_namespace); END IF;
    FOR statement IN {missing} LOOP EXECUTE statement; END LOOP;
EXCEPTION WHEN OTHERS THEN
    RAISE WARNING 'the members of {reads} cannot read this yet: %', SQLERRM;
END";

/// Installs the event trigger. As members of a built-in extension, function and trigger are in no
/// dump, and `pg_upgrade` leaves them out.
const INSTALL: &str = "
BEGIN
    IF (SELECT prosrc FROM pg_proc WHERE oid = to_regprocedure('pg_catalog.mainstay_grant_reads()')) IS DISTINCT FROM {body} THEN
        CREATE OR REPLACE FUNCTION pg_catalog.mainstay_grant_reads() RETURNS event_trigger
            LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS {body};
    END IF;
    IF NOT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = 'mainstay_grant_reads') THEN
        CREATE EVENT TRIGGER mainstay_grant_reads ON ddl_command_end
            WHEN TAG IN ('CREATE SCHEMA', 'CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO', 'CREATE VIEW', 'CREATE MATERIALIZED VIEW',
                         'CREATE FOREIGN TABLE', 'IMPORT FOREIGN SCHEMA', 'CREATE SEQUENCE', 'ALTER TABLE', 'REVOKE')
            EXECUTE FUNCTION pg_catalog.mainstay_grant_reads();
        ALTER EVENT TRIGGER mainstay_grant_reads ENABLE ALWAYS;
        ALTER EXTENSION plpgsql ADD FUNCTION pg_catalog.mainstay_grant_reads();
        ALTER EXTENSION plpgsql ADD EVENT TRIGGER mainstay_grant_reads;
    END IF;
END";

/// Runs each missing grant in its own transaction, as the server has room for only a few thousand
/// locks.
const GRANT_ALL: &str = "
DECLARE statement text; BEGIN
    FOR statement IN {missing} LOOP
        BEGIN EXECUTE statement; EXCEPTION WHEN undefined_table OR invalid_schema_name THEN NULL; END;
        COMMIT;
    END LOOP;
END";

/// Sets who may write large objects. It also updates `pg_init_privs`, as `pg_dump` writes the
/// privileges of built-in functions that differ from it.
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

/// Fills in [`MISSING_GRANTS`]. `schemas` is an SQL condition on `n`, and `relations` one on `c`.
fn missing_grants_query(schemas: &str, relations: &str) -> String {
    MISSING_GRANTS
        .replace("{schemas}", schemas)
        .replace("{relations}", relations)
        .replace("{reads}", READ_DATA_ROLE)
}

/// Returns the statements, each to be sent separately. The trigger comes before the grants, so that
/// no new table is missed.
pub(super) fn statements(wanted: RequiredPrivileges) -> Vec<String> {
    let is_limited = wanted.has_read_only_users.to_string();
    let mut blocks = vec![
        LARGE_OBJECTS
            .replace("{is_limited}", &is_limited)
            .replace("{writers}", LARGE_OBJECT_WRITER_ROLE),
    ];
    if wanted.has_readers {
        let for_new_objects =
            missing_grants_query("n.oid = ANY (schemas)", "c.oid = ANY (relations)");
        let body =
            ON_CREATE.replace("{missing}", &for_new_objects).replace("{reads}", READ_DATA_ROLE);
        blocks.push(INSTALL.replace("{body}", &literal(&body)));
        blocks.push(GRANT_ALL.replace("{missing}", &missing_grants_query("true", "true")));
    }
    let blocks = blocks.iter().map(|block| format!("DO {}", literal(block)));
    [SESSION_SETTINGS.to_string()].into_iter().chain(blocks).collect()
}
