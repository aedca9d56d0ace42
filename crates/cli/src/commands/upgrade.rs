//! `mainstay cluster upgrade`

use super::cluster;
use crate::{
    args::upgrade::Upgrade as UpgradeArgs,
    exit::Outcome,
    output::{note, note_warnings, seconds},
    session::Session,
};
use mainstay_api_types::{
    Confirm, UpgradeCluster,
    output::{MajorUpgrade, UpgradeRehearsal},
    routes,
};

/// Cancels, finalizes or undoes an upgrade if an option says so, and otherwise rehearses, schedules
/// or runs one.
pub(crate) async fn run(session: &Session, args: UpgradeArgs) -> Outcome<()> {
    let cluster = cluster::get(session, &args.name).await?;
    let confirm = Some(cluster.name.clone());
    if args.cancel {
        let request = routes::cancel_upgrade(&cluster.id);
        session
            .send_or_plan(request, &format!("cancel the planned upgrade of {}", cluster.name))
            .await?;
        return Ok(());
    }
    if args.finalize {
        let request = routes::finalize_upgrade(&cluster.id, &Confirm { confirm });
        session.confirm(&request, &cluster.name).await?;
        session.perform(request).await?;
        return cluster::show(session, &cluster.id).await;
    }
    if args.undo {
        let request = routes::undo_upgrade(&cluster.id, &Confirm { confirm });
        session.confirm(&request, &cluster.name).await?;
        let result = session.perform_for_result(request).await?;
        cluster::show(session, &cluster.id).await?;
        note_warnings(&result.warnings);
        return Ok(());
    }
    let UpgradeArgs { to, with, rehearse, window, time_zone, .. } = args.clone();
    let request = routes::upgrade_cluster(
        &cluster.id,
        &UpgradeCluster {
            to: with.version(to),
            rehearse_only: rehearse,
            window,
            time_zone,
            confirm,
        },
    );
    // Without a target version, the nodes only restart with the newest minor version. Like a
    // rehearsal, that needs no confirmation.
    let target_version = args.with.version(args.to.clone());
    if target_version.is_some() && !args.rehearse {
        session.confirm(&request, &cluster.name).await?;
    }
    let operation = session.perform(request).await?;
    match args.rehearse {
        true => session.show(&operation)?,
        false => cluster::show(session, &cluster.id).await?,
    }
    // An upgrade that waits for its window starts with a rehearsal.
    if let Some(pause) = operation.result::<UpgradeRehearsal>()?.pause_seconds {
        note(format!("the rehearsal succeeded; clients will wait for about {}", seconds(pause)));
    }
    let upgrade: MajorUpgrade = operation.result()?;
    if let Some(outage) = upgrade.away_seconds {
        note(format!("the cluster was unavailable for {}", seconds(outage)));
    }
    note_warnings(&upgrade.warnings);
    match (target_version, args.rehearse) {
        (Some(to), true) => {
            note(format!("to upgrade: mainstay cluster upgrade {} --to {to}", cluster.name))
        }
        // No undo is suggested for an upgrade that still waits for its window, or for one that only
        // restarted the nodes (`update_cluster`).
        (Some(_), false) if args.window.is_some() || operation.kind == "update_cluster" => {}
        (Some(_), false) => note(format!(
            "to return to the old version within 3 days: mainstay cluster upgrade {} --undo",
            cluster.name
        )),
        (None, _) => {}
    }
    Ok(())
}
