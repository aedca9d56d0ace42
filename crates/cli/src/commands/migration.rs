//! `mainstay migration …`

use super::operation;
use crate::{
    args::migration::{Check, Method, SourceArgs, Start, Tls, Verb},
    exit::{Exit, Failure, Outcome},
    follow, input,
    output::{Show, bytes, card, grid, note, or_dash, seconds, word},
    session::Session,
};
use mainstay_api_types::{
    DumpPart, MigrationPlan, MigrationRequest, MigrationSource, Operation, OperationStatus,
    output::{ClusterMigrated, MigrationSummary},
    routes,
};
use mainstay_model::{
    host_name,
    migration::{MigrationCheckResult, MigrationMethod, SourceEffect, SourceTls},
};
use std::{collections::BTreeMap, path::Path};
use tokio::io::{AsyncRead, AsyncReadExt};

/// As Base64 it has to fit into a request.
const PART: u64 = 512 << 10;

pub(crate) async fn run(s: &Session, verb: Verb) -> Outcome {
    match verb {
        Verb::Check(a) => check(s, a).await,
        Verb::Start(a) => start(s, a).await,
        Verb::Cutover { cluster } => cut_over(s, &cluster).await,
        Verb::Show { cluster, follow } => show(s, &cluster, follow).await,
        Verb::Cancel { cluster } => {
            operation::cancel(s, &latest(s, &cluster).await?.id).await.map(|()| Exit::Done)
        }
    }
}

async fn latest(s: &Session, cluster: &str) -> Outcome<Operation> {
    let all = s
        .list(routes::list_operations().with_query(&[("cluster", cluster), ("kind", "migrate")]))
        .await?;
    let none = || {
        Failure::new(
            Exit::NotFound,
            format!(
                "nothing was migrated into cluster {cluster}; to begin: mainstay migration start --help"
            ),
        )
    };
    s.get(routes::show_operation(&all.first().ok_or_else(none)?.id)).await
}

async fn show(s: &Session, cluster: &str, follows: bool) -> Outcome {
    let found = latest(s, cluster).await?;
    let found = if follows { follow::to_the_end(&s.client, found).await? } else { found };
    s.show(&found)?;
    if found.status == OperationStatus::Succeeded {
        note(found.result::<ClusterMigrated>()?.summary.people());
    }
    Ok(Exit::Done)
}

async fn checked(s: &Session, request: &MigrationRequest) -> Outcome<MigrationPlan> {
    s.send(&routes::check_migration(request)).await
}

fn impossible() -> Failure {
    Failure::new(
        Exit::Failed,
        "the migration cannot start: see the checks with the result \"stop\"",
    )
}

async fn check(s: &Session, a: Check) -> Outcome {
    let trust_source = a.access.trust_source;
    let method = method(&a.access);
    let source = source(&a.from, a.access)?;
    let source = Some(fit_to_server(s, source).await?);
    let request =
        MigrationRequest { cluster: a.cluster, source, trust_source, method, cut_over: false };
    let plan = checked(s, &request).await?;
    s.show(&plan)?;
    if plan.possible { Ok(Exit::Done) } else { Err(impossible()) }
}

async fn start(s: &Session, a: Start) -> Outcome {
    let trust_source = a.access.trust_source;
    let method = method(&a.access);
    let source = match &a.from {
        Some(from) => Some(fit_to_server(s, source(from, a.access)?).await?),
        None => None,
    };
    match &a.file {
        Some(file) if s.is_dry_run() => drop(open(file).await?),
        Some(file) => upload(s, &a.cluster, file).await?,
        None => {}
    }
    let request =
        MigrationRequest { cluster: a.cluster, source, trust_source, method, cut_over: a.cutover };
    let mut plan = checked(s, &request).await?;
    if s.is_dry_run() {
        for check in plan.checks.iter_mut().filter(|check| check.name == "dump" && a.file.is_some())
        {
            (check.result, check.detail, check.fix) = (
                MigrationCheckResult::Warning,
                "not checked, as a dry run does not upload it".into(),
                None,
            );
        }
        plan.possible = plan.checks.iter().all(|check| check.result != MigrationCheckResult::Stop);
        s.show(&plan)?;
        return if plan.possible { Ok(Exit::Done) } else { Err(impossible()) };
    }
    note(plan.people());
    if !plan.possible {
        return Err(impossible());
    }
    match plan.method {
        Some(MigrationMethod::Live) if request.cut_over => {
            note("Applications can keep writing to the source until the cutover.")
        }
        Some(MigrationMethod::Live) => note(format!(
            "Applications can keep writing to the source. This command waits for the cutover, which you start in another terminal: \
             mainstay migration cutover {}",
            plan.cluster
        )),
        Some(MigrationMethod::Once) => note(impact(plan.source_effect)),
        None => {}
    }
    s.confirm_shown(&plan.cluster).await?;
    ended(
        s,
        s.perform(routes::start_migration(&request).with_if_match(&plan.hash)).await?,
        &plan.cluster,
    )
}

