//! Implements `Migrator` and `LiveMigration` with the modules beside this one.

use super::{
    DEMANDED, check,
    copy::{self, Copy},
    demand, file,
    left_out::left_out,
    login, setting,
    to_dragonfly::{self, PAUSED, UNPAUSE, persist},
    verify::{Pass, compare_counts, refuse_evictions},
};
use crate::{
    RedisFamily,
    connect::{Session, admin, admin_within},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{
        AllowSourceWrites, LiveMigration, LiveVerification, MigratedData, MigrationPreflight,
        Migrator, SourceDatabase,
    },
    progress::Progress,
};
use mainstay_engine_support::migrating::{cancellable, source_changed};
use mainstay_model::Error;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

const TOO_MANY: &str = "100000";

/// How long one question about the lag works on it.
const ROUND: Duration = Duration::from_secs(15);

/// With more keys changed since, a comparison is out of date.
const MOST_UNVERIFIED: usize = 1_000_000;

/// The copies that follow a source, by the name of their migration. After a restart of Mainstay, a
/// copy begins anew.
static FOLLOWING: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<Option<Copy>>>>> =
    Mutex::new(BTreeMap::new());

/// From the moment when the source stopped taking writes.
#[derive(Default, Serialize, Deserialize)]
struct WriteStopMark {
    evicted: Option<u64>,
    /// What the cutover could not compare.
    notes: Vec<String>,
}

impl WriteStopMark {
    async fn stop_writes(node: &Node, source: &mut Session) -> Result<WriteStopMark> {
        if to_dragonfly::is_source(node, source).await? {
            to_dragonfly::pause(source).await?;
        } else {
            demand(source, TOO_MANY).await?;
        }
        Ok(WriteStopMark { evicted: source.info().await?.number("evicted_keys"), notes: vec![] })
    }

    fn text(&self) -> Result<String> {
        serde_json::to_string(self).map_err(Error::internal)
    }
}

#[async_trait]
impl Migrator for RedisFamily {
    async fn check(
        &self,
        node: &Node,
        source: Option<&SourceDatabase>,
    ) -> Result<MigrationPreflight> {
        check::check(node, source).await
    }

    async fn stop_writes(&self, node: &Node, source: &SourceDatabase) -> Result<String> {
        WriteStopMark::stop_writes(node, &mut login::session(source).await?).await?.text()
    }

    async fn copy(
        &self,
        node: &Node,
        source: &SourceDatabase,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        let mut copy = Copy::between(login::session(source).await?, node).await?;
        cancellable(progress, "copying the keys", copy.once(progress)).await?;
        refuse_evictions(&copy.to.session.info().await?)?;
        persist(node, progress).await.map(|()| vec![])
    }

    async fn load_dump(
        &self,
        node: &Node,
        dump: &Path,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        let loaded = cancellable(
            progress,
            "loading the dump",
            file::load(self.flavour, node, dump, progress),
        )
        .await;
        file::remove(node).await?;
        let notes = loaded?;
        persist(node, progress).await.map(|()| notes)
    }

    async fn count_target(&self, node: &Node) -> Result<MigratedData> {
        arrived(&mut admin(node).await?, vec![]).await
    }

    async fn clear_target(&self, node: &Node) -> Result<()> {
        file::remove(node).await?;
        copy::flush(&mut admin_within(node, login::ANSWER).await?).await?;
        persist(node, &Progress::default()).await
    }

    async fn compare(
        &self,
        node: &Node,
        source: &SourceDatabase,
        mark: &str,
        quickly: bool,
    ) -> Result<MigratedData> {
        let mut from = login::session(source).await?;
        let is_read_only = if to_dragonfly::is_source(node, &mut from).await? {
            to_dragonfly::is_paused(source).await?
        } else {
            setting(&mut from, DEMANDED).await? == TOO_MANY
        };
        if !is_read_only {
            return Err(source_changed());
        }
        // A migration that an older version began has no mark.
        let WriteStopMark { evicted, mut notes } = serde_json::from_str(mark).unwrap_or_default();
        let mut copy = Copy::between(from, node).await?;
        if !quickly {
            let mut pass = Pass::since(evicted);
            copy.compare_all(&mut pass, &Progress::default()).await?;
            notes = pass.notes();
            notes.extend(
                left_out(&mut copy.from.session, &mut copy.to.session, &source.user).await?,
            );
        }
        compare_counts(&copy.from.session.info().await?, &copy.to.session.info().await?, evicted)?;
        arrived(&mut copy.to.session, notes).await
    }

