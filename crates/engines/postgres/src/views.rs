//! Refills the materialized views of a database.

use crate::{
    cells::Cells,
    connect::{Session, server_message, sql},
    names::Name,
    renaming,
};
use mainstay_drivers::Result;
use mainstay_model::error::sanitize;

/// Refreshes all populated views. Returns those that failed and are empty now, each with the
/// reason. All views are emptied first, so that none is filled from the old rows of another,
/// however it reads them. The server runs each query as the owner of the view.
pub(super) async fn refill(admin: &Session) -> Result<Vec<(String, String)>> {
    const POPULATED: &str = "SELECT oid, textsend(oid::regclass::text) FROM pg_class WHERE relkind = 'm' AND relispopulated ORDER BY oid";
    let action = "refreshing the materialized views";
    admin.batch_execute("SET temp_file_limit = -1").await.map_err(sql(action))?;
    let rows = admin.query(POPULATED, &[]).await.map_err(sql(action))?;
    let mut views: Vec<(u32, String, String)> = rows
        .iter()
        .map(|row| {
            Ok((row.cell(0)?, sanitize(&Name::new(row.cell(1)?).to_string()), String::new()))
        })
        .collect::<Result<_>>()?;
    for (view, ..) in &views {
        admin
            .batch_execute(&refresh_statement(*view, "WITH NO DATA"))
            .await
            .map_err(sql(action))?;
    }
    // A view that reads another view fails while that one is still empty. So the failed views are
    // tried again, until a round fills none.
    loop {
        let before = views.len();
        let mut failed = vec![];
        for (view, name, _) in views {
            if let Err(e) = admin.batch_execute(&refresh_statement(view, "")).await {
                let Some(db_error) = e.as_db_error() else { return Err(sql(action)(e)) };
                failed.push((view, name, server_message(db_error)));
            }
        }
        if failed.len() == before {
            return Ok(failed.into_iter().map(|(_, name, reason)| (name, reason)).collect());
        }
        views = failed;
    }
}

/// Returns the statement that refreshes a view. It uses a client's search path: before version 17,
/// functions in the view resolve unqualified names with that of the session.
fn refresh_statement(view: u32, option: &str) -> String {
    let owner = format!("SELECT relowner FROM pg_class WHERE oid = {view}");
    let use_path = renaming::use_search_path_statement(&owner, true);
    format!(
        "DO $$ DECLARE statement text := format('REFRESH MATERIALIZED VIEW %s {option}', {view}::regclass); ignored text; BEGIN
            {use_path} INTO ignored; EXECUTE statement; END $$"
    )
}
