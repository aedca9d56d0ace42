//! `mainstay demo`: creates, backs up, damages and repairs clusters on real engines, through the
//! same API and endpoints as any user. The figures that it prints at the end are measured during
//! the run.

mod data;
mod disaster;
mod mistake;
mod workspace;

use data::{Data, Fingerprint};
use mainstay_api_types::{
    Backup, CreateBackup, CreateCluster, Credentials, DeleteCluster, Engine, NodeStatus, Operation,
    RestoreRequest, output::RestoredInPlace, request::Request, routes,
};
use mainstay_cli::{
    args::{Common, non_empty_dirs, process::Demo},
    exit::{Exit, Failure, Outcome},
    output::{bytes, grid, note, seconds, write},
    session::Session,
};
use mainstay_model::Error;
use serde::de::DeserializeOwned;
use std::{io::IsTerminal, time::Instant};
use workspace::{DemoWorkspace, Server};

/// The name of each cluster, and its possible engines. The first one that is installed is used.
const CLUSTERS: [(&str, &[&str]); 2] = [("shop", &["postgres"]), ("cache", &["valkey", "redis"])];

/// The measurements of one cluster. Durations are in seconds.
#[derive(Default)]
struct DemoTimings {
    cluster: String,
    engine: String,
    create: f64,
    backup: f64,
    restore: f64,
    /// How long the cluster was unavailable during the restore in place.
    outage: f64,
    restore_new: f64,
    data_bytes: u64,
    /// The space that the backup has taken in all storages.
    added_bytes: u64,
    /// One sentence for each check that failed after a restore.
    faults: Vec<String>,
}

pub(crate) async fn run(args: Demo) -> Outcome {
    let workspace = DemoWorkspace::create(args.data_dir.clone())?;
    let result = tokio::select! {
        result = run_all(&workspace, &args) => result,
        () = workspace::wait_for_signal() => Err(Failure::new(Exit::Interrupted, "interrupted; deleting everything that the demo created")),
    };
    let outcome = match result {
        Ok((server, summary)) => finish(&workspace, &server, summary).await,
        Err(e) => Err(e),
    };
    let dir = workspace.data_dir();
    if let Err(e) = workspace.clean_up().await {
        let e = e.context(format!(
            "the demo could not delete everything; to stop its databases: mainstay down --engines --data-dir {}",
            dir.display()
        ));
        return outcome.and(Err(e.into()));
    }
    write(&outcome?).map(|()| Exit::Done)
}

fn open_session(server: &Server) -> Outcome<Session> {
    let common = Common {
        server: Some(server.address.clone()),
        token: Some(server.token.clone()),
        yes: true,
        ..Common::default()
    };
    Ok(Session::open(common)?)
}

/// Runs all parts of the demo. Returns the server of the recovered machine, and a summary.
async fn run_all(workspace: &DemoWorkspace, args: &Demo) -> Outcome<(Server, String)> {
    write(&format!(
        "Mainstay demo in {}: it starts its own server and databases, and deletes them at the end.",
        workspace.dir().display()
    ))?;
    let engine_dirs = non_empty_dirs(&args.engine_dirs);
    let server = workspace.serve(engine_dirs.clone()).await?;
    let session = open_session(&server)?;
    let engines = session.list(routes::list_engines()).await?;
    let kit = disaster::prepare(&session, workspace).await?;
    let mut all_timings = Vec::new();
    for (name, candidates) in CLUSTERS {
        all_timings.push(
            exercise_cluster(&session, name, find_installed(&engines, candidates)?, args.rows)
                .await?,
        );
        delete_cluster(&server, &format!("{name}-copy")).await?;
    }
    let undo = mistake::make_and_undo(&session, CLUSTERS[0].0, args.rows).await?;
    let (server, mut faults, recovery) =
        disaster::lose_and_recover(workspace, server, kit, engine_dirs, args.rows).await?;
    faults.extend(all_timings.iter().flat_map(|timings| timings.faults.clone()));
    if !faults.is_empty() {
        write(&format!("\n{}", table(&all_timings)))?;
        faults.iter().for_each(|fault| note(format!("error: {fault}")));
        return Err(Failure::new(Exit::Integrity, "the restored clusters differ from the backup"));
    }
    Ok((
        server,
        format!(
            "\n{}\n\nAll rows and keys were restored, in place and in the new clusters.\n{undo}\n\n{recovery}",
            table(&all_timings)
        ),
    ))
}

