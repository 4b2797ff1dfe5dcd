"""Warnings about settings that celeriac does not read."""

import os
import unittest
from types import SimpleNamespace
from unittest.mock import patch

from celeriac.compat.own_settings import ALL, own_setting
from celeriac.report.misspelled import OPTIONS, misspelled
from celery import Celery
from celery.app.defaults import SETTING_KEYS


def app_with(*keys, namespace=None):
    app = Celery(set_as_current=False)
    app.config_from_object(SimpleNamespace(**dict.fromkeys(keys, "set")), namespace=namespace, force=True)
    app.conf.update({1: "a key that is no name"})
    return app


@patch.dict(os.environ, clear=True)
class Misspelled(unittest.TestCase):
    def test_the_nearest_name_is_one_that_works(self):
        for namespace, key, meant in [
            (None, "celeriac_recover", "celeriac_recovery"),
            (None, "celeraic_recovery", "celeriac_recovery"),
            (None, "CELERIAC_RECOVER", "CELERIAC_RECOVERY"),
            (None, "CELERY_CELERIAC_RECOVERY", "CELERIAC_RECOVERY"),
            ("CELERY", "CELERY_CELERIAC_RECOVER", "CELERY_CELERIAC_RECOVERY"),
            ("CELERY", "CELERIAC_RECOVER", "CELERIAC_RECOVERY"),
            ("jobs", "jobs_celeriac_recover", "jobs_celeriac_recovery"),
        ]:
            warnings = list(misspelled(app_with(key, namespace=namespace)))
            self.assertEqual(warnings, [f"{key} has no effect; did you mean {meant}?"])
            self.assertEqual(own_setting(app_with(meant, namespace=namespace), "celeriac_recovery"), "set")

    def test_a_spelling_has_either_an_effect_or_a_warning(self):
        for name in ALL:
            for namespace in (None, "CELERY", "celery"):
                for key in (name, name.upper(), name.title(), f"celery_{name}", f"CELERY_{name.upper()}"):
                    app = app_with(key, namespace=namespace)
                    self.assertNotEqual(bool(own_setting(app, name)), any(misspelled(app)), (namespace, key))

    def test_a_name_like_no_other(self):
        self.assertIn("no such setting", *misspelled(app_with("celeriac_xyz")))

    def test_a_variable(self):
        os.environ["CELERIAC_LIVENES_FILE"] = "live"
        self.assertIn("did you mean CELERIAC_LIVENESS_FILE?", *misspelled(app_with()))

    def test_the_names_of_others_pass(self):
        others = ("enabled", "version", "program", "config", "detached", "limits_password", "beat_port", *SETTING_KEYS)
        keys = ["celeriac", "CELERY_MAX_DELIVERIES", *(f"CELERIAC_{name.upper()}" for name in others)]
        os.environ.update(dict.fromkeys(map(str.upper, (*keys, *ALL, *OPTIONS)), "1"))
        for namespace in (None, "CELERY", "CELERIAC"):
            self.assertEqual(list(misspelled(app_with(*keys, namespace=namespace))), [])
