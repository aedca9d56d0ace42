//! Implements `Rewinder`: runs the steps of a rewind in order.
//!
//! `old` is the former primary. The *fork* is the point at which the new primary's timeline left
//! that of `old`.

use super::{
    compare, diverged_data, lost_transactions, scan,
    single_user::SingleUser,
    source::{self, Fork, Source},
};
use crate::{
    Postgres,
    config::{conninfo, pass_file_spec},
    disk_state,
    replicate::configure_as_replica,
    salvage_wal,
    tools::{ControlData, LONG_TIMEOUT, Tool, parse_lsn},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    files::{self, unblocked},
    progress::Progress,
    rewind::{
        PageComparison, PageDoubts, PageScan, RewindPlan, Rewinder, ScanPosition, UNVERIFIED_FILE,
        primary_wal_end,
    },
};
use mainstay_engine_support::{arg, private_file, remove_file, stderr_summary, sync_file_system};
use mainstay_model::{Error, ErrorCode, output::RebuildMethod};
use std::path::Path;

struct PgRewindPlan {
    source: Source,
    fork: Fork,
    /// The end of the former primary's WAL.
    end: u64,
    /// Whether a checkpoint after the fork may have removed WAL from before it.
    may_lack_wal: bool,
    /// The oldest of the transactions that only the former primary has committed. `None` if there
    /// is none, so that the old data need not be kept.
    oldest_lost: Option<u32>,
}

#[async_trait]
impl Rewinder for Postgres {
    async fn set_access(&self, primary: &Node, is_allowed: bool) -> Result<()> {
        source::set_access(primary, is_allowed).await
    }

    async fn plan(
        &self,
        old: &Node,
        upstream: &ClusterPeer,
        progress: &Progress,
    ) -> Result<Box<dyn RewindPlan>> {
        let (control, on_disk, source) = tokio::try_join!(
            ControlData::read(old),
            disk_state::read(old),
            Source::connect(old, upstream)
        )?;
        let wal_end = primary_wal_end(Some(on_disk))?;
        if !control.data_checksums {
            return Err(Error::conflict(
                ErrorCode::NotClean,
                "its pages have no checksums, so they cannot be verified",
            ));
        }
        let fork = source.find_fork(&old.paths.data, &wal_end.position).await?;
        source.require_wal_from(control.checkpoint.min(fork.lsn)).await?;
        let end = wal_end.position.bytes;
        progress.start_phase("reading the WAL of the old data");
        // The listing refuses links and tablespaces before any file is changed.
        let (_, oldest_lost, last_written_page, has_later_page) = tokio::try_join!(
            diverged_data::list_tree(&old.paths.data),
            lost_transactions::oldest_transaction(old, fork, end),
            salvage_wal::last_written_lsn(&old.paths.data, fork.timeline, end),
            scan::has_recent_change_after(old, end)
        )?;
        // A data page or a WAL page from after `end` shows that the WAL once went on from there.
        if has_later_page || last_written_page > end + wal_end.slack {
            return Err(Error::integrity(
                "the end of its WAL is damaged, so its last changes are unknown",
            ));
        }
        Ok(Box::new(PgRewindPlan {
            source,
            fork,
            end,
            may_lack_wal: control.checkpoint >= fork.lsn,
            oldest_lost,
        }))
    }

    fn scanned_later(&self) -> Option<&'static str> {
        Some("base")
    }

    async fn scan_pages(&self, node: &Node, from: ScanPosition) -> Result<PageScan> {
        scan::scan(node, from).await
    }

    async fn compare_pages(
        &self,
        reference: &Node,
        doubts: PageDoubts,
        may_flush: bool,
    ) -> Result<PageComparison> {
        compare::compare(reference, doubts, may_flush).await
    }
}

#[async_trait]
impl RewindPlan for PgRewindPlan {
    async fn apply(
        &self,
        old: &Node,
        into: &Path,
        upstream: &ClusterPeer,
        progress: &Progress,
    ) -> Result<RebuildMethod> {
        progress.start_phase("recovering the old data");
        let server = SingleUser::recover(old, self.oldest_lost.is_some()).await?;
        if self.may_lack_wal {
            self.source.fetch_missing_wal(old, self.fork).await?;
        }
        match self.oldest_lost {
            None => unblocked::rename(&old.paths.data, into).await?,
            Some(transaction) => {
                progress.start_phase("keeping the writes that only this node has");
                let changed =
                    lost_transactions::changed_relations(old, self.fork, transaction, self.end)
                        .await;
                diverged_data::split_data_directory(&server, changed, into).await?;
            }
        }
        server.remove_configuration().await?;
        // `pg_rewind` copies `PG_VERSION` only if it is missing. Deleting each one makes it replace
        // a damaged one too.
        for database in files::read_dir(into.join("base"))? {
            remove_file(&database?.path().join("PG_VERSION")).await?;
        }
        progress.start_phase(&format!("copying what differs from {}", upstream.name));
        let replay_from = pg_rewind(old, into, upstream).await?;
        // A replica would wait for ever for WAL that is gone.
        self.source.require_wal_from(replay_from).await?;
        configure_as_replica(old, upstream, into).await?;
        // The marker tells the later scan of the pages where the replay began.
        let marker = private_file(into.join(UNVERIFIED_FILE), replay_from.to_string());
        old.put_files(vec![marker]).await?;
        sync_file_system(into).await.map(|()| RebuildMethod::Rewind)
    }
}

/// Runs `pg_rewind`, and returns the LSN from which the node will replay.
async fn pg_rewind(node: &Node, data: &Path, upstream: &ClusterPeer) -> Result<u64> {
    node.put_files(vec![pass_file_spec(node)]).await?;
    let source = conninfo(node, upstream.address, upstream.port);
    let args = ["--no-sync", "--no-ensure-shutdown", "-D", &arg(data), "--source-server", &source]
        .map(String::from);
    let out = Tool {
        name: "pg_rewind",
        args: args.into(),
        env: vec![],
        stdin: vec![],
        timeout: LONG_TIMEOUT,
    }
    .run_checked(node)
    .await?;
    let label = unblocked::read_to_string(data.join("backup_label")).await.unwrap_or_default();
    let start = label
        .strip_prefix("START WAL LOCATION: ")
        .and_then(|rest| parse_lsn(rest.split(' ').next()?));
    start.ok_or_else(|| {
        Error::failed(
            ErrorCode::ToolFailed,
            format!("pg_rewind changed nothing: {}", stderr_summary(&out)),
        )
    })
}
