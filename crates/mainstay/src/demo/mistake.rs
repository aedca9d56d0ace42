//! The demo's wrong `UPDATE`, and its undo after further orders.

use super::data::Sql;
use mainstay_api_types::{EffectKind, UndoChange, routes};
use mainstay_cli::{
    exit::{Exit, Failure, Outcome},
    output::{seconds, write},
    session::Session,
};
use mainstay_model::{Time, change::count};
use std::time::{Duration, Instant};

const NEW_ORDERS: u32 = 50;
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(120);

/// Makes the mistake and undoes it. The cluster ends with the data that it had. Returns a sentence
/// for the summary.
pub(super) async fn make_and_undo(session: &Session, cluster: &str, rows: u32) -> Outcome<String> {
    let sql = Sql::connect(&session.get(routes::show_credentials(cluster)).await?).await?;
    let before = sql.fingerprint().await?;
    wait_until_restorable(session, cluster, Time(0)).await?;
    write(&format!("\n{cluster}: running UPDATE orders SET cents = -1, without a WHERE"))?;
    sql.run("update orders set cents = -1").await?;
    write(&format!("{cluster}: taking {NEW_ORDERS} further orders; looking for the mistake"))?;
    let new_ids = format!("generate_series({rows} + 1, {rows} + {NEW_ORDERS})");
    sql.run(&format!("insert into orders select g, 'new', 100 from {new_ids} g")).await?;
    wait_until_restorable(session, cluster, jiff::Timestamp::now().into()).await?;
    let search = routes::list_changes(cluster).with_query(&[("table", "orders")]);
    let mut changes = session.get(search).await?.items;
    changes.retain(|change| change.effects.iter().any(|e| e.kind == EffectKind::Updated));
    let failed = |reason: &str| Failure::new(Exit::Integrity, reason);
    let change = changes.first().ok_or_else(|| failed("the wrong UPDATE is not listed"))?;
    write(&format!("{cluster}: `mainstay change list` shows {}: {}", change.id, change.summary))?;
    let started = Instant::now();
    let undo = routes::undo_change(&change.id, &UndoChange::default());
    let result = session.perform_for_result(undo).await?;
    let duration = seconds(started.elapsed().as_secs_f64());
    let new_orders = sql.count(&format!("delete from orders where id > {rows}")).await?;
    if new_orders != u64::from(NEW_ORDERS) || sql.fingerprint().await? != before {
        return Err(failed("after the undo, the orders differ from those before the mistake"));
    }
    let reverted = count(result.tables.iter().map(|table| table.reverted).sum(), "row");
    Ok(format!(
        "A wrong UPDATE of {reverted} was undone in {duration}, and the {NEW_ORDERS} later orders were kept."
    ))
}

/// Waits until the cluster can be restored to `time`.
async fn wait_until_restorable(session: &Session, cluster: &str, time: Time) -> Outcome<()> {
    let deadline = Instant::now() + ARCHIVE_TIMEOUT;
    while session.get(routes::show_point_in_time(cluster)).await?.to < Some(time) {
        if Instant::now() > deadline {
            return Err(Failure::new(
                Exit::Failed,
                format!("the WAL of {cluster} is not archived"),
            ));
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}
