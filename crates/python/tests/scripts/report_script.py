import json
import sys

sys.path[:0] = sys.argv[1:3]
import celeriac

celeriac.install()
import celery.apps.worker
from celeriac.report import report
from celeriac.start import command
from kombu.utils.json import dumps

found = {}


def start(worker):
    pidfile, worker.pidfile = worker.pidfile, None
    worker.on_start()
    worker.pidfile = pidfile
    found.update(report(worker, worker.report_notes))


celery.apps.worker.Worker.start = start
try:
    command.run({"argv": ["celery", "worker"], "app": "proj", **json.loads(sys.argv[3])})
except SystemExit as end:
    if end.code:
        raise
# JSON has no infinity.
sys.__stdout__.write(json.dumps(json.loads(dumps(found), parse_constant=lambda _: 1e300)))
