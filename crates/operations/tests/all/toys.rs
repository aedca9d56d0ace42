//! Toy operations over a toy world, which can be told what goes wrong.

use mainstay_model::{Error, ErrorCode, Result};
use mainstay_operations::{
    Operation, OperationOutcome, OperationRegistry, Step, StepContext, StepTable, Tx, Undo, Wording,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, HashMap},
    sync::Mutex,
};

/// What a step does besides its work.
#[derive(Clone)]
pub enum Act {
    Fail(Error),
    /// Fails so often, then works.
    FailTimes(usize, Error),
    Panic,
    Hang,
    /// Says something every few milliseconds, so often.
    Talk(usize),
    UntilCancelled,
    LockAlone,
}

#[derive(Default)]
pub struct World {
    /// Things made outside, and how often.
    pub things: Mutex<BTreeMap<String, i64>>,
    log: Mutex<Vec<String>>,
    acts: Mutex<HashMap<String, Act>>,
    pub generations: Mutex<Vec<i64>>,
}

impl World {
    /// `step` or `undo step`.
    pub fn when(&self, step: &str, act: Act) {
        self.acts.lock().unwrap().insert(step.into(), act);
    }
    pub fn calm(&self) {
        self.acts.lock().unwrap().clear();
    }
    pub fn log(&self) -> Vec<String> {
        self.log.lock().unwrap().clone()
    }
    pub fn saw(&self, what: &str) -> bool {
        self.log().iter().any(|l| l == what)
    }
    pub fn times(&self, what: &str) -> usize {
        self.log().iter().filter(|l| *l == what).count()
    }
    pub fn things(&self) -> Vec<String> {
        self.things.lock().unwrap().iter().map(|(k, n)| format!("{k}×{n}")).collect()
    }
    fn note(&self, what: String) -> usize {
        let mut log = self.log.lock().unwrap();
        log.push(what.clone());
        log.iter().filter(|l| **l == what).count()
    }

