//! Tests the migration of a database to another cluster: while it is written to, with its writes
//! stopped, and as a dump.

use crate::conformance::{
    fixture::*,
    load::Load,
    profiles::{Dump, MigrationSetup},
};
use mainstay_drivers::{
    engine::Node,
    migration::{Migrator, SourceDatabase},
    progress::Progress,
    runtime::ToolCommand,
};
use mainstay_model::{
    ErrorKind, Secret,
    migration::{SourceTls, describe_blockers},
};
use std::time::Duration;

const NAME: &str = "mainstay_test";

/// The source and target cluster that all steps of the test share.
struct Scenario<'a> {
    fixture: &'a Fixture,
    migration_setup: &'a MigrationSetup,
    migration: &'a dyn Migrator,
    old: Node,
    new: Node,
    source: SourceDatabase,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_moves_with_every_acknowledged_write() {
    on_newest(async |fixture| {
        let (Some(migration_setup), Some(migration)) =
            (&fixture.profile.migration_setup, fixture.engine.capabilities().migration)
        else {
            return;
        };
        let old = fixture.primary("old").await;
        let new = fixture.primary("new").await;
        let source = SourceDatabase {
            host: old.plan.address.to_string(),
            address: old.plan.address,
            port: old.plan.port,
            database: old.plan.accounts.user.database.clone().unwrap_or_default(),
            user: "mover".into(),
            password: Secret::new("mover's#1"),
            tls: SourceTls::Off,
            ca: None,
            max_retained: None,
            options: Default::default(),
        };
        let scenario = Scenario { fixture, migration_setup, migration, old, new, source };
        scenario.test_preflight().await;
        scenario.test_live_migration().await;
        scenario.test_one_time_copy().await;
        scenario.test_dump_load().await;
        scenario.test_unfollowed_statement().await;
    })
    .await;
}