/// Lets the user look around, deletes the clusters, and returns `summary` for the last output.
async fn finish(workspace: &DemoWorkspace, server: &Server, summary: String) -> Outcome<String> {
    wait_for_user(workspace, &server.address, &summary).await?;
    for (name, _) in CLUSTERS {
        delete_cluster(server, name).await?;
    }
    Ok(summary)
}

/// Deletes a cluster through the API, which also removes its traces outside the demo's directory.
/// The steps are not shown.
async fn delete_cluster(server: &Server, cluster: &str) -> Outcome<()> {
    let body = DeleteCluster {
        skip_final_backup: true,
        delete_backups: true,
        confirm: Some(cluster.into()),
        ..DeleteCluster::default()
    };
    let operation = open_session(server)?.send(&routes::delete_cluster(cluster, &body)).await?;
    let id = mainstay_model::OperationId::parse(&operation.id)
        .ok_or_else(|| Error::internal("an operation has no valid ID"))?;
    server.app.runner.wait(&id).await?.error.map_or(Ok(()), |e| Err(e.into()))
}

/// On a terminal, keeps everything running until the user presses Ctrl-C.
async fn wait_for_user(workspace: &DemoWorkspace, address: &str, summary: &str) -> Outcome<()> {
    if !std::io::stdout().is_terminal() || !std::io::stdin().is_terminal() {
        return Ok(());
    }
    write(summary)?;
    write(&format!(
        "\nThe demo is still running at {address}. You can use it from another terminal:"
    ))?;
    write(&format!("  mainstay cluster list --data-dir {}", workspace.data_dir().display()))?;
    write("To stop the demo and delete everything, press Ctrl-C here.")?;
    workspace::wait_for_signal().await;
    Ok(())
}

fn find_installed<'a>(engines: &'a [Engine], candidates: &[&str]) -> Outcome<&'a Engine> {
    let named = |name: &&str| engines.iter().find(|engine| engine.name == **name);
    let known_engines: Vec<&Engine> = candidates.iter().filter_map(named).collect();
    known_engines.iter().find(|engine| engine.available).copied().ok_or_else(|| {
        let hints: Vec<String> = known_engines
            .iter()
            .map(|engine| format!("{}: {}", engine.title, engine.install_hint))
            .collect();
        Failure::new(
            Exit::Failed,
            format!(
                "the demo needs one of {} on this machine; {}",
                candidates.join(", "),
                hints.join("; or ")
            ),
        )
    })
}

/// Creates, fills, backs up, damages and restores one cluster.
async fn exercise_cluster(
    session: &Session,
    cluster: &str,
    engine: &Engine,
    rows: u32,
) -> Outcome<DemoTimings> {
    let mut timings = DemoTimings {
        cluster: cluster.into(),
        engine: engine.title.clone(),
        ..DemoTimings::default()
    };
    write(&format!(
        "\n{cluster}: creating a {} {} cluster with one replica",
        engine.title,
        engine.versions.first().map_or("", |version| version.as_str())
    ))?;
    let body = CreateCluster {
        name: cluster.into(),
        engine: engine.name.clone(),
        replicas: Some(1),
        ..CreateCluster::default()
    };
    (timings.create, _) = timed(session, routes::create_cluster(&body)).await?;

    let data = Data::for_engine(&engine.name);
    data.write(&credentials(session, cluster).await?, rows).await?;
    let before = data.fingerprint(&credentials(session, cluster).await?, rows).await?;
    write(&format!("{cluster}: wrote {before}; making a backup"))?;
    let backup = back_up(session, cluster, &mut timings).await?;

    data.damage(&credentials(session, cluster).await?, rows).await?;
    let damaged = data.fingerprint(&credentials(session, cluster).await?, rows).await?;
    write(&format!("{cluster}: damaged the data, now {damaged}; restoring in place"))?;
    restore_in_place(session, cluster, &backup, &mut timings).await?;
    compare(
        &mut timings.faults,
        &format!("{cluster} after the restore in place"),
        &before,
        data.fingerprint(&credentials(session, cluster).await?, rows).await?,
    );
    check_nodes_run(session, cluster, &mut timings.faults).await?;

    let copy = format!("{cluster}-copy");
    write(&format!("{cluster}: restoring the same backup to the new cluster {copy}"))?;
    let request = RestoreRequest {
        backup: Some(backup.id),
        new: Some(copy.clone()),
        expires: Some("1d".into()),
        ..RestoreRequest::default()
    };
    (timings.restore_new, _) = restore(session, request).await?;
    compare(
        &mut timings.faults,
        &copy,
        &before,
        data.fingerprint(&credentials(session, &copy).await?, rows).await?,
    );
    Ok(timings)
}

