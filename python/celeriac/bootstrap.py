import sys
package, *descriptors = map(int, sys.argv[1:])
sys.path[:] = [f"/dev/fd/{package}"] + [entry for entry in sys.path if entry]
try:
    import celeriac.launch
    main = celeriac.launch.prepare(package, *descriptors)
except ModuleNotFoundError as error:
    if error.name not in ("billiard", "celery", "kombu"):
        raise
    sys.exit(
        f"Error: {sys.executable} has no Celery ({error}).\n"
        "Activate the app's virtual environment, or name its interpreter: --python PATH."
    )
sys.path.remove(f"/dev/fd/{package}")
sys.path_importer_cache.pop(f"/dev/fd/{package}", None)
main()
