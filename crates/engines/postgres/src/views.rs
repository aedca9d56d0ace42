//! Fills the materialized views of a database anew.

use crate::{
    cells::Cells,
    connect::{Session, sql},
    names::Name,
};
use mainstay_drivers::Result;
use mainstay_model::error::sanitize;

/// Returns the views that could not be filled and are empty now, each with the reason. All are
/// emptied first, so that none is filled from the old rows of another, however it reads them. The
/// server runs each query as the owner of the view.
pub(super) async fn refill(admin: &Session) -> Result<Vec<(String, String)>> {
    const FILLED: &str = "SELECT oid, textsend(oid::regclass::text) FROM pg_class WHERE relkind = 'm' AND relispopulated ORDER BY oid";
    let doing = "refreshing the materialized views";
    admin.batch_execute("SET temp_file_limit = -1").await.map_err(sql(doing))?;
    let rows = admin.query(FILLED, &[]).await.map_err(sql(doing))?;
    let mut views: Vec<(u32, String, String)> = rows
        .iter()
        .map(|row| {
            Ok((row.cell(0)?, sanitize(&Name::new(row.cell(1)?).to_string()), String::new()))
        })
        .collect::<Result<_>>()?;
    for (view, ..) in &views {
        admin.batch_execute(&refresh(*view, "WITH NO DATA")).await.map_err(sql(doing))?;
    }
    loop {
        let before = views.len();
        let mut failed = vec![];
        for (view, name, _) in views {
            if let Err(e) = admin.batch_execute(&refresh(view, "")).await {
                let Some(refused) = e.as_db_error() else { return Err(sql(doing)(e)) };
                failed.push((view, name, refused.message().to_string()));
            }
        }
        if failed.len() == before {
            return Ok(failed.into_iter().map(|(_, name, why)| (name, why)).collect());
        }
        views = failed;
    }
}

/// Before version 17, functions in the view find unqualified names by the search path of the
/// session, so that is a client's.
fn refresh(view: u32, option: &str) -> String {
    format!(
        "DO $$ DECLARE statement text := format('REFRESH MATERIALIZED VIEW %s {option}', {view}::regclass); BEGIN
            SET LOCAL search_path = \"$user\", public; EXECUTE statement; END $$"
    )
}
