//! Which server a command talks to, and as whom.
//!
//! Flags come first, then `MAINSTAY_SERVER` and `MAINSTAY_TOKEN`, then the Mainstay of this machine
//! as its data directory tells, then the saved context, then the last `mainstay login`. A token
//! that was found in a file is sent to the server of that file and to no other; a login comes
//! before the saved context's token.

use crate::{args::Common, data_dir, logins};
use mainstay_model::{Error, ErrorCode, Result, Secret, text};
use serde::Deserialize;
use std::path::{Path, PathBuf};

#[derive(Debug, Clone)]
pub struct Target {
    pub server: String,
    pub token: Option<Secret>,
    /// Of certificates to trust beside the system's.
    pub server_ca: Option<PathBuf>,
}

/// What the environment says.
#[derive(Debug, Clone, Default)]
pub struct Environment {
    pub server: Option<String>,
    pub token: Option<String>,
    pub context_file: Option<PathBuf>,
    pub server_ca: Option<PathBuf>,
}

/// A server and its token, as files know them.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct SavedServer {
    server: String,
    #[serde(default)]
    token: Option<String>,
    #[serde(default)]
    ca: Option<PathBuf>,
    /// Of the process that wrote it; for people.
    #[serde(default, rename = "pid")]
    _pid: Option<u32>,
}

impl Environment {
    pub fn read() -> Self {
        let text = |name: &str| {
            std::env::var(name).ok().map(|v| v.trim().to_string()).filter(|v| !v.is_empty())
        };
        let dir =
            |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|p| p.is_absolute());
        let config = dir("XDG_CONFIG_HOME").or_else(|| Some(dir("HOME")?.join(".config")));
        Environment {
            server: text("MAINSTAY_SERVER"),
            token: text("MAINSTAY_TOKEN"),
            server_ca: text("MAINSTAY_SERVER_CA").map(PathBuf::from),
            context_file: config.map(|c| c.join("mainstay/context.json")),
        }
    }

    pub fn logins_file(&self) -> Option<PathBuf> {
        self.context_file.as_ref().map(|file| file.with_file_name("logins.json"))
    }
}

/// Whether a flag or the environment names the server, in place of a data directory.
pub fn is_server_named(common: &Common) -> bool {
    common.server.is_some() || common.data_dir.is_none() && Environment::read().server.is_some()
}

pub fn resolve(common: &Common, environment: &Environment) -> Result<Target> {
    let here = of_data_dir(common)?;
    let saved = match &environment.context_file {
        Some(file) => read_known(file)?,
        None => None,
    };
    // A data directory that was named is a flag like any other.
    let named = here.as_ref().filter(|_| common.data_dir.is_some()).map(|k| k.server.clone());
    let logins = of_logins(environment)?;
    let files: Vec<&SavedServer> = here.iter().chain(&logins).chain(&saved).collect();
    let first = || here.as_ref().or(saved.as_ref()).or(logins.first()).map(|k| k.server.clone());
    let server = common
        .server
        .clone()
        .or(named)
        .or_else(|| environment.server.clone())
        .or_else(first)
        .ok_or_else(unknown)?;
    // The client adds the path of the API itself.
    let server = plain(&server).strip_suffix(mainstay_client::BASE).unwrap_or(&server).to_string();
    let fits = |k: &&&SavedServer| plain(&k.server) == plain(&server);
    let filed = || files.iter().filter(&fits).find_map(|k| k.token.clone());
    let token = common.token.clone().or_else(|| environment.token.clone()).or_else(filed);
    let ca = common
        .server_ca
        .clone()
        .or_else(|| environment.server_ca.clone())
        .or_else(|| files.iter().filter(&fits).find_map(|k| k.ca.clone()));
    Ok(Target { server, token: token.map(Secret::new), server_ca: ca })
}

fn of_logins(environment: &Environment) -> Result<Vec<SavedServer>> {
    let Some(file) = environment.logins_file() else { return Ok(vec![]) };
    let known = |login: logins::Login| SavedServer {
        server: login.server,
        token: Some(login.token.reveal().into()),
        ca: login.ca,
        _pid: None,
    };
    Ok(logins::read(&file)?.into_iter().map(known).collect())
}

fn plain(server: &str) -> &str {
    server.trim_end_matches('/')
}

fn unknown() -> Error {
    let why = "no server found: start one on this machine with `mainstay up`, or use --server or MAINSTAY_SERVER; \
               for a server that was started with --data-dir, use the same --data-dir here";
    Error::invalid("server", why).with_code(ErrorCode::NoServer)
}

