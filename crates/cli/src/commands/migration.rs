//! `mainstay migration …`

use super::operation;
use crate::{
    args::migration::{Check, Method, SourceArgs, Start, Tls, Verb},
    exit::{Exit, Failure, Outcome},
    follow, input,
    output::{Show, bytes, card, grid, note, paragraphs, seconds, variant_name},
    session::Session,
};
use mainstay_api_types::{
    DumpPart, MigrationPlan, MigrationRequest, MigrationSource, Operation, OperationStatus,
    output::{ClusterMigrated, MigrationSummary},
    routes,
};
use mainstay_model::{
    host_name,
    migration::{MigrationCheck, MigrationCheckResult, MigrationMethod, SourceEffect, SourceTls},
    open_enum::OpenEnum,
};
use percent_encoding::percent_decode_str;
use std::{collections::BTreeMap, path::Path};
use tokio::io::{AsyncRead, AsyncReadExt};

/// The size of each uploaded part, which must fit into a request as Base64.
const UPLOAD_PART_BYTES: u64 = 512 << 10;

pub(crate) async fn run(session: &Session, verb: Verb) -> Outcome<()> {
    match verb {
        Verb::Check(args) => check(session, args).await,
        Verb::Start(args) => start(session, args).await,
        Verb::Cutover { cluster } => cut_over(session, &cluster).await,
        Verb::Show { cluster, follow } => show(session, &cluster, follow).await,
        Verb::Cancel { cluster } => {
            operation::cancel(session, &latest_migration(session, &cluster).await?.id).await
        }
    }
}

async fn latest_migration(session: &Session, cluster: &str) -> Outcome<Operation> {
    let operations = session
        .list(routes::list_operations().with_query(&[("cluster", cluster), ("kind", "migrate")]))
        .await?;
    let not_found = || {
        Failure::new(
            Exit::NotFound,
            format!(
                "nothing was migrated into cluster {cluster}; to begin: mainstay migration start --help"
            ),
        )
    };
    session.get(routes::show_operation(&operations.first().ok_or_else(not_found)?.id)).await
}

async fn show(session: &Session, cluster: &str, follows: bool) -> Outcome<()> {
    let operation = latest_migration(session, cluster).await?;
    let operation =
        if follows { follow::until_ended(&session.client, operation).await? } else { operation };
    session.show(&operation)?;
    if operation.status == OperationStatus::Succeeded {
        let summary = operation.result::<ClusterMigrated>()?.summary;
        note(summary.to_text());
        note_credentials(&summary, cluster);
    }
    Ok(())
}

/// Builds the request, and uploads the dump if there is one.
async fn prepare(session: &Session, args: Check, cut_over: bool) -> Outcome<MigrationRequest> {
    let trust_source = args.access.trust_source;
    let method = method(&args.access);
    let source = match &args.from {
        Some(from) => Some(parse_source(from, args.access)?),
        None => None,
    };
    match &args.file {
        // A dry run only checks that the file can be opened.
        Some(file) if session.is_dry_run() => drop(open(file).await?),
        Some(file) => upload(session, &args.cluster, file).await?,
        None => {}
    }
    Ok(MigrationRequest {
        cluster: args.cluster,
        source,
        trust_source,
        method,
        cut_over,
        with_roles: args.with_roles,
        into: args.into,
    })
}

/// Runs the checks, and asks again until the server has tried the definitions.
async fn run_checks(session: &Session, request: &MigrationRequest) -> Outcome<MigrationPlan> {
    let mut plan = session.send(&routes::check_migration(request)).await?;
    if session.is_dry_run() && request.source.is_none() {
        return Ok(without_dump_checks(plan));
    }
    if plan.pending {
        note("the definitions are still being tried in a scratch server; this can take minutes");
    }
    while plan.pending {
        plan = session.send(&routes::check_migration(request)).await?;
    }
    Ok(plan)
}

/// Replaces the checks of the dump, which come last, by a warning. A dry run does not upload it.
fn without_dump_checks(mut plan: MigrationPlan) -> MigrationPlan {
    if let Some(first) = plan.checks.iter().position(|check| check.name == "dump") {
        plan.checks.truncate(first);
        let check =
            MigrationCheck::warning("dump", "not checked, as a dry run does not upload it", "");
        plan.checks.push(MigrationCheck { fix: None, ..check });
    }
    let possible = plan.checks.iter().all(|check| check.result < MigrationCheckResult::Stop);
    MigrationPlan { possible, pending: false, ..plan }
}

