//! `mainstay cluster copy`, `refresh` and `expire`

use super::{cluster, restore::tell_notes};
use crate::{
    args::copy::{Copy, Expire, Refresh},
    exit::{Exit, Outcome},
    input,
    output::{bytes, local, note, yes_no},
    session::Session,
};
use mainstay_api_types::{ClusterCopy, CopyCluster, PatchCluster, routes};
use mainstay_model::restore::DeltaBytes;

pub(crate) async fn copy(s: &Session, a: Copy) -> Outcome {
    let body = CopyCluster {
        name: a.new.clone(),
        latest: a.latest,
        script: input::optional(a.script)?,
        keep_databases: a.keep_databases,
        allow_no_changes: a.allow_no_changes,
        refresh: a.refresh,
        plan: a.plan,
        expires: a.expires,
    };
    let Some(done) = s.result(routes::copy_cluster(&a.name, &body)).await? else {
        return Ok(Exit::Done);
    };
    s.show(&cluster::get(s, done.cluster.as_str()).await?)?;
    tell_shared(done.delta);
    done.emptied.iter().for_each(note);
    tell_notes(&done.notes);
    note(format!("next: mainstay cluster credentials {}", a.new));
    Ok(Exit::Done)
}

pub(crate) async fn refresh(s: &Session, a: Refresh) -> Outcome {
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
    if !s.common.yes && !s.is_dry_run() {
        // A refusal comes before the question. The offer to install an engine is part of the
        // question.
        if let Some(refusal) = s.try_plan(&ask).await.err().filter(|e| e.install.is_none()) {
            return Err(refusal.into());
        }
    }
    s.confirm(&ask, &found.name).await?;
    if let Some(done) = s.result(ask).await? {
        s.show(&cluster::get(s, &found.id).await?)?;
        tell_shared(done.delta);
        done.emptied.iter().for_each(note);
        tell_notes(&done.notes);
    }
    Ok(Exit::Done)
}

pub(crate) async fn expire(s: &Session, a: Expire) -> Outcome {
    let body = PatchCluster { expires: Some(a.expires), ..PatchCluster::default() };
    if let Some(changed) = s
        .at_once(routes::patch_cluster(&a.name, &body), &format!("change when {} expires", a.name))
        .await?
    {
        s.show(&changed)?;
    }
    Ok(Exit::Done)
}

/// The lines that `cluster show` has for a copy.
pub fn fields(copy: &ClusterCopy) -> [(&'static str, String); 4] {
    let state = copy.verification.as_deref().unwrap_or("passed");
    let verification = match &copy.verification_detail {
        Some(detail) => format!("{state}: {detail}"),
        None => state.into(),
    };
    [
        ("verification", verification),
        ("masked copy", yes_no(copy.masked)),
        ("next refresh", copy.next_refresh_at.map_or_else(|| "only on request".into(), local)),
        ("expires", copy.expires_at.map_or_else(|| "never".into(), local)),
    ]
}

fn tell_shared(delta: Option<DeltaBytes>) {
    let Some(DeltaBytes { fetched_bytes, kept_bytes, .. }) = delta else { return };
    let shared = format!("{} share their disk blocks", bytes(kept_bytes));
    match fetched_bytes {
        0 => note(shared),
        _ => note(format!("{shared}; {} were fetched from the backup", bytes(fetched_bytes))),
    }
}
