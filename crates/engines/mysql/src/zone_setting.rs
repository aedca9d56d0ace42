//! Applies `time_zone`, which a server accepts by name only after the zones were loaded. The
//! configuration file gets `time_zone` and `sql_mode` as quoted values.

use crate::{
    connect::{Session, literal},
    parameters::ConfigLine,
    text_settings::{SQL_MODE, TIME_ZONE, is_offset},
};
use mainstay_drivers::{Result, engine::Node, files};

/// Adapts a chosen setting to the configuration file. A named time zone is left out unless the data
/// is known to have the zones.
pub(super) fn to_config_line(node: &Node, (name, value): ConfigLine) -> Option<ConfigLine> {
    match name {
        TIME_ZONE => {
            (is_offset(&value) || has_zones(node)).then(|| ("default_time_zone", literal(&value)))
        }
        SQL_MODE => Some((name, literal(&value))),
        _ => Some((name, value)),
    }
}

/// The empty file that `defaults` writes once the zones are loaded. It is in no backup and in no
/// copy for a replica, so such a node starts without its named zone, and gets it from [`set_zone`].
pub(super) fn marker_file(node: &Node) -> std::path::PathBuf {
    node.paths.data.join("mainstay-time-zones")
}

fn has_zones(node: &Node) -> bool {
    files::is_file(marker_file(node))
}

/// Sets the time zone of a server that started before the zones were loaded.
pub(super) async fn set_zone(node: &Node, session: &mut Session) -> Result<()> {
    let Some(zone) = node.plan.settings.get(TIME_ZONE) else { return Ok(()) };
    session.run("setting its time zone", &format!("SET GLOBAL time_zone = {}", literal(zone))).await
}