/// Replaces a dump that will not be loaded by an empty one. The next upload replaces it too, so a
/// failure is only noted.
async fn discard_dump(session: &Session, request: &MigrationRequest) {
    if request.source.is_some() || session.is_dry_run() {
        return;
    }
    let empty = DumpPart { offset: 0, data: vec![] };
    if let Err(failure) = session.send(&routes::upload_dump(&request.cluster, &empty)).await {
        note(format!("the uploaded dump is still on the cluster's host: {}", failure.message));
    }
}

fn cannot_start() -> Failure {
    Failure::new(
        Exit::Failed,
        "the migration cannot start: see the checks with the result \"stop\"",
    )
}

async fn check(session: &Session, args: Check) -> Outcome<()> {
    let request = prepare(session, args, false).await?;
    let plan = run_checks(session, &request).await;
    discard_dump(session, &request).await;
    let plan = plan?;
    session.show(&plan)?;
    if plan.possible { Ok(()) } else { Err(cannot_start()) }
}

/// Uploads the dump if there is one, shows the server's checks, and runs the migration after a
/// confirmation.
async fn start(session: &Session, args: Start) -> Outcome<()> {
    if session.is_dry_run() {
        return check(session, args.migration).await;
    }
    let request = prepare(session, args.migration, args.cutover).await?;
    let plan = run_checks(session, &request).await;
    if !plan.as_ref().is_ok_and(|plan| plan.possible) {
        discard_dump(session, &request).await;
    }
    let plan = plan?;
    note(plan.to_text());
    if !plan.possible {
        return Err(cannot_start());
    }
    note_effect_on_source(&plan, request.cut_over);
    session.confirm_without_plan(&plan.cluster).await?;
    let start = routes::start_migration(&request).with_if_match(&plan.hash);
    show_summary(session, &session.perform(start).await?, &plan.cluster)
}

/// Tells the user whether applications can keep using the source during the migration.
fn note_effect_on_source(plan: &MigrationPlan, cuts_over_automatically: bool) {
    match plan.method {
        Some(OpenEnum::Known(MigrationMethod::Live)) if cuts_over_automatically => {
            note("Applications can keep writing to the source until the cutover.")
        }
        Some(OpenEnum::Known(MigrationMethod::Live)) => note(format!(
            "Applications can keep writing to the source. This command waits for the cutover, which you start in another terminal: \
             mainstay migration cutover {}",
            plan.cluster
        )),
        Some(OpenEnum::Known(MigrationMethod::Once)) => note(describe_effect(plan.source_effect)),
        Some(OpenEnum::Unknown(method)) => note(format!(
            "The migration uses the method {method}, which this version does not know. It may stop writes to the source."
        )),
        None => {}
    }
}

/// Says what happens to the source of a migration that is not live. `effect` is `None` if the host
/// reports an effect that the server does not know. It is then described as read-only.
fn describe_effect(effect: Option<OpenEnum<SourceEffect>>) -> String {
    let description = match effect.unwrap_or(OpenEnum::Known(SourceEffect::ReadOnly)) {
        OpenEnum::Unknown(effect) => {
            return format!(
                "The effect on the source is {effect}, which this version does not know. Stop all applications that use it first."
            );
        }
        OpenEnum::Known(SourceEffect::ReadOnly) => {
            "The source becomes read-only now. Applications that use it get errors until they connect to the cluster."
        }
        OpenEnum::Known(SourceEffect::Unchanged) => {
            "The source is not changed, and still accepts writes. Stop the applications that write to it first; otherwise the migration fails."
        }
        OpenEnum::Known(SourceEffect::Emptied) => {
            "The source is emptied: its messages are moved to the cluster. Stop all applications that use it first."
        }
    };
    description.into()
}

/// Requests the cutover and waits for it. A failed cutover does not end the migration's operation,
/// so it is recognized by a `failed_at` that differs from the one before the request.
async fn cut_over(session: &Session, cluster: &str) -> Outcome<()> {
    let request = routes::cut_over_migration(cluster);
    session.plan_if_dry_run(&request).await?;
    session.confirm(&request, cluster).await?;
    let failed_at = |operation: &Operation| operation.cutover?.failed_at;
    let earlier_failure = failed_at(&latest_migration(session, cluster).await?);
    let started = session.send(&request).await?;
    let has_failed =
        |operation: &Operation| failed_at(operation).is_some_and(|at| Some(at) != earlier_failure);
    session.track_operation(&started.id);
    let last = if session.common.no_wait {
        started
    } else {
        follow::until_reached(&session.client, started, &has_failed).await?
    };
    if !last.is_over() && !session.common.no_wait {
        return Err(Failure::new(
            Exit::Failed,
            format!(
                "{}\nApplications keep using the source, and the migration goes on.",
                last.sentence
            ),
        ));
    }
    show_summary(session, &session.wait_for_operation(last).await?, cluster)
}

