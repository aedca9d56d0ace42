//! The assertions of a cluster's restore tests.

use crate::{
    args::assertions::Assertions as AssertionsArgs,
    exit::{Exit, Failure, Outcome},
    output::{Show, check_result, grid, note},
    session::Session,
};
use mainstay_api_types::{
    Assertion, Assertions, SetAssertions, TriedAssertions, TryAssertions, routes,
};
use mainstay_model::assertion::CHECK_PREFIX;

pub(crate) async fn run(session: &Session, args: AssertionsArgs) -> Outcome<()> {
    if args.try_now {
        return try_now(session, &args).await;
    }
    let new = new_assertion(&args)?;
    if new.is_none() && args.remove.is_none() {
        return session.get_and_show(routes::list_assertions(&args.name)).await;
    }
    let assertions = apply_changes(
        session.get(routes::list_assertions(&args.name)).await?.assertions,
        &args,
        new.clone(),
    )?;
    let request = routes::set_assertions(&args.name, &SetAssertions { assertions });
    session.plan_if_dry_run(&request).await?;
    session.show(&session.send(&request).await?)?;
    if let Some(saved) = new {
        note(try_saved(session, &args.name, saved).await);
    }
    Ok(())
}

/// Tries a saved assertion on the live data, and returns the message for the user. A mistake would
/// otherwise show only when it fails the restore test of a good backup.
async fn try_saved(session: &Session, cluster: &str, saved: Assertion) -> String {
    let request = routes::try_assertions(cluster, &TryAssertions { assertions: Some(vec![saved]) });
    let Ok(tried) = session.send(&request).await else {
        return format!(
            "saved, but not tried on the live data; to do that: mainstay cluster assertions {cluster} --try"
        );
    };
    match tried.checks.iter().find(|check| !check.ok) {
        None => "saved; it passes on the live data".into(),
        Some(check) => {
            format!(
                "warning: saved, but it does not pass on the live data: {}; to correct it, use --set or --remove",
                check.detail
            )
        }
    }
}

/// Returns the assertion that `--add` or `--set` describes.
fn new_assertion(args: &AssertionsArgs) -> Outcome<Option<Assertion>> {
    match (args.add.as_ref().or(args.set.as_ref()), &args.query, &args.expect) {
        (Some(name), Some(query), Some(expect)) => {
            Ok(Some(Assertion { name: name.clone(), query: query.clone(), expect: expect.clone() }))
        }
        (None, None, None) => Ok(None),
        _ => Err(Failure::usage("--query and --expect need --add NAME or --set NAME")),
    }
}

/// Applies `--remove`, `--add` or `--set` to the list.
fn apply_changes(
    mut list: Vec<Assertion>,
    args: &AssertionsArgs,
    new: Option<Assertion>,
) -> Outcome<Vec<Assertion>> {
    if let Some(name) = &args.remove {
        let before = list.len();
        list.retain(|existing| &existing.name != name);
        if list.len() == before {
            return Err(Failure::new(
                Exit::NotFound,
                format!("cluster {} has no assertion {name}", args.name),
            ));
        }
    }
    let Some(new) = new else { return Ok(list) };
    match list.iter_mut().find(|existing| existing.name == new.name) {
        Some(existing) if args.set.is_some() => *existing = new,
        Some(_) => {
            return Err(Failure::new(
                Exit::Conflict,
                format!("assertion {} already exists; use --set to replace it", new.name),
            ));
        }
        None => list.push(new),
    }
    Ok(list)
}

/// Runs the assertion in the arguments on the live data, or else all saved ones. Nothing is saved.
async fn try_now(session: &Session, args: &AssertionsArgs) -> Outcome<()> {
    let body = TryAssertions { assertions: new_assertion(args)?.map(|assertion| vec![assertion]) };
    let request = routes::try_assertions(&args.name, &body);
    let tried = session.send_or_describe(request, "run the assertions on the live data").await?;
    session.show(&tried)?;
    if tried.ok { Ok(()) } else { Err(Failure::new(Exit::Failed, "")) }
}

impl Show for Assertions {
    fn to_text(&self) -> String {
        if self.assertions.is_empty() {
            note(format!(
                "no assertions; add one with `--add NAME --query Q --expect E`. Allowed as a query: {}",
                self.form
            ));
            return String::new();
        }
        grid(
            &["name", "query", "expected"],
            self.assertions.iter().map(|assertion| {
                vec![assertion.name.clone(), assertion.query.clone(), assertion.expect.clone()]
            }),
        )
    }
}

impl Show for TriedAssertions {
    fn to_text(&self) -> String {
        if self.checks.is_empty() {
            note("no assertions to run");
            return String::new();
        }
        let row = |check: &mainstay_model::backup::Check| {
            vec![
                check.name.strip_prefix(CHECK_PREFIX).unwrap_or(&check.name).to_string(),
                check_result(check),
                check.detail.clone(),
            ]
        };
        grid(&["name", "passed", "detail"], self.checks.iter().map(row))
    }
}