impl Scenario<'_> {
    async fn run(&self, by_admin: bool, statements: &[&str]) {
        let mut session = if by_admin {
            self.fixture.admin(&self.old).await
        } else {
            self.fixture.client(&self.old).await
        };
        for statement in statements {
            session.run(statement).await.unwrap_or_else(|e| panic!("{statement}: {e}"));
        }
    }

    async fn blockers(&self, source: &SourceDatabase) -> Option<String> {
        describe_blockers(&self.migration.check(&self.new, Some(source)).await.unwrap().checks)
    }

    async fn assert_all_arrived(&self) {
        for (question, answer) in self.migration_setup.expected {
            let result = self
                .fixture
                .engine
                .capabilities()
                .assertion_queries
                .unwrap()
                .run_query(&self.new, question, Duration::from_secs(20))
                .await;
            assert_eq!(result.as_deref(), Ok(*answer), "{question}");
        }
        assert_eq!(self.fixture.numbers(&self.new).await, self.fixture.numbers(&self.old).await);
    }

    async fn test_preflight(&self) {
        self.run(true, self.migration_setup.user).await;
        self.run(false, self.migration_setup.before).await;
        let wrong = SourceDatabase { password: Secret::new("wrong"), ..self.source.clone() };
        assert!(self.blockers(&wrong).await.is_some_and(|text| text.contains("logging in")));
        let unproved = SourceDatabase { tls: SourceTls::Verify, ..self.source.clone() };
        assert!(
            self.blockers(&unproved)
                .await
                .is_some_and(|text| text.contains("--ca-file") || text.contains("--tls"))
        );
        assert!(
            self.blockers(&self.source).await.is_some_and(|text| text.contains("stop")),
            "it has too few rights"
        );
        self.run(true, self.migration_setup.rights).await;
        let preflight = self.migration.check(&self.new, Some(&self.source)).await.unwrap();
        assert!(describe_blockers(&preflight.checks).is_none(), "{preflight:?}");
        assert!(preflight.supports_live, "{preflight:?}");
    }

    async fn test_live_migration(&self) {
        let new = &self.new;
        let source = &self.source;
        let live = self.migration.live().unwrap();
        let load = Load::start(self.fixture, &self.old, 2).await;
        load.wait_for_writes(50).await;
        live.follow(new, source, NAME, None, &Progress::default()).await.unwrap();
        self.run(false, self.migration_setup.meanwhile).await;
        self.cancel_during_schema_change().await;
        // Cancel the work at different moments, as if Mainstay were killed.
        for milliseconds in [1, 40, 100, 200] {
            load.wait_for_writes(20).await;
            let _ = tokio::time::timeout(
                Duration::from_millis(milliseconds),
                live.lag(new, source, NAME),
            )
            .await;
        }
        // A cutover is abandoned.
        let verified = live.verify(new, source, NAME, &Progress::default()).await.unwrap();
        live.cut_over(new, source, NAME, &verified.mark).await.unwrap();
        self.migration.allow_writes(new, source, None).await.unwrap();
        load.wait_for_writes(50).await;
        live.lag(new, source, NAME).await.unwrap();
        let verified = live.verify(new, source, NAME, &Progress::default()).await.unwrap();
        load.wait_for_writes(20).await;
        let mark = live.cut_over(new, source, NAME, &verified.mark).await.unwrap();
        self.migration.compare(new, source, &mark, true).await.unwrap();
        live.detach(new, NAME).await.unwrap();
        live.clean_up_source(new, source, NAME, None).await.unwrap();
        assert!(load.finish().await.is_subset(&self.fixture.numbers(new).await));
        self.assert_all_arrived().await;
        assert!(
            self.fixture.client(&self.old).await.write(u32::MAX.into()).await.is_err(),
            "the source stays read-only"
        );
        self.fixture.client(new).await.write(u32::MAX.into()).await.unwrap();
        assert_eq!(
            expect_error(self.migration.compare(new, source, &mark, false).await, "one more").kind,
            ErrorKind::Integrity
        );
        assert!(self.blockers(source).await.is_some_and(|text| text.contains("new cluster")));
    }

    /// Cancels the migration during a change of a table's definition. The change waits for a reader
    /// until its client is gone, and then takes effect without being recorded.
    async fn cancel_during_schema_change(&self) {
        let Some(read) = self.migration_setup.reads_altered else { return };
        let mut reader = self.fixture.client(&self.new).await;
        reader.run("BEGIN").await.unwrap();
        reader.run(read).await.unwrap();
        let is_behind_the_change = async || {
            let mut other = self.fixture.client(&self.new).await;
            tokio::time::timeout(Duration::from_millis(300), other.run(read)).await.is_err()
        };
        tokio::select! {
            lag = self.migration.live().unwrap().lag(&self.new, &self.source, NAME) => panic!("the change did not wait: {lag:?}"),
            () = eventually("the change waits", is_behind_the_change) => {}
        }
        reader.run("COMMIT").await.unwrap();
        reader.run(read).await.unwrap();
    }

    async fn test_one_time_copy(&self) {
        let new = &self.new;
        let source = &self.source;
        let mark = self.migration.stop_writes(new, source).await.unwrap();
        self.migration.copy(new, source, &Progress::default()).await.unwrap();
        self.migration.compare(new, source, &mark, false).await.unwrap();
        self.assert_all_arrived().await;
        self.migration.allow_writes(new, source, None).await.unwrap();
        self.fixture.client(&self.old).await.write(u32::MAX.into()).await.unwrap();
        assert_eq!(
            expect_error(self.migration.compare(new, source, &mark, false).await, "written to")
                .code,
            "source_changed"
        );
    }

    async fn test_dump_load(&self) {
        let dump = self.dump().await;
        let file = self.fixture.dir.path().join("dump");
        std::fs::write(&file, &dump[..dump.len() - 30]).unwrap();
        assert!(
            expect_error(
                self.migration.load_dump(&self.new, &file, &Progress::default()).await,
                "cut off"
            )
            .message
            .contains("complete")
        );
        self.migration.clear_target(&self.new).await.unwrap();
        assert_eq!(
            describe_blockers(&self.migration.check(&self.new, None).await.unwrap().checks),
            None
        );
        std::fs::write(&file, dump).unwrap();
        self.migration.load_dump(&self.new, &file, &Progress::default()).await.unwrap();
        self.assert_all_arrived().await;
        assert_eq!(self.fixture.runtime.list().await.unwrap().len(), 2, "nothing else runs");
    }

    async fn test_unfollowed_statement(&self) {
        let live = self.migration.live().unwrap();
        let Some(statement) = self.migration_setup.unfollowed else { return };
        live.follow(&self.new, &self.source, NAME, None, &Progress::default()).await.unwrap();
        self.run(true, &[statement]).await;
        let ended = expect_error(live.lag(&self.new, &self.source, NAME).await, statement);
        assert!(!ended.is_transient(), "{ended:?}");
        assert!(ended.message.contains(statement), "{ended:?}");
    }

    async fn dump(&self) -> Vec<u8> {
        let old = &self.old;
        let source = &self.source;
        match self.migration_setup.dump {
            Dump::File(statement, name) => {
                self.run(true, &[statement]).await;
                std::fs::read(old.paths.data.join(name)).unwrap()
            }
            Dump::Tool(name) => {
                let at = [
                    format!("--host={}", source.host),
                    format!("--port={}", source.port),
                    source.database.clone(),
                ];
                let flags = [
                    "--no-defaults",
                    "-umover",
                    "-pmover's#1",
                    "--single-transaction",
                    "--no-tablespaces",
                    "--routines",
                    "--events",
                ];
                let exec = ToolCommand {
                    offline: false,
                    program: old.installed.bin_dir.join("../bin").join(name),
                    args: flags.map(String::from).into_iter().chain(at).collect(),
                    env: old.installed.env.clone(),
                    working_dir: "/".into(),
                    user: None,
                    stdin: vec![],
                    timeout: DEFAULT_TIMEOUT,
                    background: false,
                    sandbox: None,
                };
                let out = self.fixture.runtime.exec(exec).await.unwrap();
                assert_eq!(out.status, 0, "{}", out.stderr);
                out.stdout
            }
        }
    }
}
