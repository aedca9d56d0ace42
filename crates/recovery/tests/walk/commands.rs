//! The walk's commands as requests. Each returns the operation to wait for.

use crate::storages::Buckets;
use mainstay_control::{
    App,
    requests::{
        self,
        backups::groups,
        clusters::{
            self, create, db_users,
            deletion::{self, Deletion},
            upgrades,
        },
        restores::{self, RestoreRequest},
        storages::{self, NewStorage},
    },
    services::{self, people::projects},
    tasks::backups::self_backup,
};
use mainstay_drivers::storage::StorageLocation;
use mainstay_model::{OperationId, ProjectId, Result, cluster::Cluster};
use mainstay_store::{self as store, storages::StorageRow};
use mainstay_testkit::machine_loss::{Change, Target};
use mainstay_world::{
    ControlPlane, change_password, cluster_request, kept_backup, project, test_actor,
};
use tokio_util::sync::CancellationToken;

pub async fn resolve(app: &App, target: &Target) -> Result<Cluster> {
    let project = projects::resolve(app, target.project).await?;
    clusters::resolve(app, &project.id, &target.name).await
}

/// Also returns the ID of the backup or the restore, if there is one.
pub async fn submit(
    app: &App,
    engine: &str,
    target: &Target,
    change: &Change,
) -> Result<(OperationId, String)> {
    let by = &test_actor();
    let project = projects::resolve(app, target.project).await?;
    let name = &target.name;
    let confirm = Some(name.clone());
    let cluster = resolve(app, target).await;
    let operation = match change {
        Change::Create { has_pitr } => {
            let mut request = cluster_request(name, engine, 0);
            request.point_in_time.get_or_insert_default().on = *has_pitr;
            create::create(app, by, &project, request).await?.1
        }
        Change::BackUp => {
            let made = requests::backups::create(app, by, &cluster?, kept_backup()).await?;
            return Ok((made.1, made.0.id.to_string()));
        }
        Change::Restore { backup } => {
            let backup = Some(backup.clone());
            let request =
                RestoreRequest { backup, to: confirm.clone(), confirm, ..Default::default() };
            let hash = restores::plan(app, &project.id, &request).await?.hash;
            let (restore, operation) = restores::run(app, by, &project.id, &request, &hash).await?;
            return Ok((operation, restore.id.to_string()));
        }
        Change::UndoRestore { restore } => {
            restores::undo(app, by, &restores::resolve(app, &project.id, restore).await?).await?
        }
        Change::Upgrade => {
            let cluster = cluster?;
            let planned = upgrades::plan(app, &cluster, Some("4")).await?;
            upgrades::upgrade(app, by, &cluster, planned, false).await?
        }
        Change::UndoUpgrade => upgrades::undo(app, by, &cluster?).await?,
        Change::Stop => clusters::stop(app, by, &cluster?).await?,
        Change::Start => clusters::start(app, by, &cluster?).await?,
        Change::Delete => {
            deletion::delete(app, by, &cluster?, Deletion { confirm, ..Default::default() }).await?
        }
        Change::RotatePassword => change_password(app, &cluster?).await?,
        Change::CreateUser { name } => {
            let request = serde_json::json!({ "name": name, "access": "read-only" });
            let request =
                serde_json::from_value(request).map_err(mainstay_model::Error::internal)?;
            let id = cluster?.id.to_string();
            let call = mainstay_world::call(app).await?;
            mainstay_world::start(db_users::create_db_user(call, id, request)).await?
        }
        Change::BackUpGroup { other } => {
            let members = [name.clone(), other.clone()];
            let group = groups::create(app, &project.id, "both", &members).await?;
            groups::back_up(app, by, &group, kept_backup()).await?.1
        }
    };
    Ok((operation, String::new()))
}

pub async fn add_bucket(app: &App, buckets: &Buckets, project: &ProjectId) -> Result<StorageRow> {
    let name = format!("bucket{:02}", std::fs::read_dir(buckets.root.path())?.count());
    let path = buckets.root.path().join(&name);
    std::fs::create_dir(&path)?;
    let new = NewStorage {
        name,
        place: StorageLocation::Local { path },
        region: None,
        secret: None,
        limits: Default::default(),
        offsite: Some(true),
    };
    Ok(storages::add(app, project, new).await?.0)
}

/// The newest off-site storage of the project `default`.
pub async fn bucket(app: &App) -> Result<StorageRow> {
    let mut rows = services::storages::list(app, &project(app).await?.id).await?;
    rows.retain(|row| row.offsite == Some(true) && row.followed_by.is_none());
    Ok(rows.into_iter().max_by_key(|row| row.name.to_string()).expect("it has a bucket"))
}

pub async fn move_bucket(control: &ControlPlane, buckets: &Buckets) -> Result<()> {
    let app = &control.app;
    let old = bucket(app).await?;
    let new = add_bucket(app, buckets, &old.project).await?;
    let all = store::clusters::all_alive(&mut *app.store.read().await?).await?;
    for cluster in all.iter().filter(|cluster| cluster.project == old.project) {
        match clusters::storages::add(app, &test_actor(), cluster, &new).await {
            Ok((_, operation)) => drop(control.await_success(&operation).await?),
            Err(e) => eprintln!("  {}: {e}", cluster.name),
        }
        clusters::storages::set(app, cluster, &["local".into(), new.name.to_string()]).await?;
    }
    // The request may ask for a backup of Mainstay itself.
    let retired = CancellationToken::new();
    let retire = async {
        let _guard = retired.drop_guard_ref();
        storages::retire::run(app, &old, Some(old.name.as_str())).await
    };
    tokio::join!(retire, self_backup::run(app.clone(), false, retired.clone())).0
}
