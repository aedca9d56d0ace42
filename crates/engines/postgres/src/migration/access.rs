//! What belongs to the roles of a source and is copied after its objects: rights, user mappings and
//! scheduled jobs.

use super::{
    jobs::Jobs,
    login::Login,
    psql_session::PsqlSession,
    rights::{self, Plan},
    user_mappings::UserMappings,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::migrating::SOURCE;
use mainstay_model::migration::MigrationCheck;

pub(super) struct SourceAccess {
    pub plan: Plan,
    mappings: UserMappings,
    jobs: Jobs,
}

impl SourceAccess {
    pub async fn fetch(node: &Node, from: &Login) -> Result<SourceAccess> {
        SourceAccess::read(node, &mut PsqlSession::open(node, from.clone(), SOURCE).await?).await
    }

    pub async fn read(node: &Node, source: &mut PsqlSession) -> Result<SourceAccess> {
        let plan = rights::read_plan(node, source).await?;
        let mappings = UserMappings::from_source(source).await?;
        Ok(SourceAccess { plan, mappings, jobs: Jobs::from_source(source).await? })
    }

    pub fn checks(&self, node: &Node) -> Vec<MigrationCheck> {
        let plan = &self.plan;
        [rights::checks(plan), self.mappings.checks(plan), self.jobs.checks(node, plan)].concat()
    }

    /// Gives the cluster the rights and user mappings, and records the jobs, which start when the
    /// migration ends. A live migration may call this again at the cutover, with newer values.
    pub async fn copy(&self, node: &Node) -> Result<()> {
        rights::apply(node, &self.plan).await?;
        self.mappings.copy(node, &self.plan).await?;
        self.jobs.keep(node, &self.plan).await
    }
}
