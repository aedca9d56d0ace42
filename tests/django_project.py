"""A Django project in one file, whose only migration creates pgvector: `python django_project.py migrate`, or `test`.

libpq's variables PGHOST, PGPORT, PGUSER, PGPASSWORD and PGDATABASE name the database.
"""

import os
import sys
import tempfile
from pathlib import Path

from django.conf import settings
from django.core.management import execute_from_command_line

MIGRATION = """
from django.db import migrations
from pgvector.django import VectorExtension

class Migration(migrations.Migration):
    operations = [VectorExtension(), migrations.RunSQL("CREATE TABLE items AS SELECT '[3,4]'::vector(2) AS embedding")]
"""

TESTS = """
from django.db import connection
from django.test import TestCase

class Vectors(TestCase):
    def test_distance(self):
        with connection.cursor() as cursor:
            cursor.execute("SELECT embedding <-> '[0,0]', current_database() LIKE 'test%' FROM items")
            self.assertEqual(cursor.fetchone(), (5, True))
"""


def main() -> None:
    with tempfile.TemporaryDirectory() as project:
        files = {"__init__.py": "", "tests.py": TESTS, "migrations/__init__.py": "", "migrations/0001_vector.py": MIGRATION}
        for name, text in files.items():
            path = Path(project, "items", name)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        os.chdir(project)
        sys.path.insert(0, project)
        database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
        settings.configure(INSTALLED_APPS=["items"], DATABASES={"default": database})
        execute_from_command_line(["manage.py", *sys.argv[1:]])


main()
