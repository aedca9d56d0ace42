//! `mainstay demo`: creates, backs up, damages and restores clusters on real engines, through the
//! same API and endpoints as any user. The figures that it prints at the end are measured during
//! the run.

mod data;
mod disaster;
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

/// What is deployed: the first engine of each line that is installed.
const CLUSTERS: [(&str, &[&str]); 2] = [("shop", &["postgres"]), ("cache", &["valkey", "redis"])];

/// What was seen of one cluster.
#[derive(Default)]
struct DemoTimings {
    cluster: String,
    engine: String,
    deploy: f64,
    backup: f64,
    restore: f64,
    away: f64,
    restore_new: f64,
    data_bytes: u64,
    added_bytes: u64,
    faults: Vec<String>,
}

pub(crate) async fn run(a: Demo) -> Outcome {
    let place = DemoWorkspace::choose(a.data_dir.clone())?;
    let played = tokio::select! {
        played = play(&place, &a) => played,
        () = workspace::told_to_stop() => Err(Failure::new(Exit::Interrupted, "interrupted; deleting everything that the demo created")),
    };
    let outcome = match played {
        Ok((server, result)) => farewell(&place, &server, result).await,
        Err(e) => Err(e),
    };
    let dir = place.data_dir();
    if let Err(e) = place.clean_up().await {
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

/// Returns the server of the recovered machine, and the result in words.
async fn play(place: &DemoWorkspace, a: &Demo) -> Outcome<(Server, String)> {
    say(&format!(
        "Mainstay demo in {}: it starts its own server and databases, and deletes them at the end.",
        place.dir().display()
    ))?;
    let engine_dirs = non_empty_dirs(&a.engine_dirs);
    let server = place.serve(engine_dirs.clone()).await?;
    let session = open_session(&server)?;
    let engines = session.list(routes::list_engines()).await?;
    let kit = disaster::prepare(&session, place).await?;
    let mut all = Vec::new();
    for (name, wanted) in CLUSTERS {
        all.push(story(&session, name, installed(&engines, wanted)?, a.rows).await?);
        remove(&server, &format!("{name}-copy")).await?;
    }
    let (server, mut faults, recovery) =
        disaster::play(place, server, kit, engine_dirs, a.rows).await?;
    faults.extend(all.iter().flat_map(|m| m.faults.clone()));
    if !faults.is_empty() {
        write(&format!("\n{}", table(&all)))?;
        faults.iter().for_each(|fault| note(format!("error: {fault}")));
        return Err(Failure::new(Exit::Integrity, "the restored clusters differ from the backup"));
    }
    Ok((
        server,
        format!(
            "\n{}\n\nAll rows and keys were restored, in place and in the new clusters.\n\n{recovery}",
            table(&all)
        ),
    ))
}

async fn farewell(place: &DemoWorkspace, server: &Server, result: String) -> Outcome<String> {
    linger(place, &server.address, &result).await?;
    for (name, _) in CLUSTERS {
        remove(server, name).await?;
    }
    Ok(result)
}

/// As a person would: with it go the traces that are not in the demo's directory. Its steps are not
/// shown.
async fn remove(server: &Server, cluster: &str) -> Outcome<()> {
    let body = DeleteCluster {
        skip_final_backup: true,
        delete_backups: true,
        confirm: Some(cluster.into()),
        ..DeleteCluster::default()
    };
    let begun = open_session(server)?.send(&routes::delete_cluster(cluster, &body)).await?;
    let id = mainstay_model::OperationId::parse(&begun.id)
        .ok_or_else(|| Error::internal("an operation has no valid ID"))?;
    server.app.runner.wait(&id).await?.error.map_or(Ok(()), |e| Err(e.into()))
}

/// On a terminal everything stays until the person has seen enough.
async fn linger(place: &DemoWorkspace, address: &str, result: &str) -> Outcome<()> {
    if !std::io::stdout().is_terminal() || !std::io::stdin().is_terminal() {
        return Ok(());
    }
    say(result)?;
    say(&format!(
        "\nThe demo is still running at {address}. You can use it from another terminal:"
    ))?;
    say(&format!("  mainstay cluster list --data-dir {}", place.data_dir().display()))?;
    say("To stop the demo and delete everything, press Ctrl-C here.")?;
    workspace::told_to_stop().await;
    Ok(())
}

fn say(text: &str) -> Outcome<()> {
    write(text)
}

fn installed<'a>(engines: &'a [Engine], wanted: &[&str]) -> Outcome<&'a Engine> {
    let named = |name: &&str| engines.iter().find(|e| e.name == **name);
    let found: Vec<&Engine> = wanted.iter().filter_map(named).collect();
    found.iter().find(|e| e.available).copied().ok_or_else(|| {
        let how: Vec<String> =
            found.iter().map(|e| format!("{}: {}", e.title, e.install_hint)).collect();
        Failure::new(
            Exit::Failed,
            format!(
                "the demo needs one of {} on this machine; {}",
                wanted.join(", "),
                how.join("; or ")
            ),
        )
    })
}

