//! Pauses and resumes exporting. The pause must end even if Mainstay crashes, because the brokers
//! delete none of their log meanwhile.
//!
//! A marker file is written before the pause, and deleted after Camunda has confirmed the resume. A
//! running backup holds a file lock, which the kernel releases if the process dies. If the marker
//! exists and nobody holds the lock, the probe reports a problem.

use super::components::management_api;
use mainstay_drivers::{Result, attached::URL_SETTING, engine::Node, files};
use mainstay_engine_support::{private_file, remove_file};
use mainstay_model::{Error, ErrorCode};
use reqwest::Method;
use std::{
    fs::{File, TryLockError},
    path::PathBuf,
};

fn marker_path(node: &Node) -> PathBuf {
    node.paths.data.join("exporting-paused")
}

/// Whether an interrupted backup may have left exporting paused.
pub(super) fn is_left_paused(node: &Node) -> Result<bool> {
    Ok(files::exists(marker_path(node)) && ExportLock::try_acquire(node)?.is_some())
}

/// The file lock whose holder may pause and resume exporting.
pub(super) struct ExportLock {
    _locked: File,
}

impl ExportLock {
    /// Takes the lock, or returns `None` if it is held already.
    pub fn try_acquire(node: &Node) -> Result<Option<ExportLock>> {
        let file = files::open(&node.paths.data)?;
        match file.try_lock() {
            Ok(()) => Ok(Some(ExportLock { _locked: file })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(e)) => Err(e.into()),
        }
    }

    /// Soft-pauses exporting: records are still exported, but their position is not acknowledged.
    pub async fn pause(&self, node: &Node) -> Result<()> {
        node.put_files(vec![private_file(marker_path(node), "")]).await?;
        call_exporting(node, "pausing exporting", "pause?soft=true").await
    }

    /// Resumes exporting, but only if Mainstay paused it.
    pub async fn resume(&self, node: &Node) -> Result<()> {
        if files::exists(marker_path(node)) {
            call_exporting(node, "resuming exporting", "resume").await?;
        }
        remove_file(&marker_path(node)).await
    }
}

/// Calls the exporting endpoint. The HTTP status is 200 even for a failure, and the body has the
/// real status.
async fn call_exporting(node: &Node, action: &str, verb: &str) -> Result<()> {
    let zeebe = management_api(node, "Zeebe", URL_SETTING);
    let response = zeebe.fetch(Method::POST, &format!("/actuator/exporting/{verb}"), None).await?;
    match response.status.as_u16() {
        204 => Ok(()),
        200 if response.body["status"] == 204 => Ok(()),
        200 => {
            let reason: String = response.body["body"]["message"]
                .as_str()
                .unwrap_or("its log may say why")
                .chars()
                .take(300)
                .collect();
            Err(Error::failed(
                ErrorCode::EngineRefused,
                format!("{} refused while Mainstay was {action}: {reason}", zeebe.name),
            ))
        }
        _ => Err(zeebe.refusal_error(action, &response)),
    }
}
