//! What an untidy database is made of.

use super::database::Engine;

/// A column type, and values for it between ` | `. `?` is any text.
pub type Type = (&'static str, &'static str);

pub const NAMES: &[&str] = &[
    "Mixed Case",
    "größe",
    "表",
    "it's",
    "dou\"ble",
    "back`tick",
    "a.b",
    "semi;colon",
    "per%cent",
    "back\\slash",
    "-- dash",
    "/* c */",
    "$1",
    "?",
    ":v",
];
/// MariaDB and MySQL have no characters of four bytes in names.
pub const POSTGRES_NAMES: &[&str] = &["line\nend", "😀"];

pub const TEXTS: &[&str] = &[
    "",
    " ",
    "'",
    "\"",
    "`",
    "\\",
    "\\N",
    "NULL",
    "\n",
    "\r\n",
    "\r",
    "\t",
    "\u{1a}",
    "\n\\.\n",
    ";\n",
    "-- ",
    "/*!40101 ",
    "*/",
    "$$",
    "%s",
    "😀",
    "ß",
    "e\u{301}",
    "\u{feff}",
    "\u{202e}",
    "表",
    "DEFINER=`a`@`b`",
    "ENGINE=MyISAM",
    "\nDELIMITER ;;\n",
    "\n\\connect other\n",
];

const POSTGRES_TYPES: &[Type] = &[
    ("smallint", "-32768 | 32767"),
    ("integer", "-2147483648 | 0"),
    ("bigint", "-9223372036854775808 | 9007199254740993"),
    ("numeric", "'NaN' | '-Infinity' | 1.500 | 1e-40 | 123456789012345678901234567890.123456789"),
    ("numeric(8, 3)", "-99999.999 | 0"),
    ("real", "'-0' | 'NaN' | 1.0000001 | 3.4028235e38 | 1e-45"),
    ("double precision", "'-0' | 'Infinity' | 0.30000000000000004 | 5e-324"),
    ("money", "'-92233720368547758.08' | '0.01'"),
    ("boolean", "true | false"),
    ("text", "? | ? | '' | (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 400) n)"),
    ("varchar(200) COLLATE \"C\"", "? | 'end  '"),
    ("char(5)", "'a' | ''"),
    ("\"char\"", "'a' | ''"),
    ("name", "'größe'"),
    ("citext", "'MiXed' | ?"),
    ("bytea", "'' | '\\x00ff5c0d0a27'"),
    ("date", "'4713-01-01 BC' | 'infinity' | '2030-01-02'"),
    ("time", "'24:00' | '00:00:00.000001'"),
    ("timetz", "'12:00+05:45' | '00:00-15:59'"),
    ("timestamp", "'-infinity' | '294276-12-31 23:59:59.999999'"),
    ("timestamptz", "'2021-10-31 02:30+02' | '1883-01-01 00:00 Europe/Amsterdam'"),
    ("interval", "'-1 year +2 days -00:00:00.000001' | '30 days' | '1 month'"),
    ("uuid", "'00000000-0000-0000-0000-000000000000' | 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'"),
    ("json", "'{\"a\": 1,   \"a\": 1.50}' | 'null' | '\"\\u0000\"' | to_json(?::text)"),
    ("jsonb", "'{\"a\": [1.50, null, {}]}' | 'null' | to_jsonb(?::text)"),
    ("jsonpath", "'$.a[*].b'"),
    ("xml", "'<a b=\"c\">&amp;</a>' | 'a fragment <b/>'"),
    ("inet", "'::ffff:192.0.2.1/120' | '192.0.2.1'"),
    ("cidr", "'192.0.2.0/24'"),
    ("macaddr", "'08:00:2b:01:02:03'"),
    ("macaddr8", "'08:00:2b:01:02:03:04:05'"),
    ("bit(3)", "B'010'"),
    ("varbit", "B'' | B'000000001'"),
    ("point", "'(0.1,-0)'"),
    ("line", "'{1,-1,0}'"),
    ("lseg", "'[(0,0),(1,1)]'"),
    ("box", "'(1,1),(0,0)' | '(2,0.5),(0,0)'"),
    ("path", "'[(0,0),(1,1)]' | '((0,0),(1,1))'"),
    ("polygon", "'((0,0),(1,1),(1,0))'"),
    ("circle", "'<(0,0),1e-7>'"),
    ("tsvector", "'a:1A b''''c:2' | ''"),
    ("tsquery", "'a <-> !b:*'"),
    ("int4range", "'empty' | '(,5]'"),
    ("tstzrange", "'[2030-01-02 00:00Z,infinity)'"),
    ("nummultirange", "'{}' | '{[1.0,2),(3,)}'"),
    ("integer[]", "'{}' | '[-1:0]={1,NULL}' | '{{1,2},{3,4}}'"),
    ("text[]", "ARRAY[?, NULL, 'NULL', '']"),
    ("hstore", "'' | hstore(?, NULL)"),
    ("oid", "4294967295"),
    ("pg_lsn", "'FFFFFFFF/0'"),
    ("regclass", "'witness'"),
    ("\"Odd Schema\".mood", "'' | '👍' | 'it''s'"),
    ("\"Odd Schema\".positive", "1"),
    ("\"Odd Schema\".pair", "ROW(NULL, NULL) | ROW(1, ?)"),
];

