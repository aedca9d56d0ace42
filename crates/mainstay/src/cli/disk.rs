//! `mainstay disk …`

use crate::{
    args::disk::Verb,
    exit::{Exit, Outcome},
    output::{Row, Show, bytes, or_dash},
    session::{Ask, Session, nothing},
};
use mainstay_api_types::{Disk, ReleasedReserve};
use mainstay_model::text::count;

pub async fn run(s: &Session, verb: Verb) -> Outcome {
    match verb {
        Verb::List => s.show(&s.list::<Disk>("/disks", &[]).await?)?,
        Verb::Release => release(s).await?,
    }
    Ok(Exit::Done)
}

async fn release(s: &Session) -> Outcome<()> {
    let ask = Ask::delete("/disks/reserve", &nothing());
    let given = s.unchecked::<ReleasedReserve>(ask, "free the reserved disk space").await?;
    given.map_or(Ok(()), |given| s.show(&given))
}

impl Show for ReleasedReserve {
    fn people(&self) -> String {
        match self.bytes {
            0 => "no disk space was reserved".into(),
            freed => format!("freed {}; now delete data or backups, or enlarge the disk", bytes(freed)),
        }
    }
}

impl Row for Disk {
    const NONE: &'static str = "the project has no data on the disks of this machine";
    const HEADER: &'static [&'static str] = &["disk", "used", "free", "size", "full in", "reserved", "clusters", "storages"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.path.clone(),
            format!("{:.0} %", self.used_percent),
            bytes(self.free_bytes),
            bytes(self.total_bytes),
            or_dash(self.days_to_full, |days| if days < 1.0 { "less than a day".into() } else { count(days.round() as u64, "day") }),
            bytes(self.reserve_bytes),
            self.clusters.join(", "),
            self.storages.join(", "),
        ]
    }
}