/// What happens to the source of a migration that is not live. Older servers name no effect.
fn impact(effect: Option<SourceEffect>) -> &'static str {
    match effect {
        None | Some(SourceEffect::ReadOnly) => {
            "The source becomes read-only now. Applications that use it get errors until they connect to the cluster."
        }
        Some(SourceEffect::Unchanged) => {
            "The source is not changed, and still accepts writes. Stop the applications that write to it first; otherwise the migration fails."
        }
        Some(SourceEffect::Emptied) => {
            "The source is emptied: its messages are moved to the cluster. Stop all applications that use it first."
        }
    }
}

async fn cut_over(s: &Session, cluster: &str) -> Outcome {
    let ask = routes::cut_over_migration(cluster);
    if s.is_dry_run() {
        s.at_once(ask, &format!("cut over to cluster {cluster}")).await?;
        return Ok(Exit::Done);
    }
    s.confirm_shown(cluster).await?;
    let failed_at = |operation: &Operation| operation.cutover?.failed_at;
    let before = failed_at(&latest(s, cluster).await?);
    let begun = s.send(&ask).await?;
    let has_failed = |o: &Operation| failed_at(o).is_some_and(|at| Some(at) != before);
    s.remember(&begun.id);
    let last =
        if s.common.no_wait { begun } else { follow::until(&s.client, begun, &has_failed).await? };
    if !last.status.is_over() && !s.common.no_wait {
        return Err(Failure::new(
            Exit::Failed,
            format!(
                "{}\nApplications keep using the source, and the migration goes on.",
                last.sentence
            ),
        ));
    }
    ended(s, s.finish(last).await?, cluster)
}

/// Nothing is to be shown where the end was not waited for.
fn ended(s: &Session, done: Option<Operation>, cluster: &str) -> Outcome {
    let Some(done) = done else { return Ok(Exit::Done) };
    s.show(&done.result::<ClusterMigrated>()?.summary)?;
    note(format!("next: mainstay cluster credentials {cluster}"));
    Ok(Exit::Done)
}

fn method(access: &SourceArgs) -> Option<MigrationMethod> {
    access.method.map(|method| match method {
        Method::Live => MigrationMethod::Live,
        Method::Once => MigrationMethod::Once,
    })
}

fn unread(file: &Path) -> impl Fn(std::io::Error) -> Failure {
    move |e| Failure::usage(format!("cannot read {}: {e}", file.display()))
}

async fn open(file: &Path) -> Outcome<Box<dyn AsyncRead + Unpin + Send>> {
    Ok(match file.as_os_str() == "-" {
        true => Box::new(tokio::io::stdin()),
        false => Box::new(tokio::fs::File::open(file).await.map_err(unread(file))?),
    })
}

/// Sends the file in parts, so that it is never held as a whole.
async fn upload(s: &Session, cluster: &str, file: &Path) -> Outcome<()> {
    let mut from = open(file).await?;
    let mut offset = 0;
    loop {
        let mut data = vec![];
        (&mut from).take(PART).read_to_end(&mut data).await.map_err(unread(file))?;
        let length = data.len() as u64;
        // An empty file is uploaded too, in place of an earlier one.
        if length > 0 || offset == 0 {
            s.send(&routes::upload_dump(cluster, &DumpPart { offset, data })).await?;
        }
        offset += length;
        if length < PART {
            note(format!("{} uploaded", bytes(offset)));
            return Ok(());
        }
    }
}

