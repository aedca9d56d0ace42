//! A backup leaves one processor free, except for its thread that uses only idle time. A restore
//! uses all processors.

use crate::common::{borg, *};
use mainstay_drivers::{engine::Chunking, storage::*};
use std::{
    collections::BTreeMap,
    fs, io,
    sync::{Arc, Mutex},
};

const PAGES: Chunking = Chunking::Fixed(64 << 10);

/// Returns the name of every thread of this process by its ID, and how many processors it may use.
fn thread_affinities() -> BTreeMap<u32, (String, u32)> {
    let read_task = |task: &std::path::Path| {
        let stat = fs::read_to_string(task.join("stat")).ok()?;
        let (head, _) = stat.rsplit_once(") ")?;
        let (id, name) = head.split_once(" (")?;
        let allowed =
            rustix::thread::sched_getaffinity(rustix::process::Pid::from_raw(id.parse().ok()?))
                .ok()?;
        Some((id.parse().ok()?, (name.to_owned(), allowed.count())))
    };
    fs::read_dir("/proc/self/task")
        .unwrap()
        .flatten()
        .filter_map(|t| read_task(&t.path()))
        .collect()
}

fn allowed_processors() -> u32 {
    rustix::thread::sched_getaffinity(None).unwrap().count()
}

/// What a reader sees during a backup: its own number of processors, and those of all threads.
#[derive(Default, Clone)]
struct Observations(Arc<Mutex<Vec<u32>>>, Arc<Mutex<BTreeMap<u32, (String, u32)>>>);

struct ObservingReader(Observations, io::Cursor<Vec<u8>>);

impl io::Read for ObservingReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.0.0.lock().unwrap().push(allowed_processors());
        self.0.1.lock().unwrap().extend(thread_affinities());
        self.1.read(buf)
    }
}

fn observing_source(observations: &Observations) -> Box<dyn SnapshotSource> {
    let observations = observations.clone();
    let open: FileOpener = Box::new(move || {
        Ok(Box::new(ObservingReader(observations, io::Cursor::new(noise(5, 3_000_000)))))
    });
    let kind =
        SourceEntryKind::File { size: None, may_vanish: false, open, reuse: BaseReuse::Nothing };
    source_from([Step::Entry(SourceEntry {
        path: "a".into(),
        mode: 0o600,
        mtime: mainstay_model::Time(0),
        kind,
    })])
}

struct ObservingSink(Arc<Mutex<Vec<u32>>>);

impl SnapshotSink for ObservingSink {
    fn create_dir(&self, _: &SnapshotEntry) -> io::Result<()> {
        Ok(())
    }
    fn create_symlink(&self, _: &SnapshotEntry, _: &std::path::Path) -> io::Result<()> {
        Ok(())
    }
    fn create_file(&self, _: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        self.0.lock().unwrap().push(allowed_processors());
        Ok(Box::new(DiscardSink::default()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_leaves_a_processor_and_a_restore_does_not() {
    let normal = allowed_processors();
    let fewer = normal.saturating_sub(1).max(1);
    let repo = local_repo(PAGES).await;
    let before: Vec<u32> = thread_affinities().into_keys().collect();
    let observations = Observations::default();
    let stored = repo
        .storage
        .put(&background_label(), observing_source(&observations), &no_progress())
        .await
        .unwrap();
    assert!(
        observations.0.lock().unwrap().iter().all(|count| *count == fewer),
        "the reader: {:?}",
        observations.0.lock().unwrap()
    );
    let threads = observations.1.lock().unwrap().clone();
    let started: Vec<_> = threads
        .iter()
        .filter(|(id, (name, _))| !before.contains(id) && !name.starts_with("tokio"))
        .collect();
    let (spare, others): (Vec<_>, Vec<_>) =
        started.into_iter().partition(|(_, (name, _))| name == "backup spare");
    assert!(others.len() >= 3, "{others:?}");
    assert!(others.iter().all(|(_, (_, count))| *count == fewer), "{others:?}");
    assert_eq!(spare.len(), usize::from(normal > 1));

    let restored = Arc::new(Mutex::new(vec![]));
    repo.storage
        .get(&stored.snapshot, Arc::new(ObservingSink(restored.clone())), &no_progress())
        .await
        .unwrap();
    assert_eq!(*restored.lock().unwrap(), [normal]);
    let left = thread_affinities();
    assert!(
        left.values().all(|(name, count)| *count == normal || name.starts_with("backup")),
        "{left:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn borg_is_the_first_to_go_when_memory_runs_out() {
    if !borg::is_installed("borg") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let storage = borg::storages(dir.path())
        .open(&borg::in_directory(&dir.path().join("r"), PAGES), true)
        .await
        .unwrap();
    let children = Arc::new(Mutex::new(vec![]));
    let found = children.clone();
    let at = dir.path().to_str().unwrap().to_owned();
    let open: FileOpener = Box::new(move || {
        for (pid, line) in
            borg::processes_with(&at).into_iter().filter(|(_, line)| line.contains(" create "))
        {
            found
                .lock()
                .unwrap()
                .push((line, fs::read_to_string(format!("/proc/{pid}/oom_score_adj")).unwrap()));
        }
        Ok(Box::new(io::Cursor::new(vec![1; 1000])))
    });
    let kind =
        SourceEntryKind::File { size: None, may_vanish: false, open, reuse: BaseReuse::Nothing };
    let source = source_from([Step::Entry(SourceEntry {
        path: "a".into(),
        mode: 0o600,
        mtime: mainstay_model::Time(0),
        kind,
    })]);
    storage.put(&background_label(), source, &no_progress()).await.unwrap();
    let children = children.lock().unwrap();
    assert!(!children.is_empty(), "{children:?}");
    assert!(children.iter().all(|(_, score)| score.trim() == "1000"), "{children:?}");
}
