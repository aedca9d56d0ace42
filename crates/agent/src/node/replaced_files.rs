//! Adds to a probe which of a server's files were replaced since it started.

use crate::{node::registry::instance_id, text::clean};
use mainstay_drivers::engine::Node;
use parking_lot::Mutex;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(30);
/// A server that is short of memory can keep the kernel from answering, which must not delay the
/// probe.
const TIMEOUT: Duration = Duration::from_millis(250);
const MAX_FILES: usize = 3;

/// The last result for one server process, and the time of that check.
#[derive(Default)]
pub(super) struct ReplacedFiles(Mutex<Option<(Instant, Vec<String>)>>);

impl ReplacedFiles {
    /// Returns the replaced files, and checks again if that is due. A check that fails keeps the
    /// last result.
    pub(super) async fn latest(&self, node: &Node) -> Vec<String> {
        let cached = self.0.lock().clone();
        let before = match cached {
            Some((checked_at, files)) if checked_at.elapsed() < INTERVAL => return files,
            Some((_, files)) => files,
            None => vec![],
        };
        let instance = instance_id(&node.plan.id);
        let files =
            match tokio::time::timeout(TIMEOUT, node.runtime.replaced_files(&instance)).await {
                Ok(Ok(files)) => files.iter().take(MAX_FILES).map(|file| clean(file)).collect(),
                _ => before,
            };
        *self.0.lock() = Some((Instant::now(), files.clone()));
        files
    }
}
