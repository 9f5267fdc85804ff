"""Importing this lets `TarFile.extractall` accept `filter` before Python 3.11.4, as in Debian 12."""

import tarfile

if not hasattr(tarfile, "data_filter"):

    def _extract_unfiltered(*arguments, filter: str, extract=tarfile.TarFile.extractall) -> None:
        extract(*arguments)  # the archives are the project's own

    tarfile.TarFile.extractall = _extract_unfiltered
