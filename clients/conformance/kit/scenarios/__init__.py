"""The scenarios by name. Each module follows one section of docs/clients/devices.md or device-state.md."""

from collections.abc import Callable

from ..run import Run
from . import closing, deliveries, files, hello, outbox, synchronization

SCENARIOS: dict[str, Callable[[Run], None]] = {
    f"{module.__name__.rpartition('.')[2]}.{name}": function
    for module in (hello, deliveries, synchronization, outbox, closing)
    for name, function in vars(module).items()
    if getattr(function, "__module__", "") == module.__name__ and not name.startswith("_")
}
SCENARIOS |= closing.BY_REASON | files.BY_FILE
