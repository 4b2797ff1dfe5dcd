"""An app whose task says where it runs."""

from celery import Celery

app = Celery("proj")


@app.task(bind=True)
def node(self):
    return self.request.hostname.partition("@")[0]
