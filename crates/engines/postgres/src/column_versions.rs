//! The minor releases of November 2026 give each new column a version, in its option `pg_attver`.
//! Stored composite values refer to it. No earlier release knows the option, not even of a later
//! major version.

use crate::{
    collations::databases_and_templates,
    connect::{connect_admin_to, sql},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::host_files;
use mainstay_model::{ActionKind, Error, ErrorCode, Message, build::plain_version};

const OPTION: &[u8] = b"pg_attver=";

/// Whether the node's programs know the option.
pub(crate) fn is_supported(node: &Node) -> bool {
    let program = host_files::read(node.installed.bin_dir.join("pg_dump")).unwrap_or_default();
    find(&program, b"pg_attver").is_some()
}

fn find(text: &[u8], part: &[u8]) -> Option<usize> {
    text.windows(part.len()).position(|window| window == part)
}

/// Refuses to upgrade data that has versions of columns to a release without them.
pub(crate) async fn require_for_upgrade(node: &Node, target: &Node) -> Result<()> {
    const IS_USED: &str = "SELECT EXISTS (SELECT FROM pg_attribute, unnest(attoptions) o
        WHERE attrelid >= 16384 AND starts_with(o, 'pg_attver='))";
    if is_supported(target) {
        return Ok(());
    }
    for database in databases_and_templates(node).await? {
        let Some(session) = connect_admin_to(node, &database).await? else { continue };
        let is_used: bool =
            session.query_one_scalar(IS_USED, &[]).await.map_err(sql("listing the columns"))?;
        if is_used {
            let update = ActionKind::UpdateEngines.target(&node.plan.engine);
            let text = format!(
                "PostgreSQL {} was released before {}: it lacks the security fixes of November \
                 2026, and cannot read data that was written with them; choose a later minor \
                 version, for which {update} searches",
                plain_version(&target.installed.version),
                plain_version(&node.installed.version)
            );
            return Err(Error::conflict(ErrorCode::VersionTooOld, Message::new(text, [update])));
        }
    }
    Ok(())
}

/// Removes the option from the statements in a dump of an earlier `pg_dump`, which takes it for a
/// user's. The length stays the same, as the archive records it.
pub(crate) fn remove_from_archive(archive: &mut [u8]) {
    for line in archive.split_mut(|byte| *byte == b'\n') {
        if !line.starts_with(b"ALTER ") || !line.ends_with(b");") {
            continue;
        }
        let Some(start) = find(line, OPTION) else { continue };
        let value = start + OPTION.len();
        let end = value + line[value..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        if line[end..].starts_with(b", ") {
            line[start..end + 2].fill(b' ');
        } else if line[..start].ends_with(b", ") {
            line[start - 2..end].fill(b' ');
        } else if line[..start].ends_with(b" SET (") {
            line.fill(b' ');
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_version_is_removed_from_the_options() {
        let cleaned = |clause: &str| {
            let before = format!(");\nALTER TABLE t ALTER c {clause};\nSELECT");
            let mut archive = before.clone().into_bytes();
            remove_from_archive(&mut archive);
            assert_eq!(archive.len(), before.len());
            String::from_utf8(archive).unwrap().split_whitespace().collect::<String>()
        };
        assert_eq!(cleaned("SET (pg_attver=123)"), ");SELECT");
        let kept = cleaned("SET (n_distinct=5)");
        assert_eq!(cleaned("SET (pg_attver=1, n_distinct=5)"), kept);
        assert_eq!(cleaned("SET (n_distinct=5, pg_attver=1)"), kept);
        assert!(cleaned("SET DEFAULT f('pg_attver=1')").contains("pg_attver=1"));
    }
}
