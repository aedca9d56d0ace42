//! Decides whether a starting server makes progress: only if a counter passes its highest value. A
//! server that tries the same thing again and again fills its log and uses the processor, but its
//! other counters only return to where they were.

/// Less than this may be the noise of an idle server, such as its state files and its garbage.
const MIN_GROWTH_BYTES: u64 = 16 << 20;

/// `None` where a counter is unknown, or says nothing in the state of the server.
#[derive(Debug, Clone, Default)]
pub(crate) struct Counters {
    pub position: Option<u64>,
    pub memory_bytes: Option<u64>,
    /// Read and written, without the log.
    pub disk_bytes: Option<u64>,
    pub data_bytes: Option<u64>,
    /// This and the next count only while a server recovers by itself, never while it may wait for
    /// another node.
    pub log_bytes: Option<u64>,
    pub cpu_seconds: Option<u64>,
}

impl Counters {
    /// Raises the highest values to those of `now`, and returns whether any has risen. The first
    /// value of a counter is no progress.
    pub fn advance(&mut self, now: &Counters) -> bool {
        let has_risen = [
            raise(&mut self.position, now.position, 1),
            raise(&mut self.memory_bytes, now.memory_bytes, MIN_GROWTH_BYTES),
            raise(&mut self.disk_bytes, now.disk_bytes, MIN_GROWTH_BYTES),
            raise(&mut self.data_bytes, now.data_bytes, MIN_GROWTH_BYTES),
            raise(&mut self.log_bytes, now.log_bytes, 1),
            raise(&mut self.cpu_seconds, now.cpu_seconds, 1),
        ];
        has_risen.contains(&true)
    }
}

fn raise(highest: &mut Option<u64>, now: Option<u64>, min_growth: u64) -> bool {
    let Some(now) = now else { return false };
    let highest = highest.get_or_insert(now);
    let has_risen = now >= highest.saturating_add(min_growth);
    if has_risen {
        *highest = now;
    }
    has_risen
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(megabytes: &[u64]) -> Vec<bool> {
        let mut highest = Counters::default();
        megabytes
            .iter()
            .map(|size| {
                highest.advance(&Counters { memory_bytes: Some(size << 20), ..Counters::default() })
            })
            .collect()
    }

    #[test]
    fn a_copy_that_begins_again_and_again_is_no_progress() {
        assert_eq!(
            progress(&[10, 200, 10, 200, 10, 205]),
            [false, true, false, false, false, false]
        );
    }

    #[test]
    fn slow_growth_adds_up() {
        assert_eq!(progress(&[10, 20, 30, 40, 50]), [false, false, true, false, true]);
    }
}
