//! Delegates promotion to PostgreSQL. The Keycloak server stops with the old primary and starts
//! beside the new one.

use super::{
    Keycloak,
    database::{POSTGRES, database, upstream_database},
    server,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Failover, LogTaken, Node, Upstream, WritesStopped},
    stored::Stored,
    synchronous::{Synchronous, Watch},
};
use mainstay_model::node::Position;
use std::{path::Path, time::Duration};

#[async_trait]
impl Failover for Keycloak {
    async fn position(&self, node: &Node) -> Result<Position> {
        POSTGRES.position(&database(node)).await
    }

    async fn prepare_stop(&self, node: &Node) -> Result<()> {
        POSTGRES.prepare_stop(&database(node)).await
    }

    async fn stop_writes(&self, node: &Node) -> Result<WritesStopped> {
        POSTGRES.stop_writes(&database(node)).await
    }

    async fn resume_writes(&self, node: &Node) -> Result<()> {
        POSTGRES.resume_writes(&database(node)).await
    }

    async fn wait_for(&self, node: &Node, position: &Position, timeout: Duration) -> Result<()> {
        POSTGRES.wait_for(&database(node), position, timeout).await
    }

    async fn promote(&self, node: &Node, replicas: &[Upstream]) -> Result<()> {
        POSTGRES
            .promote(&database(node), &replicas.iter().map(upstream_database).collect::<Vec<_>>())
            .await?;
        server::serve(node).await
    }

    async fn follow(&self, node: &Node, upstream: &Upstream) -> Result<()> {
        server::stop(node).await?;
        POSTGRES.follow(&database(node), &upstream_database(upstream)).await
    }

    async fn take_log(&self, node: &Node, lost: &Path) -> Result<Option<LogTaken>> {
        POSTGRES.take_log(&database(node), lost).await
    }

    async fn stored(&self, node: &Node) -> Result<Option<Stored>> {
        POSTGRES.stored(&database(node)).await
    }
}

#[async_trait]
impl Synchronous for Keycloak {
    async fn wait_for_one_of(&self, node: &Node, replicas: &[Upstream]) -> Result<Position> {
        POSTGRES
            .wait_for_one_of(
                &database(node),
                &replicas.iter().map(upstream_database).collect::<Vec<_>>(),
            )
            .await
    }

    async fn watch(&self, node: &Node) -> Result<Box<dyn Watch>> {
        POSTGRES.watch(&database(node)).await
    }

    async fn received(&self, node: &Node) -> Result<Position> {
        POSTGRES.received(&database(node)).await
    }
}
