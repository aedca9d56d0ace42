//! Moves Mainstay's own database when high availability is turned on or off: from its SQLite file
//! to the *system cluster*, a PostgreSQL cluster on Mainstay's hosts, or back.
//!
//! The agent runs throughout the copy, so that no primary on this host loses its lease. Saving the
//! configuration switches to the copy. Until then, a crash only repeats the move.

use super::{
    config::Config,
    control_plane_config::{ControlPlaneConfig, term_file},
    data_dir,
};
use mainstay_agent::DATABASE_FILE;
use mainstay_control::{
    App,
    requests::hosts::high_availability::database::{self, Copied, Move},
};
use mainstay_model::{Result, fleet::Host};
use mainstay_store::{Sealer, Store};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Waits for a move, performs it, and returns why the process has to restart at once.
pub(super) async fn run(app: &App, config: &Config, data_dir: &Path) -> &'static str {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Ok(Some((due, first))) = database::due_move(app).await else { continue };
        match copy(app, config, data_dir, due, first).await {
            Ok((copied, control_plane)) => {
                let switch = async {
                    copied.leave_original().await?;
                    control_plane.save(data_dir)
                };
                let Err(e) = switch.await else {
                    return "Mainstay restarts, as its database has moved";
                };
                tracing::error!(inside = e.internal_detail, "the database was not moved: {e}");
                return "Mainstay restarts, to move its database again";
            }
            Err(e) => {
                tracing::error!(inside = e.internal_detail, "the database was not moved: {e}");
                // If this fails too, the move is tried again.
                let _ = database::record_failure(app, &e).await;
            }
        }
    }
}

/// Makes the copy, and returns the configuration that uses it.
async fn copy<'a>(
    app: &'a App,
    config: &Config,
    data_dir: &Path,
    due: Move,
    first: Host,
) -> Result<(Copied<'a>, ControlPlaneConfig)> {
    let control_plane = match ControlPlaneConfig::read(data_dir)? {
        Some(saved) => saved,
        None => ControlPlaneConfig::for_first_host(config, data_dir, first)?,
    };
    match due {
        Move::ToCluster { cluster, url } => {
            let target = Store::open(url.reveal(), control_plane.sealer()?).await?;
            // A term numbers the periods in which one host leads. Hosts may remember terms of an
            // earlier system cluster, which must not occur again, so the first term is the present
            // time in milliseconds.
            let term = app.now().micros() / 1000;
            let copied = database::copy_to_cluster(app, &target, term).await;
            target.close().await;
            // After the restart, `role` finds the copy's term in this file, and so takes the lease
            // at once.
            data_dir::write_secret(&term_file(data_dir), term.to_string().as_bytes())?;
            Ok((copied?, control_plane.with_database(Some(url), Some(cluster))?))
        }
        Move::ToFile => {
            let file = NewFile::create(data_dir, control_plane.sealer()?).await?;
            let copied = database::copy_to_file(app, &file.store).await?;
            file.publish().await?;
            Ok((copied, control_plane.with_database_in_file(data_dir)?))
        }
    }
}

/// A database that becomes the data directory's when it is complete.
pub(crate) struct NewFile {
    pub store: Store,
    path: PathBuf,
}

impl NewFile {
    pub(crate) async fn create(data_dir: &Path, sealer: Sealer) -> Result<NewFile> {
        let path = data_dir.join(format!("{DATABASE_FILE}.new"));
        remove_with_journal(&path);
        let store = Store::open(&mainstay_store::sqlite_url(&path)?, sealer).await?;
        Ok(NewFile { store, path })
    }

    /// Replaces the data directory's database file with this one. That file is ignored for as long
    /// as the configuration names a database in PostgreSQL.
    pub(crate) async fn publish(self) -> Result<()> {
        let file = self.path.with_file_name(DATABASE_FILE);
        remove_with_journal(&file);
        // A rename would leave the journal behind, so the database is copied into a single file.
        let copied = self.store.copy_to(&file).await;
        self.store.close().await;
        remove_with_journal(&self.path);
        copied?;
        file.parent().map_or(Ok(()), |dir| Ok(std::fs::File::open(dir)?.sync_all()?))
    }
}

fn remove_with_journal(file: &Path) {
    for suffix in data_dir::SQLITE_SUFFIXES {
        let _ = std::fs::remove_file(format!("{}{suffix}", file.display()));
    }
}
