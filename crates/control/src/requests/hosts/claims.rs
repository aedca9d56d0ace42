//! Decides at each start whether this control plane leads, and lets an administrator make a
//! replaced one lead again.
//!
//! A claim is the rank of a control plane, like a term in Raft. Hosts and storages remember the
//! highest claim that they have seen, and a control plane that finds a higher one than its own
//! steps down.

use crate::{
    App, app,
    plan::hosts::claims::{Start, claim_above, decide},
    requests::{call::Call, people::tokens, restores::reconcile::RECOVERED_AT},
    services::{
        backups::{histories::FirstBackup, own_history},
        hosts::{
            self,
            claims::{self, Record},
        },
        monitoring::alerts,
        nodes::leaders,
        people::projects,
    },
};
use mainstay_api_types as dto;
use mainstay_drivers::claims::StorageClaims;
use mainstay_model::{
    Error, ErrorCode, Result, Time,
    alert::{AlertCondition, AlertKind},
    claim::ReplacementCause,
};
use mainstay_store as store;
use std::{net::IpAddr, sync::Arc, time::Duration};

/// How long a usual start waits for hosts and storages. A storage that is slower is checked before
/// its first use.
const USUAL_START_TIMEOUT: Duration = Duration::from_secs(2);
/// How long they are waited for before a new claim, which has to be higher than all of theirs.
const NEW_CLAIM_TIMEOUT: Duration = Duration::from_secs(10);
const ALERT_OBJECT: &str = "control_plane";

/// Puts the stored claim in force. Call it before any host is called or any storage is used.
pub async fn enforce_stored_claim(
    app: &App,
    storages: Option<Arc<dyn StorageClaims>>,
) -> Result<()> {
    if let Some(storages) = storages {
        let _ = app.leadership.storage_claims.set(storages);
    }
    let (start, record) = load(app).await?;
    claims::enforce(app, &record.claim).await?;
    if let Some(replaced) = record.replaced.filter(|_| start != Start::Recovered) {
        app.leadership.step_down(replaced);
    }
    Ok(())
}

/// Returns the kind of this start, and the claim's record with the time of the latest recovery. The
/// database was recovered since the claim was made if the stored record has another such time.
async fn load(app: &App) -> Result<(Start, Record)> {
    let mut conn = app.store.read().await?;
    let recovered_at = store::kv::get(&mut conn, RECOVERED_AT).await?;
    let stored = claims::read(&mut conn).await?;
    let record = stored.clone().unwrap_or_default();
    let start = if recovered_at == record.recovered_at {
        if record.moved_from.is_some() { Start::Moved } else { Start::Usual }
    } else {
        // A recovery revokes this token, and the first start after it makes a new one.
        let tokens = store::tokens::list(&mut conn).await?;
        let has_run = tokens.iter().any(|token| {
            token.is_administrator
                && token.name == tokens::ADMINISTRATOR_TOKEN_NAME
                && token.revoked_at.is_none()
        });
        // A database that has run since its recovery, and has no claim, was recovered by a version
        // without claims.
        let earlier =
            recovered_at.as_deref().and_then(Time::parse).filter(|_| has_run && stored.is_none());
        earlier.map_or(Start::Recovered, Start::RecoveredEarlier)
    };
    Ok((start, Record { recovered_at, ..record }))
}

/// Records the first host's former address, so that this start counts as a move. Call it before the
/// new address is stored.
pub(super) async fn record_address_change(app: &App, former: IpAddr) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let record = claims::read(&mut tx).await?.unwrap_or_default();
    claims::write(&mut tx, &Record { moved_from: Some(former), ..record }).await?;
    store::commit(tx).await
}

/// The address that the first host had until this start. A machine that still answers there is the
/// original of this one.
pub async fn former_address(app: &App) -> Result<Option<IpAddr>> {
    let (start, record) = load(app).await?;
    Ok(record.moved_from.filter(|_| start == Start::Moved))
}

