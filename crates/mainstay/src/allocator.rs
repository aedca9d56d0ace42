//! Makes glibc's allocator give large buffers back to the system.
//!
//! By default, glibc raises its thresholds to the largest buffer that was freed, which is a pack of
//! a backup. Each arena then keeps several freed packs, and each new thread may get another
//! arena, so the process would grow with every backup.

/// A buffer of this size has its own mapping, which ends when the buffer is freed. It is above the
/// size of a backup's batches, as fresh memory costs a page fault for every 4 KiB.
const MMAP_THRESHOLD: libc::c_int = 6 << 20;
/// The free memory that an arena may keep at its end.
const TRIM_THRESHOLD: libc::c_int = 2 * MMAP_THRESHOLD;

/// Sets the thresholds. Call it before a second thread starts.
#[allow(unsafe_code, reason = "the C library has no other way to set this for a running process")]
pub fn limit_kept_memory() {
    // SAFETY: `mallopt` takes no pointers, and no other thread allocates yet.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, MMAP_THRESHOLD);
        libc::mallopt(libc::M_TRIM_THRESHOLD, TRIM_THRESHOLD);
    }
}
