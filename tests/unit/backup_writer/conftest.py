from tests.unit.restore.sites import world  # noqa: F401 - a fixture
