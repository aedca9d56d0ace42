//! Upgrades to a later release series: the newer server starts on a copy of the data directory,
//! including its role file and binary logs. MySQL upgrades its system tables on the first start;
//! MariaDB needs `mariadb-upgrade`.
//!
//! The old data may be put back and accept writes again, so the copy gets a new server ID.
//! Otherwise both would give the same GTIDs to different transactions.

use crate::{
    MariaDb, collations,
    connect::admin_session,
    login_file::LoginFile,
    mysql::{MySql, hash_functions},
    role::{self, Role},
    tools::{require_success, tool},
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, progress::Progress, upgrade::Upgrades};
use mainstay_engine_support::{copy_data, migrating::sanitize_server_message, remove_file};
use mainstay_model::{Error, ErrorCode, backup::Check};

const TOOL: &str = "mariadb-upgrade";
/// The most errors of the tool that a message lists.
const MAX_LISTED_ERRORS: usize = 6;

#[async_trait]
impl Upgrades for MariaDb {
    async fn obstacles(&self, _node: &Node, to: &Node) -> Result<Vec<String>> {
        let missing = tool(to, TOOL, vec![]).err();
        Ok(missing
            .map(|_| {
                format!(
                    "{TOOL} of version {} is missing; Debian has it in mariadb-server-core",
                    to.installed.version
                )
            })
            .into_iter()
            .collect())
    }

    async fn convert(&self, old: &Node, new: &Node, progress: &Progress) -> Result<()> {
        copy_data(old, &new.paths.data, progress).await?;
        collations::preserve_defaults(old, new).await?;
        // Writing the role file gives the copy its new server ID.
        role::write(new, &new.paths.data, &Role::Primary).await.map(drop)
    }

    async fn finish(&self, node: &Node, _progress: &Progress) -> Result<Vec<Check>> {
        let login = LoginFile::for_admin(node).await?;
        let command = tool(node, TOOL, vec![login.argument(), "--silent".into()])?;
        let output = node.runtime.exec(command).await?;
        let errors = parse_errors(&format!(
            "{}\n{}",
            String::from_utf8_lossy(&output.stdout),
            output.stderr
        ));
        if output.status != 0
            && let Some(errors) = &errors
        {
            return Err(Error::failed(
                ErrorCode::ToolFailed,
                format!("{TOOL} for node {} failed: {errors}", node.plan.name),
            ));
        }
        require_success(TOOL, node, output)?;
        let mut checks = vec![Check::new(
            "upgraded",
            true,
            "mariadb-upgrade checked all tables and upgraded the server's own",
        )];
        // Errors in single tables do not fail the tool, so they are only reported.
        checks.extend(errors.map(|errors| {
            Check::skipped(
                "tables",
                format!("{TOOL} reports errors; check these tables and views: {errors}"),
            )
        }));
        Ok(checks)
    }
}

/// Returns the server's first errors from the tool's output. An error about a table follows a line
/// with its name, and does not fail the tool.
fn parse_errors(output: &str) -> Option<String> {
    let mut table = "";
    let mut errors = vec![];
    for line in output.lines().map(str::trim) {
        let error = match line.split_once(':').map(|(kind, message)| (kind.trim(), message.trim()))
        {
            Some(("error" | "Error", message)) => format!("{table}: {message}"),
            Some(_) if line.starts_with("ERROR") || line.contains("Got error") => line.into(),
            Some(_) => continue,
            None => {
                table = line;
                continue;
            }
        };
        if !errors.contains(&sanitize_server_message(&error)) {
            errors.push(sanitize_server_message(&error));
        }
    }
    let more = if errors.len() > MAX_LISTED_ERRORS {
        format!("; and {} more", errors.split_off(MAX_LISTED_ERRORS).len())
    } else {
        String::new()
    };
    (!errors.is_empty()).then(|| errors.join("; ") + &more)
}

#[async_trait]
impl Upgrades for MySql {
    async fn obstacles(&self, node: &Node, to: &Node) -> Result<Vec<String>> {
        hash_functions::check_upgrade(node, to).await
    }

    async fn convert(&self, old: &Node, new: &Node, progress: &Progress) -> Result<()> {
        copy_data(old, &new.paths.data, progress).await?;
        // The server generates a new UUID if this file is missing.
        remove_file(&new.paths.data.join("auto.cnf")).await
    }

    async fn finish(&self, node: &Node, _progress: &Progress) -> Result<Vec<Check>> {
        let version =
            admin_session(node).await?.scalar("reading its version", "SELECT VERSION()").await?;
        Ok(vec![Check::new(
            "upgraded",
            true,
            format!("MySQL {version} started and upgraded its own tables"),
        )])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_named_with_their_table() {
        let printed = "app.fine\nnote     : all is well\napp.t\nerror    : Corrupt\nerror    : Corrupt\nstatus   : Operation failed\n\
                       ERROR 1021 (HY000) at line 7: Disk full\nFATAL ERROR: Upgrade failed";
        assert_eq!(
            parse_errors(printed).as_deref(),
            Some("app.t: Corrupt; ERROR 1021 (HY000) at line 7: Disk full")
        );
        assert_eq!(parse_errors("Phase 1/8: Checking\napp.t  OK"), None);
    }
}