    fn live(&self) -> Option<&dyn LiveMigration> {
        Some(self)
    }
}

#[async_trait]
impl AllowSourceWrites for RedisFamily {
    async fn allow_writes(
        &self,
        node: &Node,
        source: &SourceDatabase,
        before: Option<&str>,
    ) -> Result<()> {
        let by_hand = self.allow_writes_command(node, source, before);
        let allowed = async {
            let mut from = login::session(source).await?;
            if before == Some(PAUSED) {
                to_dragonfly::unpause(&mut from).await
            } else {
                demand(&mut from, before.unwrap_or("0")).await
            }
        };
        allowed.await.map_err(|e| {
            e.context(format!(
                "the source is still read-only; to allow writes there, run: {by_hand}"
            ))
        })
    }

    fn allow_writes_command(
        &self,
        _node: &Node,
        _source: &SourceDatabase,
        before: Option<&str>,
    ) -> String {
        if before == Some(PAUSED) {
            return UNPAUSE.into();
        }
        format!("CONFIG SET {DEMANDED} {}", before.unwrap_or("0"))
    }
}

#[async_trait]
impl LiveMigration for RedisFamily {
    async fn follow(
        &self,
        node: &Node,
        source: &SourceDatabase,
        name: &str,
        _before: Option<&str>,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        let copying =
            with_copy(node, source, name, async |copy| copy.catch_up(None, progress).await);
        cancellable(progress, "copying the keys", copying).await.map(|_| vec![])
    }

    async fn lag(&self, node: &Node, source: &SourceDatabase, name: &str) -> Result<u64> {
        let catching_up = with_copy(node, source, name, async |copy| {
            copy.unverified.take_if(|unverified| unverified.len() > MOST_UNVERIFIED);
            copy.catch_up(Some(ROUND), &Progress::default()).await
        });
        catching_up.await
    }

    async fn verify(
        &self,
        node: &Node,
        source: &SourceDatabase,
        name: &str,
        progress: &Progress,
    ) -> Result<LiveVerification> {
        let verifying = with_copy(node, source, name, async |copy| {
            let mut notes = copy.verify(progress).await?;
            notes.extend(
                left_out(&mut copy.from.session, &mut copy.to.session, &source.user).await?,
            );
            arrived(&mut copy.to.session, notes).await
        });
        Ok(LiveVerification { arrived: verifying.await?, mark: String::new() })
    }

    /// The copy itself knows what was compared.
    async fn cut_over(
        &self,
        node: &Node,
        source: &SourceDatabase,
        name: &str,
        _verified: &str,
    ) -> Result<String> {
        let handing_over = with_copy(node, source, name, async |copy| {
            let progress = Progress::default();
            copy.catch_up(None, &progress).await?;
            if copy.unverified.is_none() {
                copy.verify(&progress).await?;
            }
            let mark = WriteStopMark::stop_writes(node, &mut copy.from.session).await?;
            WriteStopMark { notes: copy.finish().await?, ..mark }.text()
        });
        handing_over.await
    }

    async fn detach(&self, _node: &Node, name: &str) -> Result<()> {
        FOLLOWING.lock().remove(name);
        Ok(())
    }

    /// The source forgets whom it tells of changes when the connection ends. This is the first step
    /// after the cutover, so a snapshot here does not lengthen the pause.
    async fn clean_up_source(
        &self,
        node: &Node,
        _source: &SourceDatabase,
        _name: &str,
        _before: Option<&str>,
    ) -> Result<()> {
        persist(node, &Progress::default()).await
    }
}

/// A copy that failed or was interrupted may have missed changes, so it is not used again.
async fn with_copy<T>(
    node: &Node,
    source: &SourceDatabase,
    name: &str,
    work: impl AsyncFnOnce(&mut Copy) -> Result<T>,
) -> Result<T> {
    let place = FOLLOWING.lock().entry(name.into()).or_default().clone();
    let mut place = place.lock().await;
    let mut copy = match place.take() {
        Some(copy) => copy,
        None => Copy::following(source, node).await?,
    };
    let done = work(&mut copy).await?;
    *place = Some(copy);
    Ok(done)
}

async fn arrived(cluster: &mut Session, notes: Vec<String>) -> Result<MigratedData> {
    Ok(MigratedData { tables: 0, rows: Some(cluster.info().await?.keys()), notes })
}
