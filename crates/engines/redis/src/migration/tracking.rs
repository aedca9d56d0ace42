//! Tracks which keys have changed at the source.
//!
//! `CLIENT TRACKING` sends invalidation messages, and needs no setting at the source. The messages
//! do not name a key's database, and none are sent for consumer groups or `SWAPDB`.

use super::login;
use crate::{connect::Session, info::Info, values::Key};
use mainstay_drivers::{Result, migration::SourceDatabase};
use parking_lot::Mutex;
use redis::{PushInfo, PushKind, Value, cmd};
use std::{collections::HashSet, convert::Infallible, sync::Arc};

#[derive(Default)]
pub(super) struct ChangedKeys {
    pub keys: HashSet<Key>,
    /// Whether all keys may have changed, because a database was flushed or two were swapped.
    pub is_everything: bool,
}

impl ChangedKeys {
    fn record(&mut self, message: PushInfo) {
        match (message.kind, message.data.into_iter().next()) {
            (PushKind::Invalidate, Some(Value::Array(keys))) => {
                self.keys.extend(keys.into_iter().filter_map(|key| {
                    if let Value::BulkString(key) = key { Some(key) } else { None }
                }));
            }
            (PushKind::Invalidate, _) => self.is_everything = true,
            _ => {}
        }
    }
}

/// A session at the source that receives an invalidation message for every changed key.
pub(super) struct Tracking {
    session: Session,
    changes: Arc<Mutex<ChangedKeys>>,
    swap_count: u64,
}

impl Tracking {
    pub async fn open(source: &SourceDatabase) -> Result<Tracking> {
        let changes = Arc::new(Mutex::new(ChangedKeys::default()));
        let received = changes.clone();
        let on_push = move |message| {
            received.lock().record(message);
            Ok::<_, Infallible>(())
        };
        let mut session = login::session_with_push(source, on_push).await?;
        session
            .query::<()>("asking for changes", cmd("CLIENT").arg("TRACKING").arg("ON").arg("BCAST"))
            .await?;
        Ok(Tracking { swap_count: count_swaps(&mut session).await?, session, changes })
    }

    /// Passes all changes up to now that were not taken yet to `inspect`. The server sends
    /// invalidations after the replies of the same moment, so this makes two round trips.
    pub async fn changes<T>(&mut self, inspect: impl FnOnce(&mut ChangedKeys) -> T) -> Result<T> {
        self.session.query::<()>("asking for changes", &cmd("PING")).await?;
        let swap_count = count_swaps(&mut self.session).await?;
        let mut changes = self.changes.lock();
        changes.is_everything |= std::mem::replace(&mut self.swap_count, swap_count) != swap_count;
        Ok(inspect(&mut changes))
    }
}

async fn count_swaps(session: &mut Session) -> Result<u64> {
    let text: String = session.query("asking for changes", cmd("INFO").arg("commandstats")).await?;
    Ok(Info::parse(&text).calls("swapdb"))
}
