//! `mainstay disk …`

use crate::{
    args::disk::{Free, Verb},
    exit::{Exit, Outcome},
    output::{Format, Row, Show, bytes, grid, note, or_dash, write},
    session::Session,
};
use mainstay_api_types::{
    Disk, DiskUse, DiskUseKind, FreeDiskSpace, FreedDiskSpace, ReleasedReserve, routes,
};
use mainstay_model::text::pluralize;

pub(crate) async fn run(s: &Session, verb: Verb) -> Outcome {
    match verb {
        Verb::List => list(s).await?,
        Verb::Free(a) => free(s, a).await?,
        Verb::Release => release(s).await?,
    }
    Ok(Exit::Done)
}

async fn list(s: &Session) -> Outcome<()> {
    let disks = s.list(routes::list_disks()).await?;
    s.show(&disks)?;
    if !matches!(s.format(), Format::Table) {
        return Ok(());
    }
    let mut rows = vec![];
    for disk in &disks {
        match &disk.uses {
            Some(uses) => rows.extend(uses.iter().map(|found| use_cells(disk, found))),
            None => note(format!(
                "the sizes of logs and temporary files on {} are unknown: its host does not tell them",
                disk.path
            )),
        }
    }
    if rows.is_empty() {
        return Ok(());
    }
    write(&format!(
        "\n{}",
        grid(&["disk", "node", "besides databases", "size", "freed by"], rows.into_iter())
    ))
}

fn use_cells(disk: &Disk, found: &DiskUse) -> Vec<String> {
    let what = match found.kind {
        DiskUseKind::Log => "WAL or binary log",
        DiskUseKind::WalBuffer => "WAL buffer",
        DiskUseKind::TemporaryFiles => "temporary files",
        DiskUseKind::ReplacedData => "replaced data",
    };
    vec![
        disk.path.clone(),
        found.node.clone(),
        what.into(),
        bytes(found.bytes),
        or_dash(found.command.as_deref(), String::from),
    ]
}

/// How many bytes of this kind a cluster has. `None` if its hosts do not tell.
fn size_of_kind(disks: &[Disk], cluster: &str, kind: DiskUseKind) -> Option<u64> {
    let of_cluster = disks.iter().filter(|disk| disk.clusters.iter().any(|name| name == cluster));
    let mut total = None;
    for disk in of_cluster {
        let uses = disk
            .uses
            .as_ref()?
            .iter()
            .filter(|found| found.cluster == cluster && found.kind == kind);
        total = Some(total.unwrap_or(0) + uses.map(|found| found.bytes).sum::<u64>());
    }
    total
}

async fn free(s: &Session, a: Free) -> Outcome<()> {
    let name = s.get(routes::show_cluster(&a.cluster)).await?.name;
    let needs_sizes = s.is_dry_run() || (a.replaced_data && !s.common.yes);
    // Freeing space must also work if the disks cannot be measured.
    let disks =
        if needs_sizes { s.list(routes::list_disks()).await.unwrap_or_default() } else { vec![] };
    let in_words = |size: Option<u64>| size.map_or("an unknown amount".into(), bytes);
    let logs = size_of_kind(&disks, &name, DiskUseKind::Log);
    let replaced = size_of_kind(&disks, &name, DiskUseKind::ReplacedData);
    // Without a confirmation the request leaves replaced data alone, also any that appears after
    // the measurement.
    let replaced_data = a.replaced_data && (s.common.yes || replaced != Some(0));
    let ask = routes::free_disk_space(
        &a.cluster,
        &FreeDiskSpace { replaced_data, confirm: Some(name.clone()) },
    );
    let mut would = format!(
        "delete the logs of {name} that nothing needs (all its logs take {})",
        in_words(logs)
    );
    if replaced_data {
        note(
            "replaced data may be the only copy of some writes; without it, restores and upgrades cannot be undone",
        );
        s.confirm(&ask, &name).await?;
        would.push_str(&format!(", and its replaced data ({})", in_words(replaced)));
    } else if a.replaced_data {
        note(format!("no replaced data of {name} was found"));
    }
    let freed = s.at_once(ask, &would).await?;
    freed.map_or(Ok(()), |freed| s.show(&freed))
}

impl Show for FreedDiskSpace {
    fn people(&self) -> String {
        match self.bytes {
            0 => "nothing was freed; logs are kept while a replica, the WAL archive, a consumer of changes or the server itself needs them"
                .into(),
            freed => format!("freed {}", bytes(freed)),
        }
    }
}

async fn release(s: &Session) -> Outcome<()> {
    let ask = routes::release_reserve();
    let given = s.unchecked(ask, "free the reserved disk space").await?;
    given.map_or(Ok(()), |given| s.show(&given))
}

impl Show for ReleasedReserve {
    fn people(&self) -> String {
        match self.bytes {
            0 => "no disk space was reserved".into(),
            freed => {
                format!("freed {}; now delete data or backups, or enlarge the disk", bytes(freed))
            }
        }
    }
}

impl Row for Disk {
    const NONE: &'static str = "the project has no data on the disks of this machine";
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
