//! Performs the verbs that list sessions, top queries, sizes and pages of data.

use crate::{
    agent::{Agent, CallContext},
    inspect::limits::{query_for_display, with_timeout},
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

    fn data_browser(&self, plan: &NodePlan) -> Result<&dyn DataBrowser> {
        self.capability(plan, "browsing data", |capabilities| capabilities.browse)
    }

    /// Lists the sessions that block others first, then sorts by state, then by duration with the
    /// longest first.
    pub(crate) async fn list_sessions(
        &self,
        ListSessions { plan }: ListSessions,
        _: &CallContext,
    ) -> Result<Vec<DbSession>> {
        let mut sessions =
            with_timeout(&plan, self.workload(&plan)?.sessions(&self.running_node(&plan).await?))
                .await?;
        let blockers: std::collections::HashSet<u64> =
            sessions.iter().flat_map(|session| session.blocked_by.clone()).collect();
        let rank = |session: &DbSession| (!blockers.contains(&session.id), session.state);
        sessions.sort_by(|a, b| rank(a).cmp(&rank(b)).then(b.seconds.total_cmp(&a.seconds)));
        Ok(sessions
            .into_iter()
            .take(MAX_SESSIONS)
            .map(|session| DbSession { query: query_for_display(session.query), ..session })
            .collect())
    }

    /// Lists the prepared (two-phase) transactions, oldest first.
    pub(crate) async fn list_prepared(
        &self,
        ListPrepared { plan }: ListPrepared,
        _: &CallContext,
    ) -> Result<Vec<PreparedTransaction>> {
        let Some(checks) = self.engine(&plan.engine)?.capabilities().health else {
            return Ok(vec![]);
        };
        let node = self.running_node(&plan).await?;
        let transactions = with_timeout(&plan, checks.prepared_transactions(&node)).await?;
        Ok(self.health.with_ages(&plan.id, transactions))
    }

    /// Cancels the session's query, or with `terminates` ends the session. Returns `false` if there
    /// is no such session.
    pub(crate) async fn end_session(
        &self,
        EndSession { plan, session, terminates }: EndSession,
        _: &CallContext,
    ) -> Result<bool> {
        let workload = self.workload(&plan)?;
        let node = self.running_node(&plan).await?;
        // The two idle states are the last in the order of `DbSessionState`.
        let is_idle = |listed: &DbSession| {
            listed.id == session && listed.state >= DbSessionState::IdleInTransaction
        };
        if !terminates && with_timeout(&plan, workload.sessions(&node)).await?.iter().any(is_idle) {
            let message =
                format!("session {session} runs no query; to release its locks, terminate it");
            return Err(Error::conflict(ErrorCode::NotRunning, message));
        }
        with_timeout(&plan, workload.end_session(&node, session, terminates)).await
    }

    pub(crate) async fn list_top_queries(
        &self,
        ListTopQueries { plan, since, until }: ListTopQueries,
        _: &CallContext,
    ) -> Result<FoundQueries> {
        let workload = self.workload(&plan)?;
        let node = self.running_node(&plan).await?;
        with_timeout(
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
        with_timeout(&plan, self.workload(&plan)?.largest(&self.running_node(&plan).await?)).await
    }

    pub(crate) async fn list_objects(
        &self,
        ListObjects { plan, filter }: ListObjects,
        _: &CallContext,
    ) -> Result<ClusterObjects> {
        let feature = "listing topics, queues or indices";
        let lister = self.capability(&plan, feature, |capabilities| capabilities.objects)?;
        let node = self.running_node(&plan).await?;
        let mut objects = with_timeout(&plan, lister.list_objects(&node)).await?;
        objects.filter(&filter);
        objects.limit();
        Ok(objects)
    }

    pub(crate) async fn browse_items(
        &self,
        BrowseItems { plan, request }: BrowseItems,
        _: &CallContext,
    ) -> Result<DataItems> {
        with_timeout(
            &plan,
            self.data_browser(&plan)?.list_items(&self.running_node(&plan).await?, &request),
        )
        .await
    }

    pub(crate) async fn browse_rows(
        &self,
        BrowseRows { plan, request }: BrowseRows,
        _: &CallContext,
    ) -> Result<DataRows> {
        with_timeout(
            &plan,
            self.data_browser(&plan)?.read_rows(&self.running_node(&plan).await?, &request),
        )
        .await
    }
}
