"""The one place that names the version."""

__version__ = "1.0.0"


def described() -> str:
    """Returns the version, and the commit from which it was built, if it was built and not checked out."""
    from pathlib import Path

    commit = Path(__file__).with_name("commit.txt")
    return f"{__version__} ({commit.read_text().strip()})" if commit.exists() else __version__
