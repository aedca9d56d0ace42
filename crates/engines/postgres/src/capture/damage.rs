//! Maps damaged pages to the names of their tables or indexes, with block numbers.

use super::{changed_blocks::Relation, ledger::DamagedPage};
use crate::{
    cells::Cells,
    connect::{Session, connect_admin_to, list_databases, sql},
    names::Name,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::backup::DamagedTable;
use std::{collections::BTreeMap, path::Path};

/// The most blocks that are listed for one relation. With more, the user needs a backup and not a
/// list.
const MAX_LISTED_BLOCKS: usize = 20;

/// Finds the relation with the filenode `$1`. An index is named together with its table. A TOAST
/// table, whose name users do not know, gets the name of its table.
const RELATION: &str = "
SELECT c.relkind::text,
       textsend(n.nspname::text || '.' || coalesce(o.relname, c.relname)::text),
       textsend(coalesce(' of table ' || t.relname::text, ''))
  FROM pg_class c
  LEFT JOIN pg_class o ON o.reltoastrelid = c.oid
  LEFT JOIN pg_index i ON i.indexrelid = c.oid
  LEFT JOIN pg_class t ON t.oid = i.indrelid
  JOIN pg_namespace n ON n.oid = coalesce(o.relnamespace, c.relnamespace)
 WHERE c.oid = pg_filenode_relation(0, $1)";

/// Keeps the pages that the backup's WAL does not repair. That WAL, from `start` to `stop`, has a
/// full image of every page that was written during the backup.
pub(super) fn not_repaired_by_wal(
    damaged_pages: Vec<DamagedPage>,
    start: u64,
    stop: u64,
) -> Vec<DamagedPage> {
    damaged_pages.into_iter().filter(|page| !(start..=stop).contains(&page.lsn)).collect()
}

/// Groups the damaged pages by relation and fork, and names each group.
pub(super) async fn group_by_table(
    node: &Node,
    session: &Session,
    damaged_pages: Vec<DamagedPage>,
) -> Result<Vec<DamagedTable>> {
    let mut files: BTreeMap<(Relation, String), Vec<DamagedPage>> = BTreeMap::new();
    for damaged in damaged_pages {
        files
            .entry((parse_relation(&damaged.path), fork_label(&damaged.path)))
            .or_default()
            .push(damaged);
    }
    if files.is_empty() {
        return Ok(vec![]);
    }
    let names_by_oid: BTreeMap<u32, Name> = list_databases(session).await?.into_iter().collect();
    let mut tables = vec![];
    for ((relation, fork), mut pages) in files {
        pages.sort_by_key(|page| page.block);
        let name = match names_by_oid.get(&relation.database) {
            Some(database) => relation_name(node, database, relation).await?,
            None if relation.database == 0 => {
                Some(format!("a shared catalog table ({})", relation.filenode))
            }
            None => None,
        };
        let file = pages[0].path.clone();
        let name = name.unwrap_or_else(|| format!("file {file}, which belongs to no table"));
        let blocks = pages.iter().take(MAX_LISTED_BLOCKS).map(|page| page.block).collect();
        tables.push(DamagedTable { name: name + &fork, file, blocks, count: pages.len() as u64 });
    }
    Ok(tables)
}

/// Returns a name such as `table shop.public.orders`. `None` if the database or the relation no
/// longer exists.
async fn relation_name(node: &Node, database: &Name, relation: Relation) -> Result<Option<String>> {
    let Some(session) = connect_admin_to(node, database).await? else { return Ok(None) };
    let row = session
        .query_opt(RELATION, &[&relation.filenode])
        .await
        .map_err(sql("looking for the damaged table"))?;
    let Some(row) = row else { return Ok(None) };
    let kind = match row.cell::<&str>(0)? {
        "i" => "index",
        "S" => "sequence",
        "m" => "materialized view",
        "t" => "TOAST data of table",
        _ => "table",
    };
    Ok(Some(format!("{kind} {database}.{}{}", Name::new(row.cell(1)?), Name::new(row.cell(2)?))))
}

/// Returns the relation of a file of any fork, such as `base/5/16384_fsm`. Shared catalogues have
/// the database 0.
fn parse_relation(path: &str) -> Relation {
    let (dir, file) = path.rsplit_once('/').unwrap_or(("", path));
    let number =
        |text: &str| text.split(['_', '.']).next().and_then(|n| n.parse().ok()).unwrap_or(0);
    Relation { database: dir.strip_prefix("base/").map_or(0, number), filenode: number(file) }
}

/// Returns the name of the file's fork in parentheses, or nothing for the main fork.
fn fork_label(path: &str) -> String {
    let file = Path::new(path).file_name().unwrap_or_default().to_string_lossy().into_owned();
    let fork = file.split('.').next().and_then(|name| name.split_once('_')).map(|(_, fork)| fork);
    match fork {
        Some("fsm") => " (free space map)".into(),
        Some("vm") => " (visibility map)".into(),
        Some(_) => " (init fork)".into(),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_written_meanwhile_is_in_the_log() {
        let page_with = |lsn| DamagedPage { path: "base/5/7".into(), block: 1, lsn };
        let remaining =
            not_repaired_by_wal([99, 100, 150, 200, 201].map(page_with).into(), 100, 200);
        assert_eq!(remaining.iter().map(|page| page.lsn).collect::<Vec<_>>(), [99, 201]);
    }

    #[test]
    fn files_are_told_apart_by_relation_and_fork() {
        assert_eq!(parse_relation("base/5/16384_vm.1"), Relation { database: 5, filenode: 16384 });
        assert_eq!(parse_relation("global/1260"), Relation { database: 0, filenode: 1260 });
        assert_eq!(
            (fork_label("base/5/7.3").as_str(), fork_label("base/5/7_fsm").as_str()),
            ("", " (free space map)")
        );
    }
}