fn show_summary(session: &Session, operation: &Operation, cluster: &str) -> Outcome<()> {
    let summary = operation.result::<ClusterMigrated>()?.summary;
    session.show(&summary)?;
    note_credentials(&summary, cluster);
    Ok(())
}

/// Names the commands that show the new URLs.
fn note_credentials(summary: &MigrationSummary, cluster: &str) {
    let other_database = summary
        .database
        .as_ref()
        .map(|name| format!("  (in its URL, replace the database after the last slash by {name})"));
    let other_database = other_database.unwrap_or_default();
    note(format!("next: mainstay cluster credentials {cluster}{other_database}"));
    if !summary.users.is_empty() {
        note(format!(
            "for the new password and the URL of each user: mainstay db-user credentials {cluster} USER"
        ));
    }
}

fn method(access: &SourceArgs) -> Option<MigrationMethod> {
    access.method.map(|method| match method {
        Method::Live => MigrationMethod::Live,
        Method::Once => MigrationMethod::Once,
    })
}

fn unreadable(file: &Path) -> impl Fn(std::io::Error) -> Failure {
    move |e| Failure::usage(format!("cannot read {}: {e}", file.display()))
}

async fn open(file: &Path) -> Outcome<Box<dyn AsyncRead + Unpin + Send>> {
    Ok(match file.as_os_str() == "-" {
        true => Box::new(tokio::io::stdin()),
        false => Box::new(tokio::fs::File::open(file).await.map_err(unreadable(file))?),
    })
}

/// Sends the file in parts, so that it is never held as a whole.
async fn upload(session: &Session, cluster: &str, file: &Path) -> Outcome<()> {
    let mut reader = open(file).await?;
    let mut offset = 0;
    loop {
        let mut data = vec![];
        (&mut reader)
            .take(UPLOAD_PART_BYTES)
            .read_to_end(&mut data)
            .await
            .map_err(unreadable(file))?;
        let length = data.len() as u64;
        // An empty file is uploaded too, in place of an earlier one.
        if length > 0 || offset == 0 {
            session.send(&routes::upload_dump(cluster, &DumpPart { offset, data })).await?;
        }
        offset += length;
        if length < UPLOAD_PART_BYTES {
            note(format!("{} uploaded", bytes(offset)));
            return Ok(());
        }
    }
}

/// Parses the URL in `--from`. It refuses a password there, which every user of this machine could
/// see.
fn parse_source(from: &str, access: SourceArgs) -> Outcome<MigrationSource> {
    let malformed = || {
        Failure::usage(
            "--from: expected scheme://user@host:port/database, with the scheme of the source: \
             postgresql, mysql, redis, kafka, kafkas, amqp, amqps, opensearch, etcd or etcds; to \
             import a dump or a snapshot, use `mainstay migration start CLUSTER --file FILE`",
        )
    };
    let (scheme, rest) = from.split_once("://").ok_or_else(malformed)?;
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (login, location) = rest.rsplit_once('@').unwrap_or(("", rest));
    let (host, database) = location.split_once('/').unwrap_or((location, ""));
    if login.contains(':') {
        return Err(Failure::usage(
            "--from: leave the password out, as other users of this machine can see it; use --password-file",
        ));
    }
    let user = percent_decode(login).ok_or_else(malformed)?;
    let database = percent_decode(database).ok_or_else(malformed)?;
    let (host, port) = host_name::parse_with_port("--from", host)?;
    let tls = access.tls.map(|tls| match tls {
        Tls::Verify => SourceTls::Verify,
        Tls::Require => SourceTls::Require,
        Tls::Off => SourceTls::Off,
    });
    let password = input::read_secret(access.password_file.as_deref())?
        .map(|password| password.reveal().to_string())
        .unwrap_or_default();
    Ok(MigrationSource {
        scheme: Some(scheme.into()),
        host,
        port,
        database,
        user,
        password,
        tls,
        ca: input::read_optional(access.ca_file)?,
        max_retained_bytes: access.max_retained,
        options: parse_options(query),
    })
}

/// Parses the URL's query. Nothing is refused here, because most engines ignore it. The note quotes
/// nothing, as a pasted URL may contain a secret.
fn parse_options(query: &str) -> BTreeMap<String, String> {
    let decode = |text: &str| percent_decode(text).unwrap_or_else(|| text.to_string());
    let mut options = BTreeMap::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if options.insert(decode(name), decode(value)).is_some() {
            note("--from: an option is given twice, so its last value is used");
        }
    }
    options
}

