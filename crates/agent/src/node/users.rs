//! Database users, databases and replication slots.

use crate::{
    agent::{Act, Agent},
    node::{heartbeat::going_on, lifecycle::Entry},
};
use mainstay_drivers::{
    engine::NodePlan,
    users::{Databases, Slots, Users},
};
use mainstay_model::{
    Error, ErrorCode, Result,
    db_user::{Database, ReplicationSlot},
};
use mainstay_rpc::verbs::{
    ApplyUser, CheckDatabase, CheckUser, CheckUserChange, CheckUserRemoval, DisconnectUser, Done,
    EnforceUser, KeepSlots, ListDatabases, ListSlots, NameSecondLogin, RemoveSlot, SetDatabase,
    SyncedSlots, UpdateReplicationRights,
};

impl Agent {
    fn users(&self, plan: &NodePlan) -> Result<&dyn Users> {
        self.ability(plan, "additional users", |abilities| abilities.users)
    }

    fn databases(&self, plan: &NodePlan) -> Result<&dyn Databases> {
        self.ability(plan, "creating and deleting databases", |abilities| abilities.databases)
    }

    fn slots(&self, plan: &NodePlan) -> Result<&dyn Slots> {
        self.ability(plan, "replication slots", |abilities| abilities.slots)
    }

    pub(crate) async fn check_user(
        &self,
        CheckUser { plan, user }: CheckUser,
        _: &Act,
    ) -> Result<Done> {
        self.users(&plan)?
            .check_new(&self.running_node(&plan).await?, &user)
            .await
            .map(|()| Done {})
    }

    pub(crate) async fn check_user_change(
        &self,
        CheckUserChange { plan, before, after }: CheckUserChange,
        _: &Act,
    ) -> Result<Vec<String>> {
        self.users(&plan)?.check_change(&self.running_node(&plan).await?, &before, &after).await
    }

    pub(crate) async fn name_second_login(
        &self,
        NameSecondLogin { plan, name }: NameSecondLogin,
        _: &Act,
    ) -> Result<Option<String>> {
        self.users(&plan)?.second_login(&self.running_node(&plan).await?, &name).await
    }

    pub(crate) async fn check_user_removal(
        &self,
        CheckUserRemoval { plan, name }: CheckUserRemoval,
        _: &Act,
    ) -> Result<Vec<String>> {
        self.users(&plan)?.check_removal(&self.running_node(&plan).await?, &name).await
    }

    pub(crate) async fn apply_user(
        &self,
        ApplyUser { plan, name }: ApplyUser,
        act: &Act,
    ) -> Result<Done> {
        let _held = self.enter(&plan, act, Entry::Known).await?;
        self.users(&plan)?.apply(&self.complete(&plan).await?, &name).await.map(|()| Done {})
    }

    pub(crate) async fn enforce_user(
        &self,
        EnforceUser { plan, name }: EnforceUser,
        act: &Act,
    ) -> Result<Done> {
        let _held = self.enter(&plan, act, Entry::Known).await?;
        self.users(&plan)?.enforce(&self.complete(&plan).await?, &name).await.map(|()| Done {})
    }

    pub(crate) async fn disconnect_user(
        &self,
        DisconnectUser { plan, name }: DisconnectUser,
        act: &Act,
    ) -> Result<Done> {
        let _held = self.enter(&plan, act, Entry::Known).await?;
        self.users(&plan)?.disconnect(&self.complete(&plan).await?, &name).await.map(|()| Done {})
    }

    /// The lock keeps the node from becoming a replica meanwhile.
    pub(crate) async fn update_replication_rights(
        &self,
        verb: UpdateReplicationRights,
        act: &Act,
    ) -> Result<Done> {
        let plan = &verb.plan;
        let _held = self.locks.hold(plan.id.as_str(), &act.progress).await?;
        let node = self.running_node(plan).await?;
        let users = self.users(plan)?;
        for account in plan.accounts.users.iter().filter(|account| account.user.replicates()) {
            let update = users.update_replication_rights(&node, &account.user.name);
            let late = |_| {
                Error::unavailable(
                    ErrorCode::TimedOut,
                    format!("{} did not change the rights of a user in time", plan.name),
                )
            };
            tokio::time::timeout(std::time::Duration::from_secs(10), update)
                .await
                .map_err(late)??;
        }
        Ok(Done {})
    }

    pub(crate) async fn list_databases(
        &self,
        ListDatabases { plan }: ListDatabases,
        _: &Act,
    ) -> Result<Vec<Database>> {
        self.databases(&plan)?.list(&self.running_node(&plan).await?).await
    }

    pub(crate) async fn check_database(
        &self,
        CheckDatabase { plan, name }: CheckDatabase,
        _: &Act,
    ) -> Result<Done> {
        self.databases(&plan)?.check_name(&name).map(|()| Done {})
    }

    pub(crate) async fn set_database(
        &self,
        SetDatabase { plan, name, wanted }: SetDatabase,
        act: &Act,
    ) -> Result<Done> {
        let _held = self.enter(&plan, act, Entry::Known).await?;
        let node = self.complete(&plan).await?;
        let databases = self.databases(&plan)?;
        match wanted {
            true => databases.create(&node, &name).await?,
            false => {
                going_on(&act.progress, "deleting the database", databases.remove(&node, &name))
                    .await?
            }
        }
        Ok(Done {})
    }

    pub(crate) async fn list_slots(
        &self,
        ListSlots { plan }: ListSlots,
        _: &Act,
    ) -> Result<Vec<ReplicationSlot>> {
        self.slots(&plan)?.list(&self.running_node(&plan).await?).await
    }

    /// Not while the node is changed: it may be on its way to being a replica.
    pub(crate) async fn keep_slots(
        &self,
        KeepSlots { plan }: KeepSlots,
        act: &Act,
    ) -> Result<Vec<ReplicationSlot>> {
        let _held = self.locks.hold(plan.id.as_str(), &act.progress).await?;
        let node = self.running_node(&plan).await?;
        let slots = self.slots(&plan)?;
        let kept =
            tokio::time::timeout(std::time::Duration::from_secs(10), slots.keep(&node)).await;
        if let Ok(Err(e)) = kept {
            tracing::warn!(
                "the replication slots of {} are not set up for a promotion yet: {e}",
                plan.name
            );
        }
        slots.list(&node).await
    }

    pub(crate) async fn synced_slots(
        &self,
        SyncedSlots { plan }: SyncedSlots,
        _: &Act,
    ) -> Result<Vec<String>> {
        self.slots(&plan)?.synced(&self.running_node(&plan).await?).await
    }

    pub(crate) async fn remove_slot(
        &self,
        RemoveSlot { plan, name }: RemoveSlot,
        _: &Act,
    ) -> Result<Done> {
        self.slots(&plan)?.remove(&self.running_node(&plan).await?, &name).await.map(|()| Done {})
    }
}
