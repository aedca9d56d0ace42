//! The assertions of a cluster's restore tests.

use crate::{
    args::assertions::Assertions as Wanted,
    exit::{Exit, Failure, Outcome},
    output::{Show, grid, note, passed},
    session::Session,
};
use mainstay_api_types::{
    Assertion, Assertions, SetAssertions, TriedAssertions, TryAssertions, routes,
};
use mainstay_model::assertion::CHECK_PREFIX;

pub(crate) async fn run(s: &Session, a: Wanted) -> Outcome {
    if a.try_now {
        return try_now(s, &a).await;
    }
    let named = named(&a)?;
    if named.is_none() && a.remove.is_none() {
        s.show(&s.get(routes::list_assertions(&a.name)).await?)?;
        return Ok(Exit::Done);
    }
    let assertions =
        changed(s.get(routes::list_assertions(&a.name)).await?.assertions, &a, named.clone())?;
    let ask = routes::set_assertions(&a.name, &SetAssertions { assertions });
    if s.is_dry_run() {
        s.show(&s.plan(&ask).await?)?;
        return Ok(Exit::Done);
    }
    s.show(&s.send(&ask).await?)?;
    if let Some(saved) = named {
        note(on_live_data(s, &a.name, saved).await);
    }
    Ok(Exit::Done)
}

/// A mistake in an assertion would otherwise show only when it fails the restore test of a good
/// backup.
async fn on_live_data(s: &Session, cluster: &str, saved: Assertion) -> String {
    let ask = routes::try_assertions(cluster, &TryAssertions { assertions: Some(vec![saved]) });
    let Ok(tried) = s.send(&ask).await else {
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

/// The one that `--add` or `--set` names.
fn named(a: &Wanted) -> Outcome<Option<Assertion>> {
    match (a.add.as_ref().or(a.set.as_ref()), &a.query, &a.expect) {
        (Some(name), Some(query), Some(expect)) => {
            Ok(Some(Assertion { name: name.clone(), query: query.clone(), expect: expect.clone() }))
        }
        (None, None, None) => Ok(None),
        _ => Err(Failure::usage("--query and --expect need --add NAME or --set NAME")),
    }
}

fn changed(
    mut list: Vec<Assertion>,
    a: &Wanted,
    named: Option<Assertion>,
) -> Outcome<Vec<Assertion>> {
    if let Some(name) = &a.remove {
        let before = list.len();
        list.retain(|known| &known.name != name);
        if list.len() == before {
            return Err(Failure::new(
                Exit::NotFound,
                format!("cluster {} has no assertion {name}", a.name),
            ));
        }
    }
    let Some(named) = named else { return Ok(list) };
    match list.iter_mut().find(|known| known.name == named.name) {
        Some(known) if a.set.is_some() => *known = named,
        Some(_) => {
            return Err(Failure::new(
                Exit::Conflict,
                format!("assertion {} already exists; use --set to replace it", named.name),
            ));
        }
        None => list.push(named),
    }
    Ok(list)
}

async fn try_now(s: &Session, a: &Wanted) -> Outcome {
    let body = TryAssertions { assertions: named(a)?.map(|one| vec![one]) };
    let Some(tried) = s
        .unchecked(routes::try_assertions(&a.name, &body), "run the assertions on the live data")
        .await?
    else {
        return Ok(Exit::Done);
    };
    s.show(&tried)?;
    Ok(if tried.ok { Exit::Done } else { Exit::Failed })
}

impl Show for Assertions {
    fn people(&self) -> String {
        if self.assertions.is_empty() {
            note(format!(
                "no assertions; add one with `--add NAME --query Q --expect E`. Allowed as a query: {}",
                self.form
            ));
            return String::new();
        }
        grid(
            &["name", "query", "expected"],
            self.assertions.iter().map(|a| vec![a.name.clone(), a.query.clone(), a.expect.clone()]),
        )
    }
}

impl Show for TriedAssertions {
    fn people(&self) -> String {
        if self.checks.is_empty() {
            note("no assertions to run");
            return String::new();
        }
        let row = |c: &mainstay_model::backup::Check| {
            vec![
                c.name.strip_prefix(CHECK_PREFIX).unwrap_or(&c.name).to_string(),
                passed(c),
                c.detail.clone(),
            ]
        };
        grid(&["name", "passed", "detail"], self.checks.iter().map(row))
    }
}
