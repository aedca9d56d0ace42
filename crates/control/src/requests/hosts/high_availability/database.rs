//! Copies Mainstay's own database between its file and the system cluster. The server's process
//! calls this, because only it can switch to the copy.

use super::status;
use crate::{
    App,
    services::{
        clusters::topology,
        hosts::{
            self,
            system_cluster::{self, Phase, SystemCluster},
        },
        journal,
    },
};
use mainstay_model::{
    ClusterId, Error, ErrorCode, OptionalExtension, Result, Secret, fleet::Host,
    text::percent_encode,
};
use mainstay_store::{self as store, Store, StoreKind, lease};
use std::fmt::Display;

/// A move of the database that can begin now.
pub enum Move {
    ToCluster { cluster: ClusterId, url: Secret },
    ToFile,
}

/// The URL of the database at an address of this host. Gateways encrypt what leaves a host.
pub fn url(user: &str, password: &Secret, address: impl Display, database: Option<&str>) -> Secret {
    Secret::new(format!(
        "postgresql://{}:{}@{address}/{}?sslmode=disable",
        percent_encode(user),
        percent_encode(password.reveal()),
        percent_encode(database.unwrap_or_default())
    ))
}

/// Returns the move that is due, with the first host.
pub async fn due_move(app: &App) -> Result<Option<(Move, Host)>> {
    let Some(record) = system_cluster::load(app).await? else { return Ok(None) };
    let due = match record.phase {
        Phase::Preparing if app.store.kind() == StoreKind::Sqlite => {
            move_to_cluster(app, &record).await?
        }
        // The move waits until `home` is the first host, which is the only one without a `member`.
        Phase::Leaving => app.host(&record.home).await?.member.is_none().then_some(Move::ToFile),
        _ => None,
    };
    Ok(match due {
        Some(due) => Some((due, hosts::first(app).await?)),
        None => None,
    })
}

/// The database moves only to a cluster that can fail over already.
async fn move_to_cluster(app: &App, record: &SystemCluster) -> Result<Option<Move>> {
    let topology = topology::load(app, &record.cluster).await.optional()?;
    let Some(topology) = topology.filter(|topology| topology.cluster.phase.is_none()) else {
        return Ok(None);
    };
    let nodes = status::node_facts(app, record, &topology).await?;
    if status::find_risk(app, &topology, &nodes).await?.is_some() {
        return Ok(None);
    }
    let login = &topology.accounts.user;
    let endpoint = &topology.cluster.read_write;
    let url = url(&login.user, &login.password, endpoint, login.database.as_deref());
    Ok(Some(Move::ToCluster { cluster: record.cluster.clone(), url }))
}

/// A complete copy. No write can change the original while this value exists.
pub struct Copied<'a> {
    original: &'a Store,
    lock: sqlx::Transaction<'static, sqlx::Any>,
}

impl Copied<'_> {
    /// Ends the use of the original, in this process and by standbys. The process has to restart
    /// afterwards, and may switch to the copy only if this succeeds.
    pub async fn leave_original(self) -> Result<()> {
        self.original.refuse_writes();
        // The commit also proves that the lock was held throughout.
        store::commit(self.lock).await
    }
}

/// Copies the database to the system cluster. Its lease begins with `term`.
pub async fn copy_to_cluster<'a>(app: &'a App, target: &Store, term: i64) -> Result<Copied<'a>> {
    let (copied, record) = copy(app, target, Phase::Preparing).await?;
    let mut tx = target.begin_write().await?;
    let home = store::hosts::get(&mut tx, &record.home).await?;
    store::hosts::put(&mut tx, &Host { standby: true, ..home }).await?;
    lease::begin_at(&mut tx, term).await?;
    SystemCluster { phase: Phase::InUse, ..record }.save(&mut tx).await?;
    store::commit(tx).await.map(|()| copied)
}

/// Copies the database to a file.
pub async fn copy_to_file<'a>(app: &'a App, target: &Store) -> Result<Copied<'a>> {
    let (mut copied, _) = copy(app, target, Phase::Leaving).await?;
    let mut tx = target.begin_write().await?;
    system_cluster::give_up(&mut tx).await?;
    store::commit(tx).await?;
    // The system cluster outlives the move for a while, and no other host may take over with the
    // database in it. So in that old database, only the first host stays a standby.
    for host in store::hosts::all(&mut copied.lock).await? {
        let standby = host.member.is_none();
        store::hosts::put(&mut copied.lock, &Host { standby, ..host }).await?;
    }
    Ok(copied)
}

async fn copy<'a>(
    app: &'a App,
    target: &Store,
    expected: Phase,
) -> Result<(Copied<'a>, SystemCluster)> {
    let mut lock = app.store.begin_long_write().await?;
    let record = system_cluster::read(&mut lock).await?.filter(|record| record.phase == expected);
    let changed = "high availability was changed by another request";
    let record = record.ok_or_else(|| Error::conflict(ErrorCode::SystemCluster, changed))?;
    journal::transfer(&app.store, target).await?;
    Ok((Copied { original: &app.store, lock }, record))
}

/// Copies the database from a read-only node of the system cluster to a file, for a rescue.
pub async fn copy_node_to_file(node: &Store, target: &Store) -> Result<()> {
    journal::transfer(node, target).await
}

/// Records that the database could not be moved, and stays where it is.
pub async fn record_failure(app: &App, failure: &Error) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let Some(record) = system_cluster::read(&mut tx).await? else { return Ok(()) };
    match record.phase {
        Phase::Preparing => system_cluster::give_up(&mut tx).await?,
        Phase::Leaving => SystemCluster { phase: Phase::InUse, ..record }.save(&mut tx).await?,
        Phase::InUse | Phase::CleaningUp => return Ok(()),
    }
    let sentence = format!("Mainstay's database was not moved: {failure}");
    system_cluster::set_failure(&mut tx, Some(&sentence)).await?;
    store::commit(tx).await
}
