//! Gives the cluster's database the encoding and the locale of the source.
//!
//! Only locales that every host has are used. One of the C library, such as `en_US.UTF-8`, may be
//! missing or sort differently on the host of a replica or a restore, so ICU's for the same language
//! takes its place.
//!
//! The database keeps its extensions, settings and privileges. The server creates a sample database
//! with the locale, and its row in `pg_database` is copied, as `pg_upgrade` does for `template0`.
//! That is safe while the database has no tables of users.

use super::{
    login::{self, APPLICATION},
    record::Record,
    target::{connect_target, query_json},
};
use crate::{
    access::ADMIN,
    connect::{Session, connect_admin, literal, sql},
    icu,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::{migrating::sanitize_server_message, version_key};
use mainstay_model::{ActionKind, error::sanitize, locale, migration::MigrationCheck};
use serde::{Deserialize, Serialize};

const NAME: &str = "locale";
const SAMPLE: &str = "mainstay_locale";
const LIBC: &str = "c";
const ICU: &str = "i";
const BUILTIN: &str = "b";

/// An expression for the [`Locale`] of the row `d` of `pg_database`, in any version.
pub(super) const OF_DATABASE: &str = "(
    SELECT json_build_object(
        'encoding', pg_encoding_to_char(d.encoding),
        'provider', coalesce(j ->> 'datlocprovider', 'c'),
        'collate', d.datcollate,
        'ctype', d.datctype,
        'name', coalesce(j ->> 'datlocale', j ->> 'daticulocale'),
        'rules', j ->> 'daticurules',
        'version', j ->> 'datcollversion'
    )
    FROM to_jsonb(d) j
)";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Locale {
    encoding: String,
    /// The letter in `pg_database.datlocprovider`.
    provider: String,
    collate: String,
    ctype: String,
    /// The locale of ICU or of the built-in provider.
    name: Option<String>,
    rules: Option<String>,
    version: Option<String>,
}

fn is_portable(name: &str) -> bool {
    ["c", "posix", "c.utf-8", "c.utf8"].contains(&name.to_lowercase().as_str())
}

impl Locale {
    /// Reads the options of a `CREATE DATABASE`. `None` if they name no locale.
    pub fn from_options(option: impl Fn(&str) -> Option<String>) -> Option<Locale> {
        let own_or_common = |name: &str| option(name).or_else(|| option("LOCALE"));
        let (provider, name) = match option("LOCALE_PROVIDER").as_deref() {
            Some("icu") => (ICU, own_or_common("ICU_LOCALE")),
            Some("builtin") => (BUILTIN, own_or_common("BUILTIN_LOCALE")),
            _ => (LIBC, None),
        };
        let collate = own_or_common("LC_COLLATE")?;
        let encoding = option("ENCODING").map(|name| name.to_uppercase().replace('-', ""));
        Some(Locale {
            encoding: encoding.unwrap_or_else(|| "UTF8".into()),
            provider: provider.into(),
            ctype: own_or_common("LC_CTYPE").unwrap_or_else(|| collate.clone()),
            collate,
            name,
            rules: option("ICU_RULES"),
            version: None,
        })
    }

    pub fn has_encoding(&self) -> bool {
        self.encoding != "SQL_ASCII"
    }

    fn describe(&self) -> String {
        let name = sanitize(self.name.as_deref().unwrap_or_default());
        let order = match self.provider.as_str() {
            ICU => format!("the ICU locale {name}"),
            BUILTIN => format!("the built-in locale {name}"),
            _ if self.collate == self.ctype => format!("the locale {}", sanitize(&self.collate)),
            _ => format!(
                "the collation {} and the character type {}",
                sanitize(&self.collate),
                sanitize(&self.ctype)
            ),
        };
        format!("{} with {order}", sanitize(&self.encoding))
    }

    fn is_same(&self, other: &Locale) -> bool {
        *self == Locale { version: self.version.clone(), ..other.clone() }
    }

    /// Whether both store, sort and classify text in the same way.
    fn acts_like(&self, other: &Locale) -> bool {
        let has_provider = self.provider != LIBC;
        let is_alike = (&self.encoding, &self.provider, &self.name, &self.rules)
            == (&other.encoding, &other.provider, &other.name, &other.rules);
        self.is_same(other) || has_provider && is_alike
    }

