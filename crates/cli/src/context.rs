//! Chooses the server that a command talks to, and its token.
//!
//! Flags come first, then `MAINSTAY_SERVER` and `MAINSTAY_TOKEN`, then the server in this machine's
//! data directory, then the saved context, then the last `mainstay login`. A token from a file is
//! sent only to the server of that file. A login comes before the saved context's token.
//!
//! A host that does not lead has no server. Its commands go to the leading host if `--data-dir` is
//! given, or if nothing else names a server.

use crate::{args::Common, data_dir, logins};
use mainstay_model::{Error, ErrorCode, Result, Secret, text};
use serde::Deserialize;
use std::path::{Path, PathBuf};

/// The server that a command talks to, with what is needed to connect to it.
#[derive(Debug, Clone)]
pub struct Target {
    pub server: String,
    pub token: Option<Secret>,
    /// A file with CA certificates to trust in addition to the system's.
    pub server_ca: Option<PathBuf>,
    /// The data directory of this host, if the command goes to the leading host. `server` is empty
    /// then.
    pub joined_dir: Option<PathBuf>,
}

/// The settings that come from environment variables.
#[derive(Debug, Clone, Default)]
pub struct Environment {
    pub server: Option<String>,
    pub token: Option<String>,
    pub context_file: Option<PathBuf>,
    pub server_ca: Option<PathBuf>,
}

/// A server and its token, as read from a file.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct SavedServer {
    server: String,
    #[serde(default)]
    token: Option<String>,
    #[serde(default)]
    ca: Option<PathBuf>,
    /// The process that wrote the file. Only people read this field.
    #[serde(default, rename = "pid")]
    _pid: Option<u32>,
}

