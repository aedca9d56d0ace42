//! `mainstay disk …`

use crate::{
    args::disk::{Free, Verb},
    exit::Outcome,
    output::{Format, Row, Show, bytes, grid, note, or_dash, write},
    session::Session,
};
use mainstay_api_types::{
    Disk, DiskUse, DiskUseKind, FreeDiskSpace, FreedDiskSpace, ReleasedReserve, routes,
};
use mainstay_model::text::pluralize;

pub(crate) async fn run(session: &Session, verb: Verb) -> Outcome<()> {
    match verb {
        Verb::List => list(session).await,
        Verb::Free(args) => free(session, args).await,
        Verb::Release => release(session).await,
    }
}

async fn list(session: &Session) -> Outcome<()> {
    let disks = session.list(routes::list_disks()).await?;
    session.show(&disks)?;
    if !matches!(session.format(), Format::Table) {
        return Ok(());
    }
    let mut rows = vec![];
    for disk in &disks {
        match &disk.uses {
            Some(uses) => {
                rows.extend(uses.iter().map(|usage| usage_cells(disk, usage)));
                rows.push(remainder_cells(disk, uses));
            }
            None => note(format!("what uses {} is unknown: its host does not tell", disk.path)),
        }
    }
    if rows.is_empty() {
        return Ok(());
    }
    write(&format!(
        "\n{}",
        grid(&["disk", "node", "used by", "size", "freed by"], rows.into_iter())
    ))
}

fn usage_cells(disk: &Disk, usage: &DiskUse) -> Vec<String> {
    let kind = usage.kind.text(|kind| match kind {
        DiskUseKind::Log => "WAL or binary log",
        DiskUseKind::WalBuffer => "WAL buffer",
        DiskUseKind::TemporaryFiles => "temporary files",
        DiskUseKind::ReplacedData => "replaced data",
        DiskUseKind::Data => "data",
        DiskUseKind::RedoLog => "redo log",
        DiskUseKind::EngineFiles => "undo logs and caches",
        DiskUseKind::ServerLogs => "server logs",
        DiskUseKind::WorkingFiles => "running backup or restore",
    });
    vec![
        disk.path.clone(),
        usage.node.clone(),
        kind.into(),
        bytes(usage.bytes),
        or_dash(usage.command.as_deref(), String::from),
    ]
}

/// Returns the row with which the parts of a disk add up to its used space.
fn remainder_cells(disk: &Disk, uses: &[DiskUse]) -> Vec<String> {
    let listed = uses.iter().map(|usage| usage.bytes).sum::<u64>() + disk.reserve_bytes;
    let rest = disk.total_bytes.saturating_sub(disk.free_bytes + listed);
    let label = if disk.storages.is_empty() { "other files" } else { "backups and other files" };
    vec![disk.path.clone(), "-".into(), label.into(), bytes(rest), "-".into()]
}

/// Sums a cluster's bytes of this kind. Returns `None` if its hosts do not report them.
fn size_of_kind(disks: &[Disk], cluster: &str, kind: DiskUseKind) -> Option<u64> {
    let cluster_disks =
        disks.iter().filter(|disk| disk.clusters.iter().any(|name| name == cluster));
    let mut total = None;
    for disk in cluster_disks {
        let uses = disk
            .uses
            .as_ref()?
            .iter()
            .filter(|usage| usage.cluster == cluster && usage.kind == kind);
        total = Some(total.unwrap_or(0) + uses.map(|usage| usage.bytes).sum::<u64>());
    }
    total
}

/// Deletes a cluster's unneeded logs and, with `--replaced-data` and a confirmation, the old data
/// that restores and upgrades have kept.
async fn free(session: &Session, args: Free) -> Outcome<()> {
    let name = session.get(routes::show_cluster(&args.cluster)).await?.name;
    let needs_sizes = session.is_dry_run() || (args.replaced_data && !session.common.yes);
    // Freeing space must also work if the disks cannot be measured.
    let disks = if needs_sizes {
        session.list(routes::list_disks()).await.unwrap_or_default()
    } else {
        vec![]
    };
    let describe = |size: Option<u64>| size.map_or("an unknown amount".into(), bytes);
    let logs = size_of_kind(&disks, &name, DiskUseKind::Log);
    let replaced = size_of_kind(&disks, &name, DiskUseKind::ReplacedData);
    // If no replaced data was measured, the user is not asked to confirm. The request then must not
    // delete any, as some may have appeared since the measurement.
    let replaced_data = args.replaced_data && (session.common.yes || replaced != Some(0));
    let request = routes::free_disk_space(
        &args.cluster,
        &FreeDiskSpace { replaced_data, confirm: Some(name.clone()) },
    );
    let mut action = format!(
        "delete the logs of {name} that nothing needs (all its logs take {})",
        describe(logs)
    );
    if replaced_data {
        note(
            "replaced data may be the only copy of some writes; without it, restores and upgrades cannot be undone",
        );
        session.confirm(&request, &name).await?;
        action.push_str(&format!(", and its replaced data ({})", describe(replaced)));
    } else if args.replaced_data {
        note(format!("no replaced data of {name} was found"));
    }
    session.send_and_show(request, &action).await
}

impl Show for FreedDiskSpace {
    fn to_text(&self) -> String {
        match self.bytes {
            0 => "nothing was freed; logs are kept while a replica, the WAL archive, a consumer of changes or the server itself needs them"
                .into(),
            freed => format!("freed {}", bytes(freed)),
        }
    }
}

async fn release(session: &Session) -> Outcome<()> {
    let request = routes::release_reserve();
    let released = session.send_or_describe(request, "free the reserved disk space").await?;
    session.show(&released)
}

impl Show for ReleasedReserve {
    fn to_text(&self) -> String {
        match self.bytes {
            0 => "no disk space was reserved".into(),
            freed => {
                format!("freed {}; now delete data or backups, or enlarge the disk", bytes(freed))
            }
        }
    }
}

impl Row for Disk {
    const EMPTY_MESSAGE: &'static str = "the project has no data on the disks of this machine";
    const HEADER: &'static [&'static str] =
        &["disk", "used", "free", "size", "full in", "reserved", "clusters", "storages"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.path.clone(),
            format!("{:.0} %", self.used_percent),
            bytes(self.free_bytes),
            bytes(self.total_bytes),
            or_dash(self.days_to_full, |days| {
                if days < 1.0 {
                    "less than a day".into()
                } else {
                    pluralize(days.round() as u64, "day")
                }
            }),
            bytes(self.reserve_bytes),
            self.clusters.join(", "),
            self.storages.join(", "),
        ]
    }
}
