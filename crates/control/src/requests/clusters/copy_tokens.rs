//! The requests of a token that is limited to masked copies of one cluster.

use crate::{
    Actor, App,
    ops::clusters::delete::cluster::DeleteCluster,
    requests::{
        call::{Call, Plan, Preview},
        clusters::{
            deletion::{self, Deletion},
            test_copies::{self, NewCopy},
            view, view_from_last_probes,
        },
    },
    services::clusters::{plans, require_managed, require_not_deleted},
};
use mainstay_api_types as dto;
use mainstay_model::{
    ClusterName, Error, ErrorCode, OptionalExtension, Result, amount,
    cluster::{Cluster, ClusterStatus},
    cluster_copy::{CopyScope, parse_lifetime},
};

pub(crate) const DEFAULT_LIFETIME: &str = "7d";
pub(crate) const DEFAULT_MAX_COPIES: u32 = 20;

/// Checks the limits of a new token, and fills in the defaults.
pub async fn new_scope(
    app: &App,
    token: &str,
    source: &Cluster,
    new: dto::CopyLimits,
) -> Result<CopyScope> {
    require_not_deleted(source)?;
    require_managed(source)?;
    test_copies::require_script_support(app, source).await?;
    if test_copies::is_empty_script(&new.script) {
        return Err(Error::invalid(
            "script",
            "the masking script has no statement, so the token could read all data",
        ));
    }
    let prefix = new.prefix.unwrap_or_else(|| format!("{}-pr-", source.name));
    // The prefix must make a valid name with at least one more character.
    if ClusterName::parse(&format!("{prefix}1")).is_err() {
        return Err(Error::invalid(
            "prefix",
            "choose a prefix of at most 39 lower-case letters, digits and dashes that starts with a letter",
        ));
    }
    plans::choose(app, new.plan.as_deref()).await?;
    let lifetime = parse_lifetime(new.max_expires.as_deref().unwrap_or(DEFAULT_LIFETIME))
        .map_err(|e| e.with_field("max_expires"))?;
    let lifetime_seconds = lifetime.ok_or_else(|| {
        Error::invalid("max_expires", "the copies of a limited token always expire")
    })?;
    let max_copies = new.max_copies.unwrap_or(DEFAULT_MAX_COPIES);
    if !(1..=1000).contains(&max_copies) {
        return Err(Error::invalid("max_copies", "a token can have 1 to 1000 copies at a time"));
    }
    Ok(CopyScope {
        token: token.into(),
        source: source.id.clone(),
        source_name: source.name.to_string(),
        script: new.script,
        allow_no_changes: new.allow_no_changes,
        prefix,
        plan: new.plan,
        latest: new.latest,
        lifetime_seconds,
        max_copies,
    })
}

/// Returns the actor under whose name operations are submitted. A limited token recognizes its own
/// operations by that name.
pub fn requester(by: &Actor) -> Actor {
    let name = by.copy_scope.as_deref().map_or_else(|| by.name.clone(), CopyScope::requester);
    Actor { name, ..by.clone() }
}

/// Returns the cluster that the token may copy, if the request names that one.
pub async fn resolve_source(app: &App, scope: &CopyScope, id_or_name: &str) -> Result<Cluster> {
    let source = app.cluster(&scope.source).await.optional()?;
    let source = source.ok_or_else(|| Error::not_found("cluster", &scope.source_name))?;
    if id_or_name != source.id.as_str() && id_or_name != source.name.as_str() {
        return Err(scope.out_of_scope_error());
    }
    require_not_deleted(&source)?;
    Ok(source)
}

/// Lists the copies of a limited token.
pub async fn list_own(call: &Call, scope: &CopyScope) -> Result<dto::List<dto::Cluster>> {
    let mut copies = call.app.live_clusters().await?;
    copies.retain(|cluster| scope.owns(cluster));
    let page = call.query.page(copies, |cluster| cluster.id.as_str())?;
    let hosts = view::all_hosts(&call.app).await;
    let mut items = vec![];
    for cluster in page.items {
        let probed = Box::pin(view_from_last_probes(&call.app, cluster)).await?;
        items.push(view::redact_cluster(&call.actor, view::cluster(probed, &hosts)));
    }
    Ok(dto::List { items, next: page.next })
}

