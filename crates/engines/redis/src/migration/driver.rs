//! Implements `Migrator` and `LiveMigration` with the modules beside this one.
//!
//! `source_state` comes from the preflight check and says how to allow writes at the source again:
//! it is the former `min-replicas-to-write`, or `PAUSED_STATE` for Dragonfly. A *mark* is a
//! [`WriteStopMark`] as JSON, which the caller stores between steps.

use super::{
    MIN_REPLICAS_SETTING, check,
    copy::{self, Copy},
    file,
    left_out::left_out_notes,
    login, read_setting, set_min_replicas,
    to_dragonfly::{self, PAUSED_STATE, UNPAUSE_COMMAND, save_if_dragonfly},
    verify::{ComparisonPass, compare_counts, require_no_evictions},
};
use crate::{
    RedisFamily,
    connect::{Session, admin_session, admin_session_with_timeout},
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
use mainstay_model::{Error, migration::MigrationCheck};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

/// A value of `min-replicas-to-write` that no source can meet, so that it refuses writes.
const TOO_MANY_REPLICAS: &str = "100000";

/// How long one request for the lag continues the first pass.
const CATCH_UP_TIME: Duration = Duration::from_secs(15);

/// A comparison is out of date when more keys than this have changed since.
const MAX_UNVERIFIED_KEYS: usize = 1_000_000;

/// The live copies, by the name of their migration. After a restart of Mainstay, a copy starts
/// over.
static LIVE_COPIES: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<Option<Copy>>>>> =
    Mutex::new(BTreeMap::new());

/// The state of the source at the moment when it stopped accepting writes.
#[derive(Default, Serialize, Deserialize)]
struct WriteStopMark {
    /// The source's `evicted_keys` at that moment. It continues to evict keys afterwards.
    evicted: Option<u64>,
    /// Notes on what the cutover could not compare.
    notes: Vec<String>,
}

impl WriteStopMark {
    async fn stop_writes(node: &Node, source: &mut Session) -> Result<WriteStopMark> {
        if to_dragonfly::is_dragonfly_source(node, source).await? {
            to_dragonfly::pause(source).await?;
        } else {
            set_min_replicas(source, TOO_MANY_REPLICAS).await?;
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
        let mut copy = Copy::connect(login::session(source).await?, node).await?;
        cancellable(progress, "copying the keys", copy.copy_once(progress)).await?;
        require_no_evictions(&copy.target.session.info().await?)?;
        save_if_dragonfly(node, progress).await.map(|()| vec![])
    }

    async fn check_dump(&self, _: &Node, dump: &Path) -> Result<Vec<MigrationCheck>> {
        let dump = dump.to_owned();
        tokio::task::spawn_blocking(move || file::check_kind(&dump))
            .await
            .map_err(Error::internal)?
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
        file::remove_reader(node).await?;
        let notes = loaded?;
        save_if_dragonfly(node, progress).await.map(|()| notes)
    }

    async fn count_target(&self, node: &Node) -> Result<MigratedData> {
        count_migrated(&mut admin_session(node).await?, vec![]).await
    }

    async fn clear_target(&self, node: &Node) -> Result<()> {
        file::remove_reader(node).await?;
        copy::flush(&mut admin_session_with_timeout(node, login::REPLY_TIMEOUT).await?).await?;
        save_if_dragonfly(node, &Progress::default()).await
    }

    async fn compare(
        &self,
        node: &Node,
        source: &SourceDatabase,
        mark: &str,
        quickly: bool,
    ) -> Result<MigratedData> {
        let mut session = login::session(source).await?;
        let is_read_only = if to_dragonfly::is_dragonfly_source(node, &mut session).await? {
            to_dragonfly::is_paused(source).await?
        } else {
            read_setting(&mut session, MIN_REPLICAS_SETTING).await? == TOO_MANY_REPLICAS
        };
        if !is_read_only {
            return Err(source_changed());
        }
        // A migration that an older version began has no mark.
        let WriteStopMark { evicted, mut notes } = serde_json::from_str(mark).unwrap_or_default();
        let mut copy = Copy::connect(session, node).await?;
        // A quick comparison checks only the counts of keys, and not their values.
        if !quickly {
            let mut pass = ComparisonPass::with_evictions_before(evicted);
            copy.compare_all(&mut pass, &Progress::default()).await?;
            notes = pass.notes();
            notes.extend(
                left_out_notes(&mut copy.source.session, &mut copy.target.session, &source.user)
                    .await?,
            );
        }
        compare_counts(
            &copy.source.session.info().await?,
            &copy.target.session.info().await?,
            evicted,
        )?;
        count_migrated(&mut copy.target.session, notes).await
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
        source_state: Option<&str>,
    ) -> Result<()> {
        let command = self.allow_writes_command(node, source, source_state);
        let allowed = async {
            let mut session = login::session(source).await?;
            if source_state == Some(PAUSED_STATE) {
                to_dragonfly::unpause(&mut session).await
            } else {
                set_min_replicas(&mut session, source_state.unwrap_or("0")).await
            }
        };
        allowed.await.map_err(|e| {
            e.context(format!(
                "the source is still read-only; to allow writes there, run: {command}"
            ))
        })
    }

    fn allow_writes_command(
        &self,
        _node: &Node,
        _source: &SourceDatabase,
        source_state: Option<&str>,
    ) -> String {
        if source_state == Some(PAUSED_STATE) {
            return UNPAUSE_COMMAND.into();
        }
        format!("CONFIG SET {MIN_REPLICAS_SETTING} {}", source_state.unwrap_or("0"))
    }
}

#[async_trait]
impl LiveMigration for RedisFamily {
    async fn follow(
        &self,
        node: &Node,
        source: &SourceDatabase,
        name: &str,
        _source_state: Option<&str>,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        let copying =
            with_copy(node, source, name, async |copy| copy.catch_up(None, progress).await);
        cancellable(progress, "copying the keys", copying).await.map(|_| vec![])
    }

    async fn lag(&self, node: &Node, source: &SourceDatabase, name: &str) -> Result<u64> {
        let catching_up = with_copy(node, source, name, async |copy| {
            // Dropping the set frees its memory, and makes the cutover compare all keys again.
            copy.unverified.take_if(|unverified| unverified.len() > MAX_UNVERIFIED_KEYS);
            copy.catch_up(Some(CATCH_UP_TIME), &Progress::default()).await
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
                left_out_notes(&mut copy.source.session, &mut copy.target.session, &source.user)
                    .await?,
            );
            count_migrated(&mut copy.target.session, notes).await
        });
        Ok(LiveVerification { arrived: verifying.await?, mark: String::new() })
    }

    /// Ignores the mark of the verification, because the copy tracks what was compared.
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
            let mark = WriteStopMark::stop_writes(node, &mut copy.source.session).await?;
            WriteStopMark { notes: copy.finish().await?, ..mark }.text()
        });
        handing_over.await
    }

    async fn detach(&self, _node: &Node, name: &str) -> Result<()> {
        LIVE_COPIES.lock().remove(name);
        Ok(())
    }

    /// The source needs no cleanup, as tracking ends with the connection. The target is saved here,
    /// because this is the first step after the cutover, so a snapshot does not lengthen the pause.
    async fn clean_up_source(
        &self,
        node: &Node,
        _source: &SourceDatabase,
        _name: &str,
        _source_state: Option<&str>,
    ) -> Result<()> {
        save_if_dragonfly(node, &Progress::default()).await
    }
}

/// Runs `work` on the migration's live copy, which is started if necessary. A copy that failed or
/// was interrupted may have missed changes, so it is not used again.
async fn with_copy<T>(
    node: &Node,
    source: &SourceDatabase,
    name: &str,
    work: impl AsyncFnOnce(&mut Copy) -> Result<T>,
) -> Result<T> {
    let slot = LIVE_COPIES.lock().entry(name.into()).or_default().clone();
    let mut slot = slot.lock().await;
    let mut copy = match slot.take() {
        Some(copy) => copy,
        None => Copy::start_live(source, node).await?,
    };
    let result = work(&mut copy).await?;
    *slot = Some(copy);
    Ok(result)
}

async fn count_migrated(cluster: &mut Session, notes: Vec<String>) -> Result<MigratedData> {
    Ok(MigratedData { tables: 0, rows: Some(cluster.info().await?.keys()), notes })
}
