//! Pipes `pg_dump` of the isolated instance into `pg_restore` on the cluster, so that no disk has
//! to hold the table twice.
//!
//! The rows are written by a login that is no superuser. Loading them can run users' code, such as a
//! function in a check constraint, which must not run as the administrator, who can start programs
//! on this host.

use super::super::{
    session_options,
    tools::{LONG_TIMEOUT, Tool},
};
use crate::access::{ADMIN, port};
use mainstay_drivers::{
    Result,
    engine::Node,
    runtime::{ToolOutput, ToolStreams},
};
use mainstay_engine_support::{arg, private_file, remove_file, stderr_summary};
use mainstay_model::{Error, ErrorCode, ErrorKind, Sensitive};
use std::{
    fs::File,
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

/// Owners and grants are left to the caller, as roles may be missing.
const COMMON_ARGS: [&str; 3] = ["--no-password", "--no-owner", "--no-privileges"];

/// The database on both sides, and the staging schema that is copied with those of its partitions.
pub(super) struct Transfer<'a> {
    pub source: &'a Node,
    pub target: &'a Node,
    pub database: &'a str,
    pub schema: &'a str,
}

impl Transfer<'_> {
    /// Copies the tables and their rows in one transaction.
    pub async fn copy_tables(&self) -> Result<()> {
        let sections = ["--section=pre-data", "--section=data"];
        let out = self
            .run(
                &sections,
                &["--single-transaction", "--exit-on-error"],
                session_options::for_tools(&self.target.installed.version),
            )
            .await?;
        if out.status == 0 { Ok(()) } else { Err(self.restore_error(&out)) }
    }

    /// Copies the indexes, constraints and triggers, and returns the errors of those that were
    /// refused. The lock timeout keeps clients from waiting long for a table that they refer to.
    pub async fn copy_post_data(&self) -> Result<Vec<String>> {
        let options = format!(
            "{} -c lock_timeout=5000",
            session_options::for_tools(&self.target.installed.version)
        );
        let out = self.run(&["--section=post-data"], &[], options).await?;
        if is_disk_full(&out.stderr) {
            Err(self.restore_error(&out))
        } else {
            Ok(server_errors(&out.stderr))
        }
    }

    /// Copies the whole database into an empty one with the same name. Everything in it belongs to
    /// the cluster's user.
    pub async fn copy_database(&self) -> Result<()> {
        let args = |options: &[&str]| -> Vec<String> {
            COMMON_ARGS
                .iter()
                .chain(options)
                .map(|arg| arg.to_string())
                .chain([dbname_argument(self.database)])
                .collect()
        };
        let dump_args = args(&["--format=custom", "--compress=0", "--no-subscriptions"]);
        let restore_args = args(&["--exit-on-error"]);
        let out = self
            .pipe(
                dump_args,
                restore_args,
                session_options::for_tools(&self.target.installed.version),
            )
            .await?;
        if out.status == 0 { Ok(()) } else { Err(self.restore_error(&out)) }
    }

    /// Copies these sections of the schema, and returns the output of `pg_restore`. `options` are
    /// the `PGOPTIONS` of its session.
    async fn run(
        &self,
        sections: &[&str],
        restore_args: &[&str],
        options: String,
    ) -> Result<ToolOutput> {
        let common = |more: &[&str]| -> Vec<String> {
            COMMON_ARGS
                .iter()
                .chain(sections)
                .chain(more)
                .map(|arg| arg.to_string())
                .chain([dbname_argument(self.database)])
                .collect()
        };
        let schema = format!("--schema={}", self.schema);
        let partitions = format!("{schema}_p[0-9]+");
        self.pipe(
            common(&["--format=custom", "--compress=0", &schema, &partitions]),
            common(restore_args),
            options,
        )
        .await
    }

    /// Runs both tools, and returns the output of `pg_restore`, whose exit status the caller must
    /// check.
    async fn pipe(
        &self,
        dump_args: Vec<String>,
        restore_args: Vec<String>,
        options: String,
    ) -> Result<ToolOutput> {
        let (input, output) = io::pipe()?;
        let input = File::from(OwnedFd::from(input));
        let output = File::from(OwnedFd::from(output));
        let password_file = self.write_pass_file().await?;
        let reading = admin_tool("pg_dump", dump_args, self.source)
            .run_with_streams(self.source, ToolStreams { input: None, output: Some(output) });
        let writing = restore_tool(restore_args, self.target, &password_file, options)
            .run_with_streams(self.target, ToolStreams { input: Some(input), output: None });
        let (read, written) = tokio::join!(reading, writing);
        remove_file(&password_file).await?;
        let read = read?;
        let written = written?;
        // If `pg_restore` fails, `pg_dump` fails at its next write, and its error says little.
        if written.status == 0 && read.status != 0 {
            return Err(Error::failed(
                ErrorCode::ToolFailed,
                format!("pg_dump of the backup failed: {}", Sensitive(stderr_summary(&read))),
            ));
        }
        Ok(written)
    }

    /// Writes the password file for the cluster's user. The isolated instance needs no password.
    async fn write_pass_file(&self) -> Result<PathBuf> {
        let file = pass_file(self.target, self.schema);
        let password = self
            .target
            .plan
            .accounts
            .user
            .password
            .reveal()
            .replace('\\', "\\\\")
            .replace(':', "\\:");
        let spec = private_file(file.clone(), format!("*:*:*:*:{password}\n"));
        self.target.put_files(vec![spec]).await?;
        Ok(file)
    }

    fn restore_error(&self, out: &ToolOutput) -> Error {
        let name = &self.target.plan.name;
        let detail =
            server_errors(&out.stderr).into_iter().next().unwrap_or_else(|| stderr_summary(out));
        let detail = Sensitive(detail);
        if is_disk_full(&out.stderr) {
            return Error::new(
                ErrorKind::NoSpace,
                ErrorCode::NoSpace,
                format!("the disk of {name} is full, so nothing was copied: {detail}"),
            );
        }
        Error::failed(ErrorCode::DoesNotFit, format!("{name} did not accept the copy: {detail}"))
    }
}