/// One cluster's whole story.
async fn story(s: &Session, cluster: &str, engine: &Engine, rows: u32) -> Outcome<DemoTimings> {
    let mut m = DemoTimings {
        cluster: cluster.into(),
        engine: engine.title.clone(),
        ..DemoTimings::default()
    };
    say(&format!(
        "\n{cluster}: creating a {} {} cluster with one replica",
        engine.title,
        engine.versions.first().map_or("", |v| v.as_str())
    ))?;
    let body = CreateCluster {
        name: cluster.into(),
        engine: engine.name.clone(),
        replicas: Some(1),
        ..CreateCluster::default()
    };
    (m.deploy, _) = timed(s, routes::create_cluster(&body)).await?;

    let data = Data::of(&engine.name);
    data.write(&credentials(s, cluster).await?, rows).await?;
    let before = data.look(&credentials(s, cluster).await?, rows).await?;
    say(&format!("{cluster}: wrote {before}; making a backup"))?;
    let backup = back_up(s, cluster, &mut m).await?;

    data.damage(&credentials(s, cluster).await?, rows).await?;
    let damaged = data.look(&credentials(s, cluster).await?, rows).await?;
    say(&format!("{cluster}: damaged the data, now {damaged}; restoring in place"))?;
    restore_in_place(s, cluster, &backup, &mut m).await?;
    compare(
        &mut m.faults,
        &format!("{cluster} after the restore in place"),
        &before,
        data.look(&credentials(s, cluster).await?, rows).await?,
    );
    all_nodes_run(s, cluster, &mut m.faults).await?;

    let copy = format!("{cluster}-copy");
    say(&format!("{cluster}: restoring the same backup to the new cluster {copy}"))?;
    let request = RestoreRequest {
        backup: Some(backup.id),
        new: Some(copy.clone()),
        ..RestoreRequest::default()
    };
    (m.restore_new, _) = restore(s, request).await?;
    compare(&mut m.faults, &copy, &before, data.look(&credentials(s, &copy).await?, rows).await?);
    Ok(m)
}

async fn back_up(s: &Session, cluster: &str, m: &mut DemoTimings) -> Outcome<Backup> {
    let body = CreateBackup { description: "before the damage".into(), ..CreateBackup::default() };
    let (took, done) = timed(s, routes::create_backup(cluster, &body)).await?;
    let backup = s.get(routes::show_backup(done.backup.as_str())).await?;
    m.backup = took;
    m.data_bytes = backup.data_bytes.unwrap_or(0);
    m.added_bytes = backup.copies.iter().filter_map(|c| c.added_bytes).sum();
    say(&format!(
        "{cluster}: backed up {}, stored as {}, read back and checked",
        bytes(m.data_bytes),
        bytes(m.added_bytes)
    ))?;
    Ok(backup)
}

async fn restore_in_place(
    s: &Session,
    cluster: &str,
    backup: &Backup,
    m: &mut DemoTimings,
) -> Outcome<()> {
    let request = RestoreRequest {
        backup: Some(backup.id.clone()),
        to: Some(cluster.into()),
        confirm: Some(cluster.into()),
        ..RestoreRequest::default()
    };
    let (took, done) = restore(s, request).await?;
    m.restore = took;
    m.away = done.away_seconds.unwrap_or(f64::NAN);
    Ok(())
}

async fn restore(s: &Session, request: RestoreRequest) -> Outcome<(f64, RestoredInPlace)> {
    let plan = s.send(&routes::plan_restore(&request)).await?;
    timed(s, routes::run_restore(&request).with_if_match(&plan.hash)).await
}

fn compare(faults: &mut Vec<String>, what: &str, before: &Fingerprint, after: Fingerprint) {
    if *before != after {
        faults.push(format!("{what} has {after}, but the backup has {before}"));
    }
}

async fn all_nodes_run(s: &Session, cluster: &str, faults: &mut Vec<String>) -> Outcome<()> {
    let seen = s.get(routes::show_cluster(cluster)).await?;
    let unwell = seen.nodes.iter().filter(|n| n.status != NodeStatus::Running);
    faults.extend(unwell.map(|n| format!("{} is not running after the restore", n.name)));
    Ok(())
}

async fn credentials(s: &Session, cluster: &str) -> Outcome<Credentials> {
    s.get(routes::show_credentials(cluster)).await
}

async fn timed<O: DeserializeOwned>(s: &Session, ask: Request<Operation, O>) -> Outcome<(f64, O)> {
    let began = Instant::now();
    let result =
        s.result(ask).await?.ok_or_else(|| Error::internal("the demo waits for its operations"))?;
    Ok((began.elapsed().as_secs_f64(), result))
}

fn table(all: &[DemoTimings]) -> String {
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
    let row = |m: &DemoTimings| {
        vec![
            m.cluster.clone(),
            m.engine.clone(),
            seconds(m.deploy),
            seconds(m.backup),
            bytes(m.data_bytes),
            bytes(m.added_bytes),
            seconds(m.restore),
            seconds(m.away),
            seconds(m.restore_new),
        ]
    };
    grid(&header, all.iter().map(row))
}
