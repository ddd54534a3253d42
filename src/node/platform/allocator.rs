//! The allocator of this library: mimalloc, or with `HUSTINGS_MALLOC=system` that of the C library, which profilers of
//! memory can watch. Python and other libraries in the process keep theirs.

use mimalloc::{Arena, MiMalloc, ReserveOptions, sys};
use std::alloc::{GlobalAlloc, Layout, System};
use std::ffi::{CStr, c_long};
use std::mem::MaybeUninit;
use std::sync::{LazyLock, Once};

/// Address space that is reserved at a time. mimalloc's default of 1 GiB would use up a limit such as `ulimit -v`.
const RESERVED_KIB: c_long = 64 << 10;
/// Further address space without huge pages for a process with a node. Each of its threads takes several MiB of which
/// it touches little, and as huge pages these would add up to 30 MiB over time.
const NODE_BYTES: usize = 128 << 20;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// Decided at the first allocation, so deciding must not allocate.
static IS_SYSTEM: LazyLock<bool> = LazyLock::new(|| {
    mimalloc::option_set(sys::mi_option_arena_reserve, RESERVED_KIB);
    // SAFETY: getenv(3) returns null or a C string, which is read at once.
    let is_system = unsafe {
        let choice = libc::getenv(c"HUSTINGS_MALLOC".as_ptr());
        !choice.is_null() && CStr::from_ptr(choice) == c"system"
    };
    if !is_system {
        let byte = Layout::new::<u8>();
        // SAFETY: the layout has a size, and mimalloc accepts a null pointer back.
        with_small_pages(|| unsafe { MiMalloc.dealloc(MiMalloc.alloc(byte), byte) });
    }
    is_system
});

/// Makes a reservation without huge pages, which would cost each idle process several MiB.
///
/// Later reservations get them: Linux frees the pages of a killed process before it closes its ports, and with small
/// pages that delays the failover of a full leader by over a tenth of a second.
fn with_small_pages(reserve: impl FnOnce()) {
    let option = sys::mi_option_allow_thp;
    let is_allowed = mimalloc::option_is_enabled(option);
    mimalloc::option_set_enabled(option, false);
    reserve();
    mimalloc::option_set_enabled(option, is_allowed);
}

/// Reserves [`NODE_BYTES`], once. If the system refuses, memory is reserved when it is needed.
pub(crate) fn reserve_for_node() {
    static ONCE: Once = Once::new();
    let options = ReserveOptions { commit: true, ..ReserveOptions::default() };
    if !*IS_SYSTEM {
        ONCE.call_once(|| with_small_pages(|| _ = Arena::reserve_from_os(NODE_BYTES, options)));
    }
}

struct Allocator;

// SAFETY: every call is passed on unchanged, and to the same allocator as long as the process lives.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { if *IS_SYSTEM { System.alloc(layout) } else { MiMalloc.alloc(layout) } }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        match *IS_SYSTEM {
            true => unsafe { System.alloc_zeroed(layout) },
            false => unsafe { MiMalloc.alloc_zeroed(layout) },
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        match *IS_SYSTEM {
            true => unsafe { System.dealloc(block, layout) },
            false => unsafe { MiMalloc.dealloc(block, layout) },
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        match *IS_SYSTEM {
            true => unsafe { System.realloc(block, layout, size) },
            false => unsafe { MiMalloc.realloc(block, layout, size) },
        }
    }
}

/// Has Linux provide all pages of a new block at once, which takes a third less time than a fault for each.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub fn populate(block: &mut [MaybeUninit<u8>]) {
    #[cfg(target_os = "linux")]
    {
        let (start, page) = (block.as_mut_ptr(), rustix::param::page_size());
        let skipped = start.align_offset(page).min(block.len());
        let size = (block.len() - skipped) / page * page;
        if size == 0 {
            return;
        }
        // SAFETY: the range lies within `block`, and keeps its content. Linux before 5.14 refuses, which does no harm.
        unsafe { libc::madvise(start.add(skipped).cast(), size, libc::MADV_POPULATE_WRITE) };
    }
}

/// Gives up the empty pages of this thread's heap. With `may_block`, all free pages go back to the system.
pub(crate) fn release_own(may_block: bool) {
    mimalloc::collect(may_block);
}

/// Returns the free memory of the C library to the system. Blocks for as long as that takes.
pub(crate) fn trim() {
    // SAFETY: malloc_trim(3) may be called at any time from any thread.
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    unsafe {
        libc::malloc_trim(0);
    }
}

/// For a process that is a node and nothing else: its threads share two arenas of glibc's malloc, unless
/// `MALLOC_ARENA_MAX` is set. With an arena for each thread, memory that one thread frees is lost for the others, and a
/// busy node with `HUSTINGS_MALLOC=system` grows to four times what it uses.
pub fn share_arenas() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        // SAFETY: mallopt(3) may be called at any time.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, 2) };
    }
}
