//! Loading a dump that was uploaded.

use super::{dump::Dump, login, pipe, prepare, release};
use crate::{
    migrating::{cancellable, unpacked},
    mysql_family::mysql::is_mysql,
};
use mainstay_drivers::{Result, engine::Node, progress::Progress};
use std::path::Path;

pub(super) async fn load(node: &Node, dump: &Path, progress: &Progress) -> Result<Vec<String>> {
    prepare(node).await?;
    let client = login::cluster_user(node).await?;
    let loading = pipe::feed(node, &client, unpacked(dump)?, Dump::new(is_mysql(node)), progress);
    let dump = cancellable(progress, "loading the dump", loading).await?;
    release(node).await?;
    Ok(dump.notes)
}

pub(super) async fn count(_node: &mainstay_drivers::engine::Node) -> mainstay_drivers::Result<mainstay_drivers::migration::Arrived> {
    Ok(Default::default())
}
