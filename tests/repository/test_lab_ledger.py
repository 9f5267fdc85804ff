"""The checker of the drills' load detects each kind of fault."""

from __future__ import annotations

import pytest

from tests.deploy.lab.ledger import Faults, Ledger, Pause, Sent

FIRST, SECOND, THIRD = (Sent("ann", "bob", number) for number in (1, 2, 3))
IN_FLIGHT = Sent("ann", "bob", 4)
OTHER_SENDER = Sent("cyd", "bob", 1)
NEVER_SENT = Sent("ann", "bob", 9)
ALL = [FIRST, SECOND, THIRD, OTHER_SENDER]


@pytest.mark.parametrize(
    ("received", "expected"),
    [
        (ALL, Faults()),
        ([*ALL, IN_FLIGHT], Faults()),
        ([FIRST, THIRD, OTHER_SENDER], Faults(lost={"laptop": [SECOND]})),
        ([*ALL, FIRST], Faults(duplicated={"laptop": [FIRST]})),
        ([FIRST, THIRD, SECOND, OTHER_SENDER], Faults(reordered={"laptop": [SECOND]})),
        ([*ALL, NEVER_SENT], Faults(unexpected={"laptop": [NEVER_SENT]})),
    ],
)
def test_a_fault_is_found_on_the_device_that_has_it(received: list[Sent], expected: Faults) -> None:
    ledger = Ledger()
    for message in (*ALL, IN_FLIGHT):
        ledger.attempt(message, ["phone", "laptop"])
    for message in ALL:
        ledger.acknowledge(message, 0)
        ledger.deliver("phone", message, 0)
    for message in received:
        ledger.deliver("laptop", message, 0)
    faults = ledger.faults(["phone", "laptop"])
    assert faults == expected
    assert bool(faults) == (expected != Faults())


def test_a_pause_of_one_sender_or_device_counts_also_at_the_ends_of_a_phase() -> None:
    ledger = Ledger()
    for now in range(30):
        ledger.deliver("phone", FIRST, now)
        if not 10 < now < 16:
            ledger.acknowledge(FIRST, now)
        if now <= 20:
            ledger.deliver("laptop", FIRST, now)
    everyone = ["ann"], ["phone", "laptop"]
    assert ledger.longest_pause(*everyone, 0, 20) == Pause(6, 10, "sends of ann")
    assert ledger.longest_pause(*everyone, 12, 20) == Pause(4, 12, "sends of ann")
    assert ledger.longest_pause(*everyone, 0, 29) == Pause(9, 20, "deliveries to laptop")