/// Decodes percent escapes, such as `%40` for `@`. Returns `None` if a `%` begins no escape.
fn percent_decode(text: &str) -> Option<String> {
    let decoded = percent_decode_str(text).decode_utf8().ok()?;
    // Each escape is three bytes that become one. The library leaves any other `%` as it is.
    let is_complete = text.len() - decoded.len() == 2 * text.matches('%').count();
    is_complete.then(|| decoded.into_owned())
}

impl Show for MigrationSummary {
    fn to_text(&self) -> String {
        let has_tables = self.tables.is_some_and(|n| n > 0);
        let (tables, rows) = match &self.nouns {
            Some(nouns) => (nouns.tables.as_str(), nouns.rows.as_str()),
            None if has_tables => ("tables", "rows"),
            None => ("tables", "rows or keys"),
        };
        // If the engine has one word for both counts, only one of them is shown.
        let is_repeated = tables == rows && self.rows.is_some();
        let table_count = self.tables.filter(|_| has_tables && !is_repeated);
        let mut fields = Vec::from_iter(table_count.map(|n| (tables, n.to_string())));
        fields.extend(self.rows.map(|n| (rows, n.to_string())));
        fields.extend(self.paused_seconds.map(|paused| ("writes paused for", seconds(paused))));
        fields.extend(self.database.clone().map(|name| ("database", name)));
        fields.extend((!self.users.is_empty()).then(|| ("new users", self.users.join(", "))));
        let outcome = match (self.source_effect, &self.to_allow_writes) {
            (None, None) => "The dump is loaded.",
            (Some(OpenEnum::Known(SourceEffect::Emptied)), _) => {
                "The messages that have arrived in the cluster are no longer at the source."
            }
            (Some(OpenEnum::Known(SourceEffect::Unchanged)), _) => {
                "The data is copied, and was compared with the source. The source still accepts writes, which are not copied."
            }
            _ => "The data is copied, and was compared with the source.",
        };
        if let Some(OpenEnum::Unknown(effect)) = self.source_effect {
            fields.push(("effect on the source", effect.into()));
        }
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

/// Formats a check that has not passed, with its text and its solution on lines of their own.
fn describe_problem(check: &MigrationCheck) -> String {
    let indented = |text: &str| text.replace('\n', "\n    ");
    let fix = check.fix.as_deref().map(|fix| format!("\n  solution: {}", indented(fix)));
    let result = variant_name(&check.result);
    format!("{}  {result}\n  {}{}", check.name, indented(&check.detail), fix.unwrap_or_default())
}

impl Show for MigrationPlan {
    fn to_text(&self) -> String {
        // Warnings and obstacles have long texts, which would make a table too wide to read.
        let (passed, mut others): (Vec<_>, Vec<_>) =
            self.checks.iter().partition(|check| check.result == MigrationCheckResult::Ok);
        others.sort_by_key(|check| check.result);
        let rows = passed.iter().map(|check| {
            vec![check.name.clone(), variant_name(&check.result), check.detail.clone()]
        });
        let table = (!passed.is_empty()).then(|| grid(&["check", "result", "found"], rows));
        let parts = table.into_iter().chain(others.into_iter().map(describe_problem));
        let checks = paragraphs(&Vec::from_iter(parts));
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
        parse_source(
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
        let source = read("amqps://app@mq.example.com/%2F?a=b%26c&d=e@f&flag").unwrap();
        assert_eq!(source.scheme.as_deref(), Some("amqps"));
        assert_eq!((source.database.as_str(), source.tls), ("/", None));
        assert_eq!(
            serde_json::json!(source.options),
            serde_json::json!({ "a": "b&c", "d": "e@f", "flag": "" })
        );
        let odd = read("x://h?a=1&a=2&b=5%").unwrap();
        assert_eq!(serde_json::json!(odd.options), serde_json::json!({ "a": "2", "b": "5%" }));
    }

    #[test]
    fn a_result_has_the_words_of_its_engine() {
        let shown = |summary: serde_json::Value| {
            serde_json::from_value::<MigrationSummary>(summary).unwrap().to_text()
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
        let source =
            read("postgresql://app%40server@db.example.com:5433/shop?sslmode=require").unwrap();
        assert_eq!(
            (source.user.as_str(), source.host.as_str(), source.port, source.database.as_str()),
            ("app@server", "db.example.com", Some(5433), "shop")
        );
        assert_eq!(
            read("postgresql://app@[::1]/shop").map(|source| (source.host, source.port)),
            Ok(("::1".into(), None))
        );
        assert_eq!(
            read("x://cache:7000").map(|source| (source.user, source.port, source.database)),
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
