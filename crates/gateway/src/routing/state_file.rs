//! The routes on disk.
//!
//! A route is saved before it is applied, so a restarted gateway never serves an older one than
//! clients have seen. The return of an old allow-list or an old primary would be worse than a `set`
//! that fails because the disk is full.

use super::policy::validate;
use crate::system::files::{create_private_parent, write_atomically};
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
    /// This is `None` in a replaced gateway, because the file then belongs to the serving one.
    path: Option<PathBuf>,
    routes: BTreeMap<ClusterId, ClusterRoute>,
}

impl SavedRoutes {
    /// Reads the file. An unusable file is renamed for inspection, and the agent sends the routes
    /// again.
    pub(crate) fn load(path: &Path) -> Result<(Self, Vec<ClusterRoute>)> {
        create_private_parent(path)?;
        let routes = match fs::read(path) {
            Ok(bytes) => {
                parse(&bytes).or_else(|reason| set_aside(path, &reason).map(|()| vec![]))?
            }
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

    /// Starts without routes, for a gateway that inherits them from the one that it replaces.
    pub(crate) fn empty(path: &Path) -> Self {
        SavedRoutes { path: Some(path.into()), routes: BTreeMap::new() }
    }

    /// Takes the routes that the replaced gateway has already saved.
    pub(crate) fn inherit(&mut self, routes: &[ClusterRoute]) {
        self.routes = routes.iter().map(|route| (route.cluster.clone(), route.clone())).collect();
    }

    pub(crate) fn stop_writing(&mut self) {
        self.path = None;
    }

    /// Saves the route durably. After a failure, the file and this copy are unchanged.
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

/// Returns the routes that a gateway serves after its start. An unreadable file yields none, and is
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

fn set_aside(path: &Path, reason: &str) -> Result<()> {
    let seconds =
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |d| d.as_secs());
    let mut aside = path.as_os_str().to_owned();
    aside.push(format!(".unreadable-{seconds}"));
    tracing::error!(
        "the gateway's state file {} is not usable ({reason}); it was moved to {}, and no connections are forwarded until the agent sends \
         the routes again",
        path.display(),
        Path::new(&aside).display()
    );
    fs::rename(path, &aside)
        .map_err(|e| Error::from(e).context("the unusable state file cannot be moved away"))
}
