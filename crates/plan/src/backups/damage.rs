//! Describes what a completed backup lacks: pages that were already damaged on the node's disk,
//! data that the server could not reach, and the contents of unlogged and `MEMORY` tables and of
//! unlogged sequences.

use mainstay_model::backup::{Backup, BackupMetadata, DamagedTable, UnloggedTable};

/// The name of the check that a backup with damaged pages fails.
pub const PAGE_CHECKSUMS_CHECK: &str = "page_checksums";

/// How many objects are listed by name.
const MAX_LISTED: usize = 5;

/// Whether the backup contains damaged pages. A restore of it fails its checks.
pub fn is_damaged(backup: &Backup) -> bool {
    backup.metadata.as_ref().is_some_and(|f| !f.damaged.is_empty())
}

/// Lists the damaged pages.
pub fn describe_damage(metadata: &BackupMetadata) -> Option<String> {
    let tables = &metadata.damaged;
    let pages: u64 = tables.iter().map(|d| d.count).sum();
    let verb = if pages == 1 { "page is" } else { "pages are" };
    (pages > 0).then(|| {
        format!(
            "{pages} {verb} damaged on the disk of {}: {}",
            metadata.node,
            format_list(tables, describe_damaged_table)
        )
    })
}

/// Lists the data that the server could not reach.
pub fn describe_missing(metadata: &BackupMetadata) -> Option<String> {
    let missing = &metadata.missing;
    (!missing.is_empty()).then(|| {
        format!("it lacks data that no running node had: {}", format_list(missing, String::clone))
    })
}

/// Lists what clients deleted before the backup had read it.
pub fn describe_deleted(metadata: &BackupMetadata) -> Option<String> {
    let deleted = &metadata.deleted_meanwhile;
    (!deleted.is_empty()).then(|| {
        format!(
            "deleted during the backup, and so not in it: {}",
            format_list(deleted, String::clone)
        )
    })
}

fn describe_damaged_table(table: &DamagedTable) -> String {
    let blocks: Vec<String> = table.blocks.iter().map(u32::to_string).collect();
    let noun = if table.count == 1 { "block" } else { "blocks" };
    let more = if table.count > blocks.len() as u64 {
        format!(" and {} more", table.count - blocks.len() as u64)
    } else {
        String::new()
    };
    format!("{}, {noun} {}{more}", table.name, blocks.join(", "))
}

/// Lists the tables that are empty, and the sequences that are set back, after a restore or a
/// promotion.
pub fn describe_emptied_tables(unlogged: &[UnloggedTable]) -> Option<String> {
    let (sequences, tables) = split_off_sequences(unlogged);
    join_clauses([describe_tables(&tables), describe_sequences(&sequences)])
}

/// Returns the sequences and the tables.
fn split_off_sequences(unlogged: &[UnloggedTable]) -> (Vec<&UnloggedTable>, Vec<&UnloggedTable>) {
    unlogged.iter().partition(|table| table.is_sequence)
}

fn join_clauses<const N: usize>(clauses: [Option<String>; N]) -> Option<String> {
    clauses.into_iter().flatten().reduce(|first, second| format!("{first}; {second}"))
}

fn describe_sequences(sequences: &[&UnloggedTable]) -> Option<String> {
    let noun = if sequences.len() == 1 { "sequence is" } else { "sequences are" };
    let names = format_list(sequences, |sequence| sequence.name.clone());
    let sentence = || {
        format!(
            "{} unlogged {noun} set back, so numbers are given out again: {names}; correct that with setval(), or prevent it with ALTER SEQUENCE … SET LOGGED",
            sequences.len()
        )
    };
    (!sequences.is_empty()).then(sentence)
}