    /// Returns the closest locale that every host has, or `None` if there is none.
    fn portable(&self, has_icu: bool) -> Option<Locale> {
        let plain_ctype = if self.encoding == "UTF8" { "C.UTF-8" } else { "C" };
        let mut portable = Locale { version: None, ..self.clone() };
        if !is_portable(&self.ctype) {
            portable.ctype = plain_ctype.into();
        }
        if !is_portable(&self.collate) {
            portable.collate = "C".into();
            if self.provider == LIBC {
                portable.provider = ICU.into();
                portable.name = Some(locale::parse(&self.collate).ok()?);
            }
        }
        (portable.provider != ICU || has_icu && self.has_encoding()).then_some(portable)
    }

    fn create_sample_sql(&self) -> String {
        let name = literal(self.name.as_deref().unwrap_or_default());
        let provider = match self.provider.as_str() {
            ICU => format!("icu ICU_LOCALE {name}"),
            BUILTIN => format!("builtin BUILTIN_LOCALE {name}"),
            _ => "libc".into(),
        };
        let rules = self.rules.as_ref().map(|rules| format!("ICU_RULES {}", literal(rules)));
        format!(
            "CREATE DATABASE {SAMPLE} TEMPLATE template0 ALLOW_CONNECTIONS false ENCODING {} LC_COLLATE {} LC_CTYPE {} \
             LOCALE_PROVIDER {provider} {}",
            literal(&self.encoding),
            literal(&self.collate),
            literal(&self.ctype),
            rules.unwrap_or_default()
        )
    }
}

/// Reads the locale of a database, or that which it gets if it is created.
async fn read(admin: &Session, database: &str) -> Result<Locale> {
    let query = format!(
        "SELECT {OF_DATABASE}::text FROM pg_database d WHERE datname IN ({}, 'template1') ORDER BY datistemplate LIMIT 1",
        literal(database)
    );
    query_json(admin, &query, "reading the locale").await
}

/// Whether the locale was chosen when the cluster was created. That choice does not apply to the
/// database that `--into` names.
fn is_chosen(node: &Node) -> bool {
    node.plan.locale.is_some() && node.migration.database.is_none()
}

fn choose(node: &Node, source: &Locale, present: &Locale) -> Locale {
    let portable = source.portable(!icu::is_missing(node)).filter(|_| !is_chosen(node));
    portable.unwrap_or_else(|| present.clone())
}

fn compare(node: &Node, source: &Locale, cluster: &Locale) -> MigrationCheck {
    if cluster.acts_like(source) {
        return MigrationCheck::ok(NAME, format!("{}, as at the source", cluster.describe()));
    }
    let is_order_kept =
        [source, cluster].iter().all(|l| l.provider == LIBC && is_portable(&l.collate));
    let effect = match is_order_kept {
        true => "upper, lower and patterns may treat letters beyond ASCII differently",
        false => "text may sort differently, above all with capitals, spaces and punctuation",
    };
    let finding = format!(
        "the database gets {}, but the source has {}; {effect}",
        cluster.describe(),
        source.describe()
    );
    let fix = match is_chosen(node) {
        true => format!(
            "to get the source's locale, run {} without --locale",
            ActionKind::CreateCluster.action().with_args("NAME")
        ),
        false => {
            "test the queries whose order matters; not every host has the source's locale".into()
        }
    };
    MigrationCheck::warning(NAME, finding, &fix)
}

/// Says which locale the database will get.
pub(super) async fn check(node: &Node, source: &Locale) -> Result<MigrationCheck> {
    let present = read(&connect_admin(node).await?, login::database(node)).await?;
    Ok(compare(node, source, &choose(node, source, &present)))
}

/// What [`adopt`] has done.
pub(super) struct Adopted {
    /// Whether the locale has changed. Sessions from before still have the old one.
    pub is_changed: bool,
    /// Whether the server has refused the locale that [`check`] announces.
    pub is_refused: bool,
    pub check: MigrationCheck,
}

impl Adopted {
    /// Returns a note if the database differs from the source.
    pub fn note(&self) -> Option<String> {
        self.check.fix.as_ref().map(|_| self.check.detail.clone())
    }
}

