"""Chooses the files of `make test` by their line coverage and CPU time: `make select-tests`.

omitted.txt   the result: the files that `make test` leaves to the acceptance suite
__main__      runs all candidates, and writes the result
plugin        measures each file
recorder      records the lines that a process runs
"""