fn describe_tables(tables: &[&UnloggedTable]) -> Option<String> {
    let bytes: u64 = tables.iter().map(|t| t.bytes).sum();
    let noun = if tables.len() == 1 { "unlogged table is" } else { "unlogged tables are" };
    let names = format_list(tables, |t| format!("{} ({})", t.name, format_size(t.bytes)));
    let sentence = || {
        format!(
            "{} {noun} empty afterwards, up to {}: {names}; these rows are in no backup and on no replica",
            tables.len(),
            format_size(bytes)
        )
    };
    (!tables.is_empty()).then(sentence)
}

/// A warning before a restore about the tables that will be empty: the unlogged ones (PostgreSQL),
/// or else the `MEMORY` ones (MySQL and MariaDB). `None` if there are none.
pub fn describe_restore_losses(metadata: &BackupMetadata) -> Option<String> {
    describe_emptied_tables(&metadata.unlogged).or_else(|| describe_restart_losses(metadata))
}

/// A warning about the `MEMORY` tables, whose rows even a clean stop of the server loses.
pub fn describe_restart_losses(metadata: &BackupMetadata) -> Option<String> {
    let names = format_list(&metadata.memory_tables, String::clone);
    let sentence = || {
        format!(
            "MEMORY tables are empty afterwards: {names}; their rows are in no backup, and no undo brings them back"
        )
    };
    (!names.is_empty()).then(sentence)
}

/// A short phrase that names the tables that a backup has without their rows, and the sequences
/// that it has without their values.
pub fn describe_missing_rows(metadata: &BackupMetadata) -> Option<String> {
    let (sequences, tables) = split_off_sequences(&metadata.unlogged);
    let clause =
        |what: &str, names: String| (!names.is_empty()).then(|| format!("{what}: {names}"));
    join_clauses([
        clause("rows of MEMORY tables", format_list(&metadata.memory_tables, String::clone)),
        clause("rows of unlogged tables", format_list(&tables, |t| t.name.clone())),
        clause("values of unlogged sequences", format_list(&sequences, |s| s.name.clone())),
    ])
}

fn format_list<T>(items: &[T], describe: impl Fn(&T) -> String) -> String {
    let mut descriptions: Vec<String> = items.iter().take(MAX_LISTED).map(describe).collect();
    if items.len() > MAX_LISTED {
        descriptions.push(format!("and {} more", items.len() - MAX_LISTED));
    }
    descriptions.join("; ")
}

