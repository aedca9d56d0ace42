//! Pipes `pg_dump` of the isolated instance into `pg_restore` on the cluster, so that no disk has
//! to hold the table twice.
//!
//! The rows are written as the cluster's user. Loading them can run that user's code, such as a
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
use mainstay_engine_support::{arg, last_words, private_file, remove_file};
use mainstay_model::{Error, ErrorCode, ErrorKind};
use std::{
    fs::File,
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

/// Owners and grants are the caller's to give, as roles may be missing.
const PLAIN: [&str; 3] = ["--no-password", "--no-owner", "--no-privileges"];

/// One database on both sides, and the schema that is copied.
pub(super) struct Transfer<'a> {
    pub source: &'a Node,
    pub target: &'a Node,
    pub database: &'a str,
    pub schema: &'a str,
}

impl Transfer<'_> {
    /// The tables and their rows, completely or not at all.
    pub async fn data(&self) -> Result<()> {
        let sections = ["--section=pre-data", "--section=data"];
        let out = self
            .run(
                &sections,
                &["--single-transaction", "--exit-on-error"],
                session_options::for_tools(&self.target.installed.version),
            )
            .await?;
        if out.status == 0 { Ok(()) } else { Err(self.refused(&out)) }
    }

    /// Indexes, constraints and triggers, as far as they fit; the reply is what does not. Nobody
    /// else waits long for a table that they refer to.
    pub async fn rest(&self) -> Result<Vec<String>> {
        let options = format!(
            "{} -c lock_timeout=5000",
            session_options::for_tools(&self.target.installed.version)
        );
        let out = self.run(&["--section=post-data"], &[], options).await?;
        if is_full(&out.stderr) { Err(self.refused(&out)) } else { Ok(errors(&out.stderr)) }
    }

    /// The whole database, which gets the same name on the other side. All in it belongs to the
    /// cluster's user.
    pub async fn whole(&self) -> Result<()> {
        let all = |how: &[&str], database: &str| -> Vec<String> {
            PLAIN.iter().chain(how).map(|a| a.to_string()).chain([conninfo(database)]).collect()
        };
        let read = all(&["--format=custom", "--compress=0", "--create"], self.database);
        let write = all(&["--exit-on-error", "--create"], "postgres");
        let out = self
            .pipe(read, write, session_options::for_tools(&self.target.installed.version))
            .await?;
        if out.status == 0 { Ok(()) } else { Err(self.refused(&out)) }
    }

    async fn run(&self, sections: &[&str], how: &[&str], options: String) -> Result<ToolOutput> {
        let common = |more: &[&str]| -> Vec<String> {
            PLAIN
                .iter()
                .chain(sections)
                .chain(more)
                .map(|a| a.to_string())
                .chain([conninfo(self.database)])
                .collect()
        };
        let schema = format!("--schema={}", self.schema);
        self.pipe(common(&["--format=custom", "--compress=0", &schema]), common(how), options).await
    }

    async fn pipe(
        &self,
        read: Vec<String>,
        write: Vec<String>,
        options: String,
    ) -> Result<ToolOutput> {
        let (from, to) = io::pipe()?;
        let (from, to) = (File::from(OwnedFd::from(from)), File::from(OwnedFd::from(to)));
        let login = self.login().await?;
        let reading = tool("pg_dump", read, self.source)
            .run_with_streams(self.source, ToolStreams { input: None, output: Some(to) });
        let writing = writer(write, self.target, &login, options)
            .run_with_streams(self.target, ToolStreams { input: Some(from), output: None });
        let (read, written) = tokio::join!(reading, writing);
        remove_file(&login).await?;
        let read = read?;
        let written = written?;
        // Where the second gives up, the first can write no more: what it says then says little.
        if written.status == 0 && read.status != 0 {
            return Err(Error::failed(
                ErrorCode::ToolFailed,
                format!("pg_dump of the backup failed: {}", last_words(&read)),
            ));
        }
        Ok(written)
    }

    /// The password of the cluster's user; the isolated instance asks for none.
    async fn login(&self) -> Result<PathBuf> {
        let file = login_file(self.target, self.schema);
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

    fn refused(&self, out: &ToolOutput) -> Error {
        let name = &self.target.plan.name;
        let said = errors(&out.stderr).into_iter().next().unwrap_or_else(|| last_words(out));
        if is_full(&out.stderr) {
            return Error::new(
                ErrorKind::NoSpace,
                ErrorCode::NoSpace,
                format!("the disk of {name} is full, so nothing was copied: {said}"),
            );
        }
        Error::failed(ErrorCode::DoesNotFit, format!("{name} did not accept the copy: {said}"))
    }
}

fn login_file(target: &Node, stage: &str) -> PathBuf {
    target.paths.run.join(format!("{stage}.pgpass"))
}

/// A call that was killed could not remove it.
pub(super) async fn forget_login(target: &Node, stage: &str) -> Result<()> {
    remove_file(&login_file(target, stage)).await
}

/// Names a database, whatever characters it has.
pub(super) fn conninfo(database: &str) -> String {
    format!("--dbname=dbname='{}'", database.replace('\\', "\\\\").replace('\'', "\\'"))
}

/// As the administrator of an isolated instance, on its own socket.
pub(super) fn tool<'a>(name: &'a str, args: Vec<String>, node: &Node) -> Tool<'a> {
    let env = vec![
        ("PGHOST", arg(&node.paths.sockets)),
        ("PGPORT", port(node).to_string()),
        ("PGUSER", ADMIN.to_string()),
    ];
    Tool { name, args, env, stdin: vec![], timeout: LONG_TIMEOUT }
}

/// As the cluster's user, who logs in like any client.
fn writer(args: Vec<String>, node: &Node, login: &Path, options: String) -> Tool<'static> {
    let env = vec![
        ("PGHOST", node.plan.address.to_string()),
        ("PGPORT", node.plan.port.to_string()),
        ("PGUSER", node.plan.accounts.user.user.clone()),
        ("PGSSLMODE", "disable".into()),
        ("PGPASSFILE", arg(login)),
        ("PGOPTIONS", options),
    ];
    Tool { name: "pg_restore", args, env, stdin: vec![], timeout: LONG_TIMEOUT }
}

fn is_full(said: &str) -> bool {
    ["No space left on device", "Disk quota exceeded"].iter().any(|words| said.contains(words))
}

/// The server's own words, without the statements that the tool repeats.
fn errors(said: &str) -> Vec<String> {
    said.lines()
        .filter_map(|line| line.split_once("ERROR:"))
        .map(|(_, error)| error.trim().to_string())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_fit_is_told_without_its_statement() {
        let said = "pg_restore: error: could not execute query: ERROR:  relation \"public.customers\" does not exist\n\
                    Command was: ALTER TABLE ONLY s.orders\n    ADD CONSTRAINT x FOREIGN KEY (c) REFERENCES public.customers(id);\n\
                    pg_restore: warning: errors ignored on restore: 1\n";
        assert_eq!(errors(said), ["relation \"public.customers\" does not exist"]);
        assert!(!is_full(said));
        assert!(is_full("ERROR:  could not extend file \"base/5/1\": No space left on device"));
    }
}
