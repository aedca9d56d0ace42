//! Stores the highest generation that has made a backup. A control plane that knows only lower ones
//! has lost the records of backups.
//!
//! The generation is not stored in a node's record, because writing that record needs the node's
//! lock.
//!
//! A generation is a number that the control plane sends with each call, and that grows with each
//! operation. It lets the agent recognize outdated calls.

use crate::host::files::{blocking, read_json, write_json};
use std::path::PathBuf;
use tokio::sync::Mutex;

pub(crate) struct LastGeneration {
    file: PathBuf,
    value: Mutex<i64>,
}

impl LastGeneration {
    pub async fn open(file: PathBuf) -> LastGeneration {
        let saved = read_json(&file).ok().flatten();
        let last = LastGeneration { file, value: Mutex::new(saved.unwrap_or_default()) };
        if saved.is_none() {
            last.raise(0).await;
        }
        last
    }

    pub async fn get(&self) -> i64 {
        *self.value.lock().await
    }

    /// Saves `generation` if it is the highest. An error is only logged, as backups are made even
    /// if this disk is full.
    pub async fn raise(&self, generation: i64) {
        let mut value = self.value.lock().await;
        *value = generation.max(*value);
        let file = self.file.clone();
        let highest = *value;
        if let Err(e) = blocking(move || write_json(&file, &highest)).await {
            tracing::warn!("the agent cannot record its last backup: {e}");
        }
    }
}
