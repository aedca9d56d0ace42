//! `mainstay cluster upgrade`

use super::cluster;
use crate::{
    args::upgrade::Upgrade as UpgradeArgs,
    exit::{Exit, Outcome},
    output::{clean, in_local_time, note, seconds},
    session::Session,
};
use mainstay_api_types::{
    Confirm, UpgradeCluster,
    output::{MajorUpgrade, UpgradeRehearsal},
    routes,
};

pub(crate) async fn run(s: &Session, a: UpgradeArgs) -> Outcome {
    let found = cluster::get(s, &a.name).await?;
    let confirm = Some(found.name.clone());
    if a.cancel {
        let ask = routes::cancel_upgrade(&found.id);
        s.at_once(ask, &format!("cancel the planned upgrade of {}", found.name)).await?;
        return Ok(Exit::Done);
    }
    if a.finalize {
        let ask = routes::finalize_upgrade(&found.id, &Confirm { confirm });
        s.confirm(&ask, &found.name).await?;
        if s.perform(ask).await?.is_some() {
            s.show(&cluster::get(s, &found.id).await?)?;
        }
        return Ok(Exit::Done);
    }
    if a.undo {
        let ask = routes::undo_upgrade(&found.id, &Confirm { confirm });
        s.confirm(&ask, &found.name).await?;
        let Some(done) = s.result(ask).await? else { return Ok(Exit::Done) };
        s.show(&cluster::get(s, &found.id).await?)?;
        tell_warnings(&done.warnings);
        return Ok(Exit::Done);
    }
    let UpgradeArgs { to, with, rehearse, window, time_zone, .. } = a.clone();
    let ask = routes::upgrade_cluster(
        &found.id,
        &UpgradeCluster {
            to: with.version(to),
            rehearse_only: rehearse,
            window,
            time_zone,
            confirm,
        },
    );
    // A minor version only restarts the nodes.
    if a.with.version(a.to.clone()).is_some() && !a.rehearse {
        s.confirm(&ask, &found.name).await?;
    }
    let Some(done) = s.perform(ask).await? else { return Ok(Exit::Done) };
    match a.rehearse {
        true => s.show(&done)?,
        false => s.show(&cluster::get(s, &found.id).await?)?,
    }
    // An upgrade that waits for its window starts with a rehearsal.
    if let Some(pause) = done.result::<UpgradeRehearsal>()?.pause_seconds {
        note(format!("the rehearsal succeeded; clients will wait for about {}", seconds(pause)));
    }
    let upgrade: MajorUpgrade = done.result()?;
    if let Some(away) = upgrade.away_seconds {
        note(format!("the cluster was unavailable for {}", seconds(away)));
    }
    tell_warnings(&upgrade.warnings);
    match (a.with.version(a.to.clone()), a.rehearse) {
        (Some(to), true) => {
            note(format!("to upgrade: mainstay cluster upgrade {} --to {to}", found.name))
        }
        (Some(_), false) if a.window.is_some() || done.kind == "update_cluster" => {}
        (Some(_), false) => note(format!(
            "to return to the old version within 3 days: mainstay cluster upgrade {} --undo",
            found.name
        )),
        (None, _) => {}
    }
    Ok(Exit::Done)
}

fn tell_warnings(warnings: &[String]) {
    for warning in warnings {
        note(format!("warning: {}", clean(&in_local_time(warning))));
    }
}
