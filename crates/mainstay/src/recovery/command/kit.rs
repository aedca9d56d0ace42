//! The key that `recover` is given: a recovery key, or a recovery kit that names the storages too.

use mainstay_api_types::{AddStorage, FoundBackup, FoundRepositoryView, KIT_FORMAT, RecoveryKit};
use mainstay_cli::{
    exit::{Exit, Failure, Outcome},
    input,
    output::{clean, note},
};
use mainstay_model::{Secret, secret};
use std::path::Path;

pub struct Key {
    pub key: Secret,
    pub made_at: Option<mainstay_model::Time>,
    /// Those of a kit; none where the file is a bare key.
    pub storages: Vec<AddStorage>,
    /// The clusters that a kit names, each with its engine and that one's version.
    pub engines: Vec<(String, String, String)>,
}

/// The text of a key file, which is a restic password file, or a kit.
pub fn read(file: &Path) -> Outcome<Key> {
    let text = input::read(file)?;
    if text.trim_start().starts_with('{') {
        return of_kit(&text)
            .map_err(|why| Failure::usage(format!("the recovery kit {} {why}", file.display())));
    }
    let key = secret::parse_recovery_key(&text).map_err(|e| input::about(file, &e))?;
    Ok(Key { key, made_at: None, storages: vec![], engines: vec![] })
}

/// What is wrong with it is said without a word of what it holds.
fn of_kit(text: &str) -> Result<Key, String> {
    let whole: serde_json::Value = serde_json::from_str(text)
        .map_err(|e| format!("cannot be read: line {} is not valid JSON", e.line()))?;
    match whole["format"].as_str() {
        Some(KIT_FORMAT) => {}
        Some(_) => {
            return Err(
                "was written by another version of Mainstay; use the values of its fields \"key\" and \"storages\" as options instead"
                    .into(),
            );
        }
        None => return Err("has no field \"format\"".into()),
    }
    let mut kit: RecoveryKit = serde_json::from_value(whole)
        .map_err(|_| "is damaged: a field is missing or has the wrong type".to_string())?;
    if kit.version.is_none() {
        // Those versions took `/./path` on a Borg server for `/path`.
        for address in kit.storages.iter_mut().filter_map(|storage| storage.repository.as_mut()) {
            *address = address.split('/').filter(|part| *part != ".").collect::<Vec<_>>().join("/");
        }
    }
    let engine =
        |c: mainstay_api_types::KitCommands| Some((c.cluster, c.engine?, c.engine_version?));
    let engines = kit.by_hand.into_iter().filter_map(engine).collect();
    Ok(Key {
        key: Secret::new(kit.key.trim()),
        made_at: Some(kit.made_at),
        storages: kit.storages,
        engines,
    })
}

/// What is to come back, where several storages may have it.
pub enum KitTarget<'a> {
    ControlPlane,
    Cluster(&'a str),
}

impl KitTarget<'_> {
    fn is(&self, found: &FoundRepositoryView) -> bool {
        match self {
            KitTarget::ControlPlane => found.holds == "control_plane",
            KitTarget::Cluster(name) => {
                found.holds == "cluster"
                    && (found.cluster.as_deref() == Some(name) || found.cluster_id == *name)
            }
        }
    }
}

/// Which of the storages to recover from: the one with the newest whole backup or WAL of what is
/// wanted, among those with the backup that was named. Whether that backup is the right one is decided when it is
/// taken. An unchecked backup counts too, so that older data is not chosen in its place.
pub fn newest(
    looked: &[(usize, Vec<FoundRepositoryView>)],
    wanted: &KitTarget<'_>,
    backup: Option<&str>,
) -> Outcome<usize> {
    let fits =
        |b: &&FoundBackup| (b.error.is_none() || b.unchecked) && backup.is_none_or(|id| b.id == id);
    let best = |found: &[FoundRepositoryView]| {
        let rank = |repository: &FoundRepositoryView| {
            let backups = repository.backups.iter().filter(fits);
            let (made_at, is_checked) = backups.map(|b| (b.created_at, !b.unchecked)).max()?;
            Some((made_at.max(repository.wal_until.unwrap_or(made_at)), is_checked))
        };
        found.iter().filter(|f| f.opens && wanted.is(f)).filter_map(rank).max()
    };
    // Of equal ones the first, as the kit lists them.
    let mut chosen = None;
    for (at, found) in looked {
        if let Some(why) =
            found.iter().filter(|f| f.unchecked || f.opens).find_map(|f| f.error.as_deref())
        {
            note(format!(
                "warning: a repository could not be read completely, and may have a newer backup: {}",
                clean(why)
            ));
        }
        let Some(made) = best(found) else { continue };
        if chosen.is_none_or(|(_, newest)| made > newest) {
            chosen = Some((*at, made));
        }
    }
    chosen.map(|(at, _)| at).ok_or_else(|| {
        let what = match wanted {
            KitTarget::ControlPlane => "a backup of Mainstay itself".to_string(),
            KitTarget::Cluster(name) => {
                format!("a backup of a cluster {}", mainstay_model::error::sanitize(name))
            }
        };
        if looked.iter().flat_map(|(_, found)| found).any(|f| f.opens && f.unchecked) {
            let why = format!("a repository that may have {what} could not be listed; try again");
            return Failure::new(Exit::Failed, why);
        }
        Failure::new(
            Exit::NotFound,
            format!("no reachable storage of the recovery kit has {what} that this key opens"),
        )
    })
}