const MYSQL_FAMILY_TYPES: &[Type] = &[
    ("tinyint", "-128 | 127"),
    ("tinyint(1)", "0 | 2"),
    ("smallint unsigned", "65535"),
    ("mediumint", "-8388608"),
    ("int(6) zerofill", "42 | 4294967295"),
    ("bigint", "-9223372036854775808 | 9007199254740993"),
    ("bigint unsigned", "18446744073709551615"),
    (
        "decimal(65, 30)",
        "-99999999999999999999999999999999999.999999999999999999999999999999 | 1.5",
    ),
    ("float", "1.0000001 | 16777215 | -1.17549435e-38"),
    ("double", "0.30000000000000004e0 | 1.7976931348623157e308 | 2.2250738585072014e-308"),
    ("bit(1)", "0 | 1"),
    ("bit(64)", "0xFFFFFFFFFFFFFFFF | 0x5C27"),
    ("date", "'0000-00-00' | '2030-00-00' | '9999-12-31'"),
    ("time(6)", "'-838:59:59' | '-00:00:00.000001'"),
    ("datetime(6)", "'0000-00-00 00:00:00' | '1000-01-01 00:00:00.000001' | '2021-03-28 02:30:00'"),
    (
        "timestamp(3) NULL",
        "'0000-00-00 00:00:00' | '2038-01-19 03:14:07.999' | '1970-01-02 00:00:00'",
    ),
    ("year", "0 | 1901 | 2155"),
    ("char(5)", "'a' | ''"),
    ("varchar(200)", "? | ? | 'end  ' | 'a\\0b'"),
    ("varchar(20) CHARACTER SET latin1", "'größe €' | _latin1 0x818D9DFF"),
    ("varchar(20) CHARACTER SET utf16", "'😀 a'"),
    ("varchar(20) CHARACTER SET sjis", "'表ソ'"),
    ("tinytext COLLATE utf8mb4_bin", "? | ''"),
    ("text", "?"),
    ("mediumtext", "? | REPEAT('größe ', 12000)"),
    ("longtext", "?"),
    ("binary(4)", "0x00 | 0x20202020"),
    ("varbinary(20)", "'' | 0x00FF5C0D0A271A"),
    ("tinyblob", "0xC328"),
    ("blob", "'' | 0x00"),
    ("mediumblob", "?"),
    ("longblob", "REPEAT(0x00FF27, 30000)"),
    ("enum('', 'it''s', 'a,b', '2', '1', '表', 'back\\\\slash')", "1 | 2 | 3 | 4 | 5 | 6 | 7"),
    ("set('a', 'größe', '1')", "0 | 4 | 7"),
    ("json", "'{\"a\": [1.5, null, 18446744073709551615, 1e300]}' | 'null' | JSON_ARRAY(?)"),
    (
        "geometry",
        "ST_GeomFromText('POINT(1 2)', 4326) | ST_GeomFromText('GEOMETRYCOLLECTION(POINT(0.1 0))')",
    ),
    ("point", "POINT(0.30000000000000004e0, -1)"),
    ("linestring", "ST_GeomFromText('LINESTRING(0 0, 1 1)')"),
    ("polygon", "ST_GeomFromText('POLYGON((0 0, 1 1, 1 0, 0 0))')"),
    ("multipoint", "ST_GeomFromText('MULTIPOINT(0 0, 1 1)')"),
    ("multilinestring", "ST_GeomFromText('MULTILINESTRING((0 0, 1 1))')"),
    ("multipolygon", "ST_GeomFromText('MULTIPOLYGON(((0 0, 1 1, 1 0, 0 0)))')"),
];
const MARIADB_TYPES: &[Type] = &[
    ("uuid", "'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11' | '123e4567-e89b-12d3-a456-426655440000'"),
    ("inet4", "'192.0.2.1'"),
    ("inet6", "'::ffff:192.0.2.1' | '::'"),
    ("vector(2)", "VEC_FromText('[1.0000001,-2]')"),
];
const MYSQL_TYPES: &[Type] = &[("vector(2)", "STRING_TO_VECTOR('[1.0000001,-2]')")];

pub fn types(engine: Engine) -> Vec<Type> {
    match engine {
        Engine::Postgres => POSTGRES_TYPES.to_vec(),
        Engine::Mariadb => [MYSQL_FAMILY_TYPES, MARIADB_TYPES].concat(),
        Engine::Mysql => [MYSQL_FAMILY_TYPES, MYSQL_TYPES].concat(),
    }
}

