//! Opens a repository, or creates it.

use super::{
    backend::{Backend, from_rustic, repository_options},
    crypto::Cipher,
    keys,
    lock_file::Owner,
    repo::{Clock, PACK_BYTES, Repo},
    repo_state::RepoState,
};
use crate::{
    backends::{Object, Objects},
    repository::OpenMode,
};
use bytesize::ByteSize;
use mainstay_drivers::{engine::Chunking, storage::RepositoryKeys};
use mainstay_model::{ActionKind, Error, ErrorCode, ErrorKind, Result, Secret};
use rustic_core::{
    ConfigOptions, Credentials, FileType, Id, KeyOptions, OpenStatus, Repository,
    RepositoryBackends, RusticError,
    repofile::{Chunker, ConfigFile, MasterKey},
};
use std::{path::PathBuf, sync::Arc, time::Duration};

/// Files of interrupted writes that are older than this are deleted.
const SWEEP_AFTER: Duration = Duration::from_secs(24 * 3600);

/// All that is needed to open or create a repository.
pub struct OpenParameters {
    pub objects: Arc<dyn Objects>,
    pub keys: RepositoryKeys,
    pub chunking: Chunking,
    pub state: Arc<RepoState>,
    /// How long unused packs are kept.
    pub keep_delete: Duration,
    pub owner: Owner,
    /// How long a prune waits for other processes to finish with the repository. After that, a
    /// later prune frees the space.
    pub timeout: Duration,
    pub scratch: Option<PathBuf>,
    pub state_dir: Option<PathBuf>,
    pub clock: Clock,
}

/// A repository's master key and config, and the key file that opened it if that is known.
struct UnlockedRepo {
    master: MasterKey,
    config: ConfigFile,
    key_file: Option<Id>,
}

impl From<Repository<OpenStatus>> for UnlockedRepo {
    fn from(repository: Repository<OpenStatus>) -> Self {
        UnlockedRepo {
            master: repository.key(),
            config: repository.config().clone(),
            key_file: repository.key_id().map(|id| id.into_inner()),
        }
    }
}

impl OpenParameters {
    pub fn exists(objects: &dyn Objects) -> Result<bool> {
        Ok(!objects.list(FileType::Config)?.is_empty())
    }

    /// Opens the repository, or creates it if `mode` allows. Blocks for the key derivation.
    pub fn open_or_create(mut self, mode: OpenMode) -> Result<Repo> {
        let keys = self.keys.clone();
        let backends = Backend::backends(&self.objects);
        let UnlockedRepo { master, config, key_file } = match Self::exists(self.objects.as_ref())? {
            true => self
                .open(&backends)
                .map(UnlockedRepo::from)
                .or_else(|e| self.open_damaged(&backends, mode, e))?,
            false if mode == OpenMode::CreateIfMissing => self.create(&backends)?.into(),
            false => return Err(Error::not_found("repository", &self.objects.location())),
        };
        let cipher = Cipher::new(master);
        let opening_fingerprint = cipher.fingerprint(self.keys.own.reveal());
        let OpenParameters {
            objects,
            scratch,
            state_dir,
            clock,
            state,
            keep_delete,
            owner,
            timeout,
            ..
        } = self;
        let repo = Repo {
            objects,
            cipher,
            config,
            scratch,
            state_dir,
            clock,
            state,
            keep_delete,
            owner,
            short_lock_timeout: timeout / 2,
            opening_fingerprint,
            opening_key_file: key_file,
            pending_reads: Arc::default(),
        };
        if mode != OpenMode::Existing {
            keys::add_missing(&repo, &keys, keys::OtherKeys::Keep)?;
            repo.create_reserve();
        }
        if let Err(e) = repo.objects.sweep(SWEEP_AFTER) {
            tracing::warn!("{e}");
        }
        Ok(repo)
    }

    /// Tries Mainstay's own key and then the recovery keys. Its own key may never have been added,
    /// if the storage is read-only. A recovery key that works replaces `self.keys.own`.
    fn open(&mut self, backends: &RepositoryBackends) -> Result<Repository<OpenStatus>> {
        let open = |key: &Secret| {
            Repository::new(&repository_options(), backends)?
                .open(&Credentials::password(key.reveal()))
        };
        let error = match open(&self.keys.own) {
            Err(e) if e.is_incorrect_password() => e,
            other => return other.map_err(|e| self.open_error(e)),
        };
        for key in &self.keys.recovery {
            if let Ok(repository) = open(key) {
                self.keys.own = key.clone();
                return Ok(repository);
            }
        }
        Err(self.open_error(error))
    }

