//! Manages database users, databases and replication slots. Each verb passes its work on to the
//! engine. Accounts are all logins in a node's plan, including those of Mainstay and of replicas.

use crate::{
    agent::{Agent, CallContext},
    node::{
        heartbeat::{cancellable_with_heartbeat, with_heartbeat},
        lifecycle::IfUnknown,
    },
};
use mainstay_drivers::{
    engine::NodePlan,
    users::{DatabaseManager, SlotManager, UserManager},
};
use mainstay_model::{
    Error, ErrorCode, Result,
    db_user::{Database, DbUser, ReplicationSlot},
};
use mainstay_rpc::verbs::{
    ApplyUser, CheckDatabase, CheckUser, CheckUserChange, CheckUserRemoval, DisconnectUser, Done,
    DropReplicationSlot, EnableSlotFailover, EnforceUser, EnsureAccounts, FingerprintDatabase,
    ListDatabases, ListReplicationSlots, ListSyncedSlots, NameSecondLogin, RefuseClients,
    SetDatabase, UpdateReplicationRights,
};

impl Agent {
    fn users(&self, plan: &NodePlan) -> Result<&dyn UserManager> {
        self.capability(plan, "additional users", |capabilities| capabilities.users)
    }

    /// Fails if the user is to read a binary log, and the engine has none.
    fn require_binary_log(&self, plan: &NodePlan, user: &DbUser) -> Result<()> {
        if !user.binary_log || self.users(plan)?.has_binary_log() {
            return Ok(());
        }
        let title = self.engine(&plan.engine)?.info().title;
        Err(Error::invalid("binary_log", format!("{title} has no binary log")))
    }

    fn databases(&self, plan: &NodePlan) -> Result<&dyn DatabaseManager> {
        self.capability(plan, "creating and deleting databases", |capabilities| {
            capabilities.databases
        })
    }

    fn slots(&self, plan: &NodePlan) -> Result<&dyn SlotManager> {
        self.capability(plan, "replication slots", |capabilities| capabilities.slots)
    }

    pub(crate) async fn ensure_accounts(
        &self,
        verb: EnsureAccounts,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = self.initialised_node(&verb.plan).await?;
        if let Some(accounts) = self.engine(&verb.plan.engine)?.capabilities().accounts {
            accounts.ensure(&node).await?;
        }
        Ok(Done {})
    }

    /// Closes the node's own port to clients, until [`Agent::ensure_accounts`] is called.
    pub(crate) async fn refuse_clients(
        &self,
        verb: RefuseClients,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = self.initialised_node(&verb.plan).await?;
        if let Some(accounts) = self.engine(&verb.plan.engine)?.capabilities().accounts {
            accounts.refuse_clients(&node).await?;
        }
        Ok(Done {})
    }

    pub(crate) async fn check_user(
        &self,
        CheckUser { plan, user }: CheckUser,
        _: &CallContext,
    ) -> Result<Done> {
        self.require_binary_log(&plan, &user)?;
        self.users(&plan)?.check_new(&self.running_node(&plan).await?, &user).await?;
        Ok(Done {})
    }

    /// Fails unless the user can be changed in place. Returns the side effects.
    pub(crate) async fn check_user_change(
        &self,
        CheckUserChange { plan, before, after }: CheckUserChange,
        _: &CallContext,
    ) -> Result<Vec<String>> {
        self.require_binary_log(&plan, &after)?;
        self.users(&plan)?.check_change(&self.running_node(&plan).await?, &before, &after).await
    }

    /// Returns the name of the login that the user needs for a second password, or `None` if one
    /// login can have both.
    pub(crate) async fn name_second_login(
        &self,
        NameSecondLogin { plan, name }: NameSecondLogin,
        _: &CallContext,
    ) -> Result<Option<String>> {
        self.users(&plan)?.second_login(&self.running_node(&plan).await?, &name).await
    }

    /// Fails if deleting the user would break something. Returns the side effects.
    pub(crate) async fn check_user_removal(
        &self,
        CheckUserRemoval { plan, name }: CheckUserRemoval,
        _: &CallContext,
    ) -> Result<Vec<String>> {
        self.users(&plan)?.check_removal(&self.running_node(&plan).await?, &name).await
    }

