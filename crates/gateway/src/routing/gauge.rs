//! A gauge that counts live guards: dropping a guard decrements it.

use std::sync::Arc;

#[derive(Default)]
pub(crate) struct Gauge(Arc<()>);

/// A guard that counts in a [`Gauge`] until it is dropped.
pub(crate) type Counted = Arc<()>;

impl Gauge {
    pub(crate) fn enter(&self) -> Counted {
        self.0.clone()
    }

    pub(crate) fn value(&self) -> u64 {
        Arc::strong_count(&self.0) as u64 - 1
    }
}
