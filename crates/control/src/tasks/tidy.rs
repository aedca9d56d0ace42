//! Deletes the previous data of restores and upgrades after its retention.

use crate::App;
use mainstay_model::Result;
use mainstay_rpc::verbs::DropBeside;
use mainstay_store as store;

pub async fn all(app: &App) -> Result<()> {
    let due = {
        let mut conn = app.store.read().await?;
        store::restores::previous_due(&mut conn, app.now()).await?
    };
    for mut restore in due {
        if let (Some(node), Some(label)) = (restore.previous_node.clone(), restore.previous_label.clone()) {
            // This runs outside an operation and its lock. So clusters that are in use are skipped until the next run.
            if app.runner.holder(restore.target.as_str()).await?.is_some() {
                continue;
            }
            for node in restore.previous_voters.iter().cloned().chain([node]) {
                app.agent.perform("tidy", app.now().micros(), &DropBeside { node, label: label.clone() }, |_| {}).await?;
            }
        }
        (restore.previous_label, restore.previous_until) = (None, None);
        let mut tx = app.store.begin_write().await?;
        store::restores::update(&mut tx, &restore).await?;
        store::commit(tx).await?;
    }
    Ok(())
}

/// Also lets the next look at the host find packages that were upgraded.
pub async fn upgrades(app: &App) -> Result<()> {
    app.forget_description();
    let clusters = store::clusters::all_alive(&mut *app.store.read().await?).await?;
    for cluster in clusters {
        let Some(old) = cluster.setup.previous_version.filter(|old| old.until <= app.now()) else { continue };
        if app.runner.holder(cluster.id.as_str()).await?.is_some() {
            continue;
        }
        let verb = DropBeside { node: old.node.clone(), label: old.label.clone() };
        app.agent.perform("tidy", app.now().micros(), &verb, |_| {}).await?;
        let mut tx = app.store.begin_write().await?;
        let mut row = store::clusters::get(&mut tx, &cluster.id).await?;
        row.setup.previous_version = row.setup.previous_version.filter(|now| *now != old);
        store::clusters::update(&mut tx, &row).await?;
        store::commit(tx).await?;
    }
    Ok(())
}
