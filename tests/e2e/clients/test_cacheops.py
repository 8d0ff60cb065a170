"""django-cacheops with default settings. Arguments: three nodes' ports."""

import sys
import unittest

import django
from django.apps import apps
from django.conf import settings
from django.core.management import call_command
from django.db import connection
from django.test.utils import CaptureQueriesContext

settings.configure(
    INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth", "cacheops"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    CACHEOPS_REDIS=f"redis://127.0.0.1:{sys.argv[2]}/1",
    CACHEOPS={"auth.*": {"ops": "all", "timeout": 600}},
)
django.setup()


class Cacheops(unittest.TestCase):
    def test_a_query_is_cached_until_its_row_is_saved(self):
        call_command("migrate", verbosity=0)
        groups = apps.get_model("auth.Group").objects
        group = groups.create(name="old")
        for name in ("first", "second"):
            group.name = name
            group.save()
            with CaptureQueriesContext(connection) as queries:
                names = [groups.get(pk=group.pk).name for _ in range(3)]
            self.assertEqual((names, len(queries)), ([name] * 3, 1))


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1])