/// Formats a size in units of 1024, from KB to TB, with one decimal below 10: `1.5 MB`, `12 GB`.
fn format_size(bytes: u64) -> String {
    const UNITS: [&str; 4] = ["KB", "MB", "GB", "TB"];
    let power = (bytes.max(1).ilog2() / 10).clamp(1, 4);
    let value = bytes as f64 / f64::from(1u32 << 10).powi(power as i32);
    let decimals = usize::from(value < 10.0);
    format!("{value:.decimals$} {}", UNITS[power as usize - 1])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_lost_is_named_with_its_size() {
        let table =
            |name: &str, bytes| UnloggedTable { name: name.into(), bytes, is_sequence: false };
        assert_eq!(describe_emptied_tables(&[]), None);
        let one = describe_emptied_tables(&[table("shop.public.sessions", 5 << 19)]).unwrap();
        assert!(
            one.starts_with(
                "1 unlogged table is empty afterwards, up to 2.5 MB: shop.public.sessions (2.5 MB); these rows are in no backup"
            ),
            "{one}"
        );
        let many = describe_emptied_tables(&[0; 7].map(|_| table("a", 40_960))).unwrap();
        assert!(
            many.starts_with("7 unlogged tables are empty afterwards, up to 280 KB: a (40 KB); "),
            "{many}"
        );
        assert!(many.contains("and 2 more;"), "{many}");
        let sequence = UnloggedTable { is_sequence: true, ..table("shop.public.numbers", 0) };
        let both = describe_emptied_tables(&[table("a", 8192), sequence.clone()]).unwrap();
        assert!(both.starts_with("1 unlogged table is empty"), "{both}");
        assert!(both.contains("1 unlogged sequence is set back"), "{both}");
        let alone = describe_emptied_tables(&[sequence]).unwrap();
        assert!(alone.contains("shop.public.numbers") && !alone.contains("table"), "{alone}");
    }

    #[test]
    fn a_restore_names_unlogged_and_memory_tables() {
        let unlogged = vec![UnloggedTable {
            name: "shop.public.sessions".into(),
            bytes: 8192,
            is_sequence: false,
        }];
        assert_eq!(
            describe_restore_losses(&BackupMetadata {
                unlogged: unlogged.clone(),
                ..BackupMetadata::default()
            }),
            describe_emptied_tables(&unlogged)
        );
        let metadata = BackupMetadata {
            memory_tables: vec!["shop.cache".into(), "shop.carts".into()],
            ..BackupMetadata::default()
        };
        assert!(
            describe_restore_losses(&metadata)
                .unwrap()
                .starts_with("MEMORY tables are empty afterwards: shop.cache; shop.carts;")
        );
        assert_eq!(describe_restore_losses(&BackupMetadata::default()), None);
        assert_eq!(
            describe_missing_rows(&metadata).unwrap(),
            "rows of MEMORY tables: shop.cache; shop.carts"
        );
        assert_eq!(describe_missing_rows(&BackupMetadata::default()), None);
        assert_eq!(
            describe_restart_losses(&BackupMetadata { unlogged, ..BackupMetadata::default() }),
            None
        );
    }

    #[test]
    fn a_backup_of_damaged_pages_waits_for_no_drill() {
        use crate::backups::test_schedule;
        use mainstay_model::{StorageId, backup::Verification};
        use mainstay_testkit::backups;
        let metadata = BackupMetadata {
            damaged: vec![DamagedTable {
                name: "q".into(),
                file: "f".into(),
                blocks: vec![1],
                count: 1,
            }],
            ..BackupMetadata::default()
        };
        let copies = vec![backups::good_copy(&StorageId::new())];
        let doubtful = |metadata| Backup {
            verification: Verification::Suspicious,
            copies: copies.clone(),
            ..backups::backup(1, metadata)
        };
        assert!(is_damaged(&doubtful(metadata.clone())));
        assert!(!test_schedule::needs_clearing_test(&doubtful(metadata)));
        assert!(test_schedule::needs_clearing_test(&doubtful(BackupMetadata::default())));
    }

    #[test]
    fn an_incomplete_backup_stays_suspicious() {
        use crate::backups::{suspicious, test_schedule};
        use mainstay_model::{StorageId, backup::Verification};
        use mainstay_testkit::backups;
        let missing = vec!["shards of the index logs".to_string()];
        let metadata = BackupMetadata { missing, ..BackupMetadata::default() };
        let reason = suspicious::suspicion_reason(1, &metadata, None).unwrap();
        assert!(reason.contains("index logs"), "{reason}");
        let backup = Backup {
            verification: Verification::Suspicious,
            copies: vec![backups::good_copy(&StorageId::new())],
            ..backups::backup(1, metadata)
        };
        assert!(!test_schedule::needs_clearing_test(&backup));
    }

    #[test]
    fn damage_is_named_by_table_and_block() {
        let damaged_of = |blocks: &[u32], count| DamagedTable {
            name: "table shop.public.q".into(),
            file: "base/5/7".into(),
            blocks: blocks.into(),
            count,
        };
        let metadata = |damaged| BackupMetadata {
            node: "shop-1".into(),
            damaged,
            ..BackupMetadata::default()
        };
        assert_eq!(describe_damage(&metadata(vec![])), None);
        let one = describe_damage(&metadata(vec![damaged_of(&[40], 1)])).unwrap();
        assert_eq!(one, "1 page is damaged on the disk of shop-1: table shop.public.q, block 40");
        assert!(
            describe_damage(&metadata(vec![damaged_of(&[1, 2], 9)]))
                .unwrap()
                .ends_with("blocks 1, 2 and 7 more")
        );
    }
}