    /// Creates, changes or deletes the user on the primary, so that it matches the plan.
    pub(crate) async fn apply_user(
        &self,
        ApplyUser { plan, name }: ApplyUser,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&plan, context, IfUnknown::Refuse).await?;
        self.users(&plan)?.apply(&self.initialised_node(&plan).await?, &name).await?;
        Ok(Done {})
    }

    /// Applies the part of a user that is not replicated, such as access rules, to this node.
    pub(crate) async fn enforce_user(
        &self,
        EnforceUser { plan, name }: EnforceUser,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&plan, context, IfUnknown::Refuse).await?;
        self.users(&plan)?.enforce(&self.initialised_node(&plan).await?, &name).await?;
        Ok(Done {})
    }

    pub(crate) async fn disconnect_user(
        &self,
        DisconnectUser { plan, name }: DisconnectUser,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&plan, context, IfUnknown::Refuse).await?;
        self.users(&plan)?.disconnect(&self.initialised_node(&plan).await?, &name).await?;
        Ok(Done {})
    }

    /// Grants replication users the rights that earlier versions did not grant. The lock keeps the
    /// node from becoming a replica meanwhile.
    pub(crate) async fn update_replication_rights(
        &self,
        verb: UpdateReplicationRights,
        context: &CallContext,
    ) -> Result<Done> {
        let plan = &verb.plan;
        let _lock = self.locks.acquire(plan.id.as_str(), &context.progress).await?;
        let node = self.running_node(plan).await?;
        let users = self.users(plan)?;
        for account in
            plan.accounts.users.iter().filter(|account| account.user.is_replication_user())
        {
            let update = users.update_replication_rights(&node, &account.user.name);
            let timed_out = |_| {
                Error::unavailable(
                    ErrorCode::TimedOut,
                    format!("{} did not change the rights of a user in time", plan.name),
                )
            };
            tokio::time::timeout(std::time::Duration::from_secs(10), update)
                .await
                .map_err(timed_out)??;
        }
        Ok(Done {})
    }

    pub(crate) async fn list_databases(
        &self,
        ListDatabases { plan }: ListDatabases,
        _: &CallContext,
    ) -> Result<Vec<Database>> {
        self.databases(&plan)?.list(&self.running_node(&plan).await?).await
    }

    pub(crate) async fn check_database(
        &self,
        CheckDatabase { plan, name }: CheckDatabase,
        _: &CallContext,
    ) -> Result<Done> {
        self.databases(&plan)?.check_name(&name).map(|()| Done {})
    }

    pub(crate) async fn fingerprint_database(
        &self,
        FingerprintDatabase { plan, name }: FingerprintDatabase,
        context: &CallContext,
    ) -> Result<Option<String>> {
        let node = self.running_node(&plan).await?;
        let read = self.databases(&plan)?.fingerprint(&node, &name);
        cancellable_with_heartbeat(&context.progress, "looking for writes", read).await
    }

    /// Creates the database if `wanted`, and otherwise deletes it.
    pub(crate) async fn set_database(
        &self,
        SetDatabase { plan, name, wanted }: SetDatabase,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&plan, context, IfUnknown::Refuse).await?;
        let node = self.initialised_node(&plan).await?;
        let databases = self.databases(&plan)?;
        match wanted {
            true => databases.create(&node, &name).await?,
            false => {
                with_heartbeat(
                    &context.progress,
                    "deleting the database",
                    databases.remove(&node, &name),
                )
                .await?
            }
        }
        Ok(Done {})
    }

    pub(crate) async fn list_replication_slots(
        &self,
        ListReplicationSlots { plan }: ListReplicationSlots,
        _: &CallContext,
    ) -> Result<Vec<ReplicationSlot>> {
        self.slots(&plan)?.list(&self.running_node(&plan).await?).await
    }

    /// Marks the primary's slots so that they survive a promotion, and lists them, even if the
    /// marking fails or times out. The lock keeps the node from becoming a replica meanwhile.
    pub(crate) async fn enable_slot_failover(
        &self,
        EnableSlotFailover { plan }: EnableSlotFailover,
        context: &CallContext,
    ) -> Result<Vec<ReplicationSlot>> {
        let _lock = self.locks.acquire(plan.id.as_str(), &context.progress).await?;
        let node = self.running_node(&plan).await?;
        let slots = self.slots(&plan)?;
        let enabled =
            tokio::time::timeout(std::time::Duration::from_secs(10), slots.enable_failover(&node))
                .await;
        if let Ok(Err(e)) = enabled {
            tracing::warn!(
                "the replication slots of {} are not set up for a promotion yet: {e}",
                plan.name
            );
        }
        slots.list(&node).await
    }

    /// Lists the slots that this replica has synced from its primary.
    pub(crate) async fn list_synced_slots(
        &self,
        ListSyncedSlots { plan }: ListSyncedSlots,
        _: &CallContext,
    ) -> Result<Vec<String>> {
        self.slots(&plan)?.list_synced(&self.running_node(&plan).await?).await
    }

    pub(crate) async fn drop_replication_slot(
        &self,
        DropReplicationSlot { plan, name }: DropReplicationSlot,
        _: &CallContext,
    ) -> Result<Done> {
        self.slots(&plan)?.remove(&self.running_node(&plan).await?, &name).await?;
        Ok(Done {})
    }
}
