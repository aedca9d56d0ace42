//! Follows the roles, owners and privileges of a dump.
//!
//! The cluster's user runs the dump's statements on its own objects, in their order, so each role
//! that they name is created without a login. The definitions of roles are only noted. At the end,
//! [`Accounts::into_rights`] describes the result as if it had been read from a running source
//! server, so that its roles are mapped to the cluster's in the same way.

use super::statement::{Statement, accounts::AccountAction};
use crate::{
    connect::{Session, ident, sql},
    console::Splitter,
    migration::{
        login::{self, OWNERS},
        rights::{
            roles,
            snapshot::{
                DATABASE, Membership, Rights, Role, RoleSetting, is_internal, is_of_provider,
            },
        },
        target::{connect_target, execute_unless_refused},
    },
    roles::needs_admin_option,
};
use mainstay_drivers::{Result, engine::Node};
use std::collections::{BTreeMap, BTreeSet};

const ACTION: &str = "setting up the roles of the dump";

/// Lets the members of the role `{owners}` own objects in every schema. A dump grants that only at
/// its end, if at all, as it expects a superuser.
const SHARE_SCHEMAS: &str = "DO $$ DECLARE shared pg_catalog.regnamespace; BEGIN
    EXECUTE pg_catalog.format('GRANT CREATE ON DATABASE %I TO {owners}', pg_catalog.current_database());
    FOR shared IN SELECT oid FROM pg_catalog.pg_namespace
                   WHERE nspname !~ '^pg_' AND pg_catalog.pg_has_role(nspowner, 'USAGE')
                     AND NOT EXISTS (SELECT FROM pg_catalog.aclexplode(nspacl) WHERE grantee = '{owners}'::pg_catalog.regrole)
    LOOP EXECUTE pg_catalog.format('GRANT ALL ON SCHEMA %s TO {owners}', shared); END LOOP;
END $$";

/// Lets `{owners}` read every table, as the owner of a materialized view may have done through a
/// membership that the dump lacks.
const SHARE_TABLES: &str = "DO $$ DECLARE shared pg_catalog.regclass; BEGIN
    FOR shared IN SELECT oid FROM pg_catalog.pg_class WHERE relkind IN ('r', 'p', 'v', 'm', 'f') AND pg_catalog.pg_has_role(relowner, 'USAGE')
    LOOP EXECUTE pg_catalog.format('GRANT SELECT ON %s TO {owners}', shared); END LOOP;
END $$";

pub(super) struct Accounts<'a> {
    node: &'a Node,
    admin: Session,
    /// The cluster's roles when the load began.
    existing: BTreeMap<String, Role>,
    /// The roles that the dump has named.
    named: BTreeSet<String>,
    /// Those of them that the cluster's user can act as, so that they can own objects.
    owners: BTreeSet<String>,
    defined: BTreeMap<String, Role>,
    memberships: Vec<Membership>,
    /// The role that `pg_database_owner` stands for, if the dump names it.
    database_owner: Option<String>,
    /// The role that the dump has switched to.
    pub acting: Option<String>,
    /// The grants and revocations, which are repeated for objects that are not the user's.
    grants: Vec<String>,
    /// Whether [`SHARE_SCHEMAS`] has run since the last new owner, new schema or rollback.
    are_schemas_shared: bool,
    are_tables_shared: bool,
}

impl<'a> Accounts<'a> {
    pub async fn new(node: &'a Node) -> Result<Accounts<'a>> {
        let admin = connect(node).await?;
        let existing = Rights::from_session(&admin, node).await?.roles;
        Ok(Accounts {
            node,
            admin,
            existing,
            named: BTreeSet::new(),
            owners: BTreeSet::new(),
            defined: BTreeMap::new(),
            memberships: vec![],
            database_owner: None,
            acting: None,
            grants: vec![],
            are_schemas_shared: false,
            are_tables_shared: false,
        })
    }

    /// Opens a new session after the database has taken the dump's locale. The old session would
    /// keep the previous encoding.
    pub async fn reconnect(&mut self) -> Result<()> {
        self.admin = connect(self.node).await?;
        Ok(())
    }

    fn user(&self) -> &'a str {
        &self.node.plan.accounts.user.user
    }

