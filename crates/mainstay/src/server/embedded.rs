//! A Mainstay server that runs inside a command, for as long as the command needs it. The gateway
//! outlives that server, so the command stops it separately if no database needs it.

use super::{config::Config, data_dir::token_path, runtime::open_runtime, up};
use mainstay_control::App;
use mainstay_model::{Error, Result};
use std::{path::Path, sync::Arc, time::Duration};
use tokio::{sync::oneshot, task::JoinHandle};
use tokio_util::sync::CancellationToken;

/// How long the server in this process may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// A Mainstay in this process, on a free port.
pub struct Server {
    pub address: String,
    pub token: String,
    pub app: Arc<App>,
    shutdown: CancellationToken,
    task: JoinHandle<Result<()>>,
}

impl Server {
    pub async fn start(config: Config) -> Result<Server> {
        let dir = &config.data_dir.clone();
        let shutdown = CancellationToken::new();
        let (ready_sender, ready_receiver) = oneshot::channel();
        let serving = up::serve(config, shutdown.clone(), move |ready| {
            let _ = ready_sender.send((ready.address, ready.app.clone()));
        });
        let task = tokio::spawn(serving);
        let Ok((address, app)) = ready_receiver.await else {
            return Err(task
                .await
                .map_err(Error::internal)?
                .err()
                .unwrap_or_else(|| Error::internal("the server stopped immediately")));
        };
        let token = std::fs::read_to_string(token_path(dir))?.trim().to_string();
        Ok(Server { address: format!("http://{address}"), token, app, shutdown, task })
    }

    /// Stops the server. Databases and their endpoints keep running.
    pub async fn stop(self) -> Result<()> {
        self.shutdown.cancel();
        let result = tokio::time::timeout(STOP_TIMEOUT, self.task).await;
        result
            .map_err(|_| Error::timed_out("the server did not stop in time"))?
            .map_err(Error::internal)?
    }
}

/// Stops the gateway of a data directory that has no database.
pub(crate) async fn stop_idle_gateway(dir: &Path) -> Result<()> {
    if !dir.join("agent").exists() {
        return Ok(());
    }
    let instances = open_runtime(dir)?.list().await?;
    if instances.is_empty()
        || instances.iter().any(|instance| !mainstay_agent::is_gateway(&instance.id))
    {
        return Ok(());
    }
    super::down::stop_engines(&dir.canonicalize()?).await.map(drop)
}
