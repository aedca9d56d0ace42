//! Rewind of a former primary. The old directory is kept if it has rows that the upstream lacks.

use super::{
    FakeEngine,
    database::{Database, read_db, read_log, write_db, write_log},
    failures::DAMAGED_PAGE,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    progress::Progress,
    rewind::{Doubt, DoubtfulPage, PageScan, RewindPlan, Rewinder, ScanPosition, UNVERIFIED_FILE},
};
use mainstay_model::{Error, ErrorCode, output::RebuildMethod};
use std::path::{Path, PathBuf};

struct Plan {
    /// The data directory of the upstream.
    source: PathBuf,
}

#[async_trait]
impl Rewinder for FakeEngine {
    async fn plan(
        &self,
        old: &Node,
        upstream: &ClusterPeer,
        _: &Progress,
    ) -> Result<Box<dyn RewindPlan>> {
        self.faults.before("engine.rewind.examine").await?;
        self.change_upstream(upstream, |db| {
            db.slots.insert(old.plan.name.clone());
        })?;
        let source = self
            .server_at(upstream)
            .ok_or_else(|| Error::unavailable(ErrorCode::Upstream, "it went away"))?;
        Ok(Box::new(Plan { source: source.data }))
    }

    async fn verify(&self, _: &Node) -> Result<()> {
        self.faults.before("engine.rewind.verify").await
    }

    async fn scan_pages(&self, node: &Node, _: ScanPosition) -> Result<PageScan> {
        self.faults.before("engine.rewind.scan").await?;
        let mut scan = PageScan::default();
        if node.paths.data.join(DAMAGED_PAGE).exists() {
            let at = ScanPosition { file: DAMAGED_PAGE.into(), offset: 0 };
            scan.doubts.pages.push(DoubtfulPage { at, doubt: Doubt::Invalid });
        }
        Ok(scan)
    }
}

#[async_trait]
impl RewindPlan for Plan {
    async fn apply(
        &self,
        old: &Node,
        into: &Path,
        upstream: &ClusterPeer,
        _: &Progress,
    ) -> Result<RebuildMethod> {
        let rows = read_log(&self.source);
        let upstream_has_all_old_rows = rows.starts_with(&read_log(&old.paths.data));
        match upstream_has_all_old_rows {
            true => std::fs::rename(&old.paths.data, into)?,
            false => std::fs::create_dir(into)?,
        }
        // The directory exists already. This call lets a fault at `runtime.put_dir` interrupt the
        // rewind halfway.
        old.put_dir(into).await?;
        std::fs::write(into.join(UNVERIFIED_FILE), "")?;
        write_log(into, &rows)?;
        write_db(
            into,
            &Database {
                upstream: Some(upstream.clone()),
                slots: Default::default(),
                ..read_db(&self.source)?
            },
        )?;
        Ok(RebuildMethod::Rewind)
    }
}