/// Deletes a copy of a limited token as its expiry would.
pub async fn delete_own(call: Call, id: String, request: dto::DeleteCluster) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    let name = &cluster.name;
    if request.now || request.destroy || request.delete_backups || request.keep_backups {
        return Err(Error::forbidden(
            "this token cannot decide about backups or machines; delete the copy without these options",
        ));
    }
    if cluster.expires_at().is_none() {
        return Err(Error::forbidden(format!(
            "an admin has removed the expiry of {name}, so this token cannot delete it"
        )));
    }
    let summary = format!("the copy {name} will be deleted, without a final backup");
    let preview =
        Preview::of::<DeleteCluster>(summary).without(&["final_backup", "remove_backups"]);
    let how = Deletion { skip_final_backup: true, confirm: request.confirm, ..Deletion::default() };
    Ok(Plan::start(preview, async move {
        Box::pin(deletion::delete(&call.app, &requester(&call.actor), &cluster, how)).await
    }))
}

/// Fails while the copy is being created, or if it was deleted, so that a limited token gets no
/// password before the script has run.
pub fn check_masked(copy: &Cluster) -> Result<()> {
    if copy.phase == Some(ClusterStatus::Creating) {
        return Err(Error::conflict(
            ErrorCode::ClusterCreating,
            format!("the copy {} is still being created; try again when it runs", copy.name),
        ));
    }
    require_not_deleted(copy)
}

/// Returns the names of the copies that earlier tokens with this name and source have made with
/// another script.
pub async fn copies_left_behind(app: &App, scope: &CopyScope) -> Result<Vec<String>> {
    let all = app.live_clusters().await?;
    let is_of_namesake = |cluster: &Cluster| {
        cluster.setup.copy.as_ref().is_some_and(|copy| {
            copy.token.as_ref() == Some(&scope.token) && copy.source == scope.source
        })
    };
    Ok(all
        .into_iter()
        .filter(|cluster| is_of_namesake(cluster) && !scope.owns(cluster))
        .map(|cluster| cluster.name.to_string())
        .collect())
}

/// Returns the copy that the token gets for this request. What goes beyond its limits is refused,
/// and not changed silently.
pub fn restrict(scope: &CopyScope, requested: NewCopy) -> Result<NewCopy> {
    let NewCopy {
        name,
        latest,
        script,
        keep_databases,
        allow_no_changes,
        refresh,
        plan,
        lifetime_seconds,
        ..
    } = requested;
    let lifetime_seconds = lifetime_seconds.unwrap_or(scope.lifetime_seconds);
    let longest = amount::format_duration(scope.lifetime_seconds.unsigned_abs() * 1000);
    let has_other_plan = plan
        .as_ref()
        .zip(scope.plan.as_ref())
        .is_some_and(|(requested, fixed)| !requested.eq_ignore_ascii_case(fixed));
    let refusals = [
        (
            !name.starts_with(&scope.prefix),
            format!("can only create copies whose names begin with {}", scope.prefix),
        ),
        (script.is_some(), "always runs its own masking script, and accepts no other".into()),
        (
            !keep_databases.is_empty(),
            "cannot keep other databases, as they would not be masked".into(),
        ),
        (
            allow_no_changes && !scope.allow_no_changes,
            "gets no copy in which its masking script has changed no row".into(),
        ),
        (
            refresh.is_some(),
            "cannot schedule refreshes; delete the copy and create it again for newer data".into(),
        ),
        (latest && !scope.latest, "can only copy the newest backup, not the present data".into()),
        (
            has_other_plan,
            format!(
                "can only create copies with the plan {}",
                scope.plan.as_deref().unwrap_or_default()
            ),
        ),
        (
            lifetime_seconds > scope.lifetime_seconds,
            format!("can only create copies that expire within {longest}"),
        ),
    ];
    if let Some((_, why)) = refusals.into_iter().find(|(applies, _)| *applies) {
        return Err(Error::forbidden(format!("this token {why}")));
    }
    Ok(NewCopy {
        name,
        latest: scope.latest,
        script: Some(scope.script.clone()),
        keep_databases: vec![],
        allow_no_changes: scope.allow_no_changes,
        refresh: None,
        plan: scope.plan.clone().or(plan),
        lifetime_seconds: Some(lifetime_seconds),
        token: Some(scope.token.clone()),
    })
}
