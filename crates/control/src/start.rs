//! Builds the control plane from the journal, the operations and the services.

use crate::{
    App, AppDependencies,
    ops::{self, listener::ClusterListener},
    plan::monitoring::metrics::RECENT_SECONDS,
    requests::{people::projects, storages},
    services::{
        backups::histories, hosts, journal::StoreDatabase, people::earlier_credentials,
        storages::local,
    },
};
use mainstay_model::Result;
use mainstay_operations::{Journal, OperationRunner};
use mainstay_store as store;
use std::sync::Arc;

impl App {
    /// Opens the journal and puts the services together. Nothing runs before `runner.start`.
    pub async fn open(parts: AppDependencies) -> Result<Arc<App>> {
        let journal = Journal::open(Arc::new(StoreDatabase(parts.store.clone()))).await?;
        let runner = OperationRunner::new(
            journal,
            ops::registry().with_listener(ClusterListener),
            parts.clock.clone(),
            parts.runner_options.clone(),
        )
        .await?;
        let app = Arc::new(App::new(parts, runner.clone()));
        runner.set_app(Arc::downgrade(&app));
        projects::ensure_default(&app).await?;
        local::locate(&app).await?;
        storages::ensure_default(&app).await?;
        hosts::ensure_first(&app).await?;
        let mut tx = app.store.begin_write().await?;
        histories::infer_once(&mut tx).await?;
        earlier_credentials::infer_once(&mut tx, app.now()).await?;
        store::commit(tx).await?;
        let an_hour_ago = app.now().micros().div_euclid(1_000_000) - RECENT_SECONDS;
        app.metrics
            .load_stored(&store::metrics::since(&mut *app.store.read().await?, an_hour_ago).await?);
        Ok(app)
    }
}
