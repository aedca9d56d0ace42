//! The last reading of each cluster's topics, queues or indices, so that a scrape of `/metrics`
//! waits for no engine.

use mainstay_model::{Time, objects::ClusterObjects};
use std::sync::Arc;

/// An older reading is no longer shown. It leaves time for two readings that reach their timeout.
const MAX_AGE_SECONDS: f64 = 60.0;

/// One attempt to read the topics, queues or indices of a cluster.
#[derive(Debug, Clone)]
pub struct ObjectReading {
    pub(crate) started_at: Time,
    /// It is `None` if the attempt failed.
    pub(crate) found: Option<Arc<ClusterObjects>>,
}

impl ObjectReading {
    /// Returns the objects, unless the attempt failed or is too old.
    pub fn current(&self, now: Time) -> Option<&ClusterObjects> {
        let age = now.seconds_since(self.started_at);
        self.found.as_deref().filter(|_| age.abs() <= MAX_AGE_SECONDS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::objects::ObjectKind;

    #[test]
    fn an_old_reading_is_dropped() {
        let started_at = Time::default();
        let found = Some(Arc::new(ClusterObjects::new(ObjectKind::Queues)));
        let reading = ObjectReading { started_at, found };
        assert!(reading.current(started_at.plus_seconds(60)).is_some());
        assert!(reading.current(started_at.plus_seconds(61)).is_none());
    }
}
