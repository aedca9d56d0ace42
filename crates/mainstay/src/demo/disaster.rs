//! The end of the demo: its data directory is deleted, and everything comes back from the off-site
//! storage and the kit.

use super::{
    CLUSTERS, compare, credentials,
    data::Data,
    open_session, say,
    workspace::{DemoWorkspace, Server},
};
use crate::{
    recovery::{self, command::all::Terminal},
    server::{config::Config, now},
};
use mainstay_api_types::{
    AddStorage, ConfirmControlPlaneKit, CreateBackup, SetPointInTime, routes,
};
use mainstay_cli::{
    exit::{Exit, Failure, Outcome},
    output::{grid, in_local_time, local, or_dash, seconds},
    session::Session,
};
use mainstay_control::requests::storages;
use mainstay_model::{Error, Secret, Time};
use mainstay_recovery::Kit;
use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

const OFFSITE_WITHIN: Duration = Duration::from_secs(120);

/// Adds the off-site storage and saves the kit. A directory beside the data directory stands in for
/// a bucket.
pub(super) async fn prepare(s: &Session, place: &DemoWorkspace) -> Outcome<Kit> {
    let path = Some(place.offsite_dir().to_string_lossy().into_owned());
    let storage = AddStorage {
        name: "offsite".into(),
        kind: "local".into(),
        path,
        offsite: Some(true),
        ..AddStorage::default()
    };
    s.send(&routes::add_storage(&storage)).await?;
    let kit = s.send(&routes::export_control_plane_kit()).await?;
    s.send(&routes::confirm_control_plane_kit(&ConfirmControlPlaneKit { key: kit.key.clone() }))
        .await?;
    say(
        "Added the storage offsite, a directory that stands in for a bucket, and saved the control-plane kit.",
    )?;
    let spec = storages::unlisted(&mainstay_api::new_storage(storage)?)?;
    Ok(Kit { key: Secret::new(kit.key), made_at: Some(kit.made_at), storages: vec![spec] })
}

/// Returns the server of the recovered machine, what differs from before the loss, and the result
/// in words.
pub(super) async fn play(
    place: &DemoWorkspace,
    server: Server,
    kit: Kit,
    engine_dirs: Vec<PathBuf>,
    rows: u32,
) -> Outcome<(Server, Vec<String>, String)> {
    let s = open_session(&server)?;
    let mut before = vec![];
    for (name, _) in CLUSTERS {
        let (data, changed_at) = change(&s, name, rows).await?;
        let login = credentials(&s, name).await?;
        before.push((name, data, data.look(&login, rows).await?, login, changed_at));
    }
    s.send(&routes::back_up_control_plane()).await?;
    for (name, .., changed_at) in &before {
        wait_until_offsite(&s, name, *changed_at).await?;
    }
    say(&format!(
        "\nLosing the machine: all processes end, and {} is deleted.",
        place.data_dir().display()
    ))?;
    drop((s, server));
    place.lose_machine().await?;

    say("Recovering as `mainstay recover --key KIT --all` and `mainstay up` do.")?;
    let began = Instant::now();
    let config = Config::local(place.data_dir(), engine_dirs.clone());
    let options = Default::default();
    let request = recovery::all::Request {
        kit,
        has_new_login: false,
        backup: None,
        options,
        keep_hosts: false,
        is_dry_run: false,
        config,
    };
    let recovered = recovery::all::plan(request).await?.run(&Terminal::default()).await?;
    let server = place.serve(engine_dirs).await?;
    let took = seconds(began.elapsed().as_secs_f64());

    let mut faults: Vec<String> = recovered
        .clusters
        .iter()
        .filter_map(|c| Some(format!("{}: {}", c.cluster, c.reason.as_ref()?)))
        .collect();
    let mut lines = vec![];
    for (name, data, expected, login, _) in
        before.into_iter().filter(|_| recovered.clusters.iter().all(|c| c.reason.is_none()))
    {
        let found = data.look(&login, rows).await?;
        let at = recovered
            .clusters
            .iter()
            .find(|cluster| cluster.cluster == name)
            .and_then(|cluster| cluster.data_as_of);
        lines.push(vec![name.to_string(), or_dash(at, local), found.to_string()]);
        compare(&mut faults, &format!("{name} after the recovery"), &expected, found);
    }
    let table =
        grid(&["recovered cluster", "data as of", "read with the old login"], lines.into_iter());
    Ok((
        server,
        faults,
        format!(
            "{table}\n\nThe data directory was deleted. Mainstay and all data were back after {took}."
        ),
    ))
}

/// Changes the data. It reaches the off-site storage in the WAL archive if the engine has one, else
/// in a backup.
async fn change(s: &Session, cluster: &str, rows: u32) -> Outcome<(Data, Time)> {
    let engine =
        s.get(routes::show_engine(&s.get(routes::show_cluster(cluster)).await?.engine)).await?;
    let has_wal = engine.capabilities.iter().any(|capability| capability == "point_in_time");
    let data = Data::of(&engine.name);
    if !has_wal {
        let backup = s.result(routes::create_backup(cluster, &CreateBackup::default())).await?;
        let id = backup.ok_or_else(|| Error::internal("the demo waits for its operations"))?.backup;
        // Some engines note the time of a backup in whole seconds.
        return Ok((
            data,
            s.get(routes::show_backup(id.as_str())).await?.created_at.plus_seconds(-1),
        ));
    }
    say(&format!(
        "\n{cluster}: enabling point-in-time recovery, and changing the data after its backup"
    ))?;
    s.perform(routes::set_point_in_time(
        cluster,
        &SetPointInTime { on: true, ..SetPointInTime::default() },
    ))
    .await?;
    data.damage(&credentials(s, cluster).await?, rows).await?;
    Ok((data, now()))
}

async fn wait_until_offsite(s: &Session, cluster: &str, time: Time) -> Outcome<()> {
    let began = Instant::now();
    loop {
        let offsite = s.get(routes::show_cluster(cluster)).await?.offsite;
        let own_backups = s.get(routes::list_control_plane_backups()).await?.items;
        if offsite.to >= Some(time) && own_backups.iter().all(|backup| backup.last_at >= Some(time))
        {
            return say(&format!("{cluster}: {}", in_local_time(&offsite.sentence)));
        }
        if began.elapsed() > OFFSITE_WITHIN {
            return Err(Failure::new(
                Exit::Failed,
                format!(
                    "the last change of {cluster} did not reach the storage. {}",
                    offsite.sentence
                ),
            ));
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
}
