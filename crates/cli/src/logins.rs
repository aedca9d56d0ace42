//! The sessions that `mainstay login` has stored: one for each server, the newest first.

use crate::data_dir::write_secret;
use mainstay_model::{Error, Result, Secret};
use serde::{Deserialize, Serialize};
use std::{
    fs::DirBuilder,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Login {
    /// The server's URL, without a trailing slash.
    pub server: String,
    pub token: Secret,
    /// The file with the certificates that were trusted at the login.
    #[serde(default)]
    pub ca: Option<PathBuf>,
}

pub fn read(file: &Path) -> Result<Vec<Login>> {
    let bytes = match std::fs::read(file) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(vec![]),
        Err(e) => return Err(Error::from(e).context(file.display())),
    };
    // The parser's message could quote a token.
    let damaged = |_| {
        Error::invalid(
            "logins",
            format!("cannot read {}; delete it and run `mainstay login` again", file.display()),
        )
    };
    serde_json::from_slice(&bytes).map_err(damaged)
}

/// Stores the login for a server, or deletes it if `new` is `None`. Returns the previous login.
pub fn replace(file: &Path, server: &str, new: Option<Login>) -> Result<Option<Login>> {
    let (old, others): (Vec<Login>, Vec<Login>) =
        read(file)?.into_iter().partition(|login| login.server == server);
    let logins: Vec<Login> = new.into_iter().chain(others).collect();
    write(file, &logins).map_err(|e| e.context(file.display()))?;
    Ok(old.into_iter().next())
}

fn write(file: &Path, logins: &[Login]) -> Result<()> {
    if let Some(dir) = file.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    }
    write_secret(file, &serde_json::to_vec_pretty(logins).map_err(Error::internal)?)
}
