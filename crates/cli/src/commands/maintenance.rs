//! `mainstay cluster maintenance`, and what other commands show of windows and pending updates.

use crate::{
    args::maintenance::Maintenance,
    exit::Outcome,
    output::{Show, card, cell, local_time, note, or_dash},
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

/// The maintenance fields of a cluster, under the same names.
#[derive(Serialize)]
struct Overview {
    name: String,
    maintenance_window: Option<MaintenanceWindow>,
    last_maintenance: Option<LastMaintenance>,
    pending_updates: Vec<PendingUpdate>,
    end_of_life: Option<String>,
}

pub(crate) async fn run(session: &Session, args: Maintenance) -> Outcome<()> {
    let cluster = match args.to_request() {
        None => session.get(routes::show_cluster(&args.cluster)).await?,
        Some(change) => {
            let request = routes::set_maintenance_window(&args.cluster, &change);
            session.plan_if_dry_run(&request).await?;
            session.send(&request).await?
        }
    };
    let Cluster {
        name, maintenance_window, last_maintenance, pending_updates, end_of_life, ..
    } = cluster;
    let begins = maintenance_window.as_ref().and_then(|window| window.next_begins_at);
    session.show(&Overview {
        name,
        maintenance_window,
        last_maintenance,
        pending_updates,
        end_of_life,
    })?;
    if args.to_request().is_some()
        && begins.is_some_and(|begins| begins <= Time::from(jiff::Timestamp::now()))
    {
        note(
            "warning: the window is open now, so its work starts at once; a cluster with one node is down while it restarts",
        );
    }
    Ok(())
}

impl Show for Overview {
    fn to_text(&self) -> String {
        let window = self.maintenance_window.as_ref();
        let next = window.and_then(|window| window.next_begins_at.zip(window.next_ends_at));
        let mut fields = vec![
            ("cluster", self.name.clone()),
            ("window", window.map_or("off".into(), describe_window)),
            ("auto-upgrade", on_off(window.is_some_and(|window| window.auto_upgrade)).into()),
            ("weekly restart", on_off(window.is_some_and(|window| window.weekly_restart)).into()),
            (
                "next window",
                or_dash(next, |(begins, ends)| {
                    format!("{} to {}", local_time(begins), local_time(ends))
                }),
            ),
            (
                "last window",
                or_dash(self.last_maintenance.as_ref(), |last| {
                    format!("{}: {}", local_time(last.at), last.sentence)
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

fn describe_window(window: &MaintenanceWindow) -> String {
    let parsed = RecurringWindow::parse(&window.window, &window.time_zone);
    let length = parsed
        .map(|parsed| format!(", {} long", format_duration(parsed.minutes.unsigned_abs() * 60_000)))
        .unwrap_or_default();
    format!("{} ({}){length}", window.window, window.time_zone)
}

/// Returns the fields for `cluster show`. Pending restarts are left out, as its notes name each
/// such setting.
pub fn fields(cluster: &Cluster) -> Vec<(&'static str, String)> {
    let window = cluster.maintenance_window.iter().map(|window| {
        format!("{}, auto-upgrade {}", describe_window(window), on_off(window.auto_upgrade))
    });
    let pending =
        cluster.pending_updates.iter().filter(|update| update.kind != PendingUpdateKind::Restart);
    let pending = pending.map(|update| ("pending", update.sentence.clone()));
    window.map(|window| ("maintenance window", window)).chain(pending).collect()
}

/// Returns the lines for `status`: one for each planned restart or resize, and for each pending
/// update.
pub fn status_lines(cluster: &Cluster) -> Vec<String> {
    let planned = cluster.maintenance.iter().map(|planned| {
        let action = planned.size.as_ref().map_or("a restart".into(), |size| {
            format!("a resize to {}", super::resize::describe_size(size))
        });
        format!(
            "{action} is planned for {}",
            planned.begins_at.map_or("its window".into(), local_time)
        )
    });
    let pending = cluster.pending_updates.iter().map(|update| update.sentence.clone());
    planned.chain(pending).map(|line| cell(&format!("{}: {line}", cluster.name))).collect()
}
