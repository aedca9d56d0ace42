//! Delegates backups and WAL archiving to PostgreSQL, and labels the backups with Keycloak's name
//! and version.

use super::{
    Keycloak, NAME,
    database::{POSTGRES, database},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Backups, Consistency, Held, Node},
    gate::Gate,
    progress::Progress,
    storage::{self, Entry, Source},
    wal_archive::{Keeper, Piece, Reach, ReplayGoal, WalArchive},
};
use mainstay_model::{
    Error, ErrorCode, Time,
    backup::{Check, Facts},
    text::count,
};
use mainstay_postgres::{as_owner, sql};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// In the tools of the facts: the version of the database.
const DATABASE: &str = "database";

struct Renamed(Box<dyn Source>, String);

impl Source for Renamed {
    fn next(&mut self) -> Option<Result<Entry>> {
        self.0.next()
    }

    fn finish(&mut self) -> Result<Facts> {
        let mut facts = Facts { engine: NAME.into(), ..self.0.finish()? };
        facts
            .tools
            .insert(DATABASE.into(), std::mem::replace(&mut facts.engine_version, self.1.clone()));
        Ok(facts)
    }

    fn expected_bytes(&self) -> Option<u64> {
        self.0.expected_bytes()
    }

    fn offer(&mut self, keeper: Arc<dyn storage::Keeper>) {
        self.0.offer(keeper);
    }
}

fn of_database(facts: &Facts) -> Facts {
    Facts {
        engine: "postgres".into(),
        engine_version: facts.tools.get(DATABASE).cloned().unwrap_or_default(),
        ..facts.clone()
    }
}

#[async_trait]
impl Backups for Keycloak {
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn Source>> {
        Ok(Box::new(Renamed(
            POSTGRES.capture(&database(node), progress).await?,
            node.installed.version.clone(),
        )))
    }

    async fn prepare(&self, node: &Node, facts: &Facts) -> Result<Vec<Check>> {
        let made = &facts.engine_version;
        let here = &node.installed.version;
        if made != here {
            let sentence = format!(
                "the backup needs exactly Keycloak {made}, but {} has {here}; restore it to a new cluster",
                node.plan.name
            );
            return Err(Error::conflict(ErrorCode::VersionMismatch, sentence));
        }
        POSTGRES.prepare(&database(node), &of_database(facts)).await
    }

    async fn check(&self, node: &Node, facts: &Facts) -> Result<Vec<Check>> {
        const COUNT: &str =
            "SELECT (SELECT count(*) FROM realm), (SELECT count(*) FROM user_entity)";
        let mut checks = POSTGRES.check(&database(node), &of_database(facts)).await?;
        let row = as_owner(&database(node))
            .await?
            .query_one(COUNT, &[])
            .await
            .map_err(sql("counting realms and users"))?;
        let realms: i64 = row.try_get(0).map_err(sql("counting realms"))?;
        let users: i64 = row.try_get(1).map_err(sql("counting users"))?;
        checks.push(Check::new(
            "realms",
            realms > 0,
            format!("{} with {}", count(realms, "realm"), count(users, "user")),
        ));
        Ok(checks)
    }

    async fn prove(&self, node: &Node, facts: &Facts) -> Result<Vec<Check>> {
        POSTGRES.prove(&database(node), &of_database(facts)).await
    }

    fn is_alarm(&self, line: &str) -> bool {
        POSTGRES.is_alarm(line)
    }

    async fn settle(&self, node: &Node) -> Result<()> {
        POSTGRES.settle(&database(node)).await
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        POSTGRES.restored_path(captured)
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        let (server, postgres) = version.split_once(".pg").unwrap_or((version, ""));
        let last = format!(
            "# Set a password for the role keycloak, then start exactly Keycloak {server} with the database keycloak."
        );
        POSTGRES.manual_steps(postgres).into_iter().chain([last]).collect()
    }
}

#[async_trait]
impl Consistency for Keycloak {
    fn waits_for_transactions(&self) -> bool {
        POSTGRES.waits_for_transactions()
    }

    async fn hold(&self, node: &Node, at_most: Duration) -> Result<Box<dyn Held>> {
        POSTGRES.hold(&database(node), at_most).await
    }

    async fn capture_at(
        &self,
        node: &Node,
        gate: Arc<dyn Gate>,
        progress: &Progress,
    ) -> Result<Box<dyn Source>> {
        Ok(Box::new(Renamed(
            POSTGRES.capture_at(&database(node), gate, progress).await?,
            node.installed.version.clone(),
        )))
    }
}

#[async_trait]
impl WalArchive for Keycloak {
    async fn keep(&self, node: &Node, spool: &Path, fresh: bool) -> Result<Option<Keeper>> {
        POSTGRES.keep(&database(node), spool, fresh).await
    }

    async fn reach(&self, node: &Node, spool: &Path) -> Result<Reach> {
        POSTGRES.reach(&database(node), spool).await
    }

    fn pieces(&self, spool: &Path, from: u64, to: u64) -> Result<Vec<Piece>> {
        POSTGRES.pieces(spool, from, to)
    }

    async fn retain(&self, node: &Node, from: u64) -> Result<()> {
        POSTGRES.retain(&database(node), from).await
    }

    async fn resume(
        &self,
        node: &Node,
        spool: &Path,
        after: &mainstay_drivers::wal_archive::Archived,
    ) -> Result<Option<String>> {
        POSTGRES.resume(&database(node), spool, after).await
    }

    async fn release(&self, node: &Node) -> Result<()> {
        POSTGRES.release(&database(node)).await
    }

    async fn replay(&self, node: &Node, fetched: &Path, until: Time) -> Result<()> {
        POSTGRES.replay(&database(node), fetched, until).await
    }

    async fn replayed(&self, node: &Node, goal: ReplayGoal) -> Result<Check> {
        POSTGRES.replayed(&database(node), goal).await
    }
}
