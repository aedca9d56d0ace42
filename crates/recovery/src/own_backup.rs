//! Chooses among the backups of Mainstay itself, and fetches the best one that is intact.
//!
//! A history is like a timeline of PostgreSQL: whatever replaces the data begins a new one. The
//! live history is the one that was in use last. An edition is a numbered generation of the
//! repositories in one location: each change of the encryption key begins the next one. A backup or
//! a repository is unchecked if its storage failed to answer, so that it may be intact.

use crate::{advice, files, survey::Survey};
use mainstay_agent::recovery;
use mainstay_control::plan::backups::histories::{self, lineage_of, provenance};
use mainstay_drivers::storage::{
    DiscoveredBackup, DiscoveredRepository, RepositoryContent, StorageSpec, Storages,
    check_later_editions, describe_unopened, is_damage,
};
use mainstay_model::{ClusterId, Error, ErrorCode, ProjectId, Result, Secret};
use std::{cmp::Reverse, path::Path};

/// A backup of Mainstay itself in one storage.
#[derive(Clone)]
pub(crate) struct OwnBackup {
    /// The storage, with the edition of the backup's repository.
    pub storage: StorageSpec,
    pub project: ProjectId,
    pub repository: ClusterId,
    pub backup: DiscoveredBackup,
}

/// The backups to try, the best first.
pub(crate) struct Candidates {
    backups: Vec<OwnBackup>,
    /// All repositories of the storages that were read, also those without a usable backup.
    found: Vec<DiscoveredRepository>,
    pub warnings: Vec<String>,
    /// Whether the user has chosen the backup.
    is_chosen_by_user: bool,
    /// The error to report if several histories may be the live one. Storages that are not read yet
    /// may still settle that.
    pub ambiguity: Option<Error>,
}

impl Candidates {
    /// Collects the intact backups of all storages in the survey, the best first. `requested` is
    /// the ID of a backup that the user has named. Fails if no storage has a usable backup.
    pub fn rank(survey: &Survey, key: &Secret, requested: Option<&str>) -> Result<Candidates> {
        let mut candidates = Candidates {
            backups: vec![],
            found: vec![],
            warnings: survey.unread.iter().map(|(_, e)| e.message.clone()).collect(),
            is_chosen_by_user: requested.is_some(),
            ambiguity: None,
        };
        let mut refusal: Option<Error> = None;
        for (spec, found) in &survey.read {
            if let Err(e) = candidates.add_storage(spec, found, key, requested) {
                // Keep a transient error in preference to later ones: a storage that could not be
                // read may have what the other storages lack.
                refusal = refusal.filter(Error::is_transient).or(Some(e));
            }
        }
        if candidates.backups.is_empty() {
            let why =
                "the kit names no storage that exists here; use a newer kit, or --kind or --from";
            let no_backups = Error::conflict(ErrorCode::NoBackups, why);
            return Err(survey.unread_error().or(refusal).unwrap_or(no_backups));
        }
        candidates.warnings.extend(advice::warning(&candidates.found, key));
        candidates.keep_live_history();
        Ok(candidates)
    }

