"""Keeps the heap of glibc small in the children of a pool."""

from __future__ import annotations

from time import thread_time
from typing import Any

#: A child trims its heap after so many seconds without a task. A busy one would only need the pages again.
IDLE = 1.0
#: Trimming visits every free block. Where that is slow, the child first idles so many times as long.
IDLE_PER_TRIM = 100
#: The sizes and numbers of the blocks that fill gaps: 1.5 MiB in all. glibc puts each into the smallest gap that fits.
FILLERS = {1000: 1024, 248: 1024, 24: 8192}


class Heap:
    def __init__(self, libc: Any) -> None:
        self.malloc, self.malloc_trim = libc.malloc, libc.malloc_trim
        #: How many seconds the child must be idle before the next trim.
        self.delay = IDLE

    def fill_gaps(self) -> None:
        """Fills the heap's gaps before the first fork. A child would copy a shared page for each gap that it uses."""
        for size, count in FILLERS.items():
            for _ in range(count):
                self.malloc(size)

    def trim(self) -> None:
        """Returns free pages to the system. glibc shrinks only the top, so one lasting object keeps all below it."""
        start = thread_time()
        self.malloc_trim(0)
        self.delay = max(IDLE, (thread_time() - start) * IDLE_PER_TRIM)


def find() -> Heap | None:
    try:
        import ctypes

        libc = ctypes.CDLL(None)
        libc.malloc.argtypes = libc.malloc_trim.argtypes = (ctypes.c_size_t,)
    except Exception:  # another C library, no ctypes, or an audit hook that forbids it
        return None
    return Heap(libc)
