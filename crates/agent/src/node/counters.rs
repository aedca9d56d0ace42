//! Decides whether a starting server makes progress. It does only if one of its counters exceeds
//! the highest value that was measured before. A server that retries the same step forever fills
//! its log and uses the processor, but its other counters do not reach new highs.

/// Smaller growth may be the noise of an idle server, such as its state files and its garbage.
const MIN_GROWTH_BYTES: u64 = 16 << 20;

/// Measurements of a starting server. A counter is `None` if it is unknown, or means nothing in the
/// server's state.
#[derive(Debug, Clone, Default)]
pub(crate) struct StartupCounters {
    /// The position in the WAL.
    pub position: Option<u64>,
    pub memory_bytes: Option<u64>,
    /// The bytes that were read and written, without the log.
    pub disk_bytes: Option<u64>,
    pub data_bytes: Option<u64>,
    /// This counter and the next are set only while a server recovers by itself, never while it may
    /// wait for another node.
    pub log_bytes: Option<u64>,
    pub cpu_seconds: Option<u64>,
}

impl StartupCounters {
    /// Raises the highest values to those of `current`, and returns whether any has risen. The
    /// first value of a counter is not progress.
    pub fn advance(&mut self, current: &StartupCounters) -> bool {
        let has_risen = [
            raise(&mut self.position, current.position, 1),
            raise(&mut self.memory_bytes, current.memory_bytes, MIN_GROWTH_BYTES),
            raise(&mut self.disk_bytes, current.disk_bytes, MIN_GROWTH_BYTES),
            raise(&mut self.data_bytes, current.data_bytes, MIN_GROWTH_BYTES),
            raise(&mut self.log_bytes, current.log_bytes, 1),
            raise(&mut self.cpu_seconds, current.cpu_seconds, 1),
        ];
        has_risen.contains(&true)
    }
}

/// Raises `highest` to `current` if that is at least `min_growth` higher, and returns whether it
/// did.
fn raise(highest: &mut Option<u64>, current: Option<u64>, min_growth: u64) -> bool {
    let Some(current) = current else { return false };
    let highest = highest.get_or_insert(current);
    let has_risen = current >= highest.saturating_add(min_growth);
    if has_risen {
        *highest = current;
    }
    has_risen
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(megabytes: &[u64]) -> Vec<bool> {
        let mut highest = StartupCounters::default();
        megabytes
            .iter()
            .map(|size| {
                highest.advance(&StartupCounters {
                    memory_bytes: Some(size << 20),
                    ..StartupCounters::default()
                })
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
