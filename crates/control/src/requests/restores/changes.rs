//! Lists and shows the changes of a cluster's data.

use crate::{
    App,
    plan::backups::{
        changes::{self as plan, UndoMethod},
        pitr::{self, Span},
    },
    requests::call::Call,
    services::{
        backups::{
            changes::{self, Found},
            wal_catalogue::{self, WalCatalogue},
        },
        clusters::topology,
        hosts::engines,
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, Error, ErrorCode, OptionalExtension, Result, Time,
    change::{ChangeFilter, ChangedRow, ID_PREFIX, StoredChange},
    cluster::Cluster,
    error::sanitize,
    output::ChangeUndone,
};
use mainstay_rpc::verbs::ReadChangedRows;
use mainstay_store as store;

/// What the view of each change of one cluster needs.
pub(super) struct Viewer {
    cluster: String,
    /// The cluster's own database.
    database: Option<String>,
    windows: Vec<Span>,
}

impl Viewer {
    pub async fn load(app: &App, cluster: &Cluster) -> Result<(Viewer, WalCatalogue)> {
        let database = topology::load(app, &cluster.id).await?.accounts.user.database;
        let catalogue = WalCatalogue::load(&mut *app.store.read().await?, &cluster.id).await?;
        let windows = pitr::recovery_windows(&catalogue.bases, &catalogue.parts);
        Ok((Viewer { cluster: cluster.name.to_string(), database, windows }, catalogue))
    }

    pub async fn view(&self, app: &App, stored: &StoredChange) -> Result<dto::DataChange> {
        let undo = match &stored.undone_by {
            Some(operation) => app.runner.get(operation).await.optional()?,
            None => None,
        };
        let result = undo.and_then(|undo| serde_json::from_value::<ChangeUndone>(undo.output).ok());
        let change = &stored.change;
        let before = change.moment_before();
        let method = plan::undo_method(change);
        // A change of the archive's last moment may be a little later than the window's end.
        let has_it = |span: &Span| (span.from..=span.to.plus_seconds(5)).contains(&before);
        let cannot_undo = match method {
            _ if !self.windows.iter().any(has_it) => Some("it is outside the recovery window"),
            UndoMethod::None(reason) => Some(reason),
            UndoMethod::Rows | UndoMethod::Drops => None,
        };
        Ok(dto::DataChange {
            id: stored.id.clone(),
            cluster: self.cluster.clone(),
            at: change.at,
            before,
            summary: change.describe(self.database.as_deref()),
            effects: change.effects.clone(),
            notable: change.is_notable(),
            has_rows: method == UndoMethod::Rows,
            cannot_undo: cannot_undo.map(String::from),
            undone_by: stored.undone_by.as_ref().map(ToString::to_string),
            kept: result.map(|result| result.tables.iter().map(|table| table.kept).sum()),
        })
    }
}

/// Finds a change of the caller's project, and sets its cluster as the object for the audit log.
pub(super) async fn find(call: &Call, id: &str) -> Result<(StoredChange, Cluster)> {
    let id = id.trim().to_lowercase();
    if let Some(stored) = store::data_changes::find(&mut *call.app.store.read().await?, &id).await?
        && let Some(cluster) = call.cluster(stored.cluster.as_str()).await.optional()?
    {
        return Ok((stored, cluster));
    }
    let list = ActionKind::ListChanges.on("CLUSTER");
    let hint = if id.starts_with(ID_PREFIX) {
        format!("a change expires with the recovery window; {list} shows the others")
    } else {
        format!("name a change by its ID, which {list} shows")
    };
    Err(Error::not_found("change", &sanitize(&id)).with_hint(hint).with_action(list))
}

async fn require_changes(app: &App, cluster: &Cluster, catalogue: &WalCatalogue) -> Result<()> {
    let engine = engines::get(app, &cluster.engine).await?;
    if !engine.capabilities.iter().any(|capability| capability == "changes") {
        let why = format!("the changes of {} cannot be listed; restore a backup", engine.title);
        return Err(Error::conflict(ErrorCode::NoPointInTime, why));
    }
    if cluster.pitr.is_none() && catalogue.parts.is_empty() {
        let enable = ActionKind::EnablePitr.on(&cluster.name);
        let why =
            format!("{} has no point-in-time recovery, so no changes are known", cluster.name);
        let hint = format!("restore a backup, and run {enable} for the future");
        return Err(Error::conflict(ErrorCode::NoWindow, why).with_hint(hint).with_action(enable));
    }
    Ok(())
}

fn read_cursor(call: &Call) -> Result<Option<u64>> {
    let invalid = |_| {
        Error::malformed("the cursor is invalid; start again without a cursor")
            .with_code(ErrorCode::InvalidCursor)
    };
    call.query.get("cursor").map(|text| text.parse().map_err(invalid)).transpose()
}

pub async fn list_changes(call: Call, id: String) -> Result<dto::ChangeList> {
    let Call { app, query, .. } = &call;
    let cluster = call.cluster(&id).await?;
    let limit = query.paging()?.limit as usize;
    let table = query.get("table").map(String::from);
    let since = query.time("since", app.now())?;
    let until = query.time("until", app.now())?;
    if since.zip(until).is_some_and(|(since, until)| since > until) {
        return Err(Error::invalid("since", "the period begins after its end"));
    }
    let is_notable = query.is_true("notable");
    let is_search = table.is_some() || since.or(until).is_some() && !is_notable;
    let cursor = read_cursor(&call)?.map(|micros| Time(micros.cast_signed()));
    let all = ChangeFilter::default();
    let until = until.into_iter().chain(cursor).min().unwrap_or(all.until);
    let filter = ChangeFilter { table, since: since.unwrap_or(all.since), until, is_notable };
    let (viewer, catalogue) = Viewer::load(app, &cluster).await?;
    require_changes(app, &cluster, &catalogue).await?;
    let storages = wal_catalogue::nearest_first(app, &catalogue.parts).await?;
    let parts = plan::covering_parts(&catalogue.parts, &storages);
    let found = if is_search {
        changes::search(app, &cluster, &parts, &filter, limit).await?
    } else {
        let period = filter.since..=filter.until;
        let mut conn = app.store.read().await?;
        let mut changes =
            store::data_changes::notable(&mut conn, &cluster.id, period, limit + 1).await?;
        let rest_until = changes.drain(changes.len().min(limit)..).next().map(|c| c.change.at);
        Found { changes, rest_until, unread: vec![] }
    };
    let unread = plan::unread_periods(&parts, &viewer.windows, found.unread, &filter);
    let mut items = vec![];
    for change in &found.changes {
        items.push(viewer.view(app, change).await?);
    }
    Ok(dto::ChangeList {
        items,
        next: found.rest_until.map(|at| at.micros().to_string()),
        complete_until: catalogue.parts.iter().map(|part| part.until).max(),
        unread: unread.into_iter().map(|(from, to)| dto::Gap { from, to }).collect(),
    })
}

pub async fn show_change(call: Call, id: String) -> Result<dto::DataChange> {
    let (stored, cluster) = find(&call, &id).await?;
    Viewer::load(&call.app, &cluster).await?.0.view(&call.app, &stored).await
}

pub async fn list_changed_rows(call: Call, id: String) -> Result<dto::List<ChangedRow>> {
    let (stored, cluster) = find(&call, &id).await?;
    let read = ReadChangedRows {
        target: topology::load(&call.app, &cluster.id).await?.primary_plan()?,
        id: stored.id,
        kept: call.query.is_true("kept"),
        offset: read_cursor(&call)?.unwrap_or(0),
        limit: call.query.paging()?.limit as usize,
    };
    let page = call.app.agent.call(&read).await?;
    Ok(dto::List { items: page.rows, next: page.next.map(|offset| offset.to_string()) })
}
