from celeriac.postgres import send_in
from celery import chord
from django.db import connection
from django.http import HttpResponse
from django.test import Client
from django.urls import path
from django_celery_results.models import ChordCounter

from shop.tasks import echo, nest, note, total, wander


def order(request, word):
    send_in(connection, chord([echo.s(1), echo.s(2)], total.s()))
    send_in(connection, echo.s("chained") | note.s(), countdown=0.1)
    note.delay_on_commit(word)
    nest.delay_on_commit()
    wander.apply_async_on_commit()
    assert word == "view" and not connection.run_on_commit
    return HttpResponse()


urlpatterns = [path("<word>", order)]


def main():
    client = Client(raise_request_exception=False)
    assert client.get("/failed").status_code == 500
    assert not ChordCounter.objects.exists()
    assert client.get("/view").status_code == 200
