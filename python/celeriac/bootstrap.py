import sys
package, *descriptors = sys.argv[1:]
sys.path[:] = [package] + [entry for entry in sys.path if entry]
try:
    import celeriac.start.launch
    main = celeriac.start.launch.prepare(*map(int, descriptors))
except ModuleNotFoundError as error:
    if error.name not in ("billiard", "celery", "click", "kombu"):
        raise
    sys.exit(
        f"Error: {sys.executable} has no Celery ({error}).\n"
        "Activate the app's virtual environment, or name its interpreter: --python PATH."
    )
sys.path.remove(package)
sys.path_importer_cache.pop(package, None)
main()
