//! A private option file with credentials for the server's command-line tools. It is deleted on
//! drop. A file that a crash of Mainstay leaves behind is deleted before the node's next start.

use crate::{
    dialect::dialect,
    names::{ADMIN, socket},
    replicate::quote_option,
};
use mainstay_drivers::{Result, engine::Node, files, runtime::InstanceState};
use mainstay_engine_support::{arg, private_file, remove_file, served_instance};
use mainstay_model::Secret;
use std::path::{Path, PathBuf};

const PREFIX: &str = "backup";
const SUFFIX: &str = ".cnf";

pub(super) struct LoginFile(PathBuf);

impl LoginFile {
    /// Writes an option file for the administrator.
    pub async fn for_admin(node: &Node) -> Result<LoginFile> {
        LoginFile::for_user(node, ADMIN, &node.plan.accounts.admin, None).await
    }

    /// Writes an option file for any user, on the node's socket. Only the command-line client
    /// accepts a `database`.
    pub async fn for_user(
        node: &Node,
        user: &str,
        password: &Secret,
        database: Option<&str>,
    ) -> Result<LoginFile> {
        // MySQL's tools no longer know `skip-ssl`.
        let tls = if dialect(node).needs_tls { "" } else { "skip-ssl\n" };
        let database =
            database.map(|name| format!("database = {}\n", quote_option(name))).unwrap_or_default();
        let user = quote_option(user);
        let password = quote_option(password.reveal());
        let socket = quote_option(&arg(&socket(node)));
        LoginFile::with_content(
            node,
            format!(
                "[client]\n{tls}{database}user = {user}\npassword = {password}\nsocket = {socket}\n"
            ),
        )
        .await
    }

    /// Writes a file with this content. Its name is random, because two backups may run at once.
    pub async fn with_content(node: &Node, content: String) -> Result<LoginFile> {
        // The guard comes first, so that a partly written file is deleted too.
        let file = LoginFile(
            node.paths.run.join(format!("{PREFIX}-{:08x}{SUFFIX}", rand::random::<u32>())),
        );
        node.put_files(vec![private_file(file.0.clone(), content)]).await?;
        Ok(file)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Returns the option that names the file. It must be a tool's first argument.
    pub fn argument(&self) -> String {
        format!("--defaults-file={}", arg(&self.0))
    }
}

impl Drop for LoginFile {
    fn drop(&mut self) {
        // If this fails, the node's next start tries again.
        let _ = files::remove_file(&self.0);
    }
}

/// Deletes leftover option files, unless the server is running: then a backup may be using one.
pub(super) async fn remove_leftovers(node: &Node) -> Result<()> {
    if node.runtime.inspect(&served_instance(node)).await?.state == InstanceState::Running {
        return Ok(());
    }
    // Before the first start there is no directory.
    for entry in files::read_dir(&node.paths.run).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with(PREFIX) && name.ends_with(SUFFIX) {
            remove_file(&entry.path()).await?;
        }
    }
    Ok(())
}
