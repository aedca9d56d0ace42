//! `mainstay cluster maintenance`, and what other commands show of windows and pending updates.

use crate::{
    args::maintenance::Maintenance,
    exit::{Exit, Outcome},
    output::{Show, card, cell, local, note, or_dash},
    session::Session,
};
use mainstay_api_types::{Cluster, LastMaintenance, MaintenanceWindow, routes};
use mainstay_model::{
    Time,
    amount::format_duration,
    maintenance::{PendingUpdate, PendingUpdateKind},
    timing::RecurringWindow,
};
use serde::Serialize;

/// With the names that these fields have in a cluster.
#[derive(Serialize)]
struct Overview {
    name: String,
    maintenance_window: Option<MaintenanceWindow>,
    last_maintenance: Option<LastMaintenance>,
    pending_updates: Vec<PendingUpdate>,
    end_of_life: Option<String>,
}

pub(crate) async fn run(s: &Session, a: Maintenance) -> Outcome {
    let cluster = match a.requested_change() {
        None => s.get(routes::show_cluster(&a.cluster)).await?,
        Some(change) => {
            let ask = routes::set_maintenance_window(&a.cluster, &change);
            if s.common.dry_run {
                s.show(&s.plan(&ask).await?)?;
                return Ok(Exit::Done);
            }
            s.send(&ask).await?
        }
    };
    let Cluster {
        name, maintenance_window, last_maintenance, pending_updates, end_of_life, ..
    } = cluster;
    let begins = maintenance_window.as_ref().and_then(|window| window.next_begins_at);
    s.show(&Overview { name, maintenance_window, last_maintenance, pending_updates, end_of_life })?;
    if a.requested_change().is_some()
        && begins.is_some_and(|begins| begins <= Time::from(jiff::Timestamp::now()))
    {
        note(
            "warning: the window is open now, so its work starts at once; a cluster with one node is down while it restarts",
        );
    }
    Ok(Exit::Done)
}

impl Show for Overview {
    fn people(&self) -> String {
        let window = self.maintenance_window.as_ref();
        let next = window.and_then(|window| window.next_begins_at.zip(window.next_ends_at));
        let mut fields = vec![
            ("cluster", self.name.clone()),
            ("window", window.map_or("off".into(), when)),
            ("auto-upgrade", on_off(window.is_some_and(|window| window.auto_upgrade)).into()),
            ("weekly restart", on_off(window.is_some_and(|window| window.weekly_restart)).into()),
            (
                "next window",
                or_dash(next, |(begins, ends)| format!("{} to {}", local(begins), local(ends))),
            ),
            (
                "last window",
                or_dash(self.last_maintenance.as_ref(), |last| {
                    format!("{}: {}", local(last.at), last.sentence)
                }),
            ),
            ("end of life", self.end_of_life.clone().unwrap_or_else(|| "unknown".into())),
        ];
        fields
            .extend(self.pending_updates.iter().map(|update| ("pending", update.sentence.clone())));
        card(&fields)
    }
}

fn on_off(is_on: bool) -> &'static str {
    if is_on { "on" } else { "off" }
}

fn when(window: &MaintenanceWindow) -> String {
    let parsed = RecurringWindow::parse(&window.window, &window.time_zone);
    let length = parsed
        .map(|parsed| format!(", {} long", format_duration(parsed.minutes.unsigned_abs() * 60_000)))
        .unwrap_or_default();
    format!("{} ({}){length}", window.window, window.time_zone)
}

/// For `cluster show`, whose notes name each setting that waits for a restart.
pub fn fields(cluster: &Cluster) -> Vec<(&'static str, String)> {
    let window = cluster
        .maintenance_window
        .iter()
        .map(|w| format!("{}, auto-upgrade {}", when(w), on_off(w.auto_upgrade)));
    let pending =
        cluster.pending_updates.iter().filter(|update| update.kind != PendingUpdateKind::Restart);
    let pending = pending.map(|update| ("pending", update.sentence.clone()));
    window.map(|window| ("maintenance window", window)).chain(pending).collect()
}

/// For `status`: a line for each planned restart or resize, and for each pending update.
pub fn status_lines(cluster: &Cluster) -> Vec<String> {
    let planned = cluster.maintenance.iter().map(|planned| {
        let what = planned.size.as_ref().map_or("a restart".into(), |size| {
            format!("a resize to {}", super::resize::in_words(size))
        });
        format!("{what} is planned for {}", planned.begins_at.map_or("its window".into(), local))
    });
    let pending = cluster.pending_updates.iter().map(|update| update.sentence.clone());
    planned.chain(pending).map(|line| cell(&format!("{}: {line}", cluster.name))).collect()
}
