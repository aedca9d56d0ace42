//! The extensions that work only after an administrator has allowed them for the cluster.
//!
//! Each permission is a setting of the cluster. It cannot be checked as a server parameter, as any
//! session can set a parameter that the server does not know. So Mainstay turns the extension on or
//! off in each database's catalogue, which keeps the user's foreign servers and tables.

use mainstay_drivers::engine::NodePlan;
use mainstay_model::{Action, ActionKind, amount::parse_bool};

pub(crate) struct Permission {
    pub extension: &'static str,
    pub setting: &'static str,
    /// What the permission allows, as a sentence.
    pub allows: &'static str,
    /// Whether the extension connects to other servers. Such a one cannot be created without the
    /// permission, and is turned off in a copy.
    pub connects: bool,
    /// PL/pgSQL that turns the extension on or off, as the variable `is_on` says. It changes
    /// nothing that is right already.
    switch: &'static str,
}

pub(crate) static PERMISSIONS: [Permission; 3] = [
    Permission {
        extension: "postgres_fdw",
        setting: "mainstay.allow_postgres_fdw",
        allows: "Lets owners use postgres_fdw, which connects to any address that the database's host can reach.",
        connects: true,
        switch: SWITCH_HANDLER,
    },
    Permission {
        extension: "dblink",
        setting: "mainstay.allow_dblink",
        allows: "Lets all users use dblink, which connects to any address that the database's host can reach.",
        connects: true,
        switch: SWITCH_DBLINK,
    },
    Permission {
        extension: "pg_repack",
        setting: "mainstay.allow_pg_repack",
        allows: "Lets owners run pg_repack, which replaces the files of a table. With a forged table, an owner could crash the server or take it over.",
        connects: false,
        switch: SWITCH_REPACK,
    },
];

/// A wrapper without a handler reads no foreign table, whoever asks.
const SWITCH_HANDLER: &str = "
    IF is_on AND EXISTS (SELECT FROM pg_foreign_data_wrapper WHERE fdwname = 'postgres_fdw' AND fdwhandler = 0) THEN
        SELECT oid INTO STRICT member FROM pg_proc WHERE oid = ANY (members) AND proname = 'postgres_fdw_handler';
        EXECUTE format('ALTER FOREIGN DATA WRAPPER postgres_fdw HANDLER %s', member::regproc);
    ELSIF NOT is_on AND EXISTS (SELECT FROM pg_foreign_data_wrapper WHERE fdwname = 'postgres_fdw' AND fdwhandler <> 0) THEN
        ALTER FOREIGN DATA WRAPPER postgres_fdw NO HANDLER;
    END IF;";

/// `dblink_connect_u` is never granted, as it logs in with the server's own files and identity.
const SWITCH_DBLINK: &str = "
    FOR member IN SELECT oid FROM pg_proc WHERE oid = ANY (members) AND proname NOT IN ('dblink_connect_u', 'dblink_fdw_validator')
                     AND has_function_privilege('public', oid, 'EXECUTE') <> is_on
    LOOP
        EXECUTE format(CASE WHEN is_on THEN 'GRANT EXECUTE ON FUNCTION %s TO PUBLIC' ELSE 'REVOKE EXECUTE ON FUNCTION %s FROM PUBLIC' END, member::regprocedure);
        changed := changed || member;
    END LOOP;";

const SWITCH_REPACK: &str = "
    FOR member IN SELECT oid FROM pg_proc WHERE oid = ANY (members) AND proname IN ('repack_swap', 'repack_index_swap')
                     AND has_function_privilege('pg_database_owner', oid, 'EXECUTE') <> is_on
    LOOP
        EXECUTE format(CASE WHEN is_on THEN 'GRANT EXECUTE ON FUNCTION %s TO pg_database_owner' ELSE 'REVOKE EXECUTE ON FUNCTION %s FROM PUBLIC, pg_database_owner' END,
                       member::regprocedure);
        changed := changed || member;
    END LOOP;";

/// Runs a switch on the extension's C functions. Changed privileges are recorded as the initial
/// ones, which keeps them out of dumps. An extension that the superuser has created by hand is left
/// alone unless the setting has a value.
const SWITCH: &str = "
DO $switch$ DECLARE is_on boolean := {is_on}; members oid[]; member oid; changed oid[] := '{}'; BEGIN
    members := ARRAY(SELECT p.oid FROM pg_extension e JOIN pg_roles r ON r.oid = e.extowner
                       JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
                       JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid)
                      WHERE e.extname = '{name}' AND p.probin IS NOT NULL AND ({is_set} OR NOT r.rolsuper));
    IF members = '{}' THEN RETURN; END IF;
    {switch}
    DELETE FROM pg_init_privs WHERE classoid = 'pg_proc'::regclass AND objoid = ANY (changed);
    INSERT INTO pg_init_privs SELECT oid, tableoid, 0, 'e', proacl FROM pg_proc WHERE oid = ANY (changed);
END $switch$;";

pub(crate) fn for_extension(name: &str) -> Option<&'static Permission> {
    PERMISSIONS.iter().find(|permission| permission.extension == name)
}

impl Permission {
    /// The administrator's decision, or `None` if there is none yet.
    pub fn decision(&self, plan: &NodePlan) -> Option<bool> {
        plan.settings.get(self.setting).map(String::as_str).and_then(parse_bool)
    }

    pub fn is_granted(&self, plan: &NodePlan) -> bool {
        self.decision(plan) == Some(true)
    }

    /// The command with which an administrator grants it.
    pub fn grant_action(&self, plan: &NodePlan) -> Action {
        ActionKind::ChangeSettings
            .on(&plan.cluster_name)
            .with_args(format!("--set {}=on", self.setting))
    }

    /// Returns the statement that makes the extension of the current database follow the setting.
    /// The search path must be `pg_catalog`.
    pub fn switch_sql(&self, plan: &NodePlan) -> String {
        SWITCH
            .replace("{switch}", self.switch)
            .replace("{name}", self.extension)
            .replace("{is_on}", &self.is_granted(plan).to_string())
            .replace("{is_set}", &self.decision(plan).is_some().to_string())
    }
}

/// Says why the extension must not be created in this cluster, and how to allow it.
pub(crate) fn refusal(plan: &NodePlan, name: &str) -> Option<String> {
    let permission = for_extension(name).filter(|p| p.connects && !p.is_granted(plan))?;
    Some(format!(
        "extension {name} connects to other servers, so an administrator must allow it first: {}",
        permission.grant_action(plan)
    ))
}
