//! `mainstay cluster upgrade`

use super::cluster;
use crate::{
    args::upgrade::Upgrade as UpgradeArgs,
    exit::{Exit, Outcome},
    output::{clean, in_local_time, note, seconds},
    session::{Ask, Session, nothing},
};
use mainstay_api_types::{Confirm, Operation, UpgradeCluster};

pub async fn run(s: &Session, a: UpgradeArgs) -> Outcome {
    let found = cluster::get(s, &a.name).await?;
    let (path, confirm) = (cluster::path(&found.id), Some(found.name.clone()));
    if a.cancel {
        let ask = Ask::delete(format!("{path}/upgrade"), &nothing());
        s.at_once::<serde_json::Value>(ask, &format!("cancel the planned upgrade of {}", found.name)).await?;
        return Ok(Exit::Done);
    }
    // A minor version only restarts the nodes.
    let interrupts = a.undo || (a.with.version(a.to.clone()).is_some() && !a.rehearse);
    let ask = match a.undo {
        true => Ask::post(format!("{path}/undo-upgrade"), &Confirm { confirm }),
        false => {
            let UpgradeArgs { to, with, rehearse, window, time_zone, .. } = a.clone();
            let to = with.version(to);
            Ask::post(format!("{path}/upgrade"), &UpgradeCluster { to, rehearse_only: rehearse, window, time_zone, confirm })
        }
    };
    if interrupts {
        s.confirm(&ask, &found.name).await?;
    }
    let Some(done) = s.perform(ask).await? else { return Ok(Exit::Done) };
    match a.rehearse {
        true => s.show(&done)?,
        false => s.show(&cluster::get(s, &found.id).await?)?,
    }
    tell(&done);
    match (a.with.version(a.to.clone()), a.rehearse) {
        (Some(to), true) => note(format!("to upgrade: mainstay cluster upgrade {} --to {to}", found.name)),
        (Some(_), false) if a.window.is_some() || done.kind == "update_cluster" => {}
        (Some(_), false) => note(format!("to return to the old version within 3 days: mainstay cluster upgrade {} --undo", found.name)),
        (None, _) => {}
    }
    Ok(Exit::Done)
}

/// How long clients waited or will wait, and the warnings.
fn tell(done: &Operation) {
    let number = |name: &str| done.output.get(name).and_then(|v| v.as_f64());
    if let Some(pause) = number("pause_seconds") {
        note(format!("the rehearsal succeeded; clients will wait for about {}", seconds(pause)));
    }
    if let Some(away) = number("away_seconds") {
        note(format!("the cluster was unavailable for {}", seconds(away)));
    }
    for warning in done.output.get("warnings").and_then(|v| v.as_array()).into_iter().flatten().filter_map(|w| w.as_str()) {
        note(format!("warning: {}", clean(&in_local_time(warning))));
    }
}