/// A password in the address would be seen by every user of this machine.
fn source(from: &str, access: SourceArgs) -> Outcome<MigrationSource> {
    let form = || {
        Failure::usage(
            "--from: expected scheme://user@host:port/database, with the scheme of the source: \
             postgresql, mysql, redis, kafka, kafkas, amqp, amqps, opensearch, etcd or etcds; to \
             import a dump or a snapshot, use `mainstay migration start CLUSTER --file FILE`",
        )
    };
    let (scheme, rest) = from.split_once("://").ok_or_else(form)?;
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (login, place) = rest.rsplit_once('@').unwrap_or(("", rest));
    let (host, database) = place.split_once('/').unwrap_or((place, ""));
    if login.contains(':') {
        return Err(Failure::usage(
            "--from: leave the password out, as other users of this machine can see it; use --password-file",
        ));
    }
    let user = decoded(login).ok_or_else(form)?;
    let database = decoded(database).ok_or_else(form)?;
    let (host, port) = host_name::parse_with_port("--from", host)?;
    let tls = access.tls.map(|tls| match tls {
        Tls::Verify => SourceTls::Verify,
        Tls::Require => SourceTls::Require,
        Tls::Off => SourceTls::Off,
    });
    let password = input::secret(access.password_file.as_deref())?
        .map(|p| p.reveal().to_string())
        .unwrap_or_default();
    Ok(MigrationSource {
        scheme: Some(scheme.into()),
        host,
        port,
        database,
        user,
        password,
        tls,
        ca: input::optional(access.ca_file)?,
        max_retained_bytes: access.max_retained,
        options: options(query),
    })
}

/// No query is refused here, because most engines ignore it. The note quotes nothing, as a URL that
/// was pasted may have a secret.
fn options(query: &str) -> BTreeMap<String, String> {
    let plain = |text: &str| decoded(text).unwrap_or_else(|| text.to_string());
    let mut options = BTreeMap::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if options.insert(plain(name), plain(value)).is_some() {
            note("--from: an option is given twice, so its last value is used");
        }
    }
    options
}

/// An older server refuses `scheme` and `options`. Its engines have no migration profile.
async fn fit_to_server(s: &Session, source: MigrationSource) -> Outcome<MigrationSource> {
    let engines = s.list(routes::list_engines()).await?;
    if engines.iter().any(|engine| engine.migration.is_some()) {
        return Ok(source);
    }
    if !source.options.is_empty() {
        note("--from: what follows the question mark is ignored; use --tls and --ca-file");
    }
    Ok(MigrationSource { scheme: None, options: BTreeMap::new(), ..source })
}

/// `%40` stands for `@`.
fn decoded(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        bytes.push(u8::from_str_radix(part.get(..2)?, 16).ok()?);
        bytes.extend_from_slice(part.get(2..)?.as_bytes());
    }
    String::from_utf8(bytes).ok()
}

impl Show for MigrationSummary {
    fn people(&self) -> String {
        let has_tables = self.tables.is_some_and(|n| n > 0);
        let (tables, rows) = match &self.nouns {
            Some(nouns) => (nouns.tables.as_str(), nouns.rows.as_str()),
            None if has_tables => ("tables", "rows"),
            None => ("tables", "rows or keys"),
        };
        let is_repeated = tables == rows && self.rows.is_some();
        let table_count = self.tables.filter(|_| has_tables && !is_repeated);
        let mut fields = Vec::from_iter(table_count.map(|n| (tables, n.to_string())));
        fields.extend(self.rows.map(|n| (rows, n.to_string())));
        fields.extend(self.paused_seconds.map(|paused| ("writes paused for", seconds(paused))));
        let outcome = match (self.source_effect, &self.to_allow_writes) {
            (None, None) => "The dump is loaded.",
            (Some(SourceEffect::Emptied), _) => {
                "The messages that have arrived in the cluster are no longer at the source."
            }
            (Some(SourceEffect::Unchanged), _) => {
                "The data is copied, and was compared with the source. The source still accepts writes, which are not copied."
            }
            _ => "The data is copied, and was compared with the source.",
        };
        let mut lines = vec![outcome.to_string(), card(&fields)];
        lines.extend(self.notes.clone());
        if let Some(statement) = &self.to_allow_writes {
            lines.push(format!(
                "The old database is read-only. To allow writes there again, run:\n  {statement}"
            ));
        }
        lines.join("\n")
    }
}

