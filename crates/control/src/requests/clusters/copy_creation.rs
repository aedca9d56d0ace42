//! The request for a copy of a cluster, from a user or from a token that is limited to copies.

use crate::{
    App,
    ops::{
        backups::first_backup::FIRST_BACKUP,
        restores::{fresh_backup::CopyLatest, group_barrier::MEET, restore_new::RestoreNew},
    },
    requests::{
        call::{Call, Plan, Preview, Reply},
        clusters::{
            copy_tokens,
            test_copies::{self, NewCopy},
        },
    },
};
use mainstay_api_types as dto;
use mainstay_model::{Error, Result, cluster::Cluster, cluster_copy::parse_lifetime};

/// Creates a copy of the cluster. If the same request has created it before, the copy keeps its
/// data and only its expiry is extended.
pub async fn copy_cluster(call: Call, id: String, request: dto::CopyCluster) -> Result<Plan> {
    let source = match &call.actor.copy_scope {
        Some(scope) => copy_tokens::resolve_source(&call.app, scope, &id).await?,
        None => call.cluster(&id).await?,
    };
    let new = new_copy(&call, request)?;
    let existing = test_copies::find_repeated(&call.app, &source, &new).await?;
    let repeated = existing.map(|copy| {
        let expiry = if copy.expires_at().is_some() {
            "only its expiry is extended"
        } else {
            "it does not expire"
        };
        format!(
            "the copy {} already exists, so it keeps its data, plan and schedule; {expiry}",
            copy.name
        )
    });
    let preview = match &repeated {
        Some(sentence) => Preview::new(sentence.clone()),
        None => call.preview(preview_copy(&call.app, &source, &new)).await?,
    };
    Ok(Plan::new(preview, async move {
        let by = copy_tokens::requester(&call.actor);
        let (copy, operation) = test_copies::create(&call.app, &by, &source, &new).await?;
        Ok(Reply::creating(operation, "cluster", copy.as_str()).warn(repeated))
    }))
}

/// Converts the request, and applies the limits of a limited token.
fn new_copy(call: &Call, request: dto::CopyCluster) -> Result<NewCopy> {
    // `None`: the request gives no expiry. `Some(None)`: it asks for a copy that never expires.
    let lifetime = request.expires.as_deref().map(parse_lifetime).transpose()?;
    let new = NewCopy {
        name: request.name,
        latest: request.latest,
        script: request.script,
        keep_databases: request.keep_databases,
        allow_no_changes: request.allow_no_changes,
        refresh: request.refresh,
        plan: request.plan,
        lifetime_seconds: lifetime.flatten(),
        token: None,
    };
    match &call.actor.copy_scope {
        Some(_) if lifetime == Some(None) => {
            Err(Error::forbidden("this token can only create copies that expire"))
        }
        Some(scope) => copy_tokens::restrict(scope, new),
        None => Ok(new),
    }
}

async fn preview_copy(app: &App, source: &Cluster, new: &NewCopy) -> Result<Preview> {
    let (planned, copy) = test_copies::plan(app, source, new).await?;
    let created = format!("cluster {} will be created with the data of {}", new.name, source.name);
    // `verification` is planned only for a copy that shares the disk blocks of a source's node.
    // A copy is not restored in a group and gets no first backup, so those steps are left out.
    let mut preview = match copy.latest {
        true if copy.verification.is_some() => Preview::of::<RestoreNew>(format!(
            "{created} from shared disk blocks, and will be verified in the background"
        )),
        true => Preview::of::<CopyLatest>(format!(
            "{created} from a new backup, which is kept for one day"
        )),
        false => Preview::of::<RestoreNew>(format!(
            "{created} from its backup of {}",
            planned.plan.recovery_point
        )),
    }
    .without(&[MEET, FIRST_BACKUP]);
    // A limited token gets no texts of the restore plan: they name tables and nodes of the source.
    if copy.token.is_none() {
        preview = preview.also_all(planned.plan.notes).warn(planned.plan.warnings);
    }
    let masking_note = "the script will run before anybody can connect; other databases will be left out unless they are named, and other \
                  logins will be disabled";
    let sentences = [
        copy.script.map(|_| masking_note.to_string()),
        new.plan
            .as_ref()
            .map(|plan| format!("the copy will have the plan {plan}, and settings that fit it")),
        copy.refresh.map(|timing| format!("the copy will get the newest data {timing}")),
        copy.expires_at
            .map(|at| format!("the copy will be deleted at {at}, without a final backup")),
    ];
    Ok(preview.also_all(sentences.into_iter().flatten()))
}
