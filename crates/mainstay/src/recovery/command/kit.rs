//! Reads the key file of `mainstay recover`: a recovery key, or a recovery kit that also names the
//! storages. It also chooses which of a kit's storages to recover from.

use super::list::holds;
use mainstay_api_types::{AddStorage, FoundBackup, FoundRepositoryView, KIT_FORMAT, RecoveryKit};
use mainstay_cli::{
    exit::{Exit, Failure, Outcome},
    input,
    output::{clean, note},
};
use mainstay_drivers::storage::RepositoryContent;
use mainstay_model::{Secret, secret};
use std::path::Path;

pub struct Key {
    pub key: Secret,
    pub made_at: Option<mainstay_model::Time>,
    /// The storages of a kit. A plain key has none.
    pub storages: Vec<AddStorage>,
    /// The name, the engine and the engine's version of each cluster that a kit names.
    pub engines: Vec<(String, String, String)>,
}

/// Reads a key file, which is either a restic password file or a kit.
pub fn read(file: &Path) -> Outcome<Key> {
    let text = input::read(file)?;
    if text.trim_start().starts_with('{') {
        return parse_kit(&text)
            .map_err(|reason| Failure::usage(format!("the kit {} {reason}", file.display())));
    }
    let key = secret::parse_recovery_key(&text).map_err(|e| input::file_error(file, &e))?;
    Ok(Key { key, made_at: None, storages: vec![], engines: vec![] })
}

/// Parses a kit. The error never quotes its content, which is secret.
fn parse_kit(text: &str) -> Result<Key, String> {
    let json: serde_json::Value = serde_json::from_str(text)
        .map_err(|e| format!("cannot be read: line {} is not valid JSON", e.line()))?;
    match json["format"].as_str() {
        Some(KIT_FORMAT) => {}
        Some(_) => {
            return Err(
                "was written by another version of Mainstay; use the values of its fields \"key\" and \"storages\" as options instead"
                    .into(),
            );
        }
        None => return Err("has no field \"format\"".into()),
    }
    let mut kit: RecoveryKit = serde_json::from_value(json)
        .map_err(|_| "is damaged: a field is missing or has the wrong type".to_string())?;
    if kit.version.is_none() {
        // The versions that wrote such kits read `/./path` on a Borg server as `/path`.
        for address in kit.storages.iter_mut().filter_map(|storage| storage.repository.as_mut()) {
            *address = address.split('/').filter(|part| *part != ".").collect::<Vec<_>>().join("/");
        }
    }
    let engine = |commands: mainstay_api_types::KitCommands| {
        Some((commands.cluster, commands.engine?, commands.engine_version?))
    };
    let engines = kit.by_hand.into_iter().filter_map(engine).collect();
    Ok(Key {
        key: Secret::new(kit.key.trim()),
        made_at: Some(kit.made_at),
        storages: kit.storages,
        engines,
    })
}

/// The repository to recover, which several storages may have.
pub enum KitTarget<'a> {
    ControlPlane,
    Cluster(&'a str),
}

impl KitTarget<'_> {
    fn matches(&self, repository: &FoundRepositoryView) -> bool {
        match self {
            KitTarget::ControlPlane => holds(repository, RepositoryContent::ControlPlane),
            KitTarget::Cluster(name) => {
                holds(repository, RepositoryContent::Cluster)
                    && (repository.cluster.as_deref() == Some(name)
                        || repository.cluster_id == *name)
            }
        }
    }
}

