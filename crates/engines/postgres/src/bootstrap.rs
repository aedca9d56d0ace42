//! Initialises a new, empty primary. `initdb` takes most of a deployment's time, so it runs with
//! `--no-sync` in a temporary directory. One `syncfs` makes that durable before it is renamed, so a
//! data directory that exists is always complete.

use crate::{
    access::ADMIN,
    accounts, edition, icu,
    tools::{SHORT, Tool},
};
use mainstay_drivers::{Result, engine::Node, files};
use mainstay_engine_support::{arg, private_file, publish, remove_dir, remove_file, sibling};
use mainstay_model::locale;
use std::path::Path;

pub(super) async fn bootstrap(node: &Node) -> Result<()> {
    if is_complete(&node.paths.data) {
        return Ok(());
    }
    let fresh = sibling(&node.paths.data, ".new");
    remove_dir(&fresh).await?;
    let password = node.paths.run.join("initdb.password");
    let made = initdb(node, &fresh, &password).await;
    remove_file(&password).await?;
    made?;
    if let Some(edition) = edition::of(node) {
        edition.put_into_template(node, &fresh).await?;
    }
    create_accounts(node, &fresh).await?;
    publish(&fresh, &node.paths.data).await
}

pub(super) fn is_complete(data: &Path) -> bool {
    files::is_file(data.join("PG_VERSION"))
}

pub(super) async fn initdb(node: &Node, fresh: &Path, password: &Path) -> Result<()> {
    node.put_dir(&node.paths.run).await?;
    let secret =
        private_file(password.to_owned(), format!("{}\n", node.plan.accounts.admin.reveal()));
    node.put_files(vec![secret]).await?;
    let mut args: Vec<String> = vec!["-D".into(), arg(fresh), "-U".into(), ADMIN.into()];
    args.extend(
        ["--no-sync", "--data-checksums", "--no-instructions", "--auth=scram-sha-256"]
            .map(String::from),
    );
    args.push(format!("--pwfile={}", arg(password)));
    args.extend(order(node)?);
    // The C library's own order changes with the host, and an index sorted by one host's rules is
    // corrupt under another's.
    args.extend(
        ["--encoding=UTF8", "--lc-collate=C", "--lc-ctype=C.UTF-8", "--lc-messages=C"]
            .map(String::from),
    );
    args.extend(
        ["--lc-monetary=C", "--lc-numeric=C", "--lc-time=C", "--text-search-config=simple"]
            .map(String::from),
    );
    Tool { name: "initdb", args, env: vec![], stdin: vec![], timeout: SHORT }.succeed(node).await?;
    Ok(())
}

/// Order of text in all databases, templates among them. ICU's root order suits every language, and
/// PostgreSQL notes the version it was made with and warns where another host has another one.
/// Without ICU, text is sorted by bytes.
fn order(node: &Node) -> Result<Vec<String>> {
    let lacks_icu = icu::is_missing(node);
    let default = if lacks_icu { locale::C_LOCALE } else { "und" };
    match node.plan.locale.as_deref().unwrap_or(default) {
        locale::C_LOCALE => Ok(vec![]),
        language if lacks_icu => Err(icu::refusal(
            node,
            &format!(
                "which the locale {language} needs; leave the locale out, or {}",
                icu::OTHER_SERVERS
            ),
        )),
        language => Ok(vec!["--locale-provider=icu".into(), format!("--icu-locale={language}")]),
    }
}

/// Accounts and database are made here already, by a server without clients and without fsync: the
/// hundreds of files of a database then become durable with the rest, and the first checkpoint,
/// which the first replica waits for, has nothing left to write. Only a head start: what does not
/// succeed here is done by the account keeper after the start.
async fn create_accounts(node: &Node, fresh: &Path) -> Result<()> {
    let statements = accounts::first_statements(node).await?;
    // One line is one statement in this mode.
    let stdin = statements
        .into_iter()
        .filter(|s| !s.contains('\n'))
        .fold(String::new(), |all, s| all + &s + "\n");
    let args = ["--single", "-F", "-c", "log_checkpoints=off", "-D", &arg(fresh), "postgres"]
        .map(String::from)
        .into();
    let out =
        Tool { name: "postgres", args, env: vec![], stdin: stdin.into_bytes(), timeout: SHORT }
            .run(node)
            .await?;
    if out.status != 0 {
        tracing::warn!(node = %node.plan.name, status = out.status, "accounts were not created ahead of the first start");
    }
    Ok(())
}
