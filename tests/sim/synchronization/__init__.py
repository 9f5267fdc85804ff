"""Devices that only call Synchronize must converge to what the list calls return.

device        the model of a device, which follows the contract in history.proto
simulation    random operations and faults, on one cell or on three
absence       the simulation with absent devices, and its mutants
mutants       known bugs that the simulation must find
"""