    /// Whether the role is a superuser. A dump rarely says so, but `postgres` nearly always is one.
    fn is_administrator(&self, name: &str) -> bool {
        match self.defined.get(name) {
            Some(role) => role.has("SUPERUSER"),
            None => name == "postgres" || name == "mainstay" || is_of_provider(name),
        }
    }

    /// Creates the role, unless it exists. A statement of the dump may have created it.
    async fn ensure(&mut self, name: &str) -> Result<()> {
        const EXISTS: &str = "SELECT EXISTS (SELECT FROM pg_roles WHERE rolname = $1::text)";
        let is_reserved = name.starts_with("pg_") || is_internal(name);
        if self.named.insert(name.into()) && !is_reserved {
            let exists = self.admin.query_one_scalar::<bool, _>(EXISTS, &[&name]).await;
            if !exists.map_err(sql(ACTION))? {
                roles::create(&self.admin, self.node, name).await?;
            }
        }
        Ok(())
    }

    /// Returns the role that owns objects for this one, and lets the cluster's user act as it.
    async fn owner(&mut self, name: &str) -> Result<String> {
        let user = self.user();
        let is_reserved =
            name.starts_with("pg_") || is_internal(name) || self.is_administrator(name);
        if is_reserved {
            return Ok(user.into());
        }
        self.ensure(name).await?;
        let is_assumable =
            self.existing.get(name).is_none_or(|role| role.is_assumable(self.node, name));
        if name == user || self.owners.contains(name) {
            return Ok(name.into());
        }
        let options =
            if needs_admin_option(self.node) { "WITH INHERIT TRUE, SET TRUE" } else { "" };
        let create =
            if self.owners.is_empty() { format!("CREATE ROLE {OWNERS};") } else { String::new() };
        let role = ident(name);
        let grants = format!(
            "{create} GRANT {role} TO {} {options}; GRANT {OWNERS} TO {role} {options}",
            ident(user)
        );
        if !is_assumable || !execute_unless_refused(&self.admin, &grants, ACTION).await? {
            return Ok(user.into());
        }
        self.owners.insert(name.into());
        self.are_schemas_shared = false;
        Ok(name.into())
    }

    /// Notes what a statement says about roles. Returns whether that is all that it needs.
    pub async fn record(&mut self, statement: &Statement, action: AccountAction) -> Result<bool> {
        match action {
            AccountAction::Privileges => return Ok(false),
            AccountAction::Become(None) => self.acting = None,
            AccountAction::Become(Some(role)) => self.acting = Some(self.owner(&role).await?),
            AccountAction::OwnDatabase(role) if self.is_administrator(&role) => {}
            AccountAction::OwnDatabase(role) => {
                // The schema `public` belongs to the database's owner, unless the dump says otherwise.
                let owner = self.owner(&role).await?;
                if owner != self.user() {
                    let alter = format!("ALTER SCHEMA public OWNER TO {}", ident(&owner));
                    execute_unless_refused(&self.admin, &alter, ACTION).await?;
                    self.database_owner = Some(role.clone());
                }
                self.ensure(&role).await?;
                let database = ident(login::database(self.node));
                self.grants.push(format!("GRANT ALL ON DATABASE {database} TO {}", ident(&role)));
            }
            AccountAction::Define { role, words } => {
                let is_new = statement.starts_with_words("CREATE");
                if is_new || !self.is_administrator(&role) {
                    self.ensure(&role).await?;
                    define(self.definition(role), &words);
                    self.add_memberships(statement.memberships_of_definition()).await?;
                }
            }
            AccountAction::Set { role, in_database, name, value } => {
                if self.is_administrator(&role) || role == self.user() {
                    return Ok(false);
                }
                self.ensure(&role).await?;
                let settings = &mut self.definition(role).settings;
                settings.retain(|old| (old.in_database, &old.name) != (in_database, &name));
                settings.push(RoleSetting { in_database, name, value });
            }
            AccountAction::Members(true, granted) => self.add_memberships(granted).await?,
            AccountAction::Members(false, revoked) => self
                .memberships
                .retain(|m| !revoked.iter().any(|r| r.role == m.role && r.member == m.member)),
        }
        Ok(true)
    }

