//! Test data with a user's function that fails if Mainstay ever runs it as the database's
//! administrator.

/// Creates the function `tripwire`, which returns its argument unless a superuser runs it. It also
/// looks at the role that logged in, so a superuser is detected even after `SET ROLE`. It fails
/// with the SQLSTATE of damaged data, which no caller ignores. On a server without the role
/// `mainstay`, such as the source of a migration, it never fails.
pub const POSTGRES_FUNCTION: &str = "
CREATE OR REPLACE FUNCTION public.tripwire(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql SET search_path = pg_catalog AS $$
DECLARE
    seen name[] := ARRAY[current_user];
    setting text;
BEGIN
    FOREACH setting IN ARRAY ARRAY['role', 'session_authorization'] LOOP
        BEGIN
            PERFORM set_config(setting, NULL, true);
            seen := seen || current_user;
            RAISE 'undo';
        EXCEPTION WHEN OTHERS THEN NULL;
        END;
    END LOOP;
    IF EXISTS (SELECT FROM pg_roles WHERE rolsuper AND rolname = ANY (seen)) AND to_regrole('mainstay') IS NOT NULL THEN
        RAISE 'tripwire: a function of a user ran as a superuser' USING ERRCODE = 'XX001';
    END IF;
    RETURN n;
END $$;
";

/// Returns the SQL for an empty index that makes the function run whenever a query of the table is
/// planned.
pub fn postgres_index(table: &str) -> String {
    format!(
        "CREATE INDEX IF NOT EXISTS {table}_tripwire ON {table} ((0)) WHERE public.tripwire(0) = 1;\n"
    )
}

/// The table `wired`, with the function in each place from which reading, checking or writing a
/// table can call it.
const POSTGRES_TABLE: &str = "
CREATE DOMAIN wired_number AS int CHECK (public.tripwire(VALUE) = VALUE);
CREATE TYPE wired_pair AS (a int, b int);
CREATE FUNCTION wired_text(pair wired_pair) RETURNS text LANGUAGE sql AS 'SELECT public.tripwire($1.a)::text';
CREATE CAST (wired_pair AS text) WITH FUNCTION wired_text(wired_pair);
CREATE FUNCTION wired_trigger() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM public.tripwire(0); RETURN NEW; END';
CREATE TABLE wired (
    id int PRIMARY KEY CHECK (public.tripwire(id) = id),
    number wired_number DEFAULT public.tripwire(7),
    pair wired_pair,
    word text,
    same int GENERATED ALWAYS AS (public.tripwire(id)) STORED);
CREATE INDEX wired_expression ON wired (word, public.tripwire(id));
CREATE STATISTICS wired_statistics ON (id + public.tripwire(0)) FROM wired;
CREATE TRIGGER wired_trigger BEFORE INSERT OR UPDATE OR DELETE ON wired FOR EACH ROW EXECUTE FUNCTION wired_trigger();
INSERT INTO wired (id, pair, word) VALUES (1, (1, 2), 'one'), (2, (3, 4), 'two');
ALTER TABLE wired ENABLE ROW LEVEL SECURITY;
CREATE POLICY wired_policy ON wired USING (public.tripwire(id) = id);
CREATE VIEW wired_view AS SELECT public.tripwire(id) AS id FROM wired;
CREATE MATERIALIZED VIEW wired_totals AS SELECT sum(id) + public.tripwire(0) AS total FROM wired;
";

/// Returns the SQL that creates the function, the table `wired` and its index.
pub fn postgres() -> String {
    [POSTGRES_FUNCTION, POSTGRES_TABLE, &postgres_index("wired")].concat()
}

/// A partitioned table. It is separate, because `pg_upgrade` itself runs the function of such a
/// partition key as the superuser.
pub const POSTGRES_PARTITIONS: &str = "
CREATE TABLE wired_parts (id int) PARTITION BY RANGE ((id + public.tripwire(0)));
CREATE TABLE wired_low PARTITION OF wired_parts FOR VALUES FROM (0) TO (10);
CREATE TABLE wired_high PARTITION OF wired_parts FOR VALUES FROM (10) TO (20);
INSERT INTO wired_parts VALUES (1), (11);
";

/// The statements that create the tripwire in MariaDB and MySQL. Tables cannot call functions
/// there, so a trigger and a view do. When the administrator runs the function, its subquery has
/// two rows, which is an error. No statement contains a semicolon.
pub const MYSQL_FAMILY: [&str; 5] = [
    "CREATE FUNCTION tripwire(n int) RETURNS int DETERMINISTIC SQL SECURITY INVOKER
     RETURN (SELECT n UNION ALL SELECT n FROM DUAL WHERE CURRENT_USER() LIKE 'mainstay@%')",
    "CREATE TABLE wired (id int PRIMARY KEY, same int)",
    "CREATE TRIGGER `wired_trigger` BEFORE INSERT ON `wired` FOR EACH ROW SET NEW.same = tripwire(NEW.id)",
    "INSERT INTO wired (id) VALUES (1), (2)",
    "CREATE SQL SECURITY INVOKER VIEW wired_view AS SELECT tripwire(id) AS id FROM wired",
];
