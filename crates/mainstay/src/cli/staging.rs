//! `mainstay cluster copy` and `mainstay cluster refresh`

use super::{cluster, restore::tell_notes};
use crate::{
    args::copy::{Copy, Refresh},
    exit::{Exit, Outcome},
    input,
    output::{bytes, note},
    session::Session,
};
use mainstay_api_types::{CopyCluster, PatchCluster, routes};
use mainstay_model::restore::DeltaBytes;

pub async fn copy(s: &Session, a: Copy) -> Outcome {
    let body = CopyCluster {
        name: a.new.clone(),
        latest: a.latest,
        script: input::optional(a.script)?,
        keep_databases: a.keep_databases,
        refresh: a.refresh,
    };
    let Some(done) = s.result(routes::copy_cluster(&a.name, &body)).await? else { return Ok(Exit::Done) };
    s.show(&cluster::get(s, done.cluster.as_str()).await?)?;
    tell_shared(done.delta);
    done.emptied.iter().for_each(note);
    tell_notes(&done.notes);
    note(format!("next: mainstay cluster credentials {}", a.new));
    Ok(Exit::Done)
}

pub async fn refresh(s: &Session, a: Refresh) -> Outcome {
    let found = cluster::get(s, &a.name).await?;
    if let Some(every) = a.every {
        let body = PatchCluster { refresh: Some(every), ..PatchCluster::default() };
        let would = format!("change when {} is refreshed", found.name);
        if let Some(changed) = s.at_once(routes::patch_cluster(&found.id, &body), &would).await? {
            s.show(&changed)?;
        }
        return Ok(Exit::Done);
    }
    let ask = routes::refresh_copy(&found.id);
    s.confirm(&ask, &found.name).await?;
    if let Some(done) = s.result(ask).await? {
        s.show(&cluster::get(s, &found.id).await?)?;
        tell_shared(done.delta);
        done.emptied.iter().for_each(note);
        tell_notes(&done.notes);
    }
    Ok(Exit::Done)
}

fn tell_shared(delta: Option<DeltaBytes>) {
    if let Some(DeltaBytes { fetched_bytes, kept_bytes }) = delta {
        note(format!("{} share their disk blocks; {} were fetched from the backup", bytes(kept_bytes), bytes(fetched_bytes)));
    }
}
