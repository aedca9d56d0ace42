//! Creates an extension for the cluster's user, in any schema.
//!
//! An extension's script that runs as the superuser must not find and call a function of a user. So
//! for the length of one transaction, each schema that the script searches is replaced by an empty
//! one of the same name.

use super::{
    faults,
    offered::{self, Trust},
    setup,
};
use crate::connect::{Session, connect_owner_to, ident, literal, sql};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Error, ErrorCode, error::sanitize};

/// Lists the extension `$1` and those that it requires, the required ones first. Each has the
/// schema that its control file demands, and the one in which the database has it.
const WITH_REQUIRED: &str = "
WITH RECURSIVE versions AS (
    SELECT v.* FROM pg_available_extension_versions v JOIN pg_available_extensions e ON (e.name, e.default_version) = (v.name, v.version)
), required (name, depth) AS (
    SELECT $1::text::name COLLATE \"C\", 0
    UNION SELECT unnest(v.requires), depth + 1 FROM required JOIN versions v USING (name)
)
SELECT r.name::text, v.schema::text AS fixed_schema, n.nspname::text AS present_in, v.superuser, v.relocatable
  FROM (SELECT name, max(depth) AS depth FROM required GROUP BY name) r JOIN versions v USING (name)
  LEFT JOIN pg_extension e ON e.extname = r.name LEFT JOIN pg_namespace n ON n.oid = e.extnamespace
 ORDER BY depth DESC";

/// Runs the script in empty schemas, and moves its objects to the real ones, which are renamed to
/// `mainstay_aside_N` meanwhile. The required extensions are moved along; `fixed` has those that
/// are marked as relocatable only for this. References by name stay right, as the names are the
/// same in the end.
const IN_EMPTY_SCHEMAS: &str = "
DECLARE
    required name[] := {required};
    schemas name[] := ARRAY(
        SELECT nspname FROM pg_namespace WHERE nspname <> 'pg_catalog'
           AND (nspname = {schema} OR oid IN (SELECT extnamespace FROM pg_extension WHERE extname = ANY (required))));
    fixed oid[];
    moved name;
    object text;
BEGIN
    fixed := ARRAY(SELECT oid FROM pg_extension WHERE extname = ANY (required) AND NOT extrelocatable);
    UPDATE pg_extension SET extrelocatable = true WHERE oid = ANY (fixed);
    FOR i IN 1..cardinality(schemas) LOOP
        EXECUTE format('ALTER SCHEMA %I RENAME TO %I', schemas[i], 'mainstay_aside_' || i);
        EXECUTE format('CREATE SCHEMA %I', schemas[i]);
        FOR moved IN SELECT extname FROM pg_extension WHERE extname = ANY (required) AND extnamespace = ('mainstay_aside_' || i)::regnamespace LOOP
            EXECUTE format('ALTER EXTENSION %I SET SCHEMA %I', moved, schemas[i]);
        END LOOP;
    END LOOP;
    -- The owner of an extension can add its own objects to it, which were moved too.
    SELECT pg_describe_object(d.classid, d.objid, 0) INTO object
      FROM pg_depend d JOIN pg_namespace n ON (n.tableoid, n.oid) = (d.refclassid, d.refobjid)
      JOIN pg_shdepend o ON (o.classid, o.objid, o.deptype) = (d.classid, d.objid, 'o')
      JOIN pg_database b ON b.oid = o.dbid AND b.datname = current_database()
      JOIN pg_roles r ON r.oid = o.refobjid AND NOT r.rolsuper
     WHERE n.nspname = ANY (schemas) AND d.classid <> 'pg_extension'::regclass LIMIT 1;
    IF object IS NOT NULL THEN
        RAISE '% of a user was added to a required extension; take it out with ALTER EXTENSION ... DROP', object;
    END IF;
    EXECUTE format({statement}, {name}, {schema});
    fixed := fixed || ARRAY(SELECT oid FROM pg_extension WHERE extname = {name} AND NOT extrelocatable);
    UPDATE pg_extension SET extrelocatable = true WHERE oid = ANY (fixed);
    FOR i IN 1..cardinality(schemas) LOOP
        FOR moved IN SELECT extname FROM pg_extension WHERE extnamespace = quote_ident(schemas[i])::regnamespace LOOP
            EXECUTE format('ALTER EXTENSION %I SET SCHEMA %I', moved, 'mainstay_aside_' || i);
        END LOOP;
        IF has_schema_privilege('public', schemas[i], 'USAGE') THEN
            EXECUTE format('GRANT USAGE ON SCHEMA %I TO PUBLIC', 'mainstay_aside_' || i);
        END IF;
        EXECUTE format('DROP SCHEMA %I', schemas[i]);
        EXECUTE format('ALTER SCHEMA %I RENAME TO %I', 'mainstay_aside_' || i, schemas[i]);
    END LOOP;
    UPDATE pg_extension SET extrelocatable = false WHERE oid = ANY (fixed);
END";

