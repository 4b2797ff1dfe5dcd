"""The guards of celeriac's worker (`guards/publishing.py`) replace these functions. This package cannot import them."""

from __future__ import annotations

from collections.abc import Callable

#: Whether the running code belongs to a task's end. The guards keep each of its messages that fails, so none may wait.
is_ending: Callable[[], bool] = lambda: False  # noqa: E731
#: Gets the error of a batch whose messages the guards have counted as sent, or `None` when they are stored.
note_outcome: Callable[[BaseException | None], None] = lambda _: None  # noqa: E731