/// What `up` left on this machine. One that belongs to another user is none of ours.
fn of_data_dir(common: &Common) -> Result<Option<SavedServer>> {
    let dir = common.data_dir.clone().unwrap_or_else(data_dir::default_path);
    let file = dir.join("server.json");
    let known = match read_known(&file) {
        Err(e) if common.data_dir.is_some() => return Err(e),
        other => other.unwrap_or_default(),
    };
    if known.is_none() && common.data_dir.is_some() && data_dir::has_joined(&dir) {
        let or = if dir.join(data_dir::STANDBY).exists() {
            ". If no host leads, Mainstay's database may be down: see this host's log"
        } else {
            ""
        };
        let why = format!(
            "{} is the data directory of an agent; run this on the first host, or use --server{or}",
            dir.display()
        );
        return Err(Error::invalid("data_dir", why));
    }
    if known.is_none() && common.data_dir.is_some() {
        let why = format!(
            "{} does not exist: `mainstay up` was not started with this data directory, or its data was deleted; to recover from backups, \
             use `mainstay recover`",
            file.display()
        );
        return Err(Error::invalid("data_dir", why));
    }
    let token = std::fs::read_to_string(dir.join("admin.token")).ok().map(|t| t.trim().to_string());
    Ok(known.map(|k| SavedServer { token, ..k }))
}

fn read_known(file: &Path) -> Result<Option<SavedServer>> {
    match std::fs::read(file) {
        Ok(bytes) => {
            let unread = |why: &dyn std::fmt::Display| {
                let form = r#"{"server": "http://127.0.0.1:8420", "token": "…"}"#;
                Error::invalid(
                    "context",
                    format!("cannot read {}: {why}; expected {form}", file.display()),
                )
            };
            let text = text::decode(&bytes).map_err(|e| unread(&e))?;
            serde_json::from_str(&text).map(Some).map_err(|e| unread(&e))
        }
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(Error::from(e).context(file.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct World {
        dir: tempfile::TempDir,
        common: Common,
        environment: Environment,
    }

    impl World {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let common = Common { data_dir: None, ..Common::default() };
            let environment = Environment {
                context_file: Some(dir.path().join("context.json")),
                ..Environment::default()
            };
            World { dir, common, environment }
        }
        fn data(mut self, server: &str, token: &str) -> Self {
            std::fs::write(
                self.dir.path().join("server.json"),
                format!(r#"{{"server":"{server}","pid":7}}"#),
            )
            .unwrap();
            std::fs::write(self.dir.path().join("admin.token"), format!("{token}\n")).unwrap();
            self.common.data_dir = Some(self.dir.path().into());
            self
        }
        fn saved(self, text: &str) -> Self {
            std::fs::write(self.dir.path().join("context.json"), text).unwrap();
            self
        }
        fn resolved(&self) -> (String, Option<String>) {
            let t = resolve(&self.common, &self.environment).unwrap();
            (t.server, t.token.map(|t| t.reveal().into()))
        }
    }

    fn pair(server: &str, token: Option<&str>) -> (String, Option<String>) {
        (server.into(), token.map(Into::into))
    }

    #[test]
    fn flags_come_before_the_environment_and_that_before_files() {
        let mut w = World::new().data("http://here", "t-here");
        assert_eq!(w.resolved(), pair("http://here", Some("t-here")));
        w.common.data_dir = None;
        w.environment.server = Some("http://env".into());
        w.environment.token = Some("t-env".into());
        assert_eq!(w.resolved(), pair("http://env", Some("t-env")));
        w.common.server = Some("http://flag".into());
        w.common.token = Some("t-flag".into());
        assert_eq!(w.resolved(), pair("http://flag", Some("t-flag")));
    }

    #[test]
    fn a_token_from_a_file_goes_to_no_other_server() {
        let mut w = World::new().data("http://here", "t-here");
        w.common.server = Some("http://elsewhere".into());
        assert_eq!(w.resolved(), pair("http://elsewhere", None));
        w.common.server = Some("http://here/".into());
        assert_eq!(w.resolved(), pair("http://here/", Some("t-here")));
        w.common.server = Some("http://here/api/v1/".into());
        assert_eq!(w.resolved(), pair("http://here", Some("t-here")));
    }

    #[test]
    fn a_login_is_for_its_server_and_comes_after_the_administrators_token() {
        let mut w = World::new()
            .saved(r#"{"server": "http://saved", "token": "t-saved"}"#)
            .data("http://here", "t-here");
        for server in ["http://here", "http://saved", "http://other"] {
            let login = logins::Login {
                server: server.into(),
                token: Secret::new(format!("of {server}")),
                ca: None,
            };
            logins::replace(&w.environment.logins_file().unwrap(), server, Some(login)).unwrap();
        }
        for (server, token) in [
            ("http://here", Some("t-here")),
            ("http://saved/", Some("of http://saved")),
            ("https://other", None),
        ] {
            w.common.server = Some(server.into());
            assert_eq!(w.resolved(), pair(server, token));
        }
    }

    #[test]
    fn the_saved_context_reads_and_unknown_keys_are_refused() {
        let mut w = World::new().saved(r#"{"server": "http://saved", "token": "t-saved"}"#);
        w.common.server = Some("http://saved".into());
        assert_eq!(w.resolved(), pair("http://saved", Some("t-saved")));
        w = w.saved("\u{feff}{\"server\": \"http://saved\",\r\n\"token\": \"t-saved\"}\r\n");
        assert_eq!(w.resolved(), pair("http://saved", Some("t-saved")));
        let w = World::new().saved(r#"{"server": "http://saved", "tokn": "t"}"#);
        assert_eq!(
            resolve(&w.common, &w.environment).unwrap_err().kind,
            mainstay_model::ErrorKind::Invalid
        );
    }
}
