//! The allocator of the program.
//!
//! A worker frees memory on another thread than the one that allocated it, which is slow with glibc, so it uses mimalloc.
//! But that copies a buffer whenever it grows, and keeps freed ones for a while. A large message would then take many
//! times its size, so large blocks come straight from the kernel.

use std::alloc::{GlobalAlloc, Layout};
use std::ptr::null_mut;

use mimalloc::MiMalloc;

/// Blocks of this size or more are mapped from the kernel. mimalloc reuses smaller ones, which saves page faults.
const LARGE: usize = 4 << 20;
/// The alignment that each mapping has.
const PAGE: usize = 4096;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

struct Allocator;

fn is_mapped(layout: Layout) -> bool {
    layout.size() >= LARGE && layout.align() <= PAGE
}

fn or_null(mapping: *mut libc::c_void) -> *mut u8 {
    if mapping == libc::MAP_FAILED { null_mut() } else { mapping.cast() }
}

// SAFETY: callers pass the layout that a block was made with, so each block returns to where it came from.
#[expect(unsafe_code, reason = "an allocator has no safe interface")]
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { if is_mapped(layout) { self.alloc_zeroed(layout) } else { MiMalloc.alloc(layout) } }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if !is_mapped(layout) {
            return unsafe { MiMalloc.alloc_zeroed(layout) };
        }
        let (access, flags) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
        or_null(unsafe { libc::mmap(null_mut(), layout.size(), access, flags, -1, 0) })
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if is_mapped(layout) {
            unsafe { libc::munmap(block.cast(), layout.size()) };
        } else {
            unsafe { MiMalloc.dealloc(block, layout) };
        }
    }

    unsafe fn realloc(&self, block: *mut u8, old: Layout, size: usize) -> *mut u8 {
        unsafe {
            let new = Layout::from_size_align_unchecked(size, old.align());
            match (is_mapped(old), is_mapped(new)) {
                (false, false) => MiMalloc.realloc(block, old, size),
                #[cfg(target_os = "linux")]
                (true, true) => or_null(libc::mremap(block.cast(), old.size(), size, libc::MREMAP_MAYMOVE)),
                _ => {
                    let moved = self.alloc(new);
                    if !moved.is_null() {
                        moved.copy_from_nonoverlapping(block, old.size().min(size));
                        self.dealloc(block, old);
                    }
                    moved
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_keeps_its_content_through_all_sizes() {
        let mut block = Vec::new();
        for size in [9, LARGE - 1, LARGE, 3 * LARGE + 1, LARGE + 1, LARGE - 1, 9] {
            block.resize(size, 7_u8);
            block.shrink_to_fit();
            assert!(block == vec![7; size]);
        }
    }
}
