//! Loading a dump: an archive of `pg_dump`, or a script.

use super::{
    check::{self, creatable},
    copy::{self, ended, entries, restore},
    login, policies,
    script::{self, Format},
};
use crate::postgres::{
    config::private,
    tools::{LONG, Tool, arg, remove_file},
};
use mainstay_drivers::{Result, engine::Node, progress::Progress, runtime::Streams};
use mainstay_model::Error;
use std::{fs::File, path::Path};

pub(super) async fn load(node: &Node, dump: &Path, progress: &Progress) -> Result<Vec<String>> {
    let path = dump.to_owned();
    let format = tokio::task::spawn_blocking(move || script::format(&path)).await.map_err(Error::internal)??;
    copy::told(node, progress, "loading the dump", load_as(node, dump, format)).await
}

async fn load_as(node: &Node, dump: &Path, format: Format) -> Result<Vec<String>> {
    check::empty(node).await?;
    let notes = match format {
        Format::Archive => load_archive(node, dump).await?,
        Format::Script => script::load(node, dump).await?,
    };
    copy::analyze(node).await?;
    Ok(notes)
}

/// An archive of `pg_dump -Fc` or `-Ft`. The tool gets the open file, as its user may not read where the dump lies.
async fn load_archive(node: &Node, dump: &Path) -> Result<Vec<String>> {
    let open = || Ok::<_, Error>(Streams { input: Some(File::open(dump)?), output: None });
    let list = node.paths.run.join("migration.list");
    let listing = Tool { name: "pg_restore", args: vec!["-l".into()], env: vec![], stdin: vec![], timeout: LONG }.exec(node)?;
    let listed = node.runtime.exec_on(listing, open()?).await?;
    ended("pg_restore", &listed)?;
    let (kept, mut notes) = entries(&String::from_utf8_lossy(&listed.stdout), &creatable(node).await?);
    let of_policies: String = kept.lines().filter(|line| line.split(' ').nth(3) == Some("POLICY")).flat_map(|line| [line, "\n"]).collect();
    if !of_policies.is_empty() {
        node.runtime.put_files(node.installed.user.as_deref(), vec![private(list.clone(), of_policies)]).await?;
        let args = vec!["-f".into(), "-".into(), "-L".into(), arg(&list)];
        let printing = Tool { name: "pg_restore", args, env: vec![], stdin: vec![], timeout: LONG }.exec(node)?;
        let (printed, client) = (node.runtime.exec_on(printing, open()?).await?, login::target_client(node).await?);
        for line in String::from_utf8_lossy(&printed.stdout).lines() {
            notes.extend(policies::create_roles_of(&client, line).await?);
        }
    }
    node.runtime.put_files(node.installed.user.as_deref(), vec![private(list.clone(), kept)]).await?;
    let loaded = node.runtime.exec_on(restore(node, &["-L", &arg(&list)]).exec(node)?, open()?).await;
    remove_file(&list).await?;
    ended("pg_restore", &loaded?)?;
    Ok(notes)
}

pub(super) async fn count(_node: &mainstay_drivers::engine::Node) -> mainstay_drivers::Result<mainstay_drivers::migration::Arrived> {
    Ok(Default::default())
}
