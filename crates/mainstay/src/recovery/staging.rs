//! Moves Mainstay's own backup from a staging directory into the data directory.
//!
//! The database is moved last. So after any interruption, the data directory has either a complete
//! control plane or none.

use crate::server::{data_dir, orphans, scratch_dir, tls};
use mainstay_agent::{CA_FILES, DATABASE_FILE, INSTALLATION_FILE, KEY_FILE};
use mainstay_model::{Error, ErrorCode, Result};
use std::{
    fs::{DirBuilder, File},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

/// A directory that holds Mainstay's own backup until [`publish`] moves it into place. The backup
/// contains secret keys, so the directory is deleted on drop in any case.
pub(super) struct Staging {
    pub data_dir: PathBuf,
    scratch: PathBuf,
    /// Whether the data directory was created for this recovery.
    is_new: bool,
    _lock: Option<data_dir::Lock>,
}

impl Staging {
    /// Locks the data directory, which must have no control plane. A dry run leaves it alone.
    pub(super) async fn begin(dir: &Path, is_dry_run: bool) -> Result<Staging> {
        refuse_existing_installation(dir)?;
        if is_dry_run {
            let name = format!("mainstay-plan-{:016x}", rand::random::<u64>());
            let data_dir = data_dir::resolve(dir)?;
            let scratch = scratch_dir::ensure(&std::env::temp_dir(), &name)?;
            return Ok(Staging { data_dir, scratch, is_new: false, _lock: None });
        }
        let is_new = !dir.exists();
        let data_dir = data_dir::prepare(dir)?;
        orphans::refuse(&data_dir).await?;
        let lock = data_dir::Lock::take(&data_dir)?;
        refuse_existing_installation(&data_dir)?;
        let scratch = scratch_dir::ensure(&data_dir, scratch_dir::STAGING)?;
        Ok(Staging { data_dir, scratch, is_new, _lock: Some(lock) })
    }

    /// The directory of the backup's files.
    pub(super) fn files(&self) -> PathBuf {
        self.scratch.join("files")
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        let _ = scratch_dir::remove(&self.scratch);
        if self.is_new && !self.data_dir.join(DATABASE_FILE).exists() {
            let _ = std::fs::remove_file(data_dir::lock_path(&self.data_dir));
            let _ = std::fs::remove_dir(&self.data_dir);
        }
    }
}

/// Fails if the directory already has a control plane. It may have the directories of nodes, even
/// with running engines, which are adopted later.
pub(super) fn refuse_existing_installation(dir: &Path) -> Result<()> {
    if !dir.join(DATABASE_FILE).exists() && !dir.join(mainstay_agent::STANDBY_FILE).exists() {
        return Ok(());
    }
    let message = format!(
        "{} already has the data of a Mainstay, which is not overwritten; use an empty --data-dir",
        dir.display()
    );
    Err(Error::conflict(ErrorCode::DataDirUsed, message))
}

/// Installs the recovered CA, the only one that other hosts and clients trust. A CA that an empty
/// installation has created here is kept beside it. Returns whether there is now a CA that they may
/// know.
fn publish_ca(staging: &Path, tls: &Path) -> Result<bool> {
    if !CA_FILES.iter().all(|name| staging.join(name).exists()) {
        return Ok(CA_FILES.iter().all(|name| tls.join(name).exists()));
    }
    data_dir::create_private(tls)?;
    for name in CA_FILES {
        let recovered = std::fs::read(staging.join(name))?;
        let file = tls.join(name);
        if std::fs::read(&file).is_ok_and(|existing| existing != recovered) {
            std::fs::rename(&file, tls.join(format!("{name}.before-recovery")))?;
        }
        data_dir::write_secret(&file, &recovered)?;
    }
    Ok(true)
}

/// Moves the files into the data directory, the database last. Returns whether there is a CA that
/// other hosts may know.
pub(super) fn publish(staging: Staging) -> Result<bool> {
    let dir = &staging.data_dir;
    let staging = &staging.files();
    let has_ca = publish_ca(staging, &tls::authority_dir(dir))?;
    let agent = dir.join("agent");
    DirBuilder::new().recursive(true).mode(0o700).create(&agent)?;
    // A data directory that has nodes keeps its installation file, which says whose nodes they are.
    if !agent.join(INSTALLATION_FILE).exists() {
        std::fs::rename(staging.join(INSTALLATION_FILE), agent.join(INSTALLATION_FILE))?;
    }
    // A different key that is here already is renamed, so that it is not lost. Mainstay never reads
    // the renamed file.
    if dir.join(KEY_FILE).exists()
        && std::fs::read(dir.join(KEY_FILE))? != std::fs::read(staging.join(KEY_FILE))?
    {
        std::fs::rename(dir.join(KEY_FILE), dir.join("key.before-recovery"))?;
    }
    std::fs::copy(staging.join(KEY_FILE), staging.join("key.new"))?;
    for (from, to) in [
        (staging.join("key.new"), dir.join(KEY_FILE)),
        (staging.join(DATABASE_FILE), dir.join(DATABASE_FILE)),
    ] {
        File::open(&from)?.sync_all()?;
        std::fs::rename(&from, &to)?;
        File::open(dir)?.sync_all()?;
    }
    Ok(has_ca)
}
