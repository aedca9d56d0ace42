//! The last part of the demo: its data directory is deleted, and everything is recovered from the
//! off-site storage and the kit.

use super::{
    CLUSTERS, compare, credentials,
    data::Data,
    open_session,
    workspace::{DemoWorkspace, Server},
};
use crate::{
    recovery::{self, command::all::TerminalWatcher},
    server::{config::Config, now},
};
use mainstay_api_types::{AddStorage, ConfirmControlPlaneKit, CreateBackup, routes};
use mainstay_cli::{
    exit::{Exit, Failure, Outcome},
    output::{grid, in_local_time, local_time, or_dash, seconds, write},
    session::Session,
};
use mainstay_control::requests::storages;
use mainstay_drivers::wait::Wait;
use mainstay_model::{Secret, Time};
use mainstay_recovery::Kit;
use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

const OFFSITE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Adds the off-site storage and saves the kit. A directory beside the data directory stands in for
/// a bucket.
pub(super) async fn prepare(session: &Session, workspace: &DemoWorkspace) -> Outcome<Kit> {
    let path = Some(workspace.offsite_dir().to_string_lossy().into_owned());
    let storage = AddStorage {
        name: "offsite".into(),
        kind: "local".into(),
        path,
        offsite: Some(true),
        ..AddStorage::default()
    };
    session.send(&routes::add_storage(&storage)).await?;
    let kit = session.send(&routes::export_control_plane_kit()).await?;
    session
        .send(&routes::confirm_control_plane_kit(&ConfirmControlPlaneKit { key: kit.key.clone() }))
        .await?;
    write(
        "Added the storage offsite, a directory that stands in for a bucket, and saved the recovery kit.",
    )?;
    let spec = storages::unsaved_spec(&storages::input::new_storage(storage)?)?;
    Ok(Kit { key: Secret::new(kit.key), made_at: Some(kit.made_at), storages: vec![spec] })
}

/// Loses the machine and recovers it. Returns the new server, the differences from before the loss,
/// and a summary.
pub(super) async fn lose_and_recover(
    workspace: &DemoWorkspace,
    server: Server,
    kit: Kit,
    engine_dirs: Vec<PathBuf>,
    rows: u32,
) -> Outcome<(Server, Vec<String>, String)> {
    let session = open_session(&server)?;
    let mut before = vec![];
    for (name, _) in CLUSTERS {
        let (data, changed_at) = change_data(&session, name, rows).await?;
        let login = credentials(&session, name).await?;
        before.push((name, data, data.fingerprint(&login, rows).await?, login, changed_at));
    }
    session.send(&routes::back_up_control_plane()).await?;
    for (name, .., changed_at) in &before {
        wait_until_offsite(&session, name, *changed_at).await?;
    }
    write(&format!(
        "\nLosing the machine: all processes end, and {} is deleted.",
        workspace.data_dir().display()
    ))?;
    drop((session, server));
    workspace.lose_machine().await?;

    write("Recovering as `mainstay recover --key KIT --all` and `mainstay up` do.")?;
    let started = Instant::now();
    let config = Config::local(workspace.data_dir(), engine_dirs.clone());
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
    let recovered = recovery::all::plan(request).await?.run(&TerminalWatcher::default()).await?;
    let server = workspace.serve(engine_dirs).await?;
    let duration = seconds(started.elapsed().as_secs_f64());

    let mut faults: Vec<String> = recovered
        .clusters
        .iter()
        .filter_map(|cluster| Some(format!("{}: {}", cluster.cluster, cluster.reason.as_ref()?)))
        .collect();
    let mut table_rows = vec![];
    // The data is read only if every cluster is back.
    let are_all_back = faults.is_empty();
    for (name, data, expected, login, _) in before.into_iter().filter(|_| are_all_back) {
        let actual = data.fingerprint(&login, rows).await?;
        let at = recovered
            .clusters
            .iter()
            .find(|cluster| cluster.cluster == name)
            .and_then(|cluster| cluster.data_as_of);
        table_rows.push(vec![name.to_string(), or_dash(at, local_time), actual.to_string()]);
        compare(&mut faults, &format!("{name} after the recovery"), &expected, actual);
    }
    let table = grid(
        &["recovered cluster", "data as of", "read with the old login"],
        table_rows.into_iter(),
    );
    Ok((
        server,
        faults,
        format!(
            "{table}\n\nThe data directory was deleted. Mainstay and all data were back after {duration}."
        ),
    ))
}

/// Makes sure that the cluster has recent data to send off-site. With a WAL archive it changes the
/// rows; otherwise it makes a backup. Returns the kind of data, and the time that the off-site
/// storage has to reach.
async fn change_data(session: &Session, cluster: &str, rows: u32) -> Outcome<(Data, Time)> {
    let engine = session
        .get(routes::show_engine(&session.get(routes::show_cluster(cluster)).await?.engine))
        .await?;
    let has_wal = engine.capabilities.iter().any(|capability| capability == "point_in_time");
    let data = Data::for_engine(&engine.name);
    // The damage to keys would leave none to recover.
    if !has_wal || matches!(data, Data::Keys) {
        let request = routes::create_backup(cluster, &CreateBackup::default());
        let id = session.perform_for_result(request).await?.backup;
        // Some engines note the time of a backup in whole seconds.
        return Ok((
            data,
            session.get(routes::show_backup(id.as_str())).await?.created_at.plus_seconds(-1),
        ));
    }
    write(&format!("\n{cluster}: changing the data after its last backup"))?;
    data.damage(&credentials(session, cluster).await?, rows).await?;
    Ok((data, now()))
}

/// Waits until the off-site storage has the cluster's data and Mainstay's own as of `time`.
async fn wait_until_offsite(session: &Session, cluster: &str, time: Time) -> Outcome<()> {
    let mut wait = Wait::new(OFFSITE_TIMEOUT, POLL_INTERVAL);
    loop {
        let offsite = session.get(routes::show_cluster(cluster)).await?.offsite;
        let own_backups = session.get(routes::list_control_plane_backups()).await?.items;
        if offsite.to >= Some(time) && own_backups.iter().all(|backup| backup.last_at >= Some(time))
        {
            return write(&format!("{cluster}: {}", in_local_time(&offsite.sentence)));
        }
        if !wait.tick().await {
            return Err(Failure::new(
                Exit::Failed,
                format!(
                    "the last change of {cluster} did not reach the storage. {}",
                    offsite.sentence
                ),
            ));
        }
    }
}