/// Compares this control plane's claim with the highest one that hosts and storages know, and
/// either leads or steps down. Any start but a usual one stores the claim that it has decided on.
/// Call it before the runner and the tasks start.
pub async fn claim_or_step_down(app: &App) -> Result<()> {
    if app.leadership.replaced().is_some() {
        return Ok(());
    }
    let (start, record) = load(app).await?;
    let limit = if start == Start::Recovered { NEW_CLAIM_TIMEOUT } else { USUAL_START_TIMEOUT };
    let replaced = claims::host_just_replaced(app).await?.filter(|_| start == Start::Usual);
    let highest_claim = claims::find_highest(app, limit, replaced.as_deref()).await?;
    let machine = app.first_host_description().await?.host_name;
    match decide(start, &record.claim, highest_claim, app.now(), &machine) {
        Err(replaced) => app.leadership.step_down(replaced),
        Ok(_) if start == Start::Usual => {}
        Ok(claim) => {
            let mut tx = app.store.begin_write().await?;
            claims::write(
                &mut tx,
                &Record { claim: claim.clone(), moved_from: None, replaced: None, ..record },
            )
            .await?;
            store::commit(tx).await?;
            claims::enforce(app, &claim).await?;
            // The hosts get it with the first call.
            claims::refresh_storages(app, Duration::ZERO, NEW_CLAIM_TIMEOUT).await?;
        }
    }
    Ok(())
}

/// Stores that this control plane was replaced, and makes that its only alert. It can be repeated.
pub async fn record_replacement(app: &App, replaced: &ReplacementCause) -> Result<()> {
    let project = projects::resolve(app, projects::DEFAULT).await?.id;
    let name = hosts::first(app).await?.name;
    let (_, record) = load(app).await?;
    let sentence = format!(
        "{}. It changes no database, host or storage, and makes no backups. Databases that still run here accept writes that the other \
         Mainstay does not have. To save their data, run `mainstay agent open-node NODE` on this machine. Then stop it with `mainstay \
         down --engines`, and disable its service. If this Mainstay is to lead, run `mainstay host take-over` here",
        replaced.describe()
    );
    let condition = AlertCondition::for_object(
        &project,
        AlertKind::ControlPlaneReplaced,
        ("control_plane", ALERT_OBJECT, &name),
        sentence,
    );
    let mut tx = app.store.begin_write().await?;
    claims::write(&mut tx, &Record { replaced: Some(replaced.clone()), ..record }).await?;
    alerts::raise_exclusively(&mut tx, app.now(), &condition).await?;
    store::commit(tx).await
}

/// Makes a claim above all others, and restarts Mainstay. `confirm` is the name of the first host.
pub async fn take_over(call: Call, request: dto::Confirm) -> Result<()> {
    let app = &*call.app;
    let first = hosts::first(app).await?;
    call.on("host", first.id.as_str(), &first.name);
    let already_leads = || {
        Error::conflict(
            ErrorCode::FirstHost,
            "this Mainstay leads already; run the command on the machine that was replaced",
        )
    };
    let replaced = app.leadership.replaced().ok_or_else(already_leads)?;
    app::require_confirmation(request.confirm.as_deref(), &first.name)?;
    let (_, record) = load(app).await?;
    let mut highest = claims::find_highest(app, NEW_CLAIM_TIMEOUT, None)
        .await?
        .map(|(claim, _)| claim)
        .unwrap_or_default()
        .max(record.claim.clone());
    if let ReplacementCause::By { claim, .. } = replaced {
        highest = highest.max(claim);
    }
    let claim = claim_above(&highest, app.now(), &app.first_host_description().await?.host_name);
    let mut tx = app.store.begin_write().await?;
    own_history::note_take_over(&mut tx, record.claim.number, claim.number, app.now()).await?;
    for cluster in store::clusters::all_alive(&mut tx).await? {
        // This makes a new backup of the cluster due.
        FirstBackup::default().save(&mut tx, &cluster.id).await?;
    }
    claims::write(&mut tx, &Record { claim, moved_from: None, replaced: None, ..record }).await?;
    // The other control plane has rebuilt etcd without this machine.
    leaders::change_in(&mut tx, |stored| stored.is_rebuilding |= stored.coordination.has_etcd())
        .await?;
    alerts::clear(&mut tx, app.now(), AlertKind::ControlPlaneReplaced, ALERT_OBJECT).await?;
    store::commit(tx).await?;
    // Cancelling this token restarts the process.
    app.leadership.restart.cancel();
    Ok(())
}
