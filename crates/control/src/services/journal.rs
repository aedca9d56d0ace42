//! Keeps the journal of operations in the store's database, and copies both to another database.

use async_trait::async_trait;
use mainstay_model::Result;
use mainstay_operations::{Journal, JournalDatabase};
use mainstay_store::Store;

/// Replaces all rows of `to` by those of `from`, the journal's too. One of them is in PostgreSQL,
/// the other in a file.
pub(crate) async fn transfer(from: &Store, to: &Store) -> Result<()> {
    create_tables(to).await?;
    mainstay_store::transfer(from, to).await
}

/// Creates or migrates the journal's tables.
pub(crate) async fn create_tables(store: &Store) -> Result<()> {
    Journal::open(std::sync::Arc::new(StoreDatabase(store.clone()))).await.map(drop)
}

/// Gives the journal the store's connection pool and its transactions.
pub(crate) struct StoreDatabase(pub(crate) Store);

#[async_trait]
impl JournalDatabase for StoreDatabase {
    fn pool(&self) -> &sqlx::AnyPool {
        self.0.pool()
    }
    async fn begin_write(&self) -> Result<sqlx::Transaction<'static, sqlx::Any>> {
        // The journal does not use `store::commit`, at which a dry run stops, so it must stop here.
        mainstay_store::dry_run::before_effect().await;
        self.0.begin_write().await
    }
}
