//! Pauses and resumes exporting. The pause must end even if Mainstay crashes, because the brokers
//! delete none of their log meanwhile.
//!
//! A marker file is written before the pause, and deleted after Camunda has confirmed the resume. A
//! running backup holds a file lock, which the kernel releases if the process dies. If the marker
//! exists and nobody holds the lock, the probe reports a problem.

use super::components::api;
use mainstay_drivers::{Result, attached::URL_SETTING, engine::Node, files};
use mainstay_engine_support::{private_file, remove_file};
use mainstay_model::{Error, ErrorCode};
use reqwest::Method;
use std::{
    fs::{File, TryLockError},
    path::PathBuf,
};

fn marker(node: &Node) -> PathBuf {
    node.paths.data.join("exporting-paused")
}

pub(super) fn is_left_paused(node: &Node) -> Result<bool> {
    Ok(files::exists(marker(node)) && ExportLock::take(node)?.is_some())
}

/// The right to pause and to resume.
pub(super) struct ExportLock {
    _locked: File,
}

impl ExportLock {
    /// `None` while another one has it.
    pub fn take(node: &Node) -> Result<Option<ExportLock>> {
        let file = files::open(&node.paths.data)?;
        match file.try_lock() {
            Ok(()) => Ok(Some(ExportLock { _locked: file })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(e)) => Err(e.into()),
        }
    }

    /// Records go on being exported; only their position is not confirmed.
    pub async fn pause(&self, node: &Node) -> Result<()> {
        node.put_files(vec![private_file(marker(node), "")]).await?;
        tell(node, "pausing exporting", "pause?soft=true").await
    }

    /// A pause that is not Mainstay's stays.
    pub async fn resume(&self, node: &Node) -> Result<()> {
        if files::exists(marker(node)) {
            tell(node, "resuming exporting", "resume").await?;
        }
        remove_file(&marker(node)).await
    }
}

/// The HTTP status is 200 also for a failure; the body has the real one.
async fn tell(node: &Node, doing: &str, verb: &str) -> Result<()> {
    let zeebe = api(node, "Zeebe", URL_SETTING);
    let answer = zeebe.fetch(Method::POST, &format!("/actuator/exporting/{verb}"), None).await?;
    match answer.status.as_u16() {
        204 => Ok(()),
        200 if answer.body["status"] == 204 => Ok(()),
        200 => {
            let why: String = answer.body["body"]["message"]
                .as_str()
                .unwrap_or("its log may say why")
                .chars()
                .take(300)
                .collect();
            Err(Error::failed(
                ErrorCode::EngineRefused,
                format!("{} refused while Mainstay was {doing}: {why}", zeebe.name),
            ))
        }
        _ => Err(zeebe.refused(doing, &answer)),
    }
}