/// One that cannot be looked into is told and left out.
pub fn left_out(name: &str, why: &Failure) {
    note(format!("storage {name} skipped: {}", why.message));
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::Time;

    fn found(holds: &str, cluster: &str, made: &[(i64, bool)]) -> FoundRepositoryView {
        let backup = |(at, good): &(i64, bool)| FoundBackup {
            id: format!("bk_{at}"),
            kind: "manual".into(),
            description: String::new(),
            created_at: Time(*at),
            engine_version: "1".into(),
            data_bytes: 1,
            snapshot: "s".into(),
            error: (!good).then(|| "torn".into()),
            unchecked: false,
            doubt: None,
        };
        FoundRepositoryView {
            holds: holds.into(),
            cluster: Some(cluster.into()),
            cluster_id: format!("cl_{cluster}"),
            project_id: "pr_1".into(),
            edition: 1,
            engine: None,
            engine_version: None,
            opens: true,
            unchecked: false,
            error: None,
            backups: made.iter().map(backup).collect(),
            wal_until: None,
            storage: None,
        }
    }

    #[test]
    fn the_storage_with_the_wal_wins() {
        let plain = found("cluster", "shop", &[(5, true)]);
        let with_wal = FoundRepositoryView { wal_until: Some(Time(9)), ..plain.clone() };
        let looked = [(0, vec![plain]), (1, vec![with_wal])];
        assert_eq!(newest(&looked, &KitTarget::Cluster("shop"), None).ok(), Some(1));
    }

    #[test]
    fn the_newest_good_one_decides() {
        let looked = [
            (
                0,
                vec![
                    found("cluster", "shop", &[(5, true)]),
                    found("control_plane", "control-plane", &[(9, false), (3, true)]),
                ],
            ),
            (
                2,
                vec![
                    found("cluster", "shop", &[(8, false), (7, true)]),
                    found("control_plane", "control-plane", &[(3, true)]),
                ],
            ),
        ];
        let of = |wanted: KitTarget<'_>, backup| {
            newest(&looked, &wanted, backup).map_err(|f| f.exit as i32)
        };
        assert_eq!(of(KitTarget::Cluster("shop"), None), Ok(2));
        assert_eq!(of(KitTarget::Cluster("cl_shop"), Some("bk_5")), Ok(0));
        assert_eq!(of(KitTarget::ControlPlane, None), Ok(0));
        assert_eq!(of(KitTarget::Cluster("other"), None), Err(Exit::NotFound as i32));
        assert_eq!(of(KitTarget::Cluster("shop"), Some("bk_8")), Err(Exit::NotFound as i32));
    }

    #[test]
    fn an_unchecked_backup_gives_way_only_to_one_that_is_as_new() {
        let mut unread = found("cluster", "shop", &[(8, false), (5, true)]);
        unread.backups[0].unchecked = true;
        let beside = |at| {
            let other = found("cluster", "shop", &[(at, true)]);
            let looked = [(0, vec![unread.clone()]), (1, vec![other])];
            newest(&looked, &KitTarget::Cluster("shop"), None).ok()
        };
        assert_eq!([beside(7), beside(8), beside(9)], [Some(0), Some(1), Some(1)]);
    }

    #[test]
    fn the_borg_address_of_an_earlier_kit_keeps_its_meaning() {
        for (version, expected) in [(None, "ssh://u@h/srv"), (Some("0.4.0"), "ssh://u@h/./srv")] {
            let kit = serde_json::json!({ "format": KIT_FORMAT, "version": version, "project": "p", "made_at": "2026-01-01T00:00:00Z", "read_me": [], "key": "k",
                "storages": [{ "name": "far", "kind": "borg", "repository": "ssh://u@h/./srv" }], "borg": [], "by_hand": [] });
            let read = of_kit(&kit.to_string()).unwrap();
            assert_eq!(read.storages[0].repository.as_deref(), Some(expected));
        }
    }

    #[test]
    fn what_is_wrong_with_a_kit_is_said_without_what_it_holds() {
        let good = serde_json::json!({ "format": KIT_FORMAT, "project": "p", "made_at": "2026-01-01T00:00:00Z", "read_me": [], "key": " k ",
            "storages": [{ "name": "far", "kind": "s3", "secret_key": "hidden" }], "borg": [], "by_hand": [] });
        let read = of_kit(&good.to_string()).unwrap();
        assert_eq!((read.key.reveal(), read.storages[0].name.as_str()), ("k", "far"));
        for bad in [
            "{",
            "{}",
            r#"{"format":"mainstay-recovery-kit/9"}"#,
            r#"{"format":"mainstay-recovery-kit/1","key":"hidden"}"#,
        ] {
            let why = of_kit(bad).err().unwrap();
            assert!(!why.contains("hidden"), "{why}");
        }
    }
}
