//! The APT repositories and recipes: those of Mainstay, changed by an administrator's file.

use super::{host_mirrors, recipe::Recipe, signature::Keyring};
use crate::mirror::Mirror;
use mainstay_model::{Error, ErrorCode, Result, build::Build, error::sanitize};
use reqwest::Url;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::path::Path;

/// The built-in key files, by their names.
type KeyFiles = &'static [(&'static str, &'static str)];
type Fields = Map<String, Value>;

#[derive(Debug, Clone, Default)]
pub struct Repositories {
    repositories: Vec<Repository>,
    recipes: Vec<Recipe>,
}

#[derive(Debug, Clone)]
pub(crate) struct Repository {
    pub name: String,
    pub title: String,
    pub suite: String,
    pub component: String,
    pub mirror: Mirror,
    /// If an APT source of this machine ends in this path, such as `/debian/`, it is tried before
    /// `mirror`.
    host_mirror: Option<String>,
    pub keys: Keyring,
    /// Former keys. They verify only the indexes in bundles, and never a downloaded one.
    pub retired_keys: Keyring,
    pub checks_expiry: bool,
    is_enabled: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ConfigFile {
    repositories: Vec<Fields>,
    recipes: Vec<Recipe>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    title: Option<String>,
    url: String,
    suite: String,
    component: Option<String>,
    #[serde(default)]
    keys: Vec<String>,
    #[serde(default)]
    retired_keys: Vec<String>,
    #[serde(default)]
    enabled: bool,
    host_mirror: Option<String>,
    /// As APT's option of this name. A snapshot of a repository needs `false`.
    check_valid_until: Option<bool>,
    /// The address of a licence to which an administrator has to agree.
    license_terms: Option<String>,
    #[serde(default)]
    accept_license: bool,
}

fn invalid(message: impl Into<String>) -> Error {
    Error::invalid("engine_repositories", message.into())
}

impl Repositories {
    /// Reads the `built_in` JSON, and applies the administrator's `file`. With `only_mirrors`, a
    /// built-in repository stays off unless that file names it.
    pub fn load(
        built_in: &str,
        key_files: KeyFiles,
        file: Option<&Path>,
        only_mirrors: bool,
    ) -> Result<Repositories> {
        let mut config: ConfigFile = serde_json::from_str(built_in).map_err(Error::internal)?;
        if only_mirrors {
            config.repositories.iter_mut().for_each(|fields| drop(fields.remove("enabled")));
        }
        config.apply(file.map(ConfigFile::read).transpose()?.unwrap_or_default());
        let key_dir = file.and_then(Path::parent).unwrap_or(Path::new("/"));
        let mut repositories = vec![];
        for fields in config.repositories {
            let name = sanitize(fields.get("name").and_then(Value::as_str).unwrap_or_default());
            let entry = serde_json::from_value::<Entry>(fields.into());
            let repository = entry
                .map_err(|e| invalid(e.to_string()))
                .and_then(|entry| entry.into_repository(key_files, key_dir));
            repositories.push(repository.map_err(|e| e.context(format!("repository \"{name}\"")))?);
        }
        let loaded = Repositories { repositories, recipes: config.recipes };
        for recipe in &loaded.recipes {
            let checked = recipe.validate().and_then(|()| loaded.used_by(recipe).map(drop));
            checked.map_err(|e| invalid(format!("recipe {}: {e}", sanitize(&recipe.id))))?;
        }
        Ok(loaded)
    }

    pub(crate) fn get(&self, name: &str) -> Result<&Repository> {
        let found = self.repositories.iter().find(|repository| repository.name == name);
        found.ok_or_else(|| unknown_error("repository", name))
    }

    pub(crate) fn used_by(&self, recipe: &Recipe) -> Result<Vec<&Repository>> {
        recipe.repositories.iter().map(|name| self.get(name)).collect()
    }

    /// Returns the recipe of a build of APT packages.
    pub(crate) fn recipe_of(&self, build: &Build) -> Result<&Recipe> {
        let id = build.apt.as_ref().map_or("", |source| source.recipe.as_str());
        let found = self.recipes.iter().find(|recipe| recipe.id == id);
        found.ok_or_else(|| unknown_error("recipe", id))
    }

    /// Lists the recipes whose repositories are all turned on.
    pub(crate) fn enabled_recipes(&self) -> impl Iterator<Item = &Recipe> {
        let is_enabled = |name: &String| self.get(name).is_ok_and(|found| found.is_enabled);
        self.recipes.iter().filter(move |recipe| recipe.repositories.iter().all(is_enabled))
    }

