"""Warnings about settings that neither celeriac nor Celery reads."""

import os
import unittest
from types import SimpleNamespace
from unittest.mock import patch

from celeriac.compat.own_settings import ALL, own_setting
from celeriac.report.misspelled import OPTIONS, misspelled
from celery import Celery
from celery.app.defaults import _OLD_SETTING_KEYS, SETTING_KEYS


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


@patch.dict(os.environ, clear=True)
class SettingsOfCelery(unittest.TestCase):
    def test_the_suggested_name_is_one_that_works(self):
        for namespace, key, meant, setting in [
            (None, "task_ack_late", "task_acks_late", "task_acks_late"),
            (None, "worker_prefech_multipler", "worker_prefetch_multiplier", "worker_prefetch_multiplier"),
            (None, "wroker_concurrency", "worker_concurrency", "worker_concurrency"),
            (None, "task_soft_timelimit", "task_soft_time_limit", "task_soft_time_limit"),
            (None, "worker_prefetch_multiplyar", "worker_prefetch_multiplier", "worker_prefetch_multiplier"),
            (None, "CELERY_ACK_LATE", "CELERY_ACKS_LATE", "task_acks_late"),
            (None, "CELERY_TASK_ACKS_LATE", "CELERY_ACKS_LATE", "task_acks_late"),
            (None, "CELERY_TIMEZOEN", "CELERY_TIMEZONE", "timezone"),
            (None, "BROKER_TRANSPORT_OPTION", "BROKER_TRANSPORT_OPTIONS", "broker_transport_options"),
            ("CELERY", "CELERY_TASK_ACK_LATE", "CELERY_TASK_ACKS_LATE", "task_acks_late"),
            ("CELERY", "CELERY_ACK_LATE", "CELERY_TASK_ACKS_LATE", "task_acks_late"),
            ("CELERY", "CELERYD_CONCURENCY", "CELERY_WORKER_CONCURRENCY", "worker_concurrency"),
            ("CELERY", "task_ack_late", "task_acks_late", "task_acks_late"),
            ("jobs", "jobs_result_expire", "jobs_result_expires", "result_expires"),
        ]:
            warnings = list(misspelled(app_with(key, namespace=namespace)))
            self.assertEqual(warnings, [f"{key} has no effect; did you mean {meant}?"])
            self.assertEqual(app_with(meant, namespace=namespace).conf[setting], "set")

    def test_a_setting_that_is_assigned_later(self):
        app = app_with("task_acks_late")
        app.conf.task_ack_late = True
        self.assertIn("did you mean task_acks_late?", *misspelled(app))

    def test_all_names_of_celery_pass(self):
        for namespace, keys in [
            (None, SETTING_KEYS),
            (None, _OLD_SETTING_KEYS),
            ("CELERY", [*_OLD_SETTING_KEYS, *(f"CELERY_{name.upper()}" for name in SETTING_KEYS)]),
        ]:
            self.assertEqual(list(misspelled(app_with(*keys, namespace=namespace))), [])

    def test_the_keys_of_apps_and_extensions_pass(self):
        names = [
            "redbeat_redis_url",
            "redbeat_key_prefix",
            "redbeat_lock_timeout",
            "once",
            "singleton_backend_url",
            "singleton_lock_expiry",
            "task_tenant_cache_seconds",
            "email_task_config",
            "db_reuse_max",
            "mongodb_scheduler_db",
            "flower_port",
            "haystack_queue",
            "result_backend_thread_safe",
            "redis_backend_health_check_interval",
            "override_backends",
            "worker_logfile",
            "worker_pidfile",
            "beat_logfile",
            "reports",
            "exclude",
            "redis_url",
            "redis_pool",
            "broker_api",
            "task_queue",
            "task_timeout",
            "worker_min_tasks_per_child",
            "task_hard_time_limit",
            "enabled",
            "queue",
            "broker_url_2",
        ]
        others = [
            "TIME_ZONE",
            "DATABASES",
            "DATABASE_URLS",
            "CACHE_BACKENDS",
            "REDIS_HOSTS",
            "S3_BUCKETS",
            "BROKER_HOSTS",
        ]
        prefixed = [f"CELERY_{name.upper()}" for name in (*names, "broker_url")]
        for namespace in (None, "CELERY"):
            self.assertEqual(list(misspelled(app_with(*names, *prefixed, *others, namespace=namespace))), [])
        self.assertEqual(list(misspelled(app_with("CELERY_TASK_ACKS_LATE", namespace="JOBS"))), [])

    def test_a_key_from_which_the_app_takes_a_setting_passes(self):
        for key in ("CELERY_RESULT_EXPIRES", "result_expires2"):
            app = app_with(key)
            app.conf.result_expires = app.conf[key]
            self.assertEqual(list(misspelled(app)), [])
