//! Describes what ends when a user loses rights, and which secrets that user still knows.

use crate::{
    App,
    requests::call::Preview,
    services::people::credentials::{self, Loss},
};
use mainstay_model::{AuditEntry, AuditResult, Result, Role, Time, cluster::Cluster, user::User};
use mainstay_operations::Tx;
use mainstay_store as store;
use mainstay_store::{Paging, audit::AuditFilter};
use std::collections::BTreeMap;

/// The audit log's actions that show the password of a database user.
const SHOW_PASSWORD: [&str; 2] = ["showCredentials", "showDbUserCredentials"];
/// Those that show a recovery key of a project.
const SHOW_KEY: [&str; 4] =
    ["exportRecoveryKey", "exportRecoveryKit", "addRecoveryKey", "rotateRecoveryKey"];
const SHOW_KIT: [&str; 1] = ["exportControlPlaneKit"];

/// The preview of a change to a user's rights: `change`, what ends with the `loss`, and the secrets
/// that the user has seen.
pub(super) async fn preview(
    app: &App,
    change: String,
    user: &User,
    loss: Option<&Loss>,
) -> Result<Preview> {
    let preview = Preview::new(change);
    let Some(loss) = loss else { return Ok(preview) };
    let ending = describe_ending(app, user, loss).await?;
    Ok(preview.also_all(ending).warn(describe_seen_secrets(app, user, loss).await?))
}

/// Returns a sentence for each token and link that ends with the loss.
async fn describe_ending(app: &App, user: &User, loss: &Loss) -> Result<Vec<String>> {
    let ending = credentials::ending(&mut *app.store.read().await?, user, loss, app.now()).await?;
    let mut sentences = Vec::new();
    for token in ending.tokens {
        let used = token.last_used_at.map_or("never used".into(), |at| format!("last used {at}"));
        sentences.push(format!("the token {} ({}, {used}) will be revoked", token.name, token.id));
    }
    for link in ending.links {
        let kind = if link.project.is_some() { "invitation" } else { "password link" };
        let email = link.email.unwrap_or_default();
        sentences.push(format!("the {kind} for {email} will be revoked"));
    }
    if ending.has_host_tokens {
        sentences.push("the user's tokens for adding a host will be revoked".into());
    }
    Ok(sentences)
}

/// Returns a warning for each password and key that the user has seen, also through a token, and
/// may no longer see. Mainstay does not change them, because applications and backups need them.
async fn describe_seen_secrets(app: &App, user: &User, loss: &Loss) -> Result<Vec<String>> {
    let clusters = app.live_clusters().await?;
    let mut conn = app.store.read().await?;
    let kept = loss.kept_rights(&mut conn, user).await?;
    let mut projects = store::projects::list(&mut conn).await?;
    projects.retain(|project| loss.concerns(Some(&project.id)));
    // The entries come newest first for each action, but several actions show the same key.
    let mut last_seen: BTreeMap<String, Time> = BTreeMap::new();
    for entry in shown_to(&mut conn, user).await? {
        let project = projects.iter().find(|project| Some(&project.id) == entry.project.as_ref());
        let action = entry.action.as_str();
        let secret = if SHOW_KIT.contains(&action) {
            let is_lost = loss.concerns(None) && !kept.administrator;
            is_lost.then(|| "the key of the recovery kit".to_string())
        } else if SHOW_KEY.contains(&action) {
            let lost = project.filter(|project| !kept.covers(&project.id, Role::Owner));
            lost.map(|project| format!("a recovery key of project {}", project.name))
        } else {
            let lost = project.filter(|project| !kept.covers(&project.id, Role::Admin));
            lost.and_then(|_| describe_password(&entry, &clusters))
        };
        if let Some(secret) = secret {
            let at = last_seen.entry(secret).or_insert(entry.at);
            *at = entry.at.max(*at);
        }
    }
    let name = &user.name;
    let warning = |(secret, at): (String, Time)| {
        format!(
            "user {name} has seen {secret}, last at {at}; change it unless you have done so since"
        )
    };
    Ok(last_seen.into_iter().map(warning).collect())
}

/// Names the password that the entry has shown. `None` if its cluster is deleted.
fn describe_password(entry: &AuditEntry, clusters: &[Cluster]) -> Option<String> {
    let id = entry.object_id.as_deref()?;
    let cluster = &clusters.iter().find(|cluster| cluster.id.as_str() == id)?.name;
    Some(match entry.detail["user"].as_str() {
        Some(login) => format!("the password of database user {login} of cluster {cluster}"),
        None => format!("the password of cluster {cluster}"),
    })
}

/// Returns the audit entries in which a secret was shown to the user, or to a token of the user.
async fn shown_to(conn: &mut Tx, user: &User) -> Result<Vec<AuditEntry>> {
    let mut actors = vec![(user.id.to_string(), format!("user:{}", user.name))];
    for token in store::tokens::list(conn).await? {
        if token.made_by.as_ref() == Some(&user.id) {
            actors.push((token.id.to_string(), format!("token:{}", token.name)));
        }
    }
    let mut entries = Vec::new();
    for action in [&SHOW_PASSWORD[..], &SHOW_KEY[..], &SHOW_KIT[..]].concat() {
        let filter = AuditFilter {
            action: Some(action.into()),
            result: Some(AuditResult::Done),
            ..AuditFilter::default()
        };
        let mut cursor = None;
        loop {
            let paging = Paging::new(Some(500), cursor)?;
            let page = store::audit::list(conn, &filter, &paging).await?;
            entries.extend(page.items.into_iter().filter(|entry| is_by(entry, &actors)));
            cursor = page.next;
            if cursor.is_none() {
                break;
            }
        }
    }
    Ok(entries)
}

/// Whether one of the actors, each an ID and a name, has made the entry. Entries of earlier releases
/// have only the name.
fn is_by(entry: &AuditEntry, actors: &[(String, String)]) -> bool {
    actors.iter().any(|(id, name)| match &entry.actor_id {
        Some(recorded) => recorded == id,
        None => entry.actor == *name,
    })
}
