//! A private option file with credentials for the server's command-line tools. It is deleted on
//! drop. A file that a crash of Mainstay leaves behind is deleted before the node's next start.

use crate::{
    dialect::dialect,
    names::{ADMIN, socket},
    replicate::quoted,
};
use mainstay_drivers::{Result, engine::Node, files, runtime::InstanceState};
use mainstay_engine_support::{arg as text, private_file, remove_file, served_instance};
use mainstay_model::Secret;
use std::path::{Path, PathBuf};

const PREFIX: &str = "backup";
const SUFFIX: &str = ".cnf";

pub(super) struct LoginFile(PathBuf);

impl LoginFile {
    pub async fn for_admin(node: &Node) -> Result<LoginFile> {
        LoginFile::of(node, ADMIN, &node.plan.accounts.admin, None).await
    }

    /// Of any user, on the node's socket. Only the client knows what a database is.
    pub async fn of(
        node: &Node,
        user: &str,
        password: &Secret,
        database: Option<&str>,
    ) -> Result<LoginFile> {
        // The tools of MySQL do not know this any more.
        let tls = if dialect(node).needs_tls { "" } else { "skip-ssl\n" };
        let database =
            database.map(|name| format!("database = {}\n", quoted(name))).unwrap_or_default();
        let user = quoted(user);
        let password = quoted(password.reveal());
        let socket = quoted(&text(&socket(node)));
        LoginFile::with(
            node,
            format!(
                "[client]\n{tls}{database}user = {user}\npassword = {password}\nsocket = {socket}\n"
            ),
        )
        .await
    }

    /// Under a name of its own: two backups may run at once.
    pub async fn with(node: &Node, content: String) -> Result<LoginFile> {
        // From here on it is removed, even if only a part of it is written.
        let file = LoginFile(
            node.paths.run.join(format!("{PREFIX}-{:08x}{SUFFIX}", rand::random::<u32>())),
        );
        node.put_files(vec![private_file(file.0.clone(), content)]).await?;
        Ok(file)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Tools want it as their first argument.
    pub fn argument(&self) -> String {
        format!("--defaults-file={}", text(&self.0))
    }
}

impl Drop for LoginFile {
    fn drop(&mut self) {
        // Where it cannot be removed now, the next start tries again.
        let _ = files::remove_file(&self.0);
    }
}

/// Nobody backs up a server that does not run.
pub(super) async fn remove_left(node: &Node) -> Result<()> {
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