/// What is not a plain table. Tests change the value in `witness`.
pub const POSTGRES_OBJECTS: &str = r#"
CREATE EXTENSION citext; CREATE EXTENSION hstore;
CREATE SCHEMA "Odd Schema";
CREATE TYPE "Odd Schema".mood AS ENUM ('', '👍', 'it''s');
CREATE DOMAIN "Odd Schema".positive AS integer CHECK (VALUE > 0);
CREATE TYPE "Odd Schema".pair AS (n integer, "the text" text);
CREATE TABLE witness (id integer PRIMARY KEY, value varchar(20));
INSERT INTO witness VALUES (1, 'value'), (2, 'other');
CREATE TABLE "order" (id integer GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n integer, twice integer GENERATED ALWAYS AS (2 * n) STORED, note text);
CREATE TABLE line (id serial PRIMARY KEY DEFERRABLE, "order" integer REFERENCES "order" ON DELETE CASCADE);
CREATE TABLE audit (note text);
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $f$ BEGIN INSERT INTO public.audit VALUES (NEW.note || ';'); RETURN NEW; END $f$;
CREATE TRIGGER audit AFTER INSERT ON "order" FOR EACH ROW EXECUTE FUNCTION audit();
CREATE FUNCTION twice(n integer) RETURNS integer IMMUTABLE BEGIN ATOMIC SELECT 2 * n; END;
CREATE INDEX ON "order" (twice(n)) WHERE note IS NOT NULL;
CREATE TABLE "Odd Schema".parts (id integer PRIMARY KEY, note text) PARTITION BY RANGE (id);
CREATE TABLE "Odd Schema".low PARTITION OF "Odd Schema".parts FOR VALUES FROM (MINVALUE) TO (0);
CREATE TABLE "Odd Schema".rest PARTITION OF "Odd Schema".parts DEFAULT;
CREATE TABLE heir (more integer) INHERITS (audit);
CREATE TABLE no_columns ();
INSERT INTO no_columns DEFAULT VALUES;
CREATE VIEW summary AS SELECT id, note FROM "order";
CREATE MATERIALIZED VIEW frozen AS SELECT id FROM witness;
COMMENT ON TABLE "order" IS E'it''s\r\n\\. größe';
"#;

/// `#` is a new number, and `?` any text. The log has a sequence some values ahead, unless `setval`
/// came last.
pub const POSTGRES_WRITES: &str = r#"
INSERT INTO "order" (n, note) VALUES (#, ?), (-#, ?);
INSERT INTO line ("order") SELECT id FROM "order";
DELETE FROM "order" WHERE n = -#;
UPDATE line SET id = -id;
INSERT INTO "Odd Schema".parts VALUES (#, ?);
UPDATE "Odd Schema".parts SET id = -id;
INSERT INTO heir VALUES (?, #);
SELECT lo_from_bytea(900000 + #, '\x00ff');
SELECT setval(format('%I.%I', schemaname, sequencename), last_value) FROM pg_sequences WHERE last_value IS NOT NULL;
"#;

pub const MYSQL_FAMILY_OBJECTS: &str = r"
CREATE TABLE witness (id integer PRIMARY KEY, value varchar(20));
INSERT INTO witness VALUES (1, 'value'), (2, 'other');
CREATE TABLE `order` (id integer AUTO_INCREMENT PRIMARY KEY, n integer, twice integer AS (2 * n) STORED, half double AS (n / 2) VIRTUAL,
  note text, hidden integer INVISIBLE, ratio float, changed timestamp(6) DEFAULT CURRENT_TIMESTAMP(6) ON UPDATE CURRENT_TIMESTAMP(6),
  KEY (note(10))) COMMENT 'it''s größe;';
INSERT INTO `order` (id, n) VALUES (0, 0);
CREATE TABLE line (id integer PRIMARY KEY, `order` integer, CONSTRAINT `of order` FOREIGN KEY (`order`) REFERENCES `order` (id) ON DELETE CASCADE);
CREATE TABLE audit (note text) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;
CREATE TABLE parts (id integer PRIMARY KEY, note text) PARTITION BY RANGE (id) (PARTITION low VALUES LESS THAN (0), PARTITION rest VALUES LESS THAN MAXVALUE);
DELIMITER //
CREATE TRIGGER `audit` AFTER INSERT ON `order` FOR EACH ROW BEGIN INSERT INTO audit VALUES (CONCAT(NEW.note, ';')); END//
DELIMITER ;
CREATE FUNCTION twice(n integer) RETURNS integer DETERMINISTIC RETURN 2 * n;
CREATE VIEW summary AS SELECT id, note FROM `order`;
CREATE EVENT nightly ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01 00:00:00' DO DELETE FROM audit;
";

pub const MYSQL_FAMILY_WRITES: &str = r"
INSERT INTO `order` (n, note, hidden, ratio) VALUES (#, ?, #, # / 7), (-#, ?, NULL, 1.0000001);
INSERT INTO line SELECT 1000 * # + id, id FROM `order`;
DELETE FROM `order` WHERE n = -#;
UPDATE `order` SET hidden = hidden + 1;
INSERT INTO parts VALUES (#, ?);
UPDATE parts SET id = -id;
";
