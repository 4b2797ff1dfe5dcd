"""Starts the interpreter as a worker's, and loads the modules of the check, which come with the start message."""

import sys
from types import ModuleType

package, descriptor = sys.argv[1:]
# An app's `celery.py` in the current folder would hide Celery.
sys.path[:] = [package, *filter(None, sys.path)]

from celeriac.messenger import link  # noqa: E402
from celeriac.start.launch import prepare  # noqa: E402

try:
    run_command = prepare(int(descriptor))
except ModuleNotFoundError as error:
    advice = "Activate the app's virtual environment, or name its interpreter: --python PATH."
    link.report_failure(1, f"{sys.executable} has no Celery ({error}). {advice}")
    sys.exit(1)
except SystemExit as end:
    link.report_failure(1, " ".join(str(end).removeprefix("Error: ").splitlines()))
    raise
sys.path.remove(package)
sys.path_importer_cache.pop(package, None)

for name, source in link.current().options["check_modules"].items():
    sys.modules[name] = ModuleType(name)
    exec(compile(source, f"<{name}>", "exec"), vars(sys.modules[name]))
sys.modules["celeriac_check"].main(run_command)
