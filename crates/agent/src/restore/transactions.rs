//! Keeps the transaction that inserts a backup's missing rows open until a second call commits it.
//! In between, the operation records what was inserted, and can still be refused or cancelled.

use mainstay_drivers::extract::OpenTransaction;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep_until};

/// How long a transaction waits for its commit. Clients may wait for its locks meanwhile.
const MAX_WAIT: Duration = Duration::from_secs(30);

struct Waiting {
    transaction: Box<dyn OpenTransaction>,
    until: Instant,
}

#[derive(Default)]
pub(crate) struct OpenTransactions(Arc<Mutex<BTreeMap<String, Waiting>>>);

impl OpenTransactions {
    /// Keeps the transaction, and rolls it back unless it is taken in time.
    pub fn keep(&self, key: String, transaction: Box<dyn OpenTransaction>) {
        let until = Instant::now() + MAX_WAIT;
        self.0.lock().insert(key, Waiting { transaction, until });
        let all = Arc::downgrade(&self.0);
        tokio::spawn(async move {
            sleep_until(until).await;
            if let Some(all) = all.upgrade() {
                all.lock().retain(|_, waiting| waiting.until > until);
            }
        });
    }

    pub fn take(&self, key: &str) -> Option<Box<dyn OpenTransaction>> {
        self.0.lock().remove(key).map(|waiting| waiting.transaction)
    }
}
