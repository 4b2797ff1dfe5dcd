import os, sys

if __spec__:
    package = os.path.dirname(os.path.dirname(sys.path.pop(0)))
    arguments = os.fsdecode(__loader__.get_data("bin/celery/entry")).split("\0")
else:
    package, *arguments = sys.argv[1:]
sys.path[:] = [package] + [entry for entry in sys.path if entry]
import importlib, zipimport

if not os.path.isdir(package):
    if os.path.basename(package).isdigit():
        os.set_inheritable(int(os.path.basename(package)), False)
    importer = {}
    exec(zipimport.zipimporter(package).get_data("celeriac/start/importer.py"), importer)
    importer["install"](package)
if __spec__:
    importlib.import_module("celeriac.system.identity").assume()
importlib.import_module("celeriac")
module = "start.launch" if arguments[0].isdigit() else arguments.pop(0)
try:
    main = importlib.import_module(f"celeriac.{module}").prepare(*arguments)
except ModuleNotFoundError as error:
    if error.name not in ("billiard", "celery", "click", "kombu"):
        raise
    sys.exit(
        f"Error: {sys.executable} has no Celery ({error}).\n"
        "Activate the app's virtual environment, or name its interpreter: --python PATH."
    )
if module == "start.launch":
    importlib.import_module("celeriac.system.frames").register_script(sys._getframe())
sys.path.remove(package)
sys.path_importer_cache.pop(package, None)
main()
