"""Runs the code of the guide, with a handover after every step and item."""

import re
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

GUIDE = Path(__file__).parents[2] / "docs/guides/resumable-tasks.md"
BEFORE = """
import django.conf
django.conf.settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
django.setup()
import logging, sys
from pathlib import Path
from celery import Celery
from celeriac.testing import run_interrupted
from django.db import connection, models

def model(label, /, **fields):
    made = type(label, (models.Model,), {"__module__": "shop", "Meta": type("Meta", (), {"app_label": "a"}), **fields})
    with connection.schema_editor() as editor:
        editor.create_model(made)
    return made

logging.basicConfig()
django.apps.apps.app_configs["a"] = config = django.apps.AppConfig("a", django)
config.apps, config.models = django.apps.apps, django.apps.apps.all_models["a"]
Shop = model("Shop", name=models.TextField())
Order = model("Order", shop=models.ForeignKey(Shop, models.CASCADE), cents=models.IntegerField())
Invoice = model("Invoice", order=models.OneToOneField(Order, models.CASCADE))
Staged = model("Staged", job=models.IntegerField())
Shop.objects.bulk_create(Shop(name=name) for name in "ba")
Order.objects.bulk_create(Order(shop_id=shop, cents=5) for shop in (1, 2, 1))
app = Celery()
say = lambda *words: print(*words, end=" ")
open_upload = lambda shop: say("open") or shop
append = lambda upload, order: say(f"{upload}:{order.id}")
close_upload = lambda upload: say("close")
fetch_contacts = {None: {"items": [], "next": "x"}, "x": {"items": [7], "next": ""}}.get
save_contacts = set_status = send_greeting = say
list_users = lambda starting_after: [{"id": 1, "name": "a"}, {"id": 2, "name": "b"}][starting_after:]
stage = lambda job: len(Staged.objects.bulk_create([Staged(job=job), Staged(job=job)]))
load = lambda row: say(row.id)
unstage = lambda job: Staged.objects.all().delete()
"""
AFTER = """
for call in (export, 1), (export_all,), (import_contacts,), (import_orders, 9), (greet,):
    print(run_interrupted(*call))
run_interrupted(write_csv, sys.argv[1])
Order.objects.bulk_create(Order(shop_id=1, cents=1) for _ in range(1100))
print(run_interrupted(bill, 1), Invoice.objects.count())
"""


class Guide(unittest.TestCase):
    def test_its_tasks_do_all_their_work_without_a_warning(self):
        blocks = [one for one in re.findall(r"```python\n(.*?)```", GUIDE.read_text(), re.DOTALL) if "@app" in one]
        script = BEFORE + "".join(blocks).replace("from proj.celery import app", "") + AFTER
        with tempfile.NamedTemporaryFile() as file:
            Path(file.name).write_text("of an earlier call")
            command = [sys.executable, "-c", script, file.name]
            done = subprocess.run(command, capture_output=True, text=True, timeout=300)
            self.assertEqual((done.stderr, file.read()), ("", b"1,5\n2,5\n3,5\n"))
        expected = [
            "open 1:1 1:3 close None",
            "open 2:2 close open 1:1 1:3 close None",
            "[] [7] None",
            "1 2 9 done None",
            "a b None",
            "1110 1102",
        ]
        self.assertEqual(done.stdout.splitlines(), expected)