    async fn act(&self, step: &str, undo: bool, cx: &StepContext<World>) -> Result<()> {
        let name = format!("{}{step}", if undo { "undo " } else { "" });
        let times = self.note(name.clone());
        self.generations.lock().unwrap().push(cx.generation);
        let act = self.acts.lock().unwrap().get(&name).cloned();
        match act {
            None => Ok(()),
            Some(Act::Fail(e)) => Err(e),
            Some(Act::FailTimes(n, e)) => (times > n).then_some(()).ok_or(e),
            Some(Act::Panic) => panic!("toy {name}"),
            Some(Act::Hang) => std::future::pending().await,
            Some(Act::LockAlone) => cx.lock_exclusive().await,
            Some(Act::UntilCancelled) => {
                cx.cancelled().await;
                Err(Error::conflict(ErrorCode::Cancelled, "was cancelled"))
            }
            Some(Act::Talk(n)) => {
                for i in 0..n {
                    cx.progress(Some(i as f64 / n as f64), &format!("part {i}"));
                    tokio::time::sleep(std::time::Duration::from_millis(5)).await;
                }
                Ok(())
            }
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    name: String,
    #[serde(default)]
    tuned: bool,
}

pub fn state(name: &str) -> serde_json::Value {
    serde_json::json!({ "name": name })
}

/// What is wrong with a toy; the loops must find out.
pub const SOUND: u8 = 0;
pub const FORGETFUL_UNDO: u8 = 1;
pub const COUNTING_EFFECT: u8 = 2;
pub const FRAGILE_UNDO: u8 = 3;

fn name(step: impl std::fmt::Debug) -> String {
    format!("{step:?}").to_lowercase()
}

pub mod build {
    mainstay_operations::steps! {
        Choose = db("choose", "Chooses a name", undo),
        Make = effect("make", "Makes the thing", undo),
        Tune = effect("tune", "Tunes the thing", undo),
        Switch = effect("switch", "Switches to the thing", undo),
        Record = db("record", "Records the thing", undo),
    }
}

const BUILD_WITHOUT_RETURN: &[Step] = &{
    let all = build::Steps::ALL;
    [
        all[0],
        all[1],
        all[2],
        Step { undo: Undo::NotNeeded("no way back"), point_of_no_return: true, ..all[3] },
        all[4],
    ]
};

/// Chooses a name, makes a thing, tunes it, switches over to it, records it. With `RETURN` there
/// is no point of no return.
pub struct Build<const RETURN: bool, const FAULT: u8>;

const KINDS: [[&str; 4]; 2] = [
    ["build", "build_forgetful", "build_counting", "build_fragile"],
    ["draft", "draft_forgetful", "draft_counting", "draft_fragile"],
];

impl<const RETURN: bool, const FAULT: u8> Operation for Build<RETURN, FAULT> {
    type AppState = World;
    type State = State;
    type Steps = build::Steps;
    const KIND: &'static str = KINDS[RETURN as usize][FAULT as usize];
    const WORDING: Wording = Wording::new("Test", "could not test {}");
    const STEPS: &'static [Step] = if RETURN { build::Steps::ALL } else { BUILD_WITHOUT_RETURN };
    const PREEMPTIBLE: bool = RETURN;

    async fn effect(
        &self,
        step: build::Effect,
        cx: &StepContext<World>,
        state: &mut State,
    ) -> Result<()> {
        let acted = cx.app.act(&name(step), false, cx).await;
        let mut things = cx.app.things.lock().unwrap();
        match step {
            build::Effect::Make if FAULT == COUNTING_EFFECT => {
                *things.entry(state.name.clone()).or_default() += 1
            }
            build::Effect::Make => drop(things.insert(state.name.clone(), 1)),
            build::Effect::Tune => {
                state.tuned = true;
                things.insert(format!("{} tuned", state.name), 1);
            }
            build::Effect::Switch => drop(things.insert("current".into(), 1)),
        }
        acted
    }

    async fn db(
        &self,
        step: build::Db,
        cx: &StepContext<World>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        let acted = cx.app.act(&name(step), false, cx).await;
        match step {
            build::Db::Choose => toy(tx, &state.name, "chosen").await?,
            build::Db::Record => toy(tx, &state.name, "recorded").await?,
        }
        acted
    }

    async fn undo(
        &self,
        step: build::UndoEffect,
        cx: &StepContext<World>,
        state: &mut State,
    ) -> Result<()> {
        cx.app.act(&name(step), true, cx).await?;
        let mut things = cx.app.things.lock().unwrap();
        let thing = match step {
            build::UndoEffect::Make => state.name.clone(),
            build::UndoEffect::Tune => format!("{} tuned", state.name),
            build::UndoEffect::Switch => "current".into(),
        };
        let gone = if step == build::UndoEffect::Make && FAULT == FORGETFUL_UNDO {
            Some(1)
        } else {
            things.remove(&thing)
        };
        if step == build::UndoEffect::Tune && FAULT == FRAGILE_UNDO && gone.is_none() {
            return Err(Error::failed("gone".into(), "nothing to remove"));
        }
        Ok(())
    }

    async fn undo_db(
        &self,
        step: build::UndoDb,
        cx: &StepContext<World>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        cx.app.act(&name(step), true, cx).await?;
        let note = if step == build::UndoDb::Choose { "chosen" } else { "recorded" };
        let query = sqlx::query("DELETE FROM toys WHERE name = $1 AND note = $2")
            .bind(&state.name)
            .bind(note);
        query.execute(tx).await.map_err(busy)?;
        Ok(())
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<World>,
        _: &mut Tx,
        _: &mut State,
    ) -> Result<()> {
        cx.app.act("finished", false, cx).await?;
        let word = match end {
            OperationOutcome::Succeeded => "succeeded",
            OperationOutcome::Failed(_) => "failed",
            OperationOutcome::Cancelled => "cancelled",
            OperationOutcome::Stuck(_) => "stuck",
            OperationOutcome::Abandoned => "abandoned",
        };
        cx.app.note(format!("finished {word}"));
        Ok(())
    }

    fn output(&self, state: &State) -> impl Serialize {
        serde_json::json!({ "thing": state.name })
    }
}

async fn toy(tx: &mut Tx, name: &str, note: &str) -> Result<()> {
    sqlx::query("INSERT INTO toys (name, note) VALUES ($1, $2)")
        .bind(name)
        .bind(note)
        .execute(tx)
        .await
        .map_err(busy)?;
    Ok(())
}

/// On PostgreSQL another write may come first.
fn busy(e: sqlx::Error) -> Error {
    Error::unavailable(ErrorCode::StoreBusy, e.to_string())
}

pub mod late {
    mainstay_operations::steps! {
        Late = db("late", "Writes what the commit refuses", no_undo("never there")),
    }
}

/// Its `db` step writes what only the commit refuses.
pub struct Late;

impl Operation for Late {
    type AppState = World;
    type State = State;
    type Steps = late::Steps;
    const KIND: &'static str = "late";
    const WORDING: Wording = Wording::new("Test", "could not test {}");

    async fn effect(
        &self,
        step: late::Effect,
        _: &StepContext<World>,
        _: &mut State,
    ) -> Result<()> {
        match step {}
    }
    async fn db(
        &self,
        _: late::Db,
        _: &StepContext<World>,
        tx: &mut Tx,
        _: &mut State,
    ) -> Result<()> {
        sqlx::query("INSERT INTO late (note) VALUES ('nowhere')")
            .execute(tx)
            .await
            .map_err(busy)?;
        Ok(())
    }
}

pub mod family {
    mainstay_operations::steps! {
        Children = effect("children", "Builds two things", undo),
        After = effect("after", "Looks at them", no_undo("only looks")),
    }
}

/// Runs two children at the same time, then a step of its own.
pub struct Family;

impl Operation for Family {
    type AppState = World;
    type State = State;
    type Steps = family::Steps;
    const KIND: &'static str = "family";
    const WORDING: Wording = Wording::new("Test", "could not test {}");

    async fn effect(
        &self,
        step: family::Effect,
        cx: &StepContext<World>,
        _: &mut State,
    ) -> Result<()> {
        let acted = cx.app.act(&name(step), false, cx).await;
        if step == family::Effect::Children {
            let (one, two) = futures::join!(
                cx.run_child("one", "draft", state("one")),
                cx.run_child("two", "draft", state("two"))
            );
            cx.app.act("heard of them", false, cx).await?;
            cx.app.note(format!("got {}", one?["thing"]));
            cx.app.note(format!("got {}", two?["thing"]));
        }
        acted
    }
    async fn undo(
        &self,
        step: family::UndoEffect,
        cx: &StepContext<World>,
        _: &mut State,
    ) -> Result<()> {
        cx.app.act(&name(step), true, cx).await?;
        cx.run_child("undo", "raze", state("")).await?;
        Ok(())
    }
}

pub mod raze {
    mainstay_operations::steps! {
        Raze = effect("raze", "Takes everything down", no_undo("gone is gone")).no_return(),
        Forget = db("forget", "Forgets everything", no_undo("gone is gone")),
    }
}

/// Takes down what a family's children built.
pub struct Raze;

impl Operation for Raze {
    type AppState = World;
    type State = State;
    type Steps = raze::Steps;
    const KIND: &'static str = "raze";
    const WORDING: Wording = Wording::new("Test", "could not test {}");

    async fn effect(
        &self,
        step: raze::Effect,
        cx: &StepContext<World>,
        _: &mut State,
    ) -> Result<()> {
        cx.app.act(&name(step), false, cx).await?;
        cx.app.things.lock().unwrap().clear();
        Ok(())
    }
    async fn db(
        &self,
        step: raze::Db,
        cx: &StepContext<World>,
        tx: &mut Tx,
        _: &mut State,
    ) -> Result<()> {
        cx.app.act(&name(step), false, cx).await?;
        sqlx::query("DELETE FROM toys").execute(tx).await.map_err(busy)?;
        Ok(())
    }
}

pub fn registry() -> OperationRegistry<World> {
    OperationRegistry::default()
        .with(Build::<false, SOUND>)
        .with(Build::<true, SOUND>)
        .with(Build::<true, FORGETFUL_UNDO>)
        .with(Build::<false, COUNTING_EFFECT>)
        .with(Build::<true, FRAGILE_UNDO>)
        .with(Late)
        .with(Family)
        .with(Raze)
}
