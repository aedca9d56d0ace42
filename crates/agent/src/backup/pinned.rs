//! Records in a backup which builds ran its server. Engines know nothing of builds.

use mainstay_drivers::storage::{Entry, Keeper, Source};
use mainstay_model::{Result, backup::Facts, build};
use std::sync::Arc;

struct Pinned {
    source: Box<dyn Source>,
    builds: Vec<String>,
}

/// `version` is that of the node.
pub(crate) fn with_builds(source: Box<dyn Source>, version: &str) -> Box<dyn Source> {
    Box::new(Pinned { source, builds: build::ids(version).into_iter().map(String::from).collect() })
}

impl Source for Pinned {
    fn next(&mut self) -> Option<Result<Entry>> {
        self.source.next()
    }
    fn finish(&mut self) -> Result<Facts> {
        Ok(Facts { builds: self.builds.clone(), ..self.source.finish()? })
    }
    fn expected_bytes(&self) -> Option<u64> {
        self.source.expected_bytes()
    }
    fn offer(&mut self, keeper: Arc<dyn Keeper>) {
        self.source.offer(keeper);
    }
    fn base(&self) -> Option<&str> {
        self.source.base()
    }
}
