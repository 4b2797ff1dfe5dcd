"""`python -m celeriac`."""

if __name__ == "__main__":
    # Not relative: on SIGHUP, Celery's worker runs this file again as a script.
    from celeriac.command import main

    main()
