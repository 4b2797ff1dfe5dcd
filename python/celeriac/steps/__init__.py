"""The app's bootsteps, and the objects that they get in place of Celery's consumer and its parts."""
