//! Helpers that the commands about a cluster share. They use no command, so that every command can
//! use them.

use crate::{exit::Outcome, session::Session};
use mainstay_api_types::{Cluster, routes};

pub(crate) async fn get(session: &Session, name: &str) -> Outcome<Cluster> {
    session.get(routes::show_cluster(name)).await
}

pub(crate) async fn show(session: &Session, name: &str) -> Outcome<()> {
    session.get_and_show(routes::show_cluster(name)).await
}
