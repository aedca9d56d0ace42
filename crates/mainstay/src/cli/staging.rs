//! `mainstay cluster copy` and `mainstay cluster refresh`

use super::{
    cluster::{self, id_in},
    restore::tell_notes,
};
use crate::{
    args::copy::{Copy, Refresh},
    exit::{Exit, Outcome},
    input,
    output::note,
    session::{Ask, Session, nothing},
};
use mainstay_api_types::{Cluster, CopyCluster, PatchCluster};

pub async fn copy(s: &Session, a: Copy) -> Outcome {
    let body =
        CopyCluster { name: a.new.clone(), script: input::optional(a.script)?, keep_databases: a.keep_databases, refresh: a.refresh };
    let Some(done) = s.perform(Ask::post(format!("{}/copy", cluster::path(&a.name)), &body)).await? else { return Ok(Exit::Done) };
    s.show(&cluster::get(s, id_in(&done, "cluster", &a.new)).await?)?;
    tell_notes(&done);
    note(format!("next: mainstay cluster credentials {}", a.new));
    Ok(Exit::Done)
}

pub async fn refresh(s: &Session, a: Refresh) -> Outcome {
    let found = cluster::get(s, &a.name).await?;
    if let Some(every) = a.every {
        let body = PatchCluster { refresh: Some(every), ..PatchCluster::default() };
        let would = format!("change when {} is refreshed", found.name);
        if let Some(changed) = s.at_once::<Cluster>(Ask::patch(cluster::path(&found.id), &body), &would).await? {
            s.show(&changed)?;
        }
        return Ok(Exit::Done);
    }
    let ask = Ask::post(format!("{}/refresh", cluster::path(&found.id)), &nothing());
    s.confirm(&ask, &found.name).await?;
    if let Some(done) = s.perform(ask).await? {
        s.show(&cluster::get(s, &found.id).await?)?;
        tell_notes(&done);
    }
    Ok(Exit::Done)
}
