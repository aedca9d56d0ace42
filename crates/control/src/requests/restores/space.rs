//! Checks that the restored data fits next to the current data.

use crate::{
    App,
    plan::restores::restore::RestorePlan,
    services::{self, clusters::topology, hosts},
};
use mainstay_drivers::disk_limits::DiskSpace;
use mainstay_model::{ActionKind, Error, ErrorCode, ErrorKind, HostId, Result, cluster::Cluster};
use mainstay_rpc::verbs::DescribeAgent;

/// Fails if the restored data does not fit, and adds a warning if it leaves the disk almost full. A
/// restore in place may use the margin that the databases need, as it may be their only way back. A
/// copy for tests may not. For a new cluster the agent decides, which knows what runs on its host.
pub(super) async fn check_and_warn(
    app: &App,
    target: Option<&Cluster>,
    plan: &mut RestorePlan,
    is_copy: bool,
) -> Result<()> {
    let left = match target {
        Some(target) => space_left_in_place(app, target, plan).await?,
        None if app.agent.is_single_host() => {
            Some(require_space(app, None, plan.space_needed_bytes).await?)
        }
        // The host of a new cluster is not chosen yet; its agent checks that.
        None => None,
    };
    let Some(left) = left.filter(|left| left.is_almost_full()) else { return Ok(()) };
    let sentence = format!(
        "afterwards the disk is almost full: {} are free, less than its margin of {}",
        mib(left.free_bytes),
        mib(left.margin())
    );
    if is_copy {
        return Err(Error::new(ErrorKind::NoSpace, ErrorCode::NoSpace, sentence)
            .with_hint(format!("free {} first", mib(left.margin() - left.free_bytes))));
    }
    let result = match target {
        Some(_) => "logs that replicas need may be deleted",
        None => "the restore fails if other databases run on the host",
    };
    plan.warn(format!("{sentence}, so {result}"));
    Ok(())
}

/// Returns the space that is left after a restore next to the current data, or `None` if that is
/// unknown.
async fn space_left_in_place(
    app: &App,
    target: &Cluster,
    plan: &mut RestorePlan,
) -> Result<Option<DiskSpace>> {
    let support = match topology::load(app, &target.id).await?.primary_plan() {
        Ok(primary) => services::restores::delta::support(app, primary).await,
        Err(_) => Default::default(),
    };
    if support.shares_blocks() {
        let shared = "the disk has reflinks, so only what differs from the current data takes space; the restore checks that it fits";
        plan.notes.push(shared.into());
        return Ok(None);
    }
    // Shards may be on other hosts, whose agents check their own part.
    let parts = if app.agent.is_single_host() { 1 } else { target.setup.shards.len().max(1) };
    let host = hosts::host_of_primary(app, &target.id).await?;
    match require_space(app, host.as_ref(), plan.space_needed_bytes / parts as u64).await {
        Err(e)
            if e.kind == ErrorKind::NoSpace
                && support.method.is_some()
                && !target.is_multi_primary() =>
        {
            let delta = ActionKind::RestoreDelta.on(&target.name).target(&plan.backup).short();
            Err(e
                .with_hint(format!("or overwrite the current data with {delta}"))
                .with_action(delta))
        }
        checked => checked.map(Some),
    }
}

/// Fails unless the host has room for `bytes` and a tenth more, as its agent demands. Returns the
/// space that is left afterwards.
pub(super) async fn require_space(
    app: &App,
    host: Option<&HostId>,
    bytes: u64,
) -> Result<DiskSpace> {
    let space = DiskSpace::from(&app.agent.on(host).call(&DescribeAgent {}).await?.host);
    let free = space.free_bytes;
    let needed = bytes.saturating_add(bytes / 10);
    if free >= needed {
        return Ok(DiskSpace { free_bytes: free - needed, ..space });
    }
    let why = format!(
        "the restore needs {} in addition to the current data, but only {} are free; free {} first",
        mib(needed),
        mib(free),
        mib(needed - free)
    );
    Err(Error::new(ErrorKind::NoSpace, ErrorCode::NoSpace, why))
}

fn mib(bytes: u64) -> String {
    format!("{} MiB", bytes.div_ceil(1 << 20))
}
