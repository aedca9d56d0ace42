//! Maps damaged pages to the names of their tables or indexes, with block numbers.

use super::{changed_blocks::Relation, ledger::Damaged};
use crate::{
    cells::Cells,
    connect::{Session, connect_admin_to, list_databases, sql},
    names::Name,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::backup::DamagedTable;
use std::{collections::BTreeMap, path::Path};

/// Blocks that are named one by one. Who has more of them needs a backup and not a list.
const LISTED: usize = 20;

/// `$1` is the number its files are named after. An index is named with its table; what belongs to
/// a table and has no name that its owner knows (its long values) is named by it.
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

/// Those that the log of the backup does not bring back: it holds what was written while the backup
/// was made.
pub(super) fn lasting(found: Vec<Damaged>, start: u64, stop: u64) -> Vec<Damaged> {
    found.into_iter().filter(|d| !(start..=stop).contains(&d.written_at)).collect()
}

pub(super) async fn named(
    node: &Node,
    session: &Session,
    found: Vec<Damaged>,
) -> Result<Vec<DamagedTable>> {
    let mut files: BTreeMap<(Relation, String), Vec<Damaged>> = BTreeMap::new();
    for damaged in found {
        files.entry((relation(&damaged.path), fork(&damaged.path))).or_default().push(damaged);
    }
    if files.is_empty() {
        return Ok(vec![]);
    }
    let known: BTreeMap<u32, Name> = list_databases(session).await?.into_iter().collect();
    let mut all = vec![];
    for ((relation, fork), mut pages) in files {
        pages.sort_by_key(|d| d.page);
        let name = match known.get(&relation.database) {
            Some(database) => name(node, database, relation).await?,
            None if relation.database == 0 => {
                Some(format!("a shared catalog table ({})", relation.number))
            }
            None => None,
        };
        let file = pages[0].path.clone();
        let name = name.unwrap_or_else(|| format!("file {file}, which belongs to no table"));
        let blocks = pages.iter().take(LISTED).map(|d| d.page).collect();
        all.push(DamagedTable { name: name + &fork, file, blocks, count: pages.len() as u64 });
    }
    Ok(all)
}

async fn name(node: &Node, database: &Name, relation: Relation) -> Result<Option<String>> {
    let Some(session) = connect_admin_to(node, database).await? else { return Ok(None) };
    let row = session
        .query_opt(RELATION, &[&relation.number])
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

fn relation(path: &str) -> Relation {
    let (dir, file) = path.rsplit_once('/').unwrap_or(("", path));
    let number =
        |text: &str| text.split(['_', '.']).next().and_then(|n| n.parse().ok()).unwrap_or(0);
    Relation { database: dir.strip_prefix("base/").map_or(0, number), number: number(file) }
}

/// Nothing for the data itself.
fn fork(path: &str) -> String {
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
        let at = |written_at| Damaged { path: "base/5/7".into(), page: 1, written_at };
        let left = lasting([99, 100, 150, 200, 201].map(at).into(), 100, 200);
        assert_eq!(left.iter().map(|d| d.written_at).collect::<Vec<_>>(), [99, 201]);
    }

    #[test]
    fn files_are_told_apart_by_relation_and_fork() {
        assert_eq!(relation("base/5/16384_vm.1"), Relation { database: 5, number: 16384 });
        assert_eq!(relation("global/1260"), Relation { database: 0, number: 1260 });
        assert_eq!(
            (fork("base/5/7.3").as_str(), fork("base/5/7_fsm").as_str()),
            ("", " (free space map)")
        );
    }
}
