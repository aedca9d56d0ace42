//! `mainstay cluster copy`, `refresh` and `expire`

use super::{cluster, restore::print_notes};
use crate::{
    args::copy::{Copy, Expire, Refresh},
    exit::Outcome,
    input,
    output::{bytes, local_time, note, yes_no},
    session::Session,
};
use mainstay_api_types::{ClusterCopy, CopyCluster, PatchCluster, routes};
use mainstay_model::restore::DeltaBytes;

pub(crate) async fn copy(session: &Session, args: Copy) -> Outcome<()> {
    let body = CopyCluster {
        name: args.new.clone(),
        latest: args.latest,
        script: input::read_optional(args.script)?,
        keep_databases: args.keep_databases,
        allow_no_changes: args.allow_no_changes,
        refresh: args.refresh,
        plan: args.plan,
        expires: args.expires,
    };
    let result = session.perform_for_result(routes::copy_cluster(&args.name, &body)).await?;
    cluster::show(session, result.cluster.as_str()).await?;
    note_shared_blocks(result.delta);
    result.emptied.iter().for_each(note);
    print_notes(&result.notes);
    note(format!("next: mainstay cluster credentials {}", args.new));
    Ok(())
}

pub(crate) async fn refresh(session: &Session, args: Refresh) -> Outcome<()> {
    let cluster = cluster::get(session, &args.name).await?;
    if let Some(every) = args.every {
        let body = PatchCluster { refresh: Some(every), ..PatchCluster::default() };
        let action = format!("change when {} is refreshed", cluster.name);
        return session.send_and_show(routes::patch_cluster(&cluster.id, &body), &action).await;
    }
    let request = routes::refresh_copy(&cluster.id);
    if !session.common.yes && !session.is_dry_run() {
        // A refusal comes before the question. The offer to install an engine is part of the
        // question.
        if let Some(refusal) =
            session.try_plan(&request).await.err().filter(|e| e.install.is_none())
        {
            return Err(refusal.into());
        }
    }
    session.confirm(&request, &cluster.name).await?;
    let result = session.perform_for_result(request).await?;
    cluster::show(session, &cluster.id).await?;
    note_shared_blocks(result.delta);
    result.emptied.iter().for_each(note);
    print_notes(&result.notes);
    Ok(())
}

pub(crate) async fn expire(session: &Session, args: Expire) -> Outcome<()> {
    let body = PatchCluster { expires: Some(args.expires), ..PatchCluster::default() };
    let action = format!("change when {} expires", args.name);
    session.send_and_show(routes::patch_cluster(&args.name, &body), &action).await
}

/// Returns the fields that `cluster show` prints for a copy.
pub fn fields(copy: &ClusterCopy) -> [(&'static str, String); 4] {
    let state = copy.verification.as_deref().unwrap_or("passed");
    let verification = match &copy.verification_detail {
        Some(detail) => format!("{state}: {detail}"),
        None => state.into(),
    };
    [
        ("verification", verification),
        ("masked copy", yes_no(copy.masked)),
        ("next refresh", copy.next_refresh_at.map_or_else(|| "only on request".into(), local_time)),
        ("expires", copy.expires_at.map_or_else(|| "never".into(), local_time)),
    ]
}

fn note_shared_blocks(delta: Option<DeltaBytes>) {
    let Some(DeltaBytes { fetched_bytes, kept_bytes, .. }) = delta else { return };
    let shared = format!("{} share their disk blocks", bytes(kept_bytes));
    match fetched_bytes {
        0 => note(shared),
        _ => note(format!("{shared}; {} were fetched from the backup", bytes(fetched_bytes))),
    }
}
