"""The app's bootsteps, and the objects that they get in place of the parts of Celery's worker."""