impl Environment {
    pub fn read() -> Self {
        let text = |name: &str| {
            std::env::var(name)
                .ok()
                .map(|value| value.trim().to_string())
                .filter(|value| !value.is_empty())
        };
        let dir = |name: &str| {
            std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute())
        };
        let config = dir("XDG_CONFIG_HOME").or_else(|| Some(dir("HOME")?.join(".config")));
        Environment {
            server: text("MAINSTAY_SERVER"),
            token: text("MAINSTAY_TOKEN"),
            server_ca: text("MAINSTAY_SERVER_CA").map(PathBuf::from),
            context_file: config.map(|dir| dir.join("mainstay/context.json")),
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

/// Chooses the server, then its token and CA, in the order that the module's comment gives.
pub fn resolve(common: &Common, environment: &Environment) -> Result<Target> {
    let local = read_data_dir(common)?;
    let saved = match &environment.context_file {
        Some(file) => read_saved_server(file)?,
        None => None,
    };
    // An explicit `--data-dir` ranks as a flag, above the environment.
    let from_data_dir_flag = local
        .as_ref()
        .filter(|_| common.data_dir.is_some())
        .map(|saved_server| saved_server.server.clone());
    let logins = read_logins(environment)?;
    // For the token and the CA, the logins come before the saved context.
    let files: Vec<&SavedServer> = local.iter().chain(&logins).chain(&saved).collect();
    // For the server, the saved context comes before the logins.
    let from_files = || {
        local
            .as_ref()
            .or(saved.as_ref())
            .or(logins.first())
            .map(|saved_server| saved_server.server.clone())
    };
    let given_token = common.token.clone().or_else(|| environment.token.clone());
    let dir = common.data_dir.clone().unwrap_or_else(data_dir::default_path);
    let from_elsewhere = || environment.server.clone().or_else(from_files);
    let server = match &common.server {
        Some(server) => Some(server.clone()),
        None if common.data_dir.is_some() => from_data_dir_flag,
        None => from_elsewhere(),
    };
    let Some(server) = server else {
        let token = given_token.map(Secret::new);
        let joined_dir = Some(dir).filter(|dir| data_dir::has_joined(dir));
        let joined_dir = Some(joined_dir.ok_or_else(no_server_error)?);
        return Ok(Target { server: String::new(), token, server_ca: None, joined_dir });
    };
    // The client adds the path of the API itself.
    let server =
        trim_slashes(&server).strip_suffix(mainstay_client::BASE).unwrap_or(&server).to_string();
    let is_this_server =
        |saved_server: &&&SavedServer| trim_slashes(&saved_server.server) == trim_slashes(&server);
    let saved_token =
        || files.iter().filter(&is_this_server).find_map(|saved_server| saved_server.token.clone());
    let token = given_token.or_else(saved_token);
    let ca = common.server_ca.clone().or_else(|| environment.server_ca.clone()).or_else(|| {
        files.iter().filter(&is_this_server).find_map(|saved_server| saved_server.ca.clone())
    });
    Ok(Target { server, token: token.map(Secret::new), server_ca: ca, joined_dir: None })
}

fn read_logins(environment: &Environment) -> Result<Vec<SavedServer>> {
    let Some(file) = environment.logins_file() else { return Ok(vec![]) };
    let to_saved = |login: logins::Login| SavedServer {
        server: login.server,
        token: Some(login.token.reveal().into()),
        ca: login.ca,
        _pid: None,
    };
    Ok(logins::read(&file)?.into_iter().map(to_saved).collect())
}

fn trim_slashes(server: &str) -> &str {
    server.trim_end_matches('/')
}

fn no_server_error() -> Error {
    let message = "no server found: start one on this machine with `mainstay up`, or use --server or MAINSTAY_SERVER; \
               for a server that was started with --data-dir, use the same --data-dir here";
    Error::invalid("server", message).with_code(ErrorCode::NoServer)
}

/// Reads the address and the token that `mainstay up` wrote to the data directory. An unreadable
/// default directory, such as another user's, is ignored.
fn read_data_dir(common: &Common) -> Result<Option<SavedServer>> {
    let dir = common.data_dir.clone().unwrap_or_else(data_dir::default_path);
    let file = dir.join("server.json");
    let saved = match read_saved_server(&file) {
        Err(e) if common.data_dir.is_some() => return Err(e),
        other => other.unwrap_or_default(),
    };
    if saved.is_none() && common.data_dir.is_some() && !data_dir::has_joined(&dir) {
        let message = format!(
            "{} does not exist: `mainstay up` was not started with this data directory, or its data was deleted; to recover from backups, \
             use `mainstay recover`",
            file.display()
        );
        return Err(Error::invalid("data_dir", message));
    }
    let token =
        std::fs::read_to_string(dir.join("admin.token")).ok().map(|token| token.trim().to_string());
    Ok(saved.map(|saved| SavedServer { token, ..saved }))
}

/// Reads a `server.json` or `context.json`. Returns `None` if the file does not exist.
fn read_saved_server(file: &Path) -> Result<Option<SavedServer>> {
    match std::fs::read(file) {
        Ok(bytes) => {
            let unreadable = |cause: &dyn std::fmt::Display| {
                let form = r#"{"server": "http://127.0.0.1:8420", "token": "…"}"#;
                Error::invalid(
                    "context",
                    format!("cannot read {}: {cause}; expected {form}", file.display()),
                )
            };
            let text = text::decode(&bytes).map_err(|e| unreadable(&e))?;
            serde_json::from_str(&text).map(Some).map_err(|e| unreadable(&e))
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
            let target = resolve(&self.common, &self.environment).unwrap();
            (target.server, target.token.map(|token| token.reveal().into()))
        }
    }

    fn pair(server: &str, token: Option<&str>) -> (String, Option<String>) {
        (server.into(), token.map(Into::into))
    }

    #[test]
    fn flags_come_before_the_environment_and_that_before_files() {
        let mut world = World::new().data("http://here", "t-here");
        assert_eq!(world.resolved(), pair("http://here", Some("t-here")));
        world.common.data_dir = None;
        world.environment.server = Some("http://env".into());
        world.environment.token = Some("t-env".into());
        assert_eq!(world.resolved(), pair("http://env", Some("t-env")));
        world.common.server = Some("http://flag".into());
        world.common.token = Some("t-flag".into());
        assert_eq!(world.resolved(), pair("http://flag", Some("t-flag")));
    }

    #[test]
    fn a_token_from_a_file_goes_to_no_other_server() {
        let mut world = World::new().data("http://here", "t-here");
        world.common.server = Some("http://elsewhere".into());
        assert_eq!(world.resolved(), pair("http://elsewhere", None));
        world.common.server = Some("http://here/".into());
        assert_eq!(world.resolved(), pair("http://here/", Some("t-here")));
        world.common.server = Some("http://here/api/v1/".into());
        assert_eq!(world.resolved(), pair("http://here", Some("t-here")));
    }

    #[test]
    fn a_login_is_for_its_server_and_comes_after_the_administrators_token() {
        let mut world = World::new()
            .saved(r#"{"server": "http://saved", "token": "t-saved"}"#)
            .data("http://here", "t-here");
        for server in ["http://here", "http://saved", "http://other"] {
            let login = logins::Login {
                server: server.into(),
                token: Secret::new(format!("of {server}")),
                ca: None,
            };
            logins::replace(&world.environment.logins_file().unwrap(), server, Some(login))
                .unwrap();
        }
        for (server, token) in [
            ("http://here", Some("t-here")),
            ("http://saved/", Some("of http://saved")),
            ("https://other", None),
        ] {
            world.common.server = Some(server.into());
            assert_eq!(world.resolved(), pair(server, token));
        }
    }

    #[test]
    fn a_joined_host_sends_no_stored_token_to_the_leader() {
        let mut world = World::new().saved(r#"{"server": "http://saved", "token": "t-saved"}"#);
        let dir = world.dir.path().to_owned();
        std::fs::create_dir(dir.join("agent")).unwrap();
        std::fs::write(data_dir::membership_file(&dir), "{}").unwrap();
        std::fs::write(dir.join("admin.token"), "t-old").unwrap();
        world.common.data_dir = Some(dir.clone());
        let target = resolve(&world.common, &world.environment).unwrap();
        assert_eq!(target.joined_dir, Some(dir));
        assert!(target.token.is_none());
        world.common.server = Some("http://elsewhere".into());
        let target = resolve(&world.common, &world.environment).unwrap();
        assert!(target.joined_dir.is_none() && target.token.is_none());
    }

    #[test]
    fn the_saved_context_reads_and_unknown_keys_are_refused() {
        let mut world = World::new().saved(r#"{"server": "http://saved", "token": "t-saved"}"#);
        world.common.server = Some("http://saved".into());
        assert_eq!(world.resolved(), pair("http://saved", Some("t-saved")));
        world =
            world.saved("\u{feff}{\"server\": \"http://saved\",\r\n\"token\": \"t-saved\"}\r\n");
        assert_eq!(world.resolved(), pair("http://saved", Some("t-saved")));
        let world = World::new().saved(r#"{"server": "http://saved", "tokn": "t"}"#);
        assert_eq!(
            resolve(&world.common, &world.environment).unwrap_err().kind,
            mainstay_model::ErrorKind::Invalid
        );
    }
}
