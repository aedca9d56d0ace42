//! Sessions, top queries, sizes and pages of data.

use crate::{
    agent::{Agent, CallContext},
    inspect::limits::{in_time, shown_query},
};
use mainstay_drivers::{browse::DataBrowser, engine::NodePlan, workload::WorkloadInspector};
use mainstay_model::{
    Error, ErrorCode, Result,
    browse::{DataItems, DataRows},
    objects::ClusterObjects,
    workload::{DbSession, DbSessionState, LargestItems, MAX_SESSIONS, PreparedTransaction},
};
use mainstay_rpc::verbs::{
    BrowseItems, BrowseRows, EndSession, FoundQueries, ListLargest, ListObjects, ListPrepared,
    ListSessions, ListTopQueries,
};

impl Agent {
    pub(super) fn workload(&self, plan: &NodePlan) -> Result<&dyn WorkloadInspector> {
        self.capability(plan, "showing sessions and queries", |capabilities| capabilities.workload)
    }

    fn browse(&self, plan: &NodePlan) -> Result<&dyn DataBrowser> {
        self.capability(plan, "browsing data", |capabilities| capabilities.browse)
    }

    /// Those that block others first, then by state, and the longest first.
    pub(crate) async fn list_sessions(
        &self,
        ListSessions { plan }: ListSessions,
        _: &CallContext,
    ) -> Result<Vec<DbSession>> {
        let mut all =
            in_time(&plan, self.workload(&plan)?.sessions(&self.running_node(&plan).await?))
                .await?;
        let blocking: std::collections::HashSet<u64> =
            all.iter().flat_map(|session| session.blocked_by.clone()).collect();
        let rank = |session: &DbSession| (!blocking.contains(&session.id), session.state);
        all.sort_by(|a, b| rank(a).cmp(&rank(b)).then(b.seconds.total_cmp(&a.seconds)));
        Ok(all
            .into_iter()
            .take(MAX_SESSIONS)
            .map(|session| DbSession { query: shown_query(session.query), ..session })
            .collect())
    }

    pub(crate) async fn list_prepared(
        &self,
        ListPrepared { plan }: ListPrepared,
        _: &CallContext,
    ) -> Result<Vec<PreparedTransaction>> {
        let Some(checks) = self.engine(&plan.engine)?.capabilities().health else {
            return Ok(vec![]);
        };
        let node = self.running_node(&plan).await?;
        let found = in_time(&plan, checks.prepared_transactions(&node)).await?;
        Ok(self.health.with_ages(&plan.id, found))
    }

    pub(crate) async fn end_session(
        &self,
        EndSession { plan, session, terminates }: EndSession,
        _: &CallContext,
    ) -> Result<bool> {
        let workload = self.workload(&plan)?;
        let node = self.running_node(&plan).await?;
        let is_idle =
            |one: &DbSession| one.id == session && one.state >= DbSessionState::IdleInTransaction;
        if !terminates && in_time(&plan, workload.sessions(&node)).await?.iter().any(is_idle) {
            let message =
                format!("session {session} runs no query; to release its locks, terminate it");
            return Err(Error::conflict(ErrorCode::NotRunning, message));
        }
        in_time(&plan, workload.end_session(&node, session, terminates)).await
    }

    pub(crate) async fn list_top_queries(
        &self,
        ListTopQueries { plan, since, until }: ListTopQueries,
        _: &CallContext,
    ) -> Result<FoundQueries> {
        let workload = self.workload(&plan)?;
        let node = self.running_node(&plan).await?;
        in_time(
            &plan,
            self.samplers.top_queries(workload, &node, (since, until), (self.config.clock)()),
        )
        .await
    }

    pub(crate) async fn list_largest(
        &self,
        ListLargest { plan }: ListLargest,
        _: &CallContext,
    ) -> Result<LargestItems> {
        in_time(&plan, self.workload(&plan)?.largest(&self.running_node(&plan).await?)).await
    }

    pub(crate) async fn list_objects(
        &self,
        ListObjects { plan, filter }: ListObjects,
        _: &CallContext,
    ) -> Result<ClusterObjects> {
        let what = "listing topics, queues or indices";
        let lister = self.capability(&plan, what, |capabilities| capabilities.objects)?;
        let node = self.running_node(&plan).await?;
        let mut found = in_time(&plan, lister.list_objects(&node)).await?;
        found.filter(&filter);
        found.limit();
        Ok(found)
    }

    pub(crate) async fn browse_items(
        &self,
        BrowseItems { plan, request }: BrowseItems,
        _: &CallContext,
    ) -> Result<DataItems> {
        in_time(&plan, self.browse(&plan)?.list_items(&self.running_node(&plan).await?, &request))
            .await
    }

    pub(crate) async fn browse_rows(
        &self,
        BrowseRows { plan, request }: BrowseRows,
        _: &CallContext,
    ) -> Result<DataRows> {
        in_time(&plan, self.browse(&plan)?.read_rows(&self.running_node(&plan).await?, &request))
            .await
    }
}