    fn definition(&mut self, role: String) -> &mut Role {
        let attributes = ["INHERIT".to_string()].into();
        self.defined.entry(role).or_insert_with(|| Role { attributes, ..Role::default() })
    }

    async fn add_memberships(&mut self, granted: Vec<Membership>) -> Result<()> {
        for mut membership in granted {
            let is_session = ["current_user", "session_user", "current_role"]
                .contains(&membership.member.as_str());
            if is_session || self.is_administrator(&membership.member) {
                membership.member = self.user().into();
            }
            self.ensure(&membership.role).await?;
            self.ensure(&membership.member).await?;
            self.memberships.push(membership);
        }
        Ok(())
    }

    /// Creates the roles that the statement names. Returns its text for the cluster, or `None` if it
    /// names none and is no grant.
    pub async fn adapt(&mut self, statement: &Statement) -> Result<Option<String>> {
        let tokens = statement.role_tokens();
        if tokens.is_empty() && !statement.is_grant_or_revoke() {
            return Ok(None);
        }
        // If the dump's roles stay behind, their user mappings go to the cluster's user.
        let is_for_user = statement.is_user_mapping() && !self.node.migration.with_roles;
        let mut names = vec![];
        for token in tokens {
            let is_database_owner = token.name.as_deref() == Some("pg_database_owner");
            let database_owner = self.database_owner.clone().filter(|_| is_database_owner);
            let name = match database_owner.or(token.name) {
                None => self.acting.clone().unwrap_or_else(|| self.user().into()),
                Some(name) if token.is_owner => self.owner(&name).await?,
                Some(name)
                    if is_for_user || self.is_administrator(&name) && !statement.is_policy() =>
                {
                    self.user().into()
                }
                Some(name) => {
                    self.ensure(&name).await?;
                    name
                }
            };
            names.push((token.index, name));
        }
        let text = statement.with_roles(&names, login::database(self.node));
        if statement.is_grant_or_revoke() && !statement.is_on("LARGE OBJECT") {
            self.grants.extend(Statement::new(text.clone(), &Splitter::default()).plain_text());
        }
        Ok(Some(text))
    }

    /// Returns what the cluster's user must run before the statement, so that other owners can do
    /// what it asks.
    pub fn preparation(&mut self, statement: &Statement) -> Option<String> {
        self.are_schemas_shared &= !statement.starts_with_words("ROLLBACK");
        if self.owners.is_empty() || !statement.starts_any(&["CREATE", "ALTER", "REFRESH", "DO"]) {
            return None;
        }
        let mut blocks = vec![];
        if !std::mem::replace(&mut self.are_schemas_shared, true) {
            blocks.push(SHARE_SCHEMAS);
        }
        if statement.starts_with_words("REFRESH")
            && !std::mem::replace(&mut self.are_tables_shared, true)
        {
            blocks.push(SHARE_TABLES);
        }
        if statement.starts_any(&["CREATE SCHEMA", "DO"]) {
            self.are_schemas_shared = false;
        }
        (!blocks.is_empty()).then(|| blocks.join("; ").replace("{owners}", OWNERS))
    }

    /// Whether the dump has named roles that it does not define.
    pub fn has_undefined_roles(&self) -> bool {
        let is_undefined = |name: &String| {
            let is_known = self.existing.contains_key(name) || self.defined.contains_key(name);
            !is_known && !self.is_administrator(name)
        };
        self.named.iter().any(is_undefined)
    }