/// Selects the extension `{name}` and those that it requires.
const ITSELF_AND_REQUIRED: &str = "ARRAY(
    SELECT e.extname FROM pg_extension e, pg_extension this WHERE this.extname = {name} AND (e.oid = this.oid OR e.oid IN (
        SELECT refobjid FROM pg_depend WHERE (classid, objid, refclassid) = (this.tableoid, this.oid, this.tableoid))))";

/// Gives the extension, but not its objects, to the database's owner. PostgreSQL has no statement
/// for that. The role with the OID 10 is the superuser that `initdb` created.
const GIVE_TO_OWNER: &str = "
WITH given AS (
    UPDATE pg_extension e SET extowner = d.datdba FROM pg_database d JOIN pg_roles r ON r.oid = d.datdba
     WHERE d.datname = current_database() AND NOT r.rolsuper AND e.extname = {name} AND e.extowner = 10
    RETURNING d.oid AS database, e.tableoid AS class, e.oid AS extension, d.datdba
)
INSERT INTO pg_shdepend SELECT database, class, extension, 0, 'pg_authid'::regclass, datdba, 'o' FROM given;";

/// Records the privileges of the extension's objects as their initial ones, which the server does
/// only for those that a script grants. They then stay out of dumps.
const RECORD_PRIVILEGES: &str = "
INSERT INTO pg_init_privs
SELECT o.oid, o.tableoid, 0, 'e', o.acl
  FROM (SELECT tableoid, oid, proacl FROM pg_proc UNION ALL SELECT tableoid, oid, relacl FROM pg_class
        UNION ALL SELECT tableoid, oid, nspacl FROM pg_namespace UNION ALL SELECT tableoid, oid, fdwacl FROM pg_foreign_data_wrapper) o (tableoid, oid, acl)
  JOIN pg_depend d ON (d.classid, d.objid, d.deptype) = (o.tableoid, o.oid, 'e') JOIN pg_extension e ON e.oid = d.refobjid
 WHERE e.extname = {name} AND o.acl IS NOT NULL;";

const FORGET_PRIVILEGES: &str = "
DELETE FROM pg_init_privs p USING pg_depend d JOIN pg_extension e ON e.oid = d.refobjid
 WHERE (d.classid, d.objid, d.deptype) = (p.classoid, p.objoid, 'e') AND e.extname = {name} AND p.objsubid = 0
   AND p.classoid IN ('pg_proc'::regclass, 'pg_class'::regclass, 'pg_namespace'::regclass, 'pg_foreign_data_wrapper'::regclass);";

/// Drops an extension, and creates it again in the same schema. That fails if anything uses it, and
/// if its owner has added a table to it, whose rows would be lost.
const RECREATE: &str = "
DO $recreate$ DECLARE this pg_extension := (SELECT e FROM pg_extension e WHERE extname = {name}); BEGIN
    IF EXISTS (SELECT FROM pg_depend d JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
                WHERE (d.refclassid, d.refobjid, d.deptype) = ('pg_extension'::regclass, this.oid, 'e') AND c.relkind IN ('r', 'p', 'm', 'S'))
    THEN
        RAISE 'a table of a user was added to the extension; take it out with ALTER EXTENSION ... DROP';
    END IF;
    EXECUTE format('DROP EXTENSION %I', this.extname);
    EXECUTE format('CREATE EXTENSION %I SCHEMA %s', this.extname, this.extnamespace::regnamespace);
END $recreate$;";

/// A database in which extensions are created.
pub(super) struct Target<'a> {
    pub node: &'a Node,
    pub database: &'a str,
    /// A session of the administrator in that database.
    pub session: &'a Session,
    /// Whether an extension that cannot be moved is created again, which loses its tables' rows.
    pub may_recreate: bool,
}

struct Needed {
    name: String,
    fixed_schema: Option<String>,
    present_in: Option<String>,
    needs_superuser: bool,
    is_relocatable: bool,
}

/// Returns the statement that gives an extension of the superuser to the database's owner.
pub(crate) fn give_to_owner_sql(name: &str) -> String {
    GIVE_TO_OWNER.replace("{name}", &literal(name))
}

/// Returns the statements that follow the superuser's `CREATE EXTENSION`.
fn after_creation_sql(node: &Node, name: &str) -> String {
    let give = give_to_owner_sql(name);
    let setup = setup::statements(&node.plan, name);
    let record = [FORGET_PRIVILEGES, RECORD_PRIVILEGES].concat().replace("{name}", &literal(name));
    format!("{give} {setup} {record}")
}

/// Returns the statements that replace an extension with its installed version. Its script must
/// only declare objects. They need a transaction.
pub(super) fn recreate_sql(node: &Node, name: &str) -> String {
    let recreate = RECREATE.replace("{name}", &literal(name));
    format!("{recreate} {}", after_creation_sql(node, name))
}

/// Returns the statement that updates an extension, whose script then meets no function of a user.
pub(super) fn update_in_empty_schemas_sql(name: &str) -> String {
    let block = IN_EMPTY_SCHEMAS
        .replace("{required}", ITSELF_AND_REQUIRED)
        .replace("{statement}", "'ALTER EXTENSION %I UPDATE'")
        .replace("{schema}", "NULL")
        .replace("{name}", &literal(name));
    format!("DO {}", literal(&block))
}

