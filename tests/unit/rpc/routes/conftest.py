"""Makes the failed assertions of the scenario and its callers show their values."""

import pytest

pytest.register_assert_rewrite("tests.unit.rpc.routes.callers", "tests.unit.rpc.routes.scenario")
