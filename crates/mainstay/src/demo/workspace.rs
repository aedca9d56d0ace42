//! The demo's directory and its in-process server, and the cleanup of both.

use crate::server::{
    self,
    config::Config,
    data_dir::{self, token_path},
    down::{self, StoppedCounts},
    up,
};
use mainstay_control::App;
use mainstay_model::{Error, Result};
use parking_lot::Mutex;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::oneshot,
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

/// How long the server may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const LOG: &str = "demo.log";

pub struct DemoWorkspace {
    dir: PathBuf,
    /// Whether the demo made the directory. It then removes it, unless the user has added files.
    is_new: bool,
    server: Mutex<Option<(CancellationToken, JoinHandle<Result<()>>)>>,
}

pub struct Server {
    pub address: String,
    pub token: String,
    pub app: Arc<App>,
}

impl DemoWorkspace {
    /// Creates the workspace. The directory must be empty or new, so that the demo deletes only its
    /// own files.
    pub fn create(named: Option<PathBuf>) -> Result<DemoWorkspace> {
        let random =
            || std::env::temp_dir().join(format!("mainstay-demo-{:08x}", rand::random::<u32>()));
        let dir = named.unwrap_or_else(random);
        let is_new = !dir.exists();
        if !is_new && std::fs::read_dir(&dir)?.next().is_some() {
            let message = format!(
                "{} is not empty, and the demo needs a directory of its own; use an empty or new directory",
                dir.display()
            );
            return Err(Error::invalid("data_dir", message));
        }
        let dir = data_dir::prepare(&dir)?;
        server::log_to_file("info", std::fs::File::create(dir.join(LOG))?)?;
        Ok(DemoWorkspace { dir, is_new, server: Mutex::new(None) })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The data directory, which stands for the machine's disk.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// The directory that stands for a bucket.
    pub fn offsite_dir(&self) -> PathBuf {
        self.dir.join("offsite")
    }

    /// Starts the same server as `mainstay up`, on a free port.
    pub async fn serve(&self, engine_dirs: Vec<PathBuf>) -> Result<Server> {
        let config = Config {
            rehearsals: Some(crate::recovery::rehearsal::start),
            ..Config::local(self.data_dir(), engine_dirs)
        };
        let shutdown = CancellationToken::new();
        let (ready_sender, ready_receiver) = oneshot::channel();
        let serving = up::serve(config, shutdown.clone(), move |ready| {
            let _ = ready_sender.send((ready.address, ready.app.clone()));
        });
        // The task is stored first, so that the cleanup finds it even if this future is dropped.
        *self.server.lock() = Some((shutdown, tokio::spawn(serving)));
        let Ok((address, app)) = ready_receiver.await else {
            return Err(self
                .stop()
                .await
                .err()
                .unwrap_or_else(|| Error::internal("the server stopped immediately")));
        };
        let token = std::fs::read_to_string(token_path(&self.data_dir()))?.trim().to_string();
        Ok(Server { address: format!("http://{address}"), token, app })
    }

    async fn stop(&self) -> Result<()> {
        let Some((shutdown, task)) = self.server.lock().take() else { return Ok(()) };
        shutdown.cancel();
        tokio::time::timeout(STOP_TIMEOUT, task)
            .await
            .map_err(|_| Error::timed_out("the server did not stop in time"))?
            .map_err(Error::internal)?
    }

    /// Stops the engines until none is left. A call that was under way when the server stopped may
    /// have started one after the first round.
    async fn stop_engines(&self) -> Result<()> {
        for _ in 0..5 {
            if down::stop_engines(&self.data_dir()).await?
                == (StoppedCounts { nodes: 0, engines: 0, gateways: 0 })
            {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
        Err(Error::timed_out("the databases of the demo did not stop"))
    }

    /// Stops the server, the engines and the gateway, and deletes the data directory.
    pub async fn lose_machine(&self) -> Result<()> {
        if let Err(e) = self.stop().await {
            tracing::warn!("the server did not stop cleanly: {e}");
        }
        if self.data_dir().join("agent").exists() {
            self.stop_engines().await?;
        }
        if self.data_dir().exists() {
            Ok(std::fs::remove_dir_all(self.data_dir())?)
        } else {
            Ok(())
        }
    }

    pub async fn clean_up(self) -> Result<()> {
        self.lose_machine().await?;
        if self.offsite_dir().exists() {
            std::fs::remove_dir_all(self.offsite_dir())?;
        }
        if self.dir.join(LOG).exists() {
            std::fs::remove_file(self.dir.join(LOG))?;
        }
        // The user may have saved files here while the demo ran.
        if self.is_new && std::fs::read_dir(&self.dir)?.next().is_none() {
            std::fs::remove_dir(&self.dir)?;
        }
        Ok(())
    }
}

/// Waits for SIGINT, SIGTERM or SIGHUP.
pub(crate) async fn wait_for_signal() {
    let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
    let mut signals: Vec<_> = kinds.into_iter().filter_map(|kind| signal(kind).ok()).collect();
    let waits = signals.iter_mut().map(|signal| Box::pin(signal.recv()));
    futures::future::select_all(waits).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn files_that_the_user_added_are_kept() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("demo");
        let workspace =
            || DemoWorkspace { dir: dir.clone(), is_new: true, server: Mutex::new(None) };
        for name in ["data/nodes", "offsite/project", "dumps"] {
            std::fs::create_dir_all(dir.join(name)).unwrap();
        }
        std::fs::write(dir.join(LOG), "").unwrap();
        workspace().clean_up().await.unwrap();
        let left: Vec<_> =
            std::fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["dumps"]);

        std::fs::remove_dir(dir.join("dumps")).unwrap();
        workspace().clean_up().await.unwrap();
        assert!(!dir.exists());
    }
}
