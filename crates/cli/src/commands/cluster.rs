//! Helpers that the commands about a cluster share. They use no command, so that every command can
//! use them.

use crate::{args::cluster::FirstSchedule, exit::Outcome, session::Session};
use mainstay_api_types::{Cluster, SetSchedule, routes};

pub(crate) async fn get(session: &Session, name: &str) -> Outcome<Cluster> {
    session.get(routes::show_cluster(name)).await
}

/// Builds the first schedule. Returns `None` if no option is given, so that an older server, which
/// does not know the field, accepts the request.
pub(super) fn first_schedule(args: FirstSchedule) -> Option<SetSchedule> {
    let times = args.backup_times;
    let time_zone = args.backup_time_zone;
    let storages = args.backup_storages.concat();
    let storages = (!storages.is_empty()).then_some(storages);
    let times = times.map(|times| times.into_iter().collect());
    let is_given = times.is_some() || time_zone.is_some() || storages.is_some();
    is_given.then(|| SetSchedule { times, time_zone, storages, ..SetSchedule::default() })
}
