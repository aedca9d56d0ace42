//! Shows the traffic of a slow storage as progress. Several packs are under way at once, so at the lowest bandwidth none of them is done
//! within the time after which silent work counts as stuck.

use super::Repo;
use bytesize::ByteSize;
use crossbeam_channel::{RecvTimeoutError, bounded};
use mainstay_drivers::progress::Progress;
use mainstay_model::Result;
use std::{
    thread,
    time::{Duration, Instant},
};

const INTERVAL: Duration = Duration::from_secs(1);
/// How long traffic alone counts. After that it is probably that of other work.
const TIMEOUT: Duration = Duration::from_secs(3 * 3600);

/// Runs `work`. The traffic is that of all users of the storage, so it counts only while `is_waiting` says that `work` waits for it.
pub fn shown<T>(repo: &Repo, progress: &Progress, is_waiting: impl Fn() -> bool + Send, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let (running, ended) = bounded::<()>(0);
    let (start, mut done, mut since, mut note) = (repo.objects.moved(), progress.look().done, Instant::now(), None);
    let watch = move || {
        while ended.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let (now, moved) = (progress.look().done, repo.objects.moved().saturating_sub(start));
            if std::mem::replace(&mut done, now) != now {
                since = Instant::now();
            }
            let is_shown = (INTERVAL..TIMEOUT).contains(&since.elapsed()) && moved > 0 && is_waiting();
            replace_note(
                progress,
                &mut note,
                is_shown.then(|| format!("waiting for the storage, which has transferred {}", ByteSize(moved))),
            );
        }
        replace_note(progress, &mut note, None);
    };
    thread::scope(|scope| {
        let _running = running;
        thread::Builder::new().spawn_scoped(scope, watch)?;
        work()
    })
}

/// Does not remove a note that other code has set meanwhile.
fn replace_note(progress: &Progress, last: &mut Option<String>, next: Option<String>) {
    if next.is_some() || *last == Some(progress.look().sentence) {
        progress.set_note(next.clone());
    }
    *last = next;
}
