//! Replays the WAL of each shard onto that shard's own part of a backup, before the parts are
//! merged. Otherwise one shard's `FLUSHALL` would delete the keys of the others.

use crate::{
    agent::Agent,
    host::files::blocking,
    node::heartbeat::with_heartbeat,
    restore::{
        shard_parts::ShardParts,
        stage_restore::{StagedRestore, require_passed_except_counts},
    },
    wal::rounds::RoundFileName,
};
use mainstay_drivers::{
    engine::{Node, NodePaths},
    files,
    runtime::StopMode,
    sharding::RestoredShard,
    wal_archive::SEGMENTS_DIR,
};
use mainstay_model::{Result, backup::Check};
use mainstay_rpc::verbs::WalReplay;
use std::path::Path;

/// Returns the isolated node that runs on one part.
fn node_on(staged: &StagedRestore<'_>, part: &RestoredShard) -> Node {
    let paths = NodePaths { data: part.directory.clone(), ..staged.node.paths.clone() };
    Node { paths, ..staged.node.clone() }
}

/// Moves a shard's segments out of the `fetched` parts, and gives them the engine's own names. A
/// segment that two parts have is the same in both.
fn move_segments(fetched: &Path, shard: u32, to: &Path) -> Result<()> {
    let parts = (0u32..).map(|number| fetched.join(number.to_string()).join(SEGMENTS_DIR));
    for dir in parts.take_while(|dir| files::is_dir(dir)) {
        for entry in files::read_dir(dir)? {
            let path = entry?.path();
            if let Some(file) = RoundFileName::of_path(&path).filter(|file| file.shard == shard) {
                files::rename(&path, to.join(file.segment))?;
            }
        }
    }
    Ok(())
}

impl Agent {
    /// Sets up the replay of every part. Returns the checks of the files of all but the first part,
    /// which the caller has checked.
    pub(super) async fn prepare_shard_replays(
        &self,
        staged: &StagedRestore<'_>,
        parts: &ShardParts,
        replay: &WalReplay,
    ) -> Result<Vec<Check>> {
        let engine = &staged.verb.plan.engine;
        let progress = &staged.context.progress;
        let fetched = self.place_wal(staged, replay).await?;
        let mut checks = vec![];
        for (part, number) in parts.restored_in(&staged.node.paths.data).iter().zip(parts.numbers())
        {
            let node = node_on(staged, part);
            if part.directory != staged.node.paths.data {
                let preparing = self.backups(engine)?.prepare_restore(&node, &part.facts);
                checks.extend(with_heartbeat(progress, "checking the files", preparing).await?);
            }
            let own = fetched.join(format!("shard-{number}"));
            let segments = own.join("0").join(SEGMENTS_DIR);
            for dir in [&own, &own.join("0"), &segments] {
                node.put_dir(dir).await?;
            }
            let all = fetched.clone();
            blocking(move || move_segments(&all, number, &segments)).await?;
            let mut target = replay.target();
            target.stop.take_if(|_| replay.stop_shard != Some(number));
            let preparing = self.wal_archiver(engine)?.prepare_replay(&node, &own, &target);
            with_heartbeat(progress, "reading the WAL archive", preparing).await?;
        }
        blocking(move || Ok(files::remove_dir_all(fetched)?)).await?;
        Ok(checks)
    }

    /// Replays the parts after the first, one after the other, and saves each for the merge. Their
    /// counts are checked here, and no longer apply afterwards.
    pub(super) async fn replay_further_shards(
        &self,
        staged: &StagedRestore<'_>,
        parts: &mut [RestoredShard],
    ) -> Result<Vec<Check>> {
        let plan = &staged.verb.plan;
        let progress = &staged.context.progress;
        let mut checks = vec![];
        let Some(replay) = &staged.verb.replay else { return Ok(checks) };
        for part in parts.iter_mut().skip(1) {
            progress.start_phase(&format!("replaying the WAL of {}", part.facts.node));
            let node = node_on(staged, part);
            let mut service = self.engine(&plan.engine)?.service_for(&node).await?;
            service.spec.restarts = 0;
            self.start_isolated(&node, &staged.instance, &service, progress).await?;
            let target = replay.target();
            let replaying = self.wal_archiver(&plan.engine)?.finish_replay(&node, &target);
            checks.push(with_heartbeat(progress, "replaying the WAL", replaying).await?);
            let saving = self.sharding(plan)?.merge(&node, std::slice::from_ref(part), None);
            checks.extend(with_heartbeat(progress, "saving the keys", saving).await?);
            self.stop_cleanly(&staged.instance, staged.context).await?;
            self.remove_isolated_instance(&staged.instance, StopMode::Kill).await?;
            part.facts.exact.clear();
        }
        require_passed_except_counts(checks)
    }
}