impl Show for MigrationPlan {
    fn people(&self) -> String {
        let rows = self.checks.iter().map(|c| {
            vec![
                c.name.clone(),
                word(&c.result),
                c.detail.clone(),
                or_dash(c.fix.clone(), |fix| fix),
            ]
        });
        let checks = grid(&["check", "result", "found", "solution"], rows);
        if self.tables == 0 {
            return checks;
        }
        let tables = self.nouns.as_ref().map_or("tables", |nouns| nouns.tables.as_str());
        let mut fields = vec![(tables, self.tables.to_string())];
        fields.extend((self.bytes > 0).then(|| ("size", bytes(self.bytes))));
        format!("{checks}\n\n{}", card(&fields))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(from: &str) -> Outcome<MigrationSource> {
        source(
            from,
            SourceArgs {
                password_file: None,
                ca_file: None,
                tls: None,
                method: None,
                max_retained: None,
                trust_source: false,
            },
        )
    }

    #[test]
    fn scheme_and_options_are_sent_to_the_server() {
        let s = read("amqps://app@mq.example.com/%2F?a=b%26c&d=e@f&flag").unwrap();
        assert_eq!(s.scheme.as_deref(), Some("amqps"));
        assert_eq!((s.database.as_str(), s.tls), ("/", None));
        assert_eq!(
            serde_json::json!(s.options),
            serde_json::json!({ "a": "b&c", "d": "e@f", "flag": "" })
        );
        let odd = read("x://h?a=1&a=2&b=5%").unwrap();
        assert_eq!(serde_json::json!(odd.options), serde_json::json!({ "a": "2", "b": "5%" }));
    }

    #[test]
    fn a_result_has_the_words_of_its_engine() {
        let shown = |summary: serde_json::Value| {
            serde_json::from_value::<MigrationSummary>(summary).unwrap().people()
        };
        let topics = shown(serde_json::json!({
            "tables": 2,
            "rows": 30,
            "nouns": { "tables": "topics", "rows": "messages" },
            "source_effect": "unchanged",
        }));
        assert!(topics.ends_with("topics    2\nmessages  30"), "{topics}");
        assert!(topics.contains("still accepts writes"), "{topics}");
        assert!(!topics.contains("read-only"), "{topics}");
        let earlier = shown(serde_json::json!({ "rows": 3, "to_allow_writes": "RESET" }));
        assert!(earlier.contains("rows or keys  3"), "{earlier}");
        assert!(earlier.contains("is read-only"), "{earlier}");
    }

    #[test]
    fn a_source_is_read_from_its_address() {
        let s = read("postgresql://app%40server@db.example.com:5433/shop?sslmode=require").unwrap();
        assert_eq!(
            (s.user.as_str(), s.host.as_str(), s.port, s.database.as_str()),
            ("app@server", "db.example.com", Some(5433), "shop")
        );
        assert_eq!(
            read("postgresql://app@[::1]/shop").map(|s| (s.host, s.port)),
            Ok(("::1".into(), None))
        );
        assert_eq!(
            read("x://cache:7000").map(|s| (s.user, s.port, s.database)),
            Ok((String::new(), Some(7000), String::new()))
        );
        for bad in
            ["db.example.com", "postgresql://app@/shop", "postgresql://app@db:0/shop", "x://a%@b/c"]
        {
            assert_eq!(read(bad).unwrap_err().exit, Exit::Usage, "{bad}");
        }
        assert!(
            read("postgresql://app:secret@db/shop")
                .unwrap_err()
                .message
                .contains("--password-file")
        );
    }
}
