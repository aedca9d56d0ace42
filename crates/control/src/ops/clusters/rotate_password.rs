//! Change the password of the cluster's user. Open sessions stay open.

use crate::{
    App,
    app::{self, call_agent},
    services::clusters::topology,
};
use mainstay_model::{ClusterId, Error, Result, Secret, credentials::Accounts, output};
use mainstay_operations::{LockMode, Operation, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::EnsureAccounts;
use mainstay_store as store;
use serde::{Deserialize, Serialize};

/// The state has no passwords, as the journal must not contain secrets. The previous one is
/// encrypted in the store.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
}

// From the first step on, the stored password differs from the nodes'. If the operation is left
// unfinished, the next start of the cluster applies it.
steps! {
    Draw = db("draw", "Generate a new password", undo).disrupts(),
    Apply = effect("apply", "Set it on every node", undo).disrupts(),
    ForgetOld = db("forget_old", "Delete the old password", no_undo("last step")),
}

pub struct Rotate;

/// The kind of secret that holds the previous password, for an undo. The last step overwrites it
/// with an empty one.
const BEFORE: &str = "user_password_before";

impl Operation for Rotate {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "rotate_credentials";
    const WORDING: Wording =
        Wording::new("Rotate credentials", "could not change the password of {}")
            .progress("Rotating the credentials of {}", "Rotated the credentials of {}");
    const LOCK: LockMode = LockMode::ExclusiveWithShared;
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        crate::services::clusters::preconditions::require_all_hosts(app, &state.cluster).await
    }

    async fn effect(
        &self,
        Effect::Apply: Effect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        let topology = topology::load(&cx.app, &state.cluster).await?;
        apply(cx, state, topology.accounts.clone()).await?;
        // A failure of the connection pooler does not fail the step: it is shown with the cluster,
        // and the pooler gets the password later.
        let _ = crate::services::clusters::pooling::ensure_running(&cx.app, &topology).await;
        Ok(())
    }

    async fn db(
        &self,
        step: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        let sealer = cx.app.store.sealer();
        match step {
            Db::Draw => {
                let mut accounts = store::accounts::get(tx, sealer, &state.cluster).await?;
                store::secrets::put(
                    tx,
                    sealer,
                    state.cluster.as_str(),
                    BEFORE,
                    &accounts.user.password,
                )
                .await?;
                accounts.user.password = app::new_password();
                store::accounts::put(tx, sealer, &state.cluster, &accounts).await
            }
            Db::ForgetOld => {
                store::secrets::put(tx, sealer, state.cluster.as_str(), BEFORE, &Secret::new(""))
                    .await
            }
        }
    }

    async fn undo(
        &self,
        UndoEffect::Apply: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        let mut conn = cx.app.store.read().await?;
        let accounts = previous_accounts(cx, &mut conn, state).await?;
        drop(conn);
        apply(cx, state, accounts).await
    }

    async fn undo_db(
        &self,
        UndoDb::Draw: UndoDb,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        let accounts = previous_accounts(cx, tx, state).await?;
        store::accounts::put(tx, cx.app.store.sealer(), &state.cluster, &accounts).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ClusterOutput { cluster: state.cluster.clone() }
    }
}

/// Returns the stored accounts with the password from before this operation.
async fn previous_accounts(cx: &StepContext<App>, tx: &mut Tx, state: &State) -> Result<Accounts> {
    let sealer = cx.app.store.sealer();
    let mut accounts = store::accounts::get(tx, sealer, &state.cluster).await?;
    let password = store::secrets::get(tx, sealer, state.cluster.as_str(), BEFORE).await?;
    accounts.user.password =
        password.ok_or_else(|| Error::internal("the old password is missing"))?;
    Ok(accounts)
}

async fn apply(cx: &StepContext<App>, state: &State, accounts: Accounts) -> Result<()> {
    let mut topology = topology::load(&cx.app, &state.cluster).await?;
    topology.accounts = accounts;
    for node in topology.primary_first() {
        call_agent(cx, EnsureAccounts { plan: topology.plan(node)? }).await?;
    }
    Ok(())
}
