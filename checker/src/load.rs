//! Clients that write, one thread each.

use crate::{
    database::{Database, Login, NodeAddress},
    history::{Fault, NodeContents, RunHistory, Write, WriteOutcome, now},
};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::{
    fs::File,
    os::fd::AsFd,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread::JoinHandle,
    time::{Duration, SystemTime},
};
use tokio::time::{sleep, timeout};

/// Longer than an endpoint holds a client.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(15);
const AFTER_FAILURE: Duration = Duration::from_millis(200);

#[derive(Default)]
struct LoadState {
    history: Mutex<RunHistory>,
    is_over: AtomicBool,
}

impl LoadState {
    fn history(&self) -> MutexGuard<'_, RunHistory> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub struct Load {
    shared: Arc<LoadState>,
    clients: Vec<JoinHandle<Result<(), String>>>,
}

impl Load {
    /// One client for each endpoint, and one for each node: a second primary can hide behind a
    /// correct endpoint.
    pub fn start(
        login: &Login,
        endpoints: &[NodeAddress],
        nodes: &[NodeAddress],
        pause: Duration,
    ) -> Result<Load, String> {
        let run = SystemTime::UNIX_EPOCH.elapsed().map_err(|e| e.to_string())?.as_micros() as u64;
        let first = endpoints.first().ok_or("there is no endpoint")?;
        let count = (endpoints.len() + nodes.len()) as u64;
        once(login, first, async |database| {
            database.prepare(run, count).await.map_err(|e| e.text)
        })?;
        let shared = Arc::new(LoadState {
            history: Mutex::new(RunHistory { run, ..RunHistory::default() }),
            ..LoadState::default()
        });
        let start = |(id, place): (usize, &NodeAddress)| {
            let client = Client {
                id: id as u64,
                is_direct: id >= endpoints.len(),
                login: login.clone(),
                place: place.clone(),
                pause,
            };
            let shared = shared.clone();
            std::thread::spawn(move || from(&client.place, client.write(run, &shared)))
        };
        let clients = endpoints.iter().chain(nodes).enumerate().map(start).collect();
        Ok(Load { shared, clients })
    }

    /// Call this before anything that may change the primary, once for each change.
    pub fn note_fault(&self, what: &str) {
        self.shared.history().faults.push(Fault { what: what.into(), at: now() });
    }

    /// The server that acknowledges the next write through an endpoint.
    pub fn next_primary(&self, within: Duration) -> Option<String> {
        let began = now();
        let known = self.shared.history().writes.len();
        while now() < began + within.as_micros() as u64 {
            for write in self.shared.history().writes[known..]
                .iter()
                .filter(|write| write.invoked > began && !write.is_direct)
            {
                if let WriteOutcome::Acknowledged(node) = &write.outcome {
                    return Some(node.clone());
                }
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        None
    }

    pub fn stop(mut self) -> Result<RunHistory, String> {
        self.shared.is_over.store(true, Relaxed);
        let ended = now();
        self.clients
            .drain(..)
            .try_for_each(|client| client.join().map_err(|_| "a client panicked")?)?;
        Ok(RunHistory { ended, ..std::mem::take(&mut *self.shared.history()) })
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Relaxed);
    }
}

struct Client {
    id: u64,
    is_direct: bool,
    login: Login,
    place: NodeAddress,
    pause: Duration,
}

impl Client {
    async fn write(&self, run: u64, shared: &LoadState) {
        let mut connection = None;
        for number in (0..).take_while(|_| !shared.is_over.load(Relaxed)) {
            let connected = match connection.take() {
                Some(database) => Ok(database),
                None => connect(&self.login, &self.place).await,
            };
            let invoked = now();
            let outcome = match connected {
                Err(why) => WriteOutcome::Failed(why),
                Ok(mut database) => {
                    let written =
                        timeout(CLIENT_TIMEOUT, database.write(run, self.id, number)).await;
                    let (outcome, is_usable) =
                        written.unwrap_or((WriteOutcome::Unknown("no answer".into()), false));
                    connection = is_usable.then_some(database);
                    outcome
                }
            };
            let pause = if matches!(outcome, WriteOutcome::Acknowledged(_)) {
                self.pause
            } else {
                AFTER_FAILURE
            };
            {
                let mut history = shared.history();
                history.writes.push(Write {
                    client: self.id,
                    number,
                    is_direct: self.is_direct,
                    invoked,
                    completed: now(),
                    outcome,
                });
            }
            sleep(pause).await;
        }
    }
}

async fn connect(login: &Login, place: &NodeAddress) -> Result<Database, String> {
    let connected = timeout(CLIENT_TIMEOUT, Database::connect(login, place.address)).await;
    connected
        .map_err(|_| "no answer".into())
        .and_then(|connected| connected.map_err(|e| e.text))
        .map_err(|e| format!("{}: {e}", place.address))
}

/// What a node, or the primary behind an endpoint, has of this run.
pub fn read(
    login: &Login,
    place: &NodeAddress,
    history: &RunHistory,
) -> Result<NodeContents, String> {
    once(login, place, async |database| database.read(history.run).await.map_err(|e| e.text))
}

fn once<T: Send>(
    login: &Login,
    place: &NodeAddress,
    work: impl AsyncFnOnce(&mut Database) -> Result<T, String> + Send,
) -> Result<T, String> {
    let all = async move || {
        timeout(4 * CLIENT_TIMEOUT, work(&mut connect(login, place).await?))
            .await
            .map_err(|_| "no answer")?
    };
    std::thread::scope(|scope| {
        scope.spawn(move || from(place, all())).join().map_err(|_| "a client panicked")?
    })?
}

/// The thread stays in the namespace of the place.
fn from<T>(place: &NodeAddress, work: impl Future<Output = T>) -> Result<T, String> {
    if let Some(path) = &place.namespace {
        let enter = |file: File| {
            Ok(move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))?)
        };
        File::open(path).and_then(enter).map_err(|e| format!("{}: {e}", path.display()))?;
    }
    Ok(tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|e| e.to_string())?
        .block_on(work))
}