    /// Returns the rights that the dump describes.
    pub async fn into_rights(self) -> Result<Rights> {
        roles::drop_role(&self.admin, self.node, OWNERS).await?;
        let mut rights = Rights::from_session(&self.admin, self.node).await?;
        self.add_foreign_grants(&mut rights).await?;
        let user = self.user();
        for objects in &mut rights.objects {
            // Mainstay has given these to its database users.
            objects.grants.retain(|g| {
                self.named.contains(&g.grantee) || !self.node.plan.accounts.has_login(&g.grantee)
            });
        }
        let is_named = |name: &String| self.named.contains(name) || name == user;
        rights.memberships.retain(|m| is_named(&m.role) && is_named(&m.member) && m.role != user);
        for (name, role) in &mut rights.roles {
            if let Some(defined) = self.defined.get(name) {
                *role = Role {
                    in_policy: role.in_policy,
                    is_held: role.is_held,
                    is_named: true,
                    ..defined.clone()
                };
            } else if self.is_administrator(name) {
                role.attributes.insert("SUPERUSER".into());
            } else if name != user {
                role.attributes.retain(|attribute| attribute == "INHERIT");
                role.is_undefined = true;
            }
        }
        for mut membership in self.memberships.iter().cloned() {
            membership.inherits &=
                self.defined.get(&membership.member).is_none_or(|r| r.has("INHERIT"));
            rights.memberships.push(membership);
        }
        // The dump has a role of its own with the name of the cluster's user. With no user named,
        // the plan does not mistake that role for the one that ran the migration.
        if self.named.contains(user)
            && self.memberships.iter().all(|m| m.member != user)
            && !self.owners.is_empty()
        {
            rights.user = String::new();
        }
        Ok(rights)
    }

    /// Finds out what the dump's grants do to the database and to objects of extensions, which the
    /// cluster's user cannot try. The administrator repeats them in a transaction that is rolled
    /// back. They have only names, so they run no code.
    async fn add_foreign_grants(&self, rights: &mut Rights) -> Result<()> {
        let admin = &self.admin;
        let database = ident(login::database(self.node));
        let has_foreign = rights.objects.iter().any(|objects| rights.is_foreign(objects));
        let mut begin =
            "BEGIN; SET LOCAL search_path = pg_catalog, public, extensions;".to_string();
        // With `--into`, the migration has revoked this default privilege to keep clients out.
        if self.node.migration.database.is_some() {
            begin += &format!("GRANT CONNECT ON DATABASE {database} TO PUBLIC");
        }
        admin.batch_execute(&begin).await.map_err(sql(ACTION))?;
        for grant in &self.grants {
            let is_needed = has_foreign
                || Statement::new(grant.clone(), &Splitter::default()).is_on("DATABASE");
            let guarded = format!("SAVEPOINT one; {grant}; RELEASE one");
            if is_needed && !execute_unless_refused(admin, &guarded, ACTION).await? {
                admin.batch_execute("ROLLBACK TO one; RELEASE one").await.map_err(sql(ACTION))?;
            }
        }
        admin.batch_execute("SET LOCAL search_path = pg_catalog").await.map_err(sql(ACTION))?;
        let granted = Rights::from_session(admin, self.node).await?;
        admin.batch_execute("ROLLBACK").await.map_err(sql(ACTION))?;
        rights.objects.retain(|objects| objects.kind != DATABASE && !granted.is_foreign(objects));
        let repeated =
            granted.objects.iter().filter(|o| o.kind == DATABASE || granted.is_foreign(o));
        rights.objects.extend(repeated.cloned());
        Ok(())
    }
}

/// Connects as the administrator. The dump's transaction waits for this session, so the session
/// must not wait for ever for a lock that the transaction holds.
async fn connect(node: &Node) -> Result<Session> {
    let admin = connect_target(node).await?;
    admin.batch_execute("SET lock_timeout = '30s'").await.map_err(sql(ACTION))?;
    Ok(admin)
}

/// Applies the options of a `CREATE ROLE` or `ALTER ROLE`.
fn define(role: &mut Role, words: &[String]) {
    const ATTRIBUTES: [&str; 7] =
        ["SUPERUSER", "LOGIN", "INHERIT", "CREATEDB", "CREATEROLE", "REPLICATION", "BYPASSRLS"];
    for (index, word) in words.iter().enumerate() {
        if ATTRIBUTES.contains(&word.as_str()) {
            role.attributes.insert(word.clone());
        } else if let Some(attribute) = word.strip_prefix("NO") {
            role.attributes.remove(attribute);
        } else if word == "LIMIT" {
            role.connection_limit = words.get(index + 1).and_then(|limit| limit.parse().ok());
        }
    }
}