/// Gives the empty database the source's locale, or the closest that it can have.
pub(super) async fn adopt(node: &Node, source: &Locale) -> Result<Adopted> {
    const ACTION: &str = "changing the locale";
    let admin = connect_admin(node).await?;
    let present = read(&admin, login::database(node)).await?;
    let wanted = choose(node, source, &present);
    let unchanged =
        Adopted { is_changed: false, is_refused: false, check: compare(node, source, &present) };
    if wanted.is_same(&present) {
        return Ok(unchanged);
    }
    drop_sample(&admin).await?;
    if let Err(e) = admin.batch_execute(&wanted.create_sample_sql()).await {
        let Some(refusal) = e.as_db_error() else { return Err(sql(ACTION)(e)) };
        let reason = sanitize_server_message(refusal.message());
        let detail = format!("{} ({reason})", unchanged.check.detail);
        let check = MigrationCheck { detail, ..unchanged.check };
        return Ok(Adopted { is_changed: false, is_refused: true, check });
    }
    let sample = read(&admin, SAMPLE).await?;
    drop_sample(&admin).await?;
    if Record::Locale.read::<Locale>(node).await?.is_none() {
        Record::Locale.write(node, &present).await?;
    }
    set(&admin, node, &sample).await?;
    Ok(Adopted { is_changed: true, is_refused: false, check: compare(node, source, &wanted) })
}

/// Gives the emptied database the locale that it had before [`adopt`].
pub(super) async fn undo(node: &Node) -> Result<()> {
    let admin = connect_admin(node).await?;
    drop_sample(&admin).await?;
    if let Some(original) = Record::Locale.read::<Locale>(node).await? {
        set(&admin, node, &original).await?;
    }
    Record::Locale.remove(node).await
}

async fn drop_sample(admin: &Session) -> Result<()> {
    let statement = format!("DROP DATABASE IF EXISTS {SAMPLE}");
    admin.batch_execute(&statement).await.map_err(sql("deleting a sample database"))
}

/// Stores a locale that this server has validated, and rebuilds the indexes of extensions that sort
/// with it. The sessions of a connection pooler are ended, as they keep the old locale.
async fn set(admin: &Session, node: &Node, locale: &Locale) -> Result<()> {
    const ACTION: &str = "changing the locale";
    // OIDs from 16384 on are of objects made after `initdb`. 100 is the default collation.
    const REINDEX: &str = "DO $$ DECLARE stale regclass; BEGIN
        FOR stale IN SELECT indexrelid FROM pg_index WHERE indexrelid >= 16384 AND 100 = ANY (indcollation) AND EXISTS (
            SELECT FROM pg_depend WHERE (classid, objid, deptype) = ('pg_class'::regclass, indrelid, 'e'))
        LOOP EXECUTE format('REINDEX INDEX %s', stale); END LOOP; END $$";
    let nullable = |text: &Option<String>| text.as_deref().map_or("NULL".into(), literal);
    let name = nullable(&locale.name);
    let rules = nullable(&locale.rules);
    let names = match version_key(&node.installed.version).first().copied().unwrap_or_default() {
        ..=15 => format!("daticulocale = {name}"),
        16 => format!("daticulocale = {name}, daticurules = {rules}"),
        _ => format!("datlocale = {name}, daticurules = {rules}"),
    };
    let database = literal(login::database(node));
    let update = format!(
        "UPDATE pg_database
         SET encoding = pg_char_to_encoding({}), datlocprovider = {}, datcollate = {}, datctype = {}, datcollversion = {}, {names}
         WHERE datname = {database}",
        literal(&locale.encoding),
        literal(&locale.provider),
        literal(&locale.collate),
        literal(&locale.ctype),
        nullable(&locale.version)
    );
    let end_sessions = format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
         WHERE datname = {database} AND backend_type = 'client backend' AND usename <> '{ADMIN}' AND application_name <> '{APPLICATION}'"
    );
    for statement in [update, end_sessions] {
        admin.batch_execute(&statement).await.map_err(sql(ACTION))?;
    }
    connect_target(node).await?.batch_execute(REINDEX).await.map_err(sql(ACTION))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_locales_that_every_host_has_are_used() {
        let portable = |name: &str, has_icu| {
            let source = Locale::from_options(|option| (option == "LOCALE").then(|| name.into()));
            source.unwrap().portable(has_icu).map(|locale| locale.describe())
        };
        assert_eq!(portable("C", true).unwrap(), "UTF8 with the locale C");
        assert_eq!(portable("sv_SE.UTF-8", true).unwrap(), "UTF8 with the ICU locale sv-SE");
        assert_eq!(portable("sv_SE.UTF-8", false), None);
        assert_eq!(portable("English_United States.1252", true), None);
    }
}