    /// The first recipe has the highest priority, and the last one has 1.
    pub(crate) fn priority(&self, recipe: &Recipe) -> u32 {
        self.recipes.iter().skip_while(|other| other.id != recipe.id).count() as u32
    }
}

fn unknown_error(kind: &str, name: &str) -> Error {
    let message = format!("the {kind} \"{}\" is not known", sanitize(name));
    Error::conflict(ErrorCode::BuildUnsupported, message)
        .with_hint("add it to the file of --engine-repositories")
}

impl Repository {
    /// Returns the addresses to try, in order. Fails if the repository is turned off.
    pub fn urls(&self) -> Result<Vec<Url>> {
        if !self.is_enabled {
            let message = format!("the repository {} is turned off", self.name);
            return Err(Error::failed(ErrorCode::DownloadFailed, message));
        }
        let ending = self.host_mirror.as_deref();
        let mut urls = ending.map(host_mirrors::find).unwrap_or_default();
        urls.push(self.mirror.url().clone());
        urls.dedup();
        Ok(urls)
    }
}

impl ConfigFile {
    fn read(file: &Path) -> Result<ConfigFile> {
        let text = std::fs::read_to_string(file).map_err(|e| invalid(e.to_string()))?;
        serde_json::from_str(text.trim_start_matches('\u{feff}'))
            .map_err(|e| invalid(e.to_string()))
    }

    /// Adds the entries of `changes`. A known repository keeps the fields that they do not name,
    /// and a known recipe is replaced. Recipes of `changes` come first.
    fn apply(&mut self, changes: ConfigFile) {
        // A repository is turned off if `changes` has the one that its `off_if_changed` names.
        // Whoever names a mirror of Debian may be unable, or not allowed, to reach anything else.
        for known in &mut self.repositories {
            let Some(name) = known.remove("off_if_changed") else { continue };
            if changes.repositories.iter().any(|changed| changed.get("name") == Some(&name)) {
                known.remove("enabled");
            }
        }
        for mut changed in changes.repositories {
            changed.entry("enabled").or_insert(true.into());
            // A URL that the administrator has chosen must not be passed over for this machine's
            // APT source.
            if changed.contains_key("url") {
                changed.entry("host_mirror").or_insert(Value::Null);
            }
            let is_same = |known: &&mut Fields| known.get("name") == changed.get("name");
            match self.repositories.iter_mut().find(is_same) {
                Some(known) => known.extend(changed),
                None => self.repositories.push(changed),
            }
        }
        self.recipes.retain(|known| changes.recipes.iter().all(|new| new.id != known.id));
        self.recipes.splice(0..0, changes.recipes);
    }
}

impl Entry {
    fn into_repository(self, key_files: KeyFiles, key_dir: &Path) -> Result<Repository> {
        let component = self.component.unwrap_or_else(|| "main".into());
        if ![&self.name, &self.suite, &component]
            .into_iter()
            .all(|text| crate::entry::is_word(text))
        {
            return Err(invalid("name, suite and component must be single words"));
        }
        if let Some(terms) = self.license_terms.filter(|_| self.enabled && !self.accept_license) {
            return Err(invalid(format!(
                "its packages have a licence that limits their use, also as a service for others; \
                 read {terms}, and add \"accept_license\": true if you agree"
            )));
        }
        if self.enabled && self.keys.is_empty() {
            return Err(invalid(
                "it has no key; download its signing key, and add \"keys\": [\"FILE\"]",
            ));
        }
        let read_keys = |names: &[String]| {
            let mut keyring = Keyring::default();
            for name in names {
                match key_files.iter().find(|(built_in, _)| built_in == name) {
                    Some((_, text)) => keyring.add_built_in(text),
                    None => keyring.add_file(&key_dir.join(name)).map_err(invalid)?,
                }
            }
            Result::<Keyring>::Ok(keyring)
        };
        Ok(Repository {
            title: self.title.unwrap_or_else(|| self.name.clone()),
            mirror: self.url.parse().map_err(|why| invalid(format!("url {why}")))?,
            keys: read_keys(&self.keys)?,
            retired_keys: read_keys(&self.retired_keys)?,
            name: self.name,
            suite: self.suite,
            component,
            host_mirror: self.host_mirror,
            checks_expiry: self.check_valid_until.unwrap_or(true),
            is_enabled: self.enabled,
        })
    }
}