impl Target<'_> {
    /// Makes sure that the database has the extension in `schema`, and those that it requires
    /// anywhere. A schema that the extension itself demands takes precedence. A missing schema is
    /// created for the cluster's user.
    pub async fn ensure(&self, name: &str, schema: &str) -> Result<()> {
        let needed = self.with_required(name).await?;
        let mut required = vec![];
        for extension in &needed {
            let schema = extension.fixed_schema.as_deref().unwrap_or(schema);
            match &extension.present_in {
                None => self.create(extension, schema, &required).await?,
                Some(present) if extension.name == name && present != schema => {
                    self.relocate(extension, schema, &required).await?
                }
                Some(_) => {}
            }
            required.push(literal(&extension.name));
        }
        self.run(name, &give_to_owner_sql(name)).await
    }

    async fn with_required(&self, name: &str) -> Result<Vec<Needed>> {
        let action = "reading the required extensions";
        let rows = self.session.query(WITH_REQUIRED, &[&name]).await.map_err(sql(action))?;
        let parse_row = |row: &tokio_postgres::Row| {
            Ok(Needed {
                name: row.try_get("name")?,
                fixed_schema: row.try_get("fixed_schema")?,
                present_in: row.try_get("present_in")?,
                needs_superuser: row.try_get("superuser")?,
                is_relocatable: row.try_get("relocatable")?,
            })
        };
        let needed: std::result::Result<Vec<Needed>, tokio_postgres::Error> =
            rows.iter().map(parse_row).collect();
        needed.map_err(sql(action))
    }

    async fn create(&self, extension: &Needed, schema: &str, required: &[String]) -> Result<()> {
        let name = &extension.name;
        faults::require_allowed(self.node, name)?;
        let create_schema = self.create_schema_sql(schema);
        let create = format!("CREATE EXTENSION {} SCHEMA {}", ident(name), ident(schema));
        if !extension.needs_superuser {
            // Its script runs as the caller, and in the superuser's session it could reset the role.
            self.run(name, &create_schema).await?;
            let owner = connect_owner_to(self.node, self.database).await?;
            return owner.batch_execute(&create).await.map_err(sql(&creating(name)));
        }
        let create = match offered::find(name).map(|offered| offered.trust) {
            Some(Trust::ByAuthors) => {
                let user = ident(&self.node.plan.accounts.user.user);
                let statements = format!("{create_schema} SET LOCAL ROLE {user}; {create}");
                return self.run(name, &statements).await;
            }
            Some(Trust::Declarative) => create,
            Some(Trust::Guarded) | None => {
                // The schema comes last, as it is the only value that could look like a placeholder.
                let block = IN_EMPTY_SCHEMAS
                    .replace("{required}", &format!("ARRAY[{}]::name[]", required.join(", ")))
                    .replace("{statement}", "'CREATE EXTENSION %I SCHEMA %I'")
                    .replace("{name}", &literal(name))
                    .replace("{schema}", &literal(schema));
                format!("DO {}", literal(&block))
            }
        };
        let finish = after_creation_sql(self.node, name);
        self.run(name, &format!("{create_schema} {create}; {finish}")).await
    }

    /// Moves an extension to another schema. Creating it again fails if anything uses it.
    async fn relocate(&self, extension: &Needed, schema: &str, required: &[String]) -> Result<()> {
        let name = &extension.name;
        // Objects that a user has added to the extension must not get into `pg_catalog`.
        if extension.is_relocatable && schema != "pg_catalog" {
            let create_schema = self.create_schema_sql(schema);
            let alter = format!("ALTER EXTENSION {} SET SCHEMA {}", ident(name), ident(schema));
            return self.run(name, &format!("{create_schema} {alter}")).await;
        }
        if !self.may_recreate {
            let message = format!(
                "extension {name} is in the schema {}, and cannot be moved; remove it first",
                sanitize(extension.present_in.as_deref().unwrap_or_default())
            );
            return Err(Error::conflict(ErrorCode::SchemaInUse, message));
        }
        faults::require_allowed(self.node, name)?;
        self.run(name, &format!("DROP EXTENSION {}", ident(name))).await?;
        self.create(extension, schema, required).await
    }

    fn create_schema_sql(&self, schema: &str) -> String {
        // `CREATE SCHEMA` refuses this name even with IF NOT EXISTS.
        if schema == "pg_catalog" {
            return String::new();
        }
        let user = ident(&self.node.plan.accounts.user.user);
        format!("CREATE SCHEMA IF NOT EXISTS {} AUTHORIZATION {user};", ident(schema))
    }

    /// Runs the statements in one transaction.
    async fn run(&self, name: &str, statements: &str) -> Result<()> {
        let transaction = format!("SET LOCAL lock_timeout = '30s'; {statements}");
        self.session.batch_execute(&transaction).await.map_err(sql(&creating(name)))
    }
}

fn creating(name: &str) -> String {
    format!("creating extension {}", sanitize(name))
}
