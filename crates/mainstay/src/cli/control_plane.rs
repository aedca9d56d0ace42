//! `mainstay backup control-plane`

use crate::{
    exit::{Exit, Failure, Outcome},
    output::{Row, bytes, clean, local, or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{ControlPlaneBackup, ControlPlaneBackups, routes};
use std::time::Duration;

/// Between two looks whether it was made.
const TICK: Duration = Duration::from_millis(300);

pub async fn run(s: &Session, now: bool) -> Outcome {
    let found = if now { made(s).await? } else { Some(s.get(routes::list_control_plane_backups()).await?) };
    let Some(ControlPlaneBackups { items }) = found else { return Ok(Exit::Done) };
    s.show(&items)?;
    match items.iter().find_map(|b| Some((b, b.error.as_ref()?))) {
        None => Ok(Exit::Done),
        Some((bad, why)) => {
            Err(Failure::new(Exit::Failed, format!("the backup of Mainstay itself to storage {} failed: {why}", bad.storage)))
        }
    }
}

/// Tried in each storage since it was asked for.
async fn made(s: &Session) -> Outcome<Option<ControlPlaneBackups>> {
    let Some(before) = s.unchecked(routes::back_up_control_plane(), "back up Mainstay itself").await? else {
        return Ok(None);
    };
    let tried = |b: &ControlPlaneBackup| before.items.iter().find(|o| o.storage == b.storage).is_none_or(|o| o.tried_at != b.tried_at);
    loop {
        let found = s.get(routes::list_control_plane_backups()).await?;
        if found.items.iter().all(tried) {
            return Ok(Some(found));
        }
        tokio::time::sleep(TICK).await;
    }
}

impl Row for ControlPlaneBackup {
    const NONE: &'static str = "no storage for backups of Mainstay itself";
    const HEADER: &'static [&'static str] = &["storage", "newest backup", "size", "overdue", "last attempt", "error"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.storage.clone(),
            or_dash(self.last_at, local),
            or_dash(self.data_bytes, bytes),
            yes_no(self.late),
            or_dash(self.tried_at, local),
            clean(self.error.as_deref().unwrap_or("-")),
        ]
    }
}
