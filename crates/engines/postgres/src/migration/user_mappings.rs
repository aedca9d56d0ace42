//! Copies the user mappings of foreign servers, with their passwords. `pg_restore` would create
//! them for the source's roles, some of which become the cluster's user.

use super::{
    list_names,
    psql_session::PsqlSession,
    rights::{Plan, snapshot::PUBLIC},
    target::connect_target,
};
use crate::connect::{ident, literal, sql};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{error::sanitize, migration::MigrationCheck};
use serde::Deserialize;

const NAME: &str = "user mappings";

/// It arrives as a JSON array, so the order of the fields matters.
#[derive(Deserialize)]
struct Mapping {
    server: String,
    role: String,
    /// Each is `name=value`. `None` if there are none, or the migration's user may not see them.
    options: Option<Vec<String>>,
}

impl Mapping {
    fn title(&self) -> String {
        format!("{} on {}", self.role, self.server)
    }

    /// Only a superuser may set these options, which name files of the host or reach a server
    /// without a password.
    fn is_reserved(option: &str) -> bool {
        ["password_required=", "sslcert=", "sslkey="].iter().any(|name| option.starts_with(name))
    }

    fn create_sql(&self, role: &str) -> String {
        let allowed = self.options.iter().flatten().filter(|option| !Mapping::is_reserved(option));
        let options: Vec<String> = allowed
            .filter_map(|option| option.split_once('='))
            .map(|(name, value)| format!("{} {}", ident(name), literal(value)))
            .collect();
        let options = match options.is_empty() {
            true => String::new(),
            false => format!("OPTIONS ({})", options.join(", ")),
        };
        let role = if role == PUBLIC { "PUBLIC".into() } else { ident(role) };
        format!(
            "CREATE USER MAPPING IF NOT EXISTS FOR {role} SERVER {} {options}",
            ident(&self.server)
        )
    }
}

pub(super) struct UserMappings(Vec<Mapping>);

impl UserMappings {
    /// The mappings of the migration's user come first, so that the cluster's user gets those.
    pub async fn from_source(source: &mut PsqlSession) -> Result<UserMappings> {
        const MAPPINGS: &str = "SELECT to_json(ARRAY(
            SELECT json_build_array(srvname, usename, umoptions) FROM pg_user_mappings ORDER BY usename <> session_user, umid));";
        source.query_json(MAPPINGS).await.map(UserMappings)
    }

    pub fn checks(&self, plan: &Plan) -> Vec<MigrationCheck> {
        let (copied, left): (Vec<&Mapping>, Vec<&Mapping>) =
            self.0.iter().partition(|mapping| plan.grantee(&mapping.role).is_some());
        let (whole, partial): (Vec<&Mapping>, Vec<&Mapping>) = copied.into_iter().partition(|m| {
            m.options.as_ref().is_some_and(|all| !all.iter().any(|o| Mapping::is_reserved(o)))
        });
        let findings = [
            (
                "these user mappings are copied with their passwords, and lead to the same servers as at the source",
                whole,
                "check that the cluster can reach those servers, and change the addresses of any that move",
            ),
            (
                "these user mappings are copied without the options that are hidden from the migration's user or need a superuser",
                partial,
                "give each a user and a password with ALTER USER MAPPING",
            ),
            (
                "these user mappings are not copied",
                left,
                "to keep them, include roles (--with-roles)",
            ),
        ];
        let check = |(finding, mappings, fix): (&str, Vec<&Mapping>, &str)| {
            let names = list_names(mappings.into_iter().map(Mapping::title))?;
            Some(MigrationCheck::warning(NAME, format!("{finding}: {names}"), fix))
        };
        findings.into_iter().filter_map(check).collect()
    }

    /// Creates the missing mappings with the rights of the cluster's user. The administrator's
    /// session does it, as its statements are never logged.
    pub async fn copy(&self, node: &Node, plan: &Plan) -> Result<()> {
        const SERVERS: &str = "SELECT srvname::text FROM pg_foreign_server";
        if self.0.is_empty() {
            return Ok(());
        }
        let admin = connect_target(node).await?;
        let servers: Vec<String> =
            admin.query_scalar(SERVERS, &[]).await.map_err(sql("listing the foreign servers"))?;
        for mapping in &self.0 {
            let Some(role) = plan.grantee(&mapping.role) else { continue };
            if servers.contains(&mapping.server) {
                let statements =
                    format!("SET LOCAL ROLE {}; {}", ident(plan.user()), mapping.create_sql(role));
                let action =
                    format!("creating the user mapping for {}", sanitize(&mapping.title()));
                admin.batch_execute(&statements).await.map_err(sql(&action))?;
            }
        }
        Ok(())
    }
}
