//! Which keys have changed at the source.
//!
//! Reports come by `CLIENT TRACKING`, which needs no setting at the source. They do not say in
//! which database a key is, and they leave out what consumer groups and `SWAPDB` do.

use super::login;
use crate::{connect::Session, info::Info, values::Key};
use mainstay_drivers::{Result, migration::SourceDatabase};
use parking_lot::Mutex;
use redis::{PushInfo, PushKind, Value, cmd};
use std::{collections::HashSet, convert::Infallible, sync::Arc};

#[derive(Default)]
pub(super) struct ChangedKeys {
    pub keys: HashSet<Key>,
    /// A database was emptied, or two were swapped.
    pub is_everything: bool,
}

impl ChangedKeys {
    fn note(&mut self, report: PushInfo) {
        match (report.kind, report.data.into_iter().next()) {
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

/// A session at the source that hears of every change.
pub(super) struct Tracking {
    session: Session,
    changes: Arc<Mutex<ChangedKeys>>,
    swaps: u64,
}

impl Tracking {
    pub async fn open(source: &SourceDatabase) -> Result<Tracking> {
        let changes = Arc::new(Mutex::new(ChangedKeys::default()));
        let heard = changes.clone();
        let hear = move |report| {
            heard.lock().note(report);
            Ok::<_, Infallible>(())
        };
        let mut session = login::listening(source, hear).await?;
        session
            .ask::<()>("asking for changes", cmd("CLIENT").arg("TRACKING").arg("ON").arg("BCAST"))
            .await?;
        Ok(Tracking { swaps: swaps(&mut session).await?, session, changes })
    }

    /// Lends all changes up to now that nobody has taken. The server sends reports after the
    /// answers of the same moment, hence the second question.
    pub async fn changes<T>(&mut self, with: impl FnOnce(&mut ChangedKeys) -> T) -> Result<T> {
        self.session.ask::<()>("asking for changes", &cmd("PING")).await?;
        let swaps = swaps(&mut self.session).await?;
        let mut changes = self.changes.lock();
        changes.is_everything |= std::mem::replace(&mut self.swaps, swaps) != swaps;
        Ok(with(&mut changes))
    }
}

async fn swaps(session: &mut Session) -> Result<u64> {
    let text: String = session.ask("asking for changes", cmd("INFO").arg("commandstats")).await?;
    Ok(Info::parse(&text).calls("swapdb"))
}
