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

pub struct DemoWorkspace {
    dir: PathBuf,
    /// The demo made it, so the demo removes it; one that was there is emptied again.
    made: bool,
    server: Mutex<Option<(CancellationToken, JoinHandle<Result<()>>)>>,
}

pub struct Server {
    pub address: String,
    pub token: String,
    pub app: Arc<App>,
}

impl DemoWorkspace {
    /// Only an empty or new directory: it will be removed with all that is in it.
    pub fn choose(wanted: Option<PathBuf>) -> Result<DemoWorkspace> {
        let random =
            || std::env::temp_dir().join(format!("mainstay-demo-{:08x}", rand::random::<u32>()));
        let dir = wanted.unwrap_or_else(random);
        let made = !dir.exists();
        if !made && std::fs::read_dir(&dir)?.next().is_some() {
            let why = format!(
                "{} is not empty, and the demo deletes everything in its directory; use an empty or new directory",
                dir.display()
            );
            return Err(Error::invalid("data_dir", why));
        }
        let dir = data_dir::prepare(&dir)?;
        server::log_to_file("info", std::fs::File::create(dir.join("demo.log"))?)?;
        Ok(DemoWorkspace { dir, made, server: Mutex::new(None) })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The data directory, which stands for the machine's disk.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// The same server as `mainstay up`, on a free port.
    pub async fn serve(&self, engine_dirs: Vec<PathBuf>) -> Result<Server> {
        let config = Config {
            rehearsals: Some(crate::recovery::rehearsal::start),
            ..Config::local(self.data_dir(), engine_dirs)
        };
        let shutdown = CancellationToken::new();
        let (tell, told) = oneshot::channel();
        let serving = up::serve(config, shutdown.clone(), move |ready| {
            let _ = tell.send((ready.address, ready.app.clone()));
        });
        // Kept at once: whoever cleans up has to find it, even where this is not waited for.
        *self.server.lock() = Some((shutdown, tokio::spawn(serving)));
        let Ok((address, app)) = told.await else {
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

    /// Again until nothing ran: a verb that was under way when the server stopped may have started
    /// something after the first look.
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

    /// Ends the server, the engines and the gateway, and deletes the data directory.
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
        if self.made {
            std::fs::remove_dir_all(&self.dir)?;
        } else {
            for entry in std::fs::read_dir(&self.dir)? {
                let path = entry?.path();
                if path.is_dir() {
                    std::fs::remove_dir_all(path)?
                } else {
                    std::fs::remove_file(path)?
                }
            }
        }
        Ok(())
    }
}

/// Ctrl-C, a polite kill, or the terminal going away.
pub(crate) async fn told_to_stop() {
    let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
    let mut signals: Vec<_> = kinds.into_iter().filter_map(|k| signal(k).ok()).collect();
    let waits = signals.iter_mut().map(|s| Box::pin(s.recv()));
    futures::future::select_all(waits).await;
}
