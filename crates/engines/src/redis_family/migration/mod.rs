//! Migration from a Redis or Valkey server that runs elsewhere, or from a snapshot file.
//!
//! Keys are read with `DUMP` and written with `RESTORE`, so the cluster stays a primary with its replicas and runs no
//! command of the source. The source becomes read-only by demanding more replicas than it has.

mod check;
mod copy;
mod file;
mod login;

use super::{
    RedisFamily,
    connect::{Session, admin},
};
use crate::migrating::{cancellable, source_changed};
use async_trait::async_trait;
use copy::Copy;
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{Arrived, Live, Migration, Source, Survey},
    progress::Progress,
};
use mainstay_model::Error;
use redis::cmd;
use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

const DEMANDED: &str = "min-replicas-to-write";
const TOO_MANY: &str = "100000";
/// How long one question about the lag works on it.
const ROUND: Duration = Duration::from_secs(15);

/// The copies that follow a source, by the name of their migration. After a restart of Mainstay, a copy begins anew.
static FOLLOWING: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<Option<Copy>>>>> = Mutex::new(BTreeMap::new());

#[async_trait]
impl Migration for RedisFamily {
    async fn check(&self, node: &Node, source: Option<&Source>) -> Result<Survey> {
        check::check(node, source).await
    }

    async fn stop_writes(&self, _node: &Node, source: &Source) -> Result<String> {
        demand(&mut login::session(source).await?, TOO_MANY).await.map(|()| String::new())
    }

    async fn allow_writes(&self, node: &Node, source: &Source, before: Option<&str>) -> Result<()> {
        let by_hand = self.to_allow_writes(node, source, before);
        let allowed = async { demand(&mut login::session(source).await?, before.unwrap_or("0")).await };
        allowed.await.map_err(|e| e.context(format!("the source is still read-only; to allow writes there, run: {by_hand}")))
    }

    fn to_allow_writes(&self, _node: &Node, _source: &Source, before: Option<&str>) -> String {
        format!("CONFIG SET {DEMANDED} {}", before.unwrap_or("0"))
    }

    async fn copy(&self, node: &Node, source: &Source, progress: &Progress) -> Result<Vec<String>> {
        let copying = async { copy::once(login::session(source).await?, node, progress).await };
        cancellable(progress, "copying the keys", copying).await.map(|()| vec![])
    }

    async fn load(&self, node: &Node, dump: &Path, progress: &Progress) -> Result<Vec<String>> {
        let loaded = cancellable(progress, "loading the dump", file::load(self.flavour, node, dump, progress)).await;
        file::remove(node).await?;
        loaded.map(|()| vec![])
    }

    async fn count(&self, _node: &Node) -> Result<Arrived> {
        Ok(Arrived::default())
    }

    async fn empty(&self, node: &Node) -> Result<()> {
        file::remove(node).await?;
        copy::empty(node).await.map(drop)
    }

    async fn compare(&self, node: &Node, source: &Source, _mark: &str, _quickly: bool) -> Result<Arrived> {
        let mut from = login::session(source).await?;
        if setting(&mut from, DEMANDED).await? != TOO_MANY {
            return Err(source_changed());
        }
        copy::compare(&mut from, &mut admin(node).await?).await?;
        Ok(Arrived::default())
    }

    fn live(&self) -> Option<&dyn Live> {
        Some(self)
    }
}

#[async_trait]
impl Live for RedisFamily {
    async fn follow(&self, node: &Node, source: &Source, name: &str, _before: Option<&str>, progress: &Progress) -> Result<Vec<String>> {
        let copying = with_copy(node, source, name, async |copy| copy.catch_up(None, progress).await);
        cancellable(progress, "copying the keys", copying).await.map(|_| vec![])
    }

    async fn lag(&self, node: &Node, source: &Source, name: &str) -> Result<u64> {
        with_copy(node, source, name, async |copy| copy.catch_up(Some(ROUND), &Progress::default()).await).await
    }

    async fn verify(
        &self,
        _node: &Node,
        _source: &Source,
        _name: &str,
        _progress: &Progress,
    ) -> Result<mainstay_drivers::migration::Verified> {
        Ok(Default::default())
    }

    async fn hand_over(&self, node: &Node, source: &Source, name: &str, _verified: &str) -> Result<String> {
        let mark = self.stop_writes(node, source).await?;
        with_copy(node, source, name, async |copy| copy.finish().await).await.map(|()| mark)
    }

    async fn detach(&self, _node: &Node, name: &str) -> Result<()> {
        FOLLOWING.lock().unwrap_or_else(PoisonError::into_inner).remove(name);
        Ok(())
    }

    /// The source forgets whom it tells of changes when the connection ends.
    async fn clean(&self, _node: &Node, _source: &Source, _name: &str, _before: Option<&str>) -> Result<()> {
        Ok(())
    }
}

/// A copy that failed or was interrupted may have missed changes, so it is not used again.
async fn with_copy<T>(node: &Node, source: &Source, name: &str, work: impl AsyncFnOnce(&mut Copy) -> Result<T>) -> Result<T> {
    let place = FOLLOWING.lock().unwrap_or_else(PoisonError::into_inner).entry(name.into()).or_default().clone();
    let mut place = place.lock().await;
    let mut copy = match place.take() {
        Some(copy) => copy,
        None => Copy::following(source, node).await?,
    };
    let done = work(&mut copy).await?;
    *place = Some(copy);
    Ok(done)
}

async fn demand(session: &mut Session, replicas: &str) -> Result<()> {
    session.ask(&format!("setting {DEMANDED}"), cmd("CONFIG").arg("SET").arg(DEMANDED).arg(replicas)).await
}

async fn setting(session: &mut Session, name: &str) -> Result<String> {
    let mut found: BTreeMap<String, String> = session.ask(&format!("reading {name}"), cmd("CONFIG").arg("GET").arg(name)).await?;
    found.remove(name).ok_or_else(|| Error::failed("source_refused", format!("the server does not have the setting {name}")))
}
