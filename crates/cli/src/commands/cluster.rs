//! Helpers that the commands about a cluster share. They use no command, so that every command can
//! use them.

use crate::{args::cluster::FirstSchedule, exit::Outcome, session::Session};
use mainstay_api_types::{Cluster, SetSchedule, routes};

pub(crate) async fn get(s: &Session, name: &str) -> Outcome<Cluster> {
    s.get(routes::show_cluster(name)).await
}

/// `None` where nothing was said of it: a server that does not know the field yet takes the
/// request.
pub(super) fn first_schedule(a: FirstSchedule) -> Option<SetSchedule> {
    let times = a.backup_times;
    let time_zone = a.backup_time_zone;
    let storages = a.backup_storages.concat();
    let storages = (!storages.is_empty()).then_some(storages);
    let times = times.map(|times| times.into_iter().collect());
    let is_said = times.is_some() || time_zone.is_some() || storages.is_some();
    is_said.then(|| SetSchedule { times, time_zone, storages, ..SetSchedule::default() })
}
