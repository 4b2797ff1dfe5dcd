"""The package `celeriac` of the pure Python wheel, for systems without a build. Celery's own worker runs there.

The build adds the modules that are missing here from the full package.
"""

from .broadcasts import install as _declare_broadcasts
from .celerys_worker import install as _await_coroutines
from .confirmed_calls import install as _confirm_calls
from .django_tests import install as _follow_tests
from .group_senders import install as _batch_workflows
from .kept_revokes import install as _keep_revokes
from .new_queues import install as _share_new_queues
from .postgres import install as _add_postgres
from .privacy import install as _keep_secrets
from .redis import install as _add_clusters
from .replies import install as _count_replies

__version__ = "0.7.0"
__all__ = ["CheckpointError", "each", "idempotency_key", "install", "is_handover", "lifespan", "start_over", "step"]

# Each of these patches Celery, kombu or Django, now or when that library is imported.
_add_clusters()
_add_postgres()
_await_coroutines()
_batch_workflows()
_confirm_calls()
_count_replies()
_declare_broadcasts()
_follow_tests()
_keep_revokes()
_keep_secrets()
_share_new_queues()

TYPE_CHECKING = False
if TYPE_CHECKING:
    from .coroutines.lifespans import lifespan
    from .resumable import CheckpointError, each, idempotency_key, is_handover, start_over, step
else:

    def __getattr__(name: str) -> object:
        """Imports the public names on first use: they load Celery or asyncio, which must come after monkey patching."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        if name == "lifespan":
            from .coroutines.lifespans import lifespan

            return lifespan
        from . import resumable

        return getattr(resumable, name)


def install() -> None:
    """Prints that this process keeps Celery's worker. In the full package, this function switches to celeriac's."""
    from .notice import announce

    announce("Celery's worker", may_schedule=True)