/// Returns the index of the storage with the target's newest intact backup or WAL. If `backup` is
/// given, only the storages that have it count. An unchecked backup counts too, so that older data
/// is not chosen in its place. The restore decides later whether the backup is suspicious.
pub fn choose_newest(
    listings: &[(usize, Vec<FoundRepositoryView>)],
    target: &KitTarget<'_>,
    backup: Option<&str>,
) -> Outcome<usize> {
    let is_candidate = |candidate: &&FoundBackup| {
        (candidate.error.is_none() || candidate.unchecked)
            && backup.is_none_or(|id| candidate.id == id)
    };
    // A storage ranks by the time of its newest backup or WAL, and then by whether that backup was
    // checked.
    let best_rank = |repositories: &[FoundRepositoryView]| {
        let rank = |repository: &FoundRepositoryView| {
            let backups = repository.backups.iter().filter(is_candidate);
            let (made_at, is_checked) =
                backups.map(|candidate| (candidate.created_at, !candidate.unchecked)).max()?;
            Some((made_at.max(repository.wal_until.unwrap_or(made_at)), is_checked))
        };
        repositories
            .iter()
            .filter(|repository| repository.opens && target.matches(repository))
            .filter_map(rank)
            .max()
    };
    // In a tie, the storage that the kit lists first wins.
    let mut chosen = None;
    for (index, repositories) in listings {
        if let Some(reason) = repositories
            .iter()
            .filter(|repository| repository.unchecked || repository.opens)
            .find_map(|repository| repository.error.as_deref())
        {
            note(format!(
                "warning: a repository could not be read completely, and may have a newer backup: {}",
                clean(reason)
            ));
        }
        let Some(rank) = best_rank(repositories) else { continue };
        if chosen.is_none_or(|(_, newest)| rank > newest) {
            chosen = Some((*index, rank));
        }
    }
    chosen.map(|(index, _)| index).ok_or_else(|| {
        let description = match target {
            KitTarget::ControlPlane => "a backup of Mainstay itself".to_string(),
            KitTarget::Cluster(name) => {
                format!("a backup of a cluster {}", mainstay_model::error::sanitize(name))
            }
        };
        if listings
            .iter()
            .flat_map(|(_, repositories)| repositories)
            .any(|repository| repository.opens && repository.unchecked)
        {
            let message =
                format!("a repository that may have {description} could not be listed; try again");
            return Failure::new(Exit::Failed, message);
        }
        Failure::new(
            Exit::NotFound,
            format!("no reachable storage of the kit has {description} that this key opens"),
        )
    })
}

/// Says that a storage is skipped because it cannot be read.
pub fn note_skipped(name: &str, failure: &Failure) {
    note(format!("storage {name} skipped: {}", failure.message));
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
        let listings = [(0, vec![plain]), (1, vec![with_wal])];
        assert_eq!(choose_newest(&listings, &KitTarget::Cluster("shop"), None).ok(), Some(1));
    }

    #[test]
    fn the_newest_good_one_decides() {
        let listings = [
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
        let choose = |target: KitTarget<'_>, backup| {
            choose_newest(&listings, &target, backup).map_err(|failure| failure.exit as i32)
        };
        assert_eq!(choose(KitTarget::Cluster("shop"), None), Ok(2));
        assert_eq!(choose(KitTarget::Cluster("cl_shop"), Some("bk_5")), Ok(0));
        assert_eq!(choose(KitTarget::ControlPlane, None), Ok(0));
        assert_eq!(choose(KitTarget::Cluster("other"), None), Err(Exit::NotFound as i32));
        assert_eq!(choose(KitTarget::Cluster("shop"), Some("bk_8")), Err(Exit::NotFound as i32));
    }

    #[test]
    fn an_unchecked_backup_gives_way_only_to_one_that_is_as_new() {
        let mut unread = found("cluster", "shop", &[(8, false), (5, true)]);
        unread.backups[0].unchecked = true;
        let beside = |at| {
            let other = found("cluster", "shop", &[(at, true)]);
            let listings = [(0, vec![unread.clone()]), (1, vec![other])];
            choose_newest(&listings, &KitTarget::Cluster("shop"), None).ok()
        };
        assert_eq!([beside(7), beside(8), beside(9)], [Some(0), Some(1), Some(1)]);
    }

    #[test]
    fn the_borg_address_of_an_earlier_kit_keeps_its_meaning() {
        for (version, expected) in [(None, "ssh://u@h/srv"), (Some("0.4.0"), "ssh://u@h/./srv")] {
            let kit = serde_json::json!({ "format": KIT_FORMAT, "version": version, "project": "p", "made_at": "2026-01-01T00:00:00Z", "read_me": [], "key": "k",
                "storages": [{ "name": "far", "kind": "borg", "repository": "ssh://u@h/./srv" }], "borg": [], "by_hand": [] });
            let read = parse_kit(&kit.to_string()).unwrap();
            assert_eq!(read.storages[0].repository.as_deref(), Some(expected));
        }
    }

    #[test]
    fn what_is_wrong_with_a_kit_is_said_without_what_it_holds() {
        let good = serde_json::json!({ "format": KIT_FORMAT, "project": "p", "made_at": "2026-01-01T00:00:00Z", "read_me": [], "key": " k ",
            "storages": [{ "name": "far", "kind": "s3", "secret_key": "hidden" }], "borg": [], "by_hand": [] });
        let read = parse_kit(&good.to_string()).unwrap();
        assert_eq!((read.key.reveal(), read.storages[0].name.as_str()), ("k", "far"));
        for bad in [
            "{",
            "{}",
            r#"{"format":"mainstay-recovery-kit/9"}"#,
            r#"{"format":"mainstay-recovery-kit/1","key":"hidden"}"#,
        ] {
            let reason = parse_kit(bad).err().unwrap();
            assert!(!reason.contains("hidden"), "{reason}");
        }
    }
}