fn pass_file(target: &Node, stage: &str) -> PathBuf {
    target.paths.run.join(format!("{stage}.pgpass"))
}

/// Removes the password file, which a killed call may have left.
pub(super) async fn remove_pass_file(target: &Node, stage: &str) -> Result<()> {
    remove_file(&pass_file(target, stage)).await
}

/// Returns the argument that names a database, whatever characters its name has.
pub(super) fn dbname_argument(database: &str) -> String {
    format!("--dbname=dbname='{}'", database.replace('\\', "\\\\").replace('\'', "\\'"))
}

/// Builds a tool that connects as the administrator to the socket of an isolated instance.
pub(super) fn admin_tool<'a>(name: &'a str, args: Vec<String>, node: &Node) -> Tool<'a> {
    let env = vec![
        ("PGHOST", arg(&node.paths.sockets)),
        ("PGPORT", port(node).to_string()),
        ("PGUSER", ADMIN.to_string()),
    ];
    Tool { name, args, env, stdin: vec![], timeout: LONG_TIMEOUT }
}

/// Builds the `pg_restore` that connects as the cluster's user, like any client.
fn restore_tool(
    args: Vec<String>,
    node: &Node,
    password_file: &Path,
    options: String,
) -> Tool<'static> {
    let env = vec![
        ("PGHOST", node.plan.address.to_string()),
        ("PGPORT", node.plan.port.to_string()),
        ("PGUSER", node.plan.accounts.user.user.clone()),
        ("PGSSLMODE", "disable".into()),
        ("PGPASSFILE", arg(password_file)),
        ("PGOPTIONS", options),
    ];
    Tool { name: "pg_restore", args, env, stdin: vec![], timeout: LONG_TIMEOUT }
}

fn is_disk_full(stderr: &str) -> bool {
    ["No space left on device", "Disk quota exceeded"].iter().any(|words| stderr.contains(words))
}

/// Returns the server's error messages, without the statements that the tool repeats.
fn server_errors(stderr: &str) -> Vec<String> {
    stderr
        .lines()
        .filter_map(|line| line.split_once("ERROR:"))
        .map(|(_, error)| error.trim().to_string())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_fit_is_told_without_its_statement() {
        let stderr = "pg_restore: error: could not execute query: ERROR:  relation \"public.customers\" does not exist\n\
                    Command was: ALTER TABLE ONLY s.orders\n    ADD CONSTRAINT x FOREIGN KEY (c) REFERENCES public.customers(id);\n\
                    pg_restore: warning: errors ignored on restore: 1\n";
        assert_eq!(server_errors(stderr), ["relation \"public.customers\" does not exist"]);
        assert!(!is_disk_full(stderr));
        assert!(is_disk_full(
            "ERROR:  could not extend file \"base/5/1\": No space left on device"
        ));
    }
}
