//! Checks the control plane's claim for `mainstay up`: it either leads, or was replaced and then
//! serves without changing anything.
//!
//! A claim is the rank of a control plane, like a term in Raft. Hosts and storages remember the
//! highest one, so a control plane learns from them that a recovered one has replaced it.

use super::{clones, data_dir, network, serving::ServedAgent};
use mainstay_control::{App, requests::hosts::claims, services::hosts};
use mainstay_model::{Result, claim::ReplacementCause};
use std::{path::Path, sync::Arc};
use tokio_util::sync::CancellationToken;

pub(super) enum ClaimStatus {
    Leads,
    Replaced,
    /// The control plane was replaced, and its agent has already begun to take part in failover.
    MustRestart,
}

/// Decides at the start whether this control plane leads, and makes it step down if not.
pub(super) async fn settle(
    app: &Arc<App>,
    served_agent: &ServedAgent,
    data_dir: &Path,
    shutdown: &CancellationToken,
) -> Result<ClaimStatus> {
    let first = hosts::first(app).await?;
    let missing_address =
        first.address.filter(|_| first.local_address().is_some_and(mainstay_agent::lacks_address));
    // If a control plane still answers at an address that this machine has left or lacks, this
    // machine is its clone.
    if let Some(address) = claims::former_address(app).await?.or(missing_address)
        && clones::is_original_at(data_dir, address).await
    {
        app.leadership.step_down(ReplacementCause::CloneOf { address });
    }
    // The certificate comes before the first call to other hosts: they decide once for each
    // connection whether the caller is a control plane, and a former standby has only a host's
    // certificate.
    network::renew_certificate(data_dir, &first);
    claims::claim_or_step_down(app).await?;
    if missing_address.is_some() {
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(clones::watch_as_first_host(
            app.clone(),
            first,
            data_dir.into(),
        )));
    }
    match app.leadership.replaced() {
        Some(replaced) => step_down(app, &replaced, served_agent, data_dir).await,
        None => {
            served_agent.agent.set_claim(app.leadership.claim.get()).await;
            if data_dir::is_marked_replaced(data_dir) {
                std::fs::remove_file(data_dir::replaced_marker(data_dir))?;
                served_agent.start_failover();
            }
            Ok(ClaimStatus::Leads)
        }
    }
}

/// Records the replacement and cuts this host off from the others. A marker file keeps the agent
/// out of failover from its start on. If the file does not exist yet, the agent already takes part,
/// so this only writes the file and asks for a restart.
async fn step_down(
    app: &App,
    replaced: &ReplacementCause,
    served_agent: &ServedAgent,
    data_dir: &Path,
) -> Result<ClaimStatus> {
    claims::record_replacement(app, replaced).await?;
    if !data_dir::is_marked_replaced(data_dir) {
        data_dir::write_secret(&data_dir::replaced_marker(data_dir), b"")?;
        return Ok(ClaimStatus::MustRestart);
    }
    tracing::error!(
        "{}; `mainstay status` says how to save its data and stop it",
        replaced.to_error()
    );
    if let Err(e) = served_agent.agent.retire().await {
        tracing::error!(
            inside = e.internal_detail,
            "nodes of this machine may still reach other hosts; run `mainstay down --engines`: {e}"
        );
    }
    Ok(ClaimStatus::Replaced)
}
