//! `mainstay storage …`

use crate::{
    args::storage::{self, LocationArgs, SetStorage, StorageVerb},
    exit::{Exit, Failure, Outcome},
    input,
    output::{Row, Show, bytes, card, grid, local_time, note, or_dash, text_or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{
    AddStorage, PatchStorage, PostponedRead, Storage, StorageCheck, StorageReads, StorageTraffic,
    UndeleteStorage, output::StorageRepair, routes,
};
use mainstay_model::{
    Secret, amount,
    backup::{Check, LastHealthCheck},
    storage_limits, text,
};
use std::path::PathBuf;

pub(crate) async fn run(session: &Session, verb: StorageVerb) -> Outcome<()> {
    match verb {
        StorageVerb::Add(args) => add(session, *args).await,
        StorageVerb::List => session.list_and_show(routes::list_storages()).await,
        StorageVerb::Show(args) => session.get_and_show(routes::show_storage(&args.storage)).await,
        StorageVerb::Check(args) => check(session, &args.storage).await,
        StorageVerb::Set(args) => set(session, *args).await,
        StorageVerb::Rekey(args) => rekey(session, &args.storage).await,
        StorageVerb::Repair(args) => repair(session, &args.storage).await,
        StorageVerb::Undelete(args) => {
            undelete(session, &args.storage, input::parse_time("--as-of", args.as_of)?).await
        }
        StorageVerb::Use(args) => super::offsite::use_storage(session, args).await,
        StorageVerb::Retire(args) => super::offsite::retire(session, &args.storage).await,
        StorageVerb::Remove(args) => remove(session, &args.storage).await,
    }
}

/// Builds the request that adds a storage. Files with secrets are read here, on the user's machine.
pub fn build_body(name: String, location: LocationArgs) -> Result<AddStorage, Failure> {
    Ok(AddStorage {
        name,
        kind: location.kind.to_lowercase(),
        region: location.region,
        offsite: None,
        cover: None,
        path: location.path,
        endpoint: location.endpoint,
        bucket: location.bucket,
        prefix: location.prefix,
        access_key: location.access_key,
        secret_key: read_key(location.secret_key_file)?,
        session_token: read_key(location.session_token_file)?,
        s3_region: location.s3_region,
        path_style: location.path_style,
        ca: input::read_optional(location.ca_file)?,
        host: location.host,
        port: location.port,
        user: location.user,
        repository: location.repository,
        host_key: location.host_key,
        ssh_key: input::read_optional(location.ssh_key_file)?.map(Secret::new),
        password: input::read_secret(location.password_file.as_deref())?,
        bandwidth: location.bandwidth.as_deref().map(parse_bandwidth).transpose()?,
        parallel: location.parallel,
        read_budget: None,
    })
}

fn parse_bandwidth(text: &str) -> Result<u64, Failure> {
    amount::parse_rate(text).map_err(|e| Failure::usage(format!("--bandwidth: {}", e.message)))
}

fn parse_parallel(text: &str) -> Result<u32, Failure> {
    text.parse().map_err(|_| {
        Failure::usage(format!(
            "--parallel: \"{text}\" is neither a number nor {}",
            storage_limits::NO_LIMIT
        ))
    })
}

/// Returns `None` if the option is not given, and `Some(None)` for the word that removes the limit.
fn parse_read_budget(text: Option<&str>) -> Result<Option<Option<u32>>, Failure> {
    let refuse = |text: &str| {
        Failure::usage(format!(
            "--read-budget: \"{text}\" is neither a number of full reads a month nor none"
        ))
    };
    text.map(|text| parse_limit(text, |text| text.parse().map_err(|_| refuse(text)))).transpose()
}

/// Parses a limit, or returns `None` for the word that removes it.
fn parse_limit<T>(
    text: &str,
    parse: impl Fn(&str) -> Result<T, Failure>,
) -> Result<Option<T>, Failure> {
    if text == storage_limits::NO_LIMIT { Ok(None) } else { parse(text).map(Some) }
}

/// Changes a storage. In the request, `None` leaves a field unchanged, and `Some(None)` removes a
/// limit or the region.
async fn set(session: &Session, args: SetStorage) -> Outcome<()> {
    let body = PatchStorage {
        bandwidth: args
            .bandwidth
            .as_deref()
            .map(|text| parse_limit(text, parse_bandwidth))
            .transpose()?,
        parallel: args
            .parallel
            .as_deref()
            .map(|text| parse_limit(text, parse_parallel))
            .transpose()?,
        read_budget: parse_read_budget(args.read_budget.as_deref())?,
        access_key: args.access_key,
        secret_key: read_key(args.secret_key_file)?,
        session_token: read_key(args.session_token_file)?,
        ca: input::read_optional(args.ca_file)?,
        host_key: args.host_key,
        ssh_key: input::read_optional(args.ssh_key_file)?.map(Secret::new),
        password: input::read_secret(args.password_file.as_deref())?,
        region: args
            .region
            .map(|label| Some(label).filter(|label| label != storage_limits::NO_LIMIT)),
        offsite: args.offsite,
    };
    // Unchanged fields are not serialized, so an empty object means that no option was given.
    if serde_json::to_value(&body).is_ok_and(|json| json == serde_json::json!({})) {
        return Err(Failure::usage(
            "nothing to change: use --bandwidth, --parallel, --read-budget, --region, --offsite, or options with new credentials; see \
             `mainstay storage set --help`",
        ));
    }
    let changes_login = body.access_key.is_some()
        || body.ca.is_some()
        || body.host_key.is_some()
        || body.secret_key.is_some()
        || body.ssh_key.is_some()
        || body.password.is_some();
    let action = format!("change storage {}", args.storage);
    let storage = session.send_or_plan(routes::set_storage(&args.storage, &body), &action).await?;
    session.show(&storage)?;
    if changes_login {
        note_outdated_kits(session, &format!("have the old credentials of {}", args.storage));
    }
    Ok(())
}

/// Reads an S3 secret key or session token. Those contain no spaces, so the text is trimmed.
fn read_key(file: Option<PathBuf>) -> Result<Option<Secret>, Failure> {
    let Some(file) = file else { return Ok(None) };
    let text = input::read(&file)?;
    let line = text::single_line(&text).map_err(|e| input::file_error(&file, &e))?;
    Ok(Some(Secret::new(line.trim())))
}

/// Says whether a check has passed. An optional one that failed is only not available.
fn verdict(check: &Check) -> String {
    match (check.ok, check.optional) {
        (true, _) => "yes".into(),
        (false, true) => "not available".into(),
        (false, false) => "no".into(),
    }
}

/// Names the health in one word, for the table. `storage show` has the reason.
fn health_word(last: Option<&LastHealthCheck>) -> String {
    last.map_or("-".into(), |last| if last.ok { "healthy".into() } else { "unhealthy".into() })
}

fn describe_health(last: Option<&LastHealthCheck>) -> String {
    match last {
        None => "not checked yet".into(),
        Some(last) if last.ok => format!("healthy at {}", local_time(last.at)),
        Some(last) => {
            let failed = last.rows.iter().find(|check| check.failed());
            format!(
                "unhealthy at {}{}",
                local_time(last.at),
                failed
                    .map(|check| format!(": {}: {}", check.name, check.detail))
                    .unwrap_or_default()
            )
        }
    }
}

async fn add(session: &Session, args: storage::AddStorage) -> Outcome<()> {
    if let Some(file) = &args.save_kit {
        // A file that cannot be written is refused before the storage is added.
        super::recovery_key::refuse_existing(file)?;
        super::download::temp_file_beside(file)?;
    }
    let body = AddStorage {
        offsite: args.offsite,
        cover: args.no_cover.then_some(false),
        read_budget: parse_read_budget(args.read_budget.as_deref())?,
        ..build_body(args.name, args.place)?
    };
    let action = format!("add storage {}", body.name);
    let storage = session.send_or_plan(routes::add_storage(&body), &action).await?;
    session.show(&storage)?;
    // If the directory had to be created, the path may be mistyped or its disk not mounted.
    let is_creation = |check: &Check| check.name == "directory_created";
    if storage.last_check.as_ref().is_some_and(|last| last.rows.iter().any(is_creation)) {
        note(
            "the directory did not exist and was created. Is the path right, and is the disk mounted? If not, remove this storage and add it again",
        );
    }
    match &storage.covered_clusters {
        None if args.save_kit.is_none() => note_next_steps(session, &storage).await,
        covered => {
            covered.iter().for_each(|clusters| note_covered(&storage.name, clusters));
            super::kit::hand_over(session, args.save_kit).await?;
        }
    }
    Ok(())
}

fn note_covered(storage: &str, clusters: &[String]) {
    note(match clusters.is_empty() {
        true => format!("new clusters store their backups in {storage} too"),
        false => format!(
            "new clusters and these store their backups in {storage} too, beginning now: {}",
            clusters.join(", ")
        ),
    });
}

/// Says what the user has to do so that backups go to a new storage.
async fn note_next_steps(session: &Session, storage: &Storage) {
    let name = &storage.name;
    if !storage.offsite {
        return note(format!("next: mainstay backup create CLUSTER --storage {name}"));
    }
    note_outdated_kits(session, &format!("cannot reach {name}"));
    // The storage was added, so a list that cannot be read must not fail the command.
    if session.list(routes::list_clusters()).await.is_ok_and(|clusters| clusters.is_empty()) {
        return note(format!("new clusters store their backups in {name} too"));
    }
    note(format!("existing clusters store nothing in {name} until you run the next command"));
    note(format!("next: mainstay storage use {name}"));
}

/// Says which kit to save again. The recovery kit names only the storages of the project `default`:
/// Mainstay's own backups there have the logins of all others.
fn note_outdated_kits(session: &Session, problem: &str) {
    note(match session.project() {
        "default" => format!(
            "if you saved recovery kits before, they {problem}; to save one, as an administrator: \
             mainstay backup control-plane --save-kit recovery.kit"
        ),
        project => format!(
            "if you saved project kits before, they {problem}; to save one: \
             mainstay project recovery-key {project} --with-storages --file project.kit"
        ),
    });
}

async fn check(session: &Session, name: &str) -> Outcome<()> {
    let request = routes::check_storage(name);
    let report = session.send_or_describe(request, &format!("check storage {name}")).await?;
    session.show(&report)?;
    match report.rows.iter().find(|check| check.failed()) {
        None if report.ok => Ok(()),
        failed => {
            let reason = failed.map_or("the storage is unhealthy".into(), |check| {
                format!("{}: {}", check.name, check.detail)
            });
            Err(Failure::new(Exit::Failed, format!("storage {name} failed the check: {reason}")))
        }
    }
}

async fn rekey(session: &Session, name: &str) -> Outcome<()> {
    let before = session.get(routes::show_storage(name)).await?;
    session.perform(routes::rekey_storage(name)).await?;
    session.get_and_show(routes::show_storage(before.name.as_str())).await?;
    note(format!(
        "existing backups are in storage {}-edition-{} until they expire",
        before.name, before.edition
    ));
    note(format!("next: mainstay backup create CLUSTER --storage {}", before.name));
    Ok(())
}

async fn repair(session: &Session, name: &str) -> Outcome<()> {
    let result = session.perform_for_result(routes::repair_storage(name)).await?;
    session.show(&result.summary)
}

async fn undelete(session: &Session, name: &str, as_of: Option<String>) -> Outcome<()> {
    let result = session
        .perform_for_result(routes::undelete_storage(name, &UndeleteStorage { as_of }))
        .await?;
    match result.objects {
        0 => note(
            "no object of that time was missing or changed; if backups are still missing, use an earlier time",
        ),
        objects => note(format!(
            "{} came back; next: mainstay backup verify BACKUP",
            text::pluralize(objects as usize, "object")
        )),
    }
    check(session, name).await
}

async fn remove(session: &Session, name: &str) -> Outcome<()> {
    let storage = session.get(routes::show_storage(name)).await?;
    session.send_or_plan(routes::remove_storage(name), &format!("remove storage {name}")).await?;
    session.show(&storage)?;
    note(format!(
        "storage {} removed; the files in {} were not deleted",
        storage.name, storage.location
    ));
    Ok(())
}

impl Row for Storage {
    const EMPTY_MESSAGE: &'static str = "no backup storages";
    const HEADER: &'static [&'static str] =
        &["name", "kind", "region", "off-site", "location", "added", "last check"];
    fn cells(&self) -> Vec<String> {
        let region = text_or_dash(&self.region);
        let health = health_word(self.last_check.as_ref());
        vec![
            self.name.clone(),
            self.kind.clone(),
            region,
            yes_no(self.offsite),
            self.location.clone(),
            local_time(self.created_at),
            health,
        ]
    }
}

impl Show for Storage {
    fn to_text(&self) -> String {
        let rows = [
            ("name", self.name.clone()),
            ("id", self.id.clone()),
            ("kind", self.kind.clone()),
            ("region", text_or_dash(&self.region)),
            ("location", self.location.clone()),
            ("off-site", yes_no(self.offsite)),
            ("new backups", takes_backups(self)),
            ("bandwidth", self.bandwidth.map_or("no limit".into(), amount::format_rate)),
            ("parallel backups", self.parallel.map_or("no limit".into(), |n| n.to_string())),
            (
                "read budget",
                self.read_budget.map_or("no limit".into(), |n| {
                    format!("{} a month", text::pluralize(n as usize, "full read"))
                }),
            ),
            ("added", local_time(self.created_at)),
            ("last check", describe_health(self.last_check.as_ref())),
        ];
        let usage = self
            .traffic
            .iter()
            .flat_map(traffic_fields)
            .chain(self.reads.iter().flat_map(read_fields));
        card(&rows.into_iter().chain(usage).collect::<Vec<_>>())
    }
}

/// Says whether the storage accepts new backups, and if not, why.
fn takes_backups(storage: &Storage) -> String {
    match storage.as_of {
        Some(time) => {
            format!("no: it shows the bucket as of {}, until `storage undelete`", local_time(time))
        }
        None if storage.rekeyed => {
            "no: after `storage rekey`, it only keeps its existing backups".into()
        }
        None => "yes".into(),
    }
}

fn traffic_fields(traffic: &StorageTraffic) -> Vec<(&'static str, String)> {
    let mut rows = vec![
        ("traffic since", local_time(traffic.since)),
        ("sent", bytes(traffic.sent_bytes)),
        ("received", bytes(traffic.received_bytes)),
    ];
    if let (Some(writes), Some(reads), Some(deletes)) =
        (traffic.write_requests, traffic.read_requests, traffic.delete_requests)
    {
        rows.push(("requests", format!("{writes} write or list, {reads} read, {deletes} delete")));
    }
    rows.push((
        "last 31 days",
        format!(
            "{} sent, {} received",
            bytes(traffic.month_sent_bytes),
            bytes(traffic.month_received_bytes)
        ),
    ));
    rows
}

fn read_fields(reads: &StorageReads) -> Vec<(&'static str, String)> {
    let scrubs = text::pluralize(reads.scrubs as usize, "scrub");
    let tests = text::pluralize(reads.restore_tests as usize, "restore test");
    let mut rows = vec![
        (
            "expected reads",
            format!(
                "about {} a month for scrubs and restore tests, besides reading new data back",
                bytes(reads.expected_bytes)
            ),
        ),
        (
            "used reads",
            format!(
                "about {} in the last 31 days, by {scrubs} and {tests}",
                bytes(reads.used_bytes)
            ),
        ),
    ];
    let until = |read: &PostponedRead| {
        format!(
            "{} until {}",
            read.cluster,
            read.until.map_or("the budget is raised".into(), local_time)
        )
    };
    for (label, postponed) in [
        ("postponed scrubs", &reads.postponed_scrubs),
        ("postponed tests", &reads.postponed_restore_tests),
    ] {
        if !postponed.is_empty() {
            rows.push((label, postponed.iter().map(until).collect::<Vec<_>>().join(", ")));
        }
    }
    rows
}

impl Show for StorageCheck {
    fn to_text(&self) -> String {
        let rows = grid(
            &["check", "passed", "detail"],
            self.rows
                .iter()
                .map(|check| vec![check.name.clone(), verdict(check), check.detail.clone()]),
        );
        let space = format!(
            "{} free of {}",
            or_dash(self.free_bytes, bytes),
            or_dash(self.total_bytes, bytes)
        );
        format!(
            "{}\n\n{rows}",
            card(&[
                ("storage", self.storage.clone()),
                ("healthy", yes_no(self.ok)),
                ("space", space)
            ])
        )
    }
}

impl Show for StorageRepair {
    fn to_text(&self) -> String {
        if self.damaged_files.is_empty() && self.repaired.is_empty() && self.repaired_wal_parts == 0
        {
            return "All data was read. No damage was found.".into();
        }
        let list =
            |items: &[String]| if items.is_empty() { "none".into() } else { items.join(", ") };
        let files =
            (!self.damaged_files.is_empty()).then(|| ("damaged files", list(&self.damaged_files)));
        let backups: Vec<String> = self.repaired.iter().map(ToString::to_string).collect();
        let repaired = [
            ("repaired backups", list(&backups)),
            ("repaired parts of WAL archives", self.repaired_wal_parts.to_string()),
        ];
        let summary = card(&files.into_iter().chain(repaired).collect::<Vec<_>>());
        format!("{summary}\n\nAll backups and WAL archives in the storage are good now.")
    }
}
