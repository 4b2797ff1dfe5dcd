from pathlib import Path

from celery import Celery
from redis import CredentialProvider


class Tokens(CredentialProvider):
    def get_credentials(self):
        return "app", Path("token").read_text()


app = Celery("proj")


@app.task
def add(x, y):
    return x + y
