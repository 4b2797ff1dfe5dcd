"""Tasks use the database of pytest-django, which is in memory."""

import pytest
from celery import shared_task
from django.contrib.auth.models import Group


@shared_task
def rename(key):
    Group.objects.filter(pk=key).update(name="renamed")


@pytest.fixture(scope="session")
def celery_worker_parameters():
    return {"perform_ping_check": False, "shutdown_timeout": 100}


@pytest.mark.parametrize("name", "abcd")
def test_a_task_changes_a_row(transactional_db, celery_session_worker, name):
    rename.delay(Group.objects.create(name=name).pk).get(100, interval=0.01)
    assert Group.objects.get().name == "renamed"