    /// Adds the storage's intact backups, or only the `requested` one, and warns about newer
    /// backups that cannot be used.
    fn add_storage(
        &mut self,
        spec: &StorageSpec,
        repositories: &[DiscoveredRepository],
        key: &Secret,
        requested: Option<&str>,
    ) -> Result<()> {
        let name = &spec.name;
        self.found.extend_from_slice(repositories);
        let unlisted = own_repositories(repositories).filter(|r| r.unchecked);
        for why in unlisted.filter_map(|r| r.error.as_ref()) {
            self.warnings.push(format!(
                "storage {name} could not be read, and may have a newer backup of Mainstay itself: {why}"
            ));
        }
        let (repository, chosen) = choose(repositories, key, requested)?;
        for edition in own_repositories(repositories).filter(|r| r.cluster == repository.cluster) {
            for backup in &edition.backups {
                let state = if backup.unchecked { "could not be checked" } else { "is damaged" };
                match &backup.error {
                    Some(why) if backup.created_at > chosen.created_at => {
                        self.warnings.push(format!(
                            "a newer backup of Mainstay itself in storage {name} {state}: {why}"
                        ))
                    }
                    None if requested.is_none() || backup.backup == chosen.backup => {
                        self.backups.push(OwnBackup {
                            storage: StorageSpec { edition: edition.edition, ..spec.clone() },
                            project: edition.project.clone(),
                            repository: edition.cluster.clone(),
                            backup: backup.clone(),
                        })
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Keeps only the backups of the live history, the newest first. A recovery whose Mainstay was
    /// never started is ignored, as it has nothing that its source lacks.
    fn keep_live_history(&mut self) {
        let is_attempt = |own: &OwnBackup| provenance(&own.backup.facts).is_attempt;
        if !self.backups.iter().all(is_attempt) {
            self.backups.retain(|own| !is_attempt(own));
        }
        let backups: Vec<&DiscoveredBackup> = self.backups.iter().map(|own| &own.backup).collect();
        let rivals = histories::live_history_candidates(&backups);
        self.ambiguity =
            (rivals.len() > 1).then(|| histories::choose_history_error("Mainstay itself", &rivals));
        let live = rivals.first().map(|best| lineage_of(best).clone()).unwrap_or_default();
        self.backups.retain(|own| live.descends_from(lineage_of(&own.backup)));
        self.backups.sort_by_key(|own| {
            Reverse((lineage_of(&own.backup).live_number(), own.backup.created_at))
        });
    }

    /// Returns the claims (leadership numbers) of the control planes whose histories a recovery
    /// from `used` does not follow. The recovered database records these claims as overruled.
    pub fn superseded_claims(&self, used: &DiscoveredBackup) -> Vec<i64> {
        // The best backup decides, even if it was damaged and an older one was used in its place.
        let chosen = provenance(&self.backups.first().map_or(used, |best| &best.backup).facts);
        let provenances = own_backups(&self.found).map(|backup| provenance(&backup.facts));
        let others = provenances.filter(|other| {
            // A control plane with a higher claim and another history counts even if the chosen
            // history descends from that one.
            let is_later =
                other.claim.number > chosen.claim.number && other.lineage != chosen.lineage;
            !other.is_attempt && (is_later || !chosen.lineage.descends_from(&other.lineage))
        });
        others.map(|other| other.claim.number).collect()
    }

    /// Downloads the best backup into `dir`. A damaged backup is skipped for the next one, but an
    /// unchecked backup is not.
    pub async fn fetch(
        &mut self,
        storages: &dyn Storages,
        key: &Secret,
        dir: &Path,
    ) -> Result<OwnBackup> {
        let mut failure = Error::not_found("control plane", "any");
        for own in &self.backups {
            if !self.is_chosen_by_user {
                own.backup.refuse_newer_unchecked(own_backups(&self.found))?;
            }
            let reference =
                recovery::recovery_key_ref(&own.storage, &own.project, &own.repository, key);
            match files::download(storages, &reference, &own.backup.snapshot, dir).await {
                Ok(()) => return Ok(own.clone()),
                Err(e) if is_damage(&e) => {
                    failure = e.context(format!(
                        "Mainstay's own backup of {} in storage {} is damaged",
                        own.backup.created_at, own.storage.name
                    ));
                    self.warnings
                        .push(format!("{}; an older one or another copy is used", failure.message));
                }
                Err(e) => return Err(e),
            }
        }
        Err(failure)
    }
}

fn own_repositories(
    repositories: &[DiscoveredRepository],
) -> impl Iterator<Item = &DiscoveredRepository> {
    repositories.iter().filter(|r| r.holds == RepositoryContent::ControlPlane)
}

fn own_backups(repositories: &[DiscoveredRepository]) -> impl Iterator<Item = &DiscoveredBackup> {
    own_repositories(repositories).flat_map(|r| &r.backups)
}

/// Chooses the newest intact backup in a storage. If the storage has backups of several
/// installations, the user must name one.
fn choose<'a>(
    repositories: &'a [DiscoveredRepository],
    key: &Secret,
    backup: Option<&str>,
) -> Result<(&'a DiscoveredRepository, &'a DiscoveredBackup)> {
    let all = own_repositories(repositories).flat_map(|r| r.backups.iter().map(move |b| (r, b)));
    let intact: Vec<_> = all.filter(|(_, b)| b.error.is_none()).collect();
    let is_wanted = |b: &DiscoveredBackup| backup.is_none_or(|id| b.backup.as_str() == id);
    let wanted = intact.iter().copied().find(|(_, b)| is_wanted(b));
    if wanted.is_none() {
        own_backups(repositories)
            .filter(|b| is_wanted(b))
            .try_for_each(DiscoveredBackup::refuse_unchecked)?;
        own_repositories(repositories).try_for_each(DiscoveredRepository::refuse_unlisted)?;
    }
    if let Some(id) = backup.filter(|_| !intact.is_empty()) {
        return wanted.ok_or_else(|| Error::not_found("backup", id));
    }
    let mut newest: Vec<(&DiscoveredRepository, &DiscoveredBackup)> = Vec::new();
    // Each installation has its own repository ID. Keep the last listed backup of each.
    for (repository, later) in intact {
        newest.retain(|(r, _)| r.cluster != repository.cluster);
        newest.push((repository, later));
    }
    match newest.as_slice() {
        &[(repository, chosen)] => {
            chosen.refuse_newer_unchecked(own_backups(repositories))?;
            check_later_editions(repositories, repository).map(|()| (repository, chosen))
        }
        [] => {
            let unopened = describe_unopened(repositories);
            let mut e = Error::not_found("control plane", "any");
            e.message = format!(
                "the storage has no backup of Mainstay itself that this key opens{unopened}"
            );
            Err(e.with_hint(advice::for_missing_backup(repositories, key)))
        }
        several => {
            let descriptions: Vec<String> = several
                .iter()
                .map(|(_, b)| format!("{} (of {})", b.backup, b.created_at))
                .collect();
            let why = format!(
                "the storage has backups of {} Mainstay installations; choose one with --backup: {}",
                descriptions.len(),
                descriptions.join(", ")
            );
            Err(Error::invalid("backup", why).with_code(ErrorCode::Ambiguous))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_drivers::storage::{CONTROL_PLANE_KIND, StorageLocation};
    use mainstay_model::{BackupId, ErrorKind, StorageId, Time};

    /// Each backup is given by its time, and by whether it is unchecked.
    fn repository(backups: &[(i64, bool)]) -> DiscoveredRepository {
        let backup = |&(at, unchecked): &(i64, bool)| DiscoveredBackup {
            snapshot: "s".into(),
            backup: BackupId::new(),
            kind: CONTROL_PLANE_KIND.into(),
            description: String::new(),
            created_at: Time(at),
            data_bytes: 1,
            facts: Default::default(),
            error: unchecked.then(|| "no answer".into()),
            unchecked,
            tested: None,
        };
        DiscoveredRepository {
            project: ProjectId::new(),
            cluster: ClusterId::new(),
            edition: 1,
            opens: true,
            unchecked: false,
            takes_keys: true,
            holds: RepositoryContent::ControlPlane,
            name: "control-plane".into(),
            backups: backups.iter().map(backup).collect(),
            wal_parts: vec![],
            error: None,
        }
    }

    #[test]
    fn an_unchecked_backup_is_skipped_only_if_the_user_names_another() {
        let key = Secret::new("key");
        let choose = |found: &DiscoveredRepository, named: Option<usize>| {
            let id = named.map(|at| found.backups[at].backup.as_str());
            let chosen = choose(std::slice::from_ref(found), &key, id);
            chosen.map(|(_, backup)| backup.created_at).map_err(|e| e.kind)
        };
        let found = repository(&[(1, false), (2, true)]);
        assert_eq!(choose(&found, None), Err(ErrorKind::Unavailable));
        assert_eq!(choose(&found, Some(0)), Ok(Time(1)));
        assert_eq!(choose(&found, Some(1)), Err(ErrorKind::Unavailable));
        assert_eq!(choose(&repository(&[(1, true), (2, false)]), None), Ok(Time(2)));
        assert_eq!(choose(&repository(&[(1, true)]), None), Err(ErrorKind::Unavailable));
        let error = Some("no answer".into());
        let unlisted = DiscoveredRepository { unchecked: true, error, ..repository(&[]) };
        assert_eq!(choose(&unlisted, None), Err(ErrorKind::Unavailable));
    }

    #[test]
    fn the_kit_is_doubted_only_beside_backups_that_it_does_not_open() {
        use mainstay_model::control_plane_key::{new_key, new_repository_id};
        let key = new_key(&Secret::new("key"));
        let hint = |found: &[DiscoveredRepository]| {
            choose(found, &key, None).map(drop).unwrap_err().message
        };
        assert!(hint(&[]).contains("backup control-plane --now"));
        let cluster = new_repository_id().unwrap();
        let locked = DiscoveredRepository { cluster, opens: false, ..repository(&[]) };
        assert!(hint(&[locked]).contains("use the newest kit"));
    }

    #[tokio::test]
    async fn an_older_backup_in_another_storage_does_not_replace_an_unchecked_one() {
        let dir = tempfile::tempdir().unwrap();
        let place = StorageLocation::Local { path: dir.path().join("storage") };
        let spec = serde_json::json!({ "id": StorageId::new(), "name": "near", "place": place });
        let spec: StorageSpec = serde_json::from_value(spec).unwrap();
        let older = repository(&[(1, false)]);
        let hint = format!("choose an older one with --backup {}", older.backups[0].backup);
        let read = vec![(spec.clone(), vec![older]), (spec, vec![repository(&[(2, true)])])];
        let key = Secret::new("key");
        let mut candidates =
            Candidates::rank(&Survey { read, unread: vec![] }, &key, None).unwrap();
        let world = mainstay_testkit::FakeWorld::new();
        let fetched =
            candidates.fetch(world.storages.as_ref(), &key, &dir.path().join("staging")).await;
        let refusal = fetched.map(drop).unwrap_err();
        assert!(refusal.message.ends_with(&hint), "{refusal}");
    }
}
