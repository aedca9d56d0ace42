//! Removes the row of a host.

use crate::{
    App,
    services::{hosts::tunnels, nodes::leaders, people::administrator_tokens, storages::local},
};
use mainstay_model::{Error, ErrorCode, Result, fleet::Host, node::Node};
use mainstay_store as store;

/// No certificate of a host lasts longer, so a removed host's key is refused only for this long.
const CERTIFICATE_DAYS: i64 = 91;

/// Removes the host's row. Fails if the host has nodes, unless `may_have_nodes`. Those become nodes
/// without data on `replacement`, or else on the first host. The storage `local` moves to the first
/// host too, if this host has it.
pub(crate) async fn forget(
    app: &App,
    host: &Host,
    may_have_nodes: bool,
    replacement: Option<&Host>,
) -> Result<()> {
    // The host must stop watching the first host, or it would keep the logins of notification
    // channels and report the first host as unreachable. It may be down, so a failure is ignored.
    let _ = app
        .agent
        .on(Some(&host.id))
        .call(&mainstay_rpc::verbs::SetFirstHostWatch { watch: None })
        .await;
    if host.standby {
        // A standby that misses this call cannot take over either, as it has no row.
        let _ = app
            .agent
            .on(Some(&host.id))
            .call(&mainstay_rpc::verbs::SetStandby { standby: None })
            .await;
    }
    let mut tx = app.store.begin_write().await?;
    let mut hostless = vec![];
    for node in store::nodes::all(&mut tx)
        .await?
        .into_iter()
        .filter(|node| node.host == host.id_unless_first())
    {
        let is_deleted = store::clusters::get(&mut tx, &node.cluster).await?.deleted_at.is_some();
        if !may_have_nodes && !is_deleted {
            return Err(Error::conflict(
                ErrorCode::HostInUse,
                format!("{} was just placed on host {}", node.name, host.name),
            ));
        }
        if replacement.is_none() && !is_deleted {
            hostless.push(node.id.clone());
        }
        store::nodes::update(
            &mut tx,
            &Node { host: replacement.and_then(Host::id_unless_first), ..node },
        )
        .await?;
    }
    // The nodes in `hostless` are on the first host only in their rows: each is placed on a host
    // before it gets data again. The key is recorded as removed, so that etcd refuses the host's
    // certificate.
    let record_removal = |stored: &mut leaders::StoredFailover| {
        stored.hostless_nodes.extend(hostless);
        stored.removed.retain(|_, until| *until > app.now());
        stored.removed.extend(
            host.member
                .iter()
                .map(|member| (member.public_key.clone(), app.now().plus_days(CERTIFICATE_DAYS))),
        );
    };
    leaders::change_in(&mut tx, record_removal).await?;
    let has_storages = local::host(app, &mut tx).await?.as_ref() == Some(&host.id);
    if has_storages {
        local::move_here(app, &mut tx, &host.name).await?;
    }
    administrator_tokens::revoke(&mut tx, &host.id, app.now()).await?;
    store::hosts::delete(&mut tx, &host.id).await?;
    store::commit(tx).await?;
    if has_storages {
        local::note_moved(app);
    }
    app.agent.remove_host(&host.id);
    tunnels::update(app).await.map(drop)
}
