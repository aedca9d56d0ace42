//! The routes on disk.
//!
//! Written before a route is put in force, so that what a restarted gateway serves is never
//! older than what clients have already seen: an old allow-list or an old primary coming back
//! would be worse than a `set` that fails because the disk is full.

use super::policy::validate;
use crate::system::files::{private_parent, write_atomically};
use mainstay_model::{ClusterId, Error, Result, route::ClusterRoute};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    time::SystemTime,
};

const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Document {
    version: u32,
    routes: Vec<ClusterRoute>,
}

pub(crate) struct SavedRoutes {
    /// `None` in a gateway that was replaced: the file is that of the serving one.
    path: Option<PathBuf>,
    routes: BTreeMap<ClusterId, ClusterRoute>,
}

impl SavedRoutes {
    /// Reads what is there. A file that cannot be understood is kept aside for a person to look
    /// at; the agent tells the routes anew.
    pub(crate) fn load(path: &Path) -> Result<(Self, Vec<ClusterRoute>)> {
        private_parent(path)?;
        let routes = match fs::read(path) {
            Ok(bytes) => parse(&bytes).or_else(|why| set_aside(path, &why).map(|()| vec![]))?,
            Err(e) if e.kind() == ErrorKind::NotFound => vec![],
            Err(e) => {
                return Err(Error::from(e).context(format!(
                    "the gateway's state file {} cannot be read",
                    path.display()
                )));
            }
        };
        let by_id = routes.iter().map(|r| (r.cluster.clone(), r.clone())).collect();
        Ok((SavedRoutes { path: Some(path.into()), routes: by_id }, routes))
    }

    /// For a gateway that gets its routes from the one that it replaces.
    pub(crate) fn empty(path: &Path) -> Self {
        SavedRoutes { path: Some(path.into()), routes: BTreeMap::new() }
    }

    /// The former gateway has written these.
    pub(crate) fn inherit(&mut self, routes: &[ClusterRoute]) {
        self.routes = routes.iter().map(|route| (route.cluster.clone(), route.clone())).collect();
    }

    pub(crate) fn stop_writing(&mut self) {
        self.path = None;
    }

    /// Durable when it returns; on failure the file and this copy are as before.
    pub(crate) async fn put(&mut self, route: &ClusterRoute) -> Result<()> {
        let mut routes = self.routes.clone();
        routes.insert(route.cluster.clone(), route.clone());
        self.replace(routes).await
    }

    pub(crate) async fn remove(&mut self, cluster: &ClusterId) -> Result<()> {
        let mut routes = self.routes.clone();
        routes.remove(cluster);
        self.replace(routes).await
    }

    async fn replace(&mut self, routes: BTreeMap<ClusterId, ClusterRoute>) -> Result<()> {
        let Some(file) = self.path.clone() else { return Ok(()) };
        let document = Document { version: VERSION, routes: routes.values().cloned().collect() };
        let bytes = serde_json::to_vec_pretty(&document).map_err(Error::internal)?;
        let path = file.clone();
        tokio::task::spawn_blocking(move || write_atomically(&path, &bytes))
            .await
            .map_err(Error::internal)?
            .map_err(|e| {
                Error::from(e).context(format!(
                    "the gateway's state file {} cannot be written",
                    file.display()
                ))
            })?;
        self.routes = routes;
        Ok(())
    }
}

/// The routes that a gateway serves after its start. A file that cannot be read has none, and is
/// left to the gateway.
pub fn saved_routes(path: &Path) -> Vec<ClusterRoute> {
    fs::read(path).ok().and_then(|bytes| parse(&bytes).ok()).unwrap_or_default()
}

fn parse(bytes: &[u8]) -> Result<Vec<ClusterRoute>, String> {
    let document: Document = serde_json::from_slice(bytes).map_err(|e| e.to_string())?;
    if document.version != VERSION {
        return Err(format!(
            "its version is {}, but this gateway reads {VERSION}",
            document.version
        ));
    }
    document.routes.iter().try_for_each(validate).map_err(|e| e.message)?;
    Ok(document.routes)
}

fn set_aside(path: &Path, why: &str) -> Result<()> {
    let seconds =
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |d| d.as_secs());
    let mut aside = path.as_os_str().to_owned();
    aside.push(format!(".unreadable-{seconds}"));
    tracing::error!(
        "the gateway's state file {} is not usable ({why}); it was moved to {}, and no connections are forwarded until the agent sends \
         the routes again",
        path.display(),
        Path::new(&aside).display()
    );
    fs::rename(path, &aside)
        .map_err(|e| Error::from(e).context("the unusable state file cannot be moved away"))
}
