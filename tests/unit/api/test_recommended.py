"""The table of recommended settings, and the files that are generated from it."""

import pytest

from kvraft.api import recommended
from kvraft.api.recommended import Setting
from kvraft.version import __version__
from tools.codegen import recommended_settings


def test_generated_files_are_current():
    assert recommended_settings.PAGE.read_text() == recommended_settings.page(), "run `make docs`"
    assert recommended_settings.CHART.read_text() == recommended_settings.chart_file(), "run `make docs`"


@pytest.mark.parametrize("value", ["0.8", 0.8, "0.8.0", "0.8.3", "v0.8.0", " 0.8\n"])
def test_spellings_of_a_release(value):
    assert recommended.parse_release(value) == "0.8"


@pytest.mark.parametrize("value", ["0.7", "0.80", "99.0", "latest", "", 8, True, ["0.8"]])
def test_an_unknown_release_is_refused_with_the_known_ones(value):
    with pytest.raises(ValueError, match=r'no defaults of release .*; it has "0\.8"'):
        recommended.parse_release(value)


def test_this_version_is_a_value_of_defaults():
    assert recommended.parse_release(__version__) == recommended.LATEST, "add it to RELEASES"


def test_a_later_row_does_not_change_an_earlier_release(monkeypatch):
    def row(key, value, release):
        return Setting(component="node", key=key, value=value, release=release, reason="", remedy="")

    rows = (row("a", 2, "0.10"), row("a", 1, "0.7"), row("b", True, "0.9"), row("c", None, "0.7"))
    monkeypatch.setattr(recommended, "SETTINGS", rows)
    assert recommended.values("node", None) == {}
    assert recommended.values("node", "0.8") == {"a": 1}
    assert recommended.values("node", "0.10") == {"a": 2, "b": True}