    /// Opens a repository that `rustic_core` rejects because of a damaged key file or config. Any
    /// good key file is enough. The config is needed only for writing, and can be created again.
    fn open_damaged(
        &self,
        backends: &RepositoryBackends,
        mode: OpenMode,
        error: Error,
    ) -> Result<UnlockedRepo> {
        let objects = self.objects.as_ref();
        let location = self.objects.location();
        // If the key's own file is damaged, the error may say that the key is wrong.
        let may_be_damage = error.kind == ErrorKind::Integrity
            || (error.code == ErrorCode::WrongKey && !keys::damaged_files(objects)?.is_empty());
        if !may_be_damage {
            return Err(error);
        }
        let Some(master) = keys::find_master_key(objects, &self.keys)? else {
            // If there are good key files that the key does not open, the key is wrong.
            if keys::damaged_files(objects)?.len() < objects.list(FileType::Key)?.len() {
                return Err(self.wrong_key_error());
            }
            self.state.damage.lock().has_new_damage = true;
            let repair = ActionKind::RepairStorage.action();
            let message = format!(
                "all key files of the repository at {location} are damaged; put them back from a \
                 copy, or move the repository away and run {repair} to copy its backups from \
                 other storages"
            );
            return Err(Error::integrity(message).with_action(repair));
        };
        // If the config is good, only a key file was damaged.
        let cipher = Cipher::new(master.clone());
        if let Ok(plain) = cipher.open_object(&objects.read(FileType::Config, &Id::default())?) {
            return Ok(UnlockedRepo {
                master,
                config: serde_json::from_slice(&plain).map_err(|_| error)?,
                key_file: None,
            });
        }
        if mode == OpenMode::Existing {
            return Ok(UnlockedRepo { master, config: ConfigFile::default(), key_file: None });
        }
        // Replace the config only if this master key is the one of the repository's data.
        let index_files = objects.list(FileType::Index)?;
        let can_decrypt = |file: &Object| {
            objects.read(FileType::Index, &file.id).is_ok_and(|bytes| cipher.open(&bytes).is_ok())
        };
        if !index_files.is_empty() && !index_files.iter().any(can_decrypt) {
            return Err(Error::integrity(format!(
                "neither the config nor the index of the repository at {location} can be decrypted"
            )));
        }
        tracing::warn!("replacing the damaged config of the repository at {location}");
        objects.remove(FileType::Config, &Id::default())?;
        self.write_config(backends, master).map(UnlockedRepo::from)
    }

    fn wrong_key_error(&self) -> Error {
        let location = self.objects.location();
        Error::forbidden(format!(
            "the repository at {location} cannot be opened with Mainstay's key; it belongs to another installation, or its key was \
             removed: add the key again with a recovery key (restic -r {location} key add)"
        ))
        .with_code(ErrorCode::WrongKey)
    }

    fn open_error(&self, e: Box<RusticError>) -> Error {
        match e.is_incorrect_password() {
            true => self.wrong_key_error(),
            false => {
                from_rustic(&format!("opening the repository at {}", self.objects.location()), e)
            }
        }
    }

    /// Writes the key first and the config last: without the config it is not a repository yet. The
    /// key files of an interrupted creation are deleted, as its master key is lost.
    fn create(&self, backends: &RepositoryBackends) -> Result<Repository<OpenStatus>> {
        self.objects.create()?;
        for kind in [FileType::Snapshot, FileType::Pack, FileType::Index] {
            if !self.objects.list(kind)?.is_empty() {
                let location = self.objects.location();
                return Err(Error::integrity(format!(
                    "{location} has data of a repository, but no config file; restore the file, or move the directory away"
                )));
            }
        }
        for key in self.objects.list(FileType::Key)? {
            self.objects.remove(FileType::Key, &key.id)?;
        }
        let master = MasterKey::new();
        keys::write(self.objects.as_ref(), &Cipher::new(master.clone()), &self.keys.own)?;
        self.write_config(backends, master)
    }

    fn write_config(
        &self,
        backends: &RepositoryBackends,
        master: MasterKey,
    ) -> Result<Repository<OpenStatus>> {
        let master = Credentials::Masterkey(master);
        let init = || {
            Repository::new(&repository_options(), backends)?.init(
                &master,
                &KeyOptions::default(),
                &self.config_options(),
            )
        };
        init().map_err(|e| from_rustic("creating the repository", e))
    }

    /// Returns the config of a new repository. The chunker never changes later, as chunks that are
    /// cut differently would not be deduplicated.
    fn config_options(&self) -> ConfigOptions {
        let mut config = ConfigOptions::default()
            .set_version(2)
            .set_compression(1)
            .set_datapack_size(ByteSize(PACK_BYTES as u64))
            .set_datapack_growfactor(0);
        if let Chunking::Fixed(bytes) = self.chunking {
            config = config.set_chunker(Chunker::FixedSize).set_chunk_size(ByteSize(bytes.into()));
        }
        config
    }
}