async fn back_up(session: &Session, cluster: &str, timings: &mut DemoTimings) -> Outcome<Backup> {
    let body = CreateBackup { description: "before the damage".into(), ..CreateBackup::default() };
    let (duration, result) = timed(session, routes::create_backup(cluster, &body)).await?;
    let backup = session.get(routes::show_backup(result.backup.as_str())).await?;
    timings.backup = duration;
    timings.data_bytes = backup.data_bytes.unwrap_or(0);
    timings.added_bytes = backup.copies.iter().filter_map(|copy| copy.added_bytes).sum();
    write(&format!(
        "{cluster}: backed up {}, stored as {}, read back and checked",
        bytes(timings.data_bytes),
        bytes(timings.added_bytes)
    ))?;
    Ok(backup)
}

async fn restore_in_place(
    session: &Session,
    cluster: &str,
    backup: &Backup,
    timings: &mut DemoTimings,
) -> Outcome<()> {
    let request = RestoreRequest {
        backup: Some(backup.id.clone()),
        to: Some(cluster.into()),
        confirm: Some(cluster.into()),
        ..RestoreRequest::default()
    };
    let (duration, result) = restore(session, request).await?;
    timings.restore = duration;
    timings.outage = result.away_seconds.unwrap_or(f64::NAN);
    Ok(())
}

async fn restore(session: &Session, request: RestoreRequest) -> Outcome<(f64, RestoredInPlace)> {
    let plan = session.send(&routes::plan_restore(&request)).await?;
    timed(session, routes::run_restore(&request).with_if_match(&plan.hash)).await
}

/// Adds a sentence to `faults` if the fingerprints differ.
fn compare(faults: &mut Vec<String>, subject: &str, before: &Fingerprint, after: Fingerprint) {
    if *before != after {
        faults.push(format!("{subject} has {after}, but the backup has {before}"));
    }
}

async fn check_nodes_run(
    session: &Session,
    cluster: &str,
    faults: &mut Vec<String>,
) -> Outcome<()> {
    let current = session.get(routes::show_cluster(cluster)).await?;
    let stopped = current.nodes.iter().filter(|node| node.status != NodeStatus::Running);
    faults.extend(stopped.map(|node| format!("{} is not running after the restore", node.name)));
    Ok(())
}

async fn credentials(session: &Session, cluster: &str) -> Outcome<Credentials> {
    session.get(routes::show_credentials(cluster)).await
}

/// Runs an operation to its end. Returns its duration in seconds, and its result.
async fn timed<O: DeserializeOwned>(
    session: &Session,
    request: Request<Operation, O>,
) -> Outcome<(f64, O)> {
    let started = Instant::now();
    let result = session.perform_for_result(request).await?;
    Ok((started.elapsed().as_secs_f64(), result))
}

fn table(all_timings: &[DemoTimings]) -> String {
    let header = [
        "cluster",
        "engine",
        "create",
        "backup",
        "data",
        "stored",
        "restore in place",
        "unavailable",
        "restore to new",
    ];
    let row = |timings: &DemoTimings| {
        vec![
            timings.cluster.clone(),
            timings.engine.clone(),
            seconds(timings.create),
            seconds(timings.backup),
            bytes(timings.data_bytes),
            bytes(timings.added_bytes),
            seconds(timings.restore),
            seconds(timings.outage),
            seconds(timings.restore_new),
        ]
    };
    grid(&header, all_timings.iter().map(row))
}
